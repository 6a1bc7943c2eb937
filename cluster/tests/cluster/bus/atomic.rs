//! Atomic batches and conditions on several nodes.

use std::ops::Range;

use strandline::bus::Filter;
use strandline::{AppendError, Condition, DraftError, OwnedDraft};
use strandline_core::storage::Unmet;
use strandline_http::client::{ClientError, Unchanged};
use strandline_http::{Backend, BatchError};

use super::*;

/// Publishes the events with these ids as a batch, if `/shop` has not changed after the given event.
async fn batch(bus: &ReplicatedBus, ids: &str, after: Option<u64>) -> Result<Range<u64>, BatchError> {
    let events: Vec<_> = ids.split(' ').map(event).collect();
    let drafts: Vec<_> = events.iter().map(|it| OwnedDraft::new("placed", "/shop", it.as_bytes())).collect();
    let unchanged = |after| Condition::unchanged(Filter::all().source("/shop"), Seq::new(after));
    let numbers = bus.publish_atomic(&drafts, after.map(unchanged).as_ref()).await?;
    Ok(numbers.start.get()..numbers.end.get())
}

/// Returns the first number of the batch of each event, once the node has `count` events.
fn batch_starts(bus: &ReplicatedBus, count: usize) -> Vec<u64> {
    let (events, view) = (events(bus, count), bus.local().events().view());
    events.iter().map(|(number, ..)| view.batch_start(Seq::new(*number)).get()).collect()
}

/// Lets two clients for each node append pairs of events. Each event has the number of events that its client
/// has seen, so a stale condition shows in the journal.
async fn compete(buses: &[ReplicatedBus], pairs: u64) {
    let mut writers = tokio::task::JoinSet::new();
    for (writer, bus) in buses.iter().chain(buses).cloned().enumerate() {
        let client = serve(&bus).await;
        writers.spawn(async move {
            while let Some(seen) = Some(bus.last().get()).filter(|seen| *seen < 2 * pairs) {
                let pair = [0, 1].map(|index| event(&format!("{}/{writer}", seen + index)));
                match client.publish_if(&Unchanged::new(&[], seen, None), &pair).await {
                    Ok(numbers) => assert_eq!(numbers, seen + 1..seen + 3),
                    Err(ClientError::Conflict { sequence }) => {
                        assert!((seen + 1..=bus.last().get()).contains(&sequence));
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        });
    }
    writers.join_all().await;
}

fn check_competition(buses: &[ReplicatedBus]) {
    Runtime::new().unwrap().block_on(compete(buses, 20));
    for bus in buses {
        assert_eq!(batch_starts(bus, 40), (0..40).map(|index| index / 2 * 2 + 1).collect::<Vec<_>>());
        assert_eq!(events(bus, 40), events(&buses[0], 40));
    }
    for (number, _, payload) in events(&buses[0], 40) {
        assert!(payload.contains(&format!(r#""id":"{}/"#, number - 1)), "{number}: {payload}");
    }
}

#[test]
fn writers_at_all_nodes_never_append_on_stale_state() {
    let nodes = Nodes::new(3);
    check_competition(&[0, 1, 2].map(|node| nodes.open(node)));
}

#[cfg(feature = "nats")]
#[test]
fn writers_at_all_nodes_never_append_on_stale_state_with_nats() {
    let servers = strandline_testkit::Servers::start(strandline_testkit::need!(Nats), "always");
    let nodes = Nodes::new(3);
    check_competition(&[0, 1, 2].map(|node| nodes.open_with(&servers, node)));
}

#[test]
fn a_batch_is_recognised_at_another_node() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    runtime.block_on(async {
        assert_eq!(batch(&a, "1 2", Some(0)).await, Ok(1..3));
        // The server of node b gets to know only one event of the batch.
        let client = serve(&b).await;
        assert_eq!(client.publish(&event("2")).await.unwrap(), 2);
        assert_eq!(
            client.publish_if(&Unchanged::new(&[], 0, None), &["1", "2"].map(event)).await.unwrap(),
            1..3
        );
        assert_eq!(batch(&b, "3 2", Some(2)).await, Err(BatchError::Duplicate { index: 1 }));
        assert_eq!(batch(&b, "3", Some(1)).await, Err(AppendError::Conflict { seq: Seq::new(2) }.into()));
        let past_end = batch(&b, "3", Some(3)).await.unwrap_err().to_string();
        assert!(past_end.contains("the last event, which is 2"), "{past_end}");
        let payload = vec![0; 500_000];
        let refused = b.publish_atomic(&vec![OwnedDraft::new("t", "/s", payload); 2], None).await;
        assert!(matches!(
            refused,
            Err(BatchError::Append(AppendError::Draft(DraftError::BatchTooLong { .. })))
        ));
        assert_eq!(batch(&b, "3", Some(2)).await, Ok(3..4));
    });
}

#[test]
fn a_batch_that_may_be_trimmed_gets_no_conflict() {
    let (nodes, runtime) = (Nodes::new(1), Runtime::new().unwrap());
    let a = nodes.open(0);
    assert_eq!(runtime.block_on(batch(&a, "1 2", Some(0))), Ok(1..3));
    assert_eq!(runtime.block_on(publish(&a, "3")), Ok(Seq::new(3)));
    a.local().trim_to(Seq::new(3)).unwrap();
    let unknown = AppendError::Undecidable(Unmet::Unknown { through: Seq::new(2) });
    assert_eq!(runtime.block_on(batch(&a, "4", Some(0))), Err(unknown.into()));
    let conflict = AppendError::Conflict { seq: Seq::new(3) };
    assert_eq!(runtime.block_on(batch(&a, "4", Some(2))), Err(conflict.into()));
}

#[test]
fn batches_keep_their_boundaries_when_a_node_appends_them_again() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let a = nodes.open(0);
    let end = nodes.log.end();
    assert_eq!(runtime.block_on(batch(&a, "1 2 3", None)), Ok(1..4));
    assert_eq!(runtime.block_on(publish(&a, "4")), Ok(Seq::new(4)));
    drop(a);
    nodes.log.lose_after(end);
    nodes.take_over(0, false).unwrap();
    let alone = open_bus(nodes.directories[0].path());
    alone.events().append_atomic(&[EventDraft::new("t", "/s", b"alone"); 2]).unwrap();
    drop(alone);
    let a = nodes.open(0);
    assert_eq!(runtime.block_on(batch(&a, "7 8", Some(4))), Ok(7..9));
    assert_eq!(batch_starts(&nodes.open(1), 8), [1, 1, 1, 4, 5, 5, 7, 7]);
}

#[test]
fn of_two_events_with_one_id_at_different_nodes_one_is_refused() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let buses = [0, 1].map(|node| nodes.open(node));
    let with_data =
        |id: u64, data: usize| event(&id.to_string()).replace('}', &format!(r#","data":{data}}}"#));
    for id in 1..=20 {
        let texts = [0, 1].map(|node| with_data(id, node));
        let draft = |node: usize| EventDraft::new("placed", "/shop", texts[node].as_bytes());
        let tickets = [0, 1].map(|node| buses[node].publish(draft(node)).unwrap());
        let outcomes = tickets.map(|ticket| runtime.block_on(ticket));

        let (_, _, stored) = events(&buses[0], usize::try_from(id).unwrap()).pop().unwrap();
        let (seq, winner) = (Seq::new(id), usize::from(stored == texts[1]));
        let refusal = AppendError::IdInUse { seq };
        assert_eq!([outcomes[winner], outcomes[1 - winner]], [Ok(seq), Err(refusal)]);
        let atomic = |node| runtime.block_on(buses[1 - winner].publish_atomic(&[draft(node).into()], None));
        assert_eq!([atomic(winner), atomic(1 - winner)], [Ok(seq..seq.next()), Err(refusal.into())]);
    }
    runtime.block_on(async {
        let refused = serve(&buses[1]).await.publish(&with_data(1, 2)).await;
        assert!(matches!(refused, Err(ClientError::Refused { status, .. }) if status == 409), "{refused:?}");
    });
    assert_eq!(events(&buses[0], 20), events(&buses[1], 20));
}
