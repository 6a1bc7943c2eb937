//! A node stores only the events of the log.

use strandline::raw::DecideError;
use strandline::{AppendError, DraftError, OwnedDraft, Query, States};

use super::*;

const REFUSED: AppendError = AppendError::Draft(DraftError::LocalWrite);

fn draft() -> EventDraft<'static> {
    EventDraft::new("t", "/s", b"local")
}

async fn assert_refuses(bus: &EventBus) {
    let journal = bus.events();
    let end = journal.next_seq();
    let absent = strandline::Condition::unmatched(Query::tagged("a"), Seq::ZERO);
    let tagged = OwnedDraft::new("t", "/s", "").tag("a");
    assert_eq!(bus.publish(draft()), Err(REFUSED));
    assert_eq!(bus.publish_nowait(draft()).err(), Some(REFUSED));
    assert_eq!(journal.append_atomic(&[draft(); 2]), Err(REFUSED));
    assert_eq!(journal.append_tagged(Some(&absent), &[draft().into()]), Err(REFUSED));
    assert!(bus.publish_all([draft(); 2]).is_err());
    assert_eq!(journal.append_async(draft()).await, Err(REFUSED));
    assert_eq!(journal.append_if_next(end, draft()), Err(REFUSED));
    assert_eq!(journal.append_tagged(None, std::slice::from_ref(&tagged)), Err(REFUSED));

    let counts = States::new(1, 0, |count: &mut u32, _| {
        *count += 1;
        Ok(())
    });
    // A rule that appends nothing could have seen outdated events.
    for events in [vec![tagged], vec![]] {
        let decided = journal.decide(Query::tagged("a"), |_| Ok(events.clone()));
        assert!(matches!(decided, Err(DecideError::Append(REFUSED))), "{decided:?}");
        let decided = journal.decide_on(counts.of(Query::tagged("a")), |_| Ok(events.clone()));
        assert!(matches!(decided, Err(DecideError::Append(REFUSED))), "{decided:?}");
    }
    assert_eq!(journal.read_state(counts.of(Query::tagged("a"))).unwrap().0, 0);
    assert_eq!(journal.next_seq(), end);
}

#[tokio::test]
async fn a_node_refuses_local_writes_until_its_last_handle_is_dropped() {
    let directory = TempDir::new().unwrap();
    let kept = open_bus(directory.path());
    let node = Cluster::alone().unwrap().bus(kept.clone()).unwrap();
    assert_refuses(node.local()).await;
    let clone = node.clone();
    drop(node);
    assert_refuses(&kept).await;
    assert_eq!(publish(&clone, "1").await, Ok(Seq::new(1)));
    drop(clone);
    assert_eq!(kept.publish(draft()), Ok(Seq::new(2)));
    assert!(REFUSED.to_string().contains("`ReplicatedBus::store()`"));
}

#[tokio::test]
async fn a_node_that_has_stopped_still_refuses_local_writes() {
    let nodes = Nodes::acquainted(2);
    let older = nodes.open(0);
    let same_name = Cluster::new("node 0", nodes.log.clone(), nodes.network.clone()).unwrap();
    let _newer = same_name.bus(open_bus(nodes.directories[1].path())).unwrap();
    wait_until("the older node stops", || older.stopped().is_some());
    assert_refuses(older.local()).await;
}

#[tokio::test]
async fn the_log_continues_after_appends_that_were_pending_at_the_start() {
    let directory = TempDir::new().unwrap();
    let bus = open_bus(directory.path());
    let cluster = Cluster::alone().unwrap();
    let pending: Vec<_> = (0..1_000).map(|_| bus.publish_nowait(draft()).unwrap()).collect();
    let node = cluster.bus(bus).unwrap();
    assert!(pending.iter().all(|ticket| matches!(ticket.try_wait(), Some(Ok(_)))));
    assert_eq!(publish(&node, "1").await, Ok(Seq::new(1_001)));
}

#[tokio::test]
async fn a_bus_that_cannot_join_accepts_local_writes_again() {
    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    publish(&a, "1").await.unwrap();
    let other = open_bus(nodes.directories[1].path());
    other.publish(draft()).unwrap();
    let cluster = Cluster::new("other", nodes.log.clone(), nodes.network.clone()).unwrap();
    assert!(cluster.bus(other.clone()).is_err());
    assert_eq!(other.publish(draft()), Ok(Seq::new(2)));
}
