//! Tags, and conditions on them, on several nodes.

use std::ops::ControlFlow;

use strandline::bus::{EventQuery, Found};
use strandline::{AppendError, Condition, DraftError, OwnedDraft, Query};
use strandline_cluster::COMMAND_BYTES_MAX;
use strandline_http::{Backend, BatchError};

use super::*;

/// Returns an event with these tags.
fn draft(tags: &str) -> OwnedDraft {
    OwnedDraft::new("joined", "/school", "{}").tagged(tags.split_whitespace())
}

/// Returns the tags of each event, once the node has `count` events.
fn tags(bus: &ReplicatedBus, count: usize) -> Vec<String> {
    events(bus, count);
    let events = bus.local().events().events(..);
    events.map(|event| event.unwrap().tags().iter().collect::<Vec<_>>().join(" ")).collect()
}

/// Lets two students at each node join a course that has three places.
async fn compete(buses: &[ReplicatedBus], course: String) {
    let mut students = tokio::task::JoinSet::new();
    for (student, bus) in buses.iter().chain(buses).cloned().enumerate() {
        let (query, joined) = (Query::tagged(&course), [draft(&format!("student:{student} {course}"))]);
        students.spawn(async move {
            loop {
                let members = bus.local().events().matching(&query);
                let unchanged = Condition::unmatched(query.clone(), members.last_seen());
                if members.count() >= 3 {
                    return;
                }
                match bus.publish_atomic(&joined, Some(&unchanged)).await {
                    Ok(_) => return,
                    Err(BatchError::Append(AppendError::Conflict { .. })) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        });
    }
    students.join_all().await;
}

fn check_competition(open: impl Fn(usize) -> ReplicatedBus) {
    let (buses, runtime) = ([0, 1, 2].map(&open), Runtime::new().unwrap());
    (0..5).for_each(|course| runtime.block_on(compete(&buses, format!("course:{course}"))));
    let expected = tags(&buses[0], 15);
    let courses = expected.iter().map(|tags| tags.split_once(' ').unwrap().1);
    assert!(courses.eq((0..15).map(|index| format!("course:{}", index / 3))), "{expected:?}");
    assert!(buses.iter().all(|bus| tags(bus, 15) == expected));
    drop(buses);
    // Node 0 compares its journal with the log, and node 3 begins with an empty one.
    let buses = [0, 3].map(&open);
    assert_eq!(buses.each_ref().map(|bus| tags(bus, 15)), [expected.clone(), expected]);
}

#[test]
fn writers_at_all_nodes_keep_a_limit_that_a_tag_covers() {
    let nodes = Nodes::new(4);
    check_competition(|node| nodes.open(node));
}

#[cfg(feature = "nats")]
#[test]
fn writers_at_all_nodes_keep_a_limit_that_a_tag_covers_with_nats() {
    let servers = strandline_testkit::Servers::start(strandline_testkit::need!(Nats), "always");
    let nodes = Nodes::new(4);
    check_competition(|node| nodes.open_with(&servers, node));
}

#[test]
fn events_from_before_the_cluster_from_a_lost_record_and_from_a_run_alone_keep_their_tags() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let append_alone = |tags| {
        let alone = open_bus(nodes.directories[0].path());
        alone.events().append_tagged(None, &[draft(tags)]).unwrap();
    };
    append_alone("before");
    let a = nodes.open(0);
    strandline::maintenance::restore_directory(
        nodes.directories[0].path(),
        nodes.directories[1].path(),
        None,
    )
    .unwrap();
    let end = nodes.log.end();
    runtime.block_on(a.publish_atomic(&["z a", "", "ö"].map(draft), None)).unwrap();
    drop(a);
    nodes.log.lose_after(end);
    nodes.take_over(0, false).unwrap();
    append_alone("alone");
    let (a, b) = (nodes.open(0), nodes.open(1));
    runtime.block_on(Backend::publish(&a, &draft("a"), None).unwrap()).unwrap();
    assert_eq!(tags(&b, 6), ["before", "z a", "", "ö", "alone", "a"]);
    assert_eq!(b.local().events().view().batch_start(Seq::new(4)), Seq::new(2));
    let found = b.query(EventQuery::default(), Query::tagged("a"), Vec::new(), |counts, found| {
        let Found::Event(event) = found else { panic!("{found:?}") };
        counts.push(event.tags.iter().count());
        ControlFlow::Continue(())
    });
    assert_eq!(runtime.block_on(found).unwrap(), [2, 1]);
}

#[test]
fn a_node_whose_event_has_other_tags_is_refused() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let event = |tags| [draft(tags).at(strandline::Timestamp::from_millis(1))];
    let a = nodes.open(0);
    runtime.block_on(a.publish_atomic(&event("a"), None)).unwrap();
    open_bus(nodes.directories[1].path()).events().append_tagged(None, &event("b")).unwrap();
    let error = nodes.try_open(1).err().unwrap();
    assert!(error.starts_with("event 1 in the journal differs"), "{error}");
}

#[test]
fn tags_count_towards_the_limit_of_an_event() {
    let (nodes, runtime) = (Nodes::new(1), Runtime::new().unwrap());
    let (a, max) = (nodes.open(0), COMMAND_BYTES_MAX);
    let publish = |tag| {
        runtime.block_on(a.publish_atomic(&[OwnedDraft::new("t", "/s", vec![0; max - 2]).tag(tag)], None))
    };
    assert_eq!(
        publish("ab"),
        Err(AppendError::from(DraftError::PayloadTooLong { len: max + 1, max }).into())
    );
    assert!(matches!(
        publish("\n"),
        Err(BatchError::Append(AppendError::Draft(DraftError::LabelControl { .. })))
    ));
    assert_eq!(publish("a"), Ok(Seq::new(1)..Seq::new(2)));
}

#[tokio::test]
async fn all_nodes_store_each_copy_of_a_cloud_event_that_a_store_appends() {
    let nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    let append = |bus: &ReplicatedBus, id: u32| {
        let tag = format!("strandline.call:{id:032x}");
        let copy = OwnedDraft::new("placed", "/shop", event("1"));
        let is_new = Condition::unmatched(Query::tagged(&tag), Seq::ZERO);
        bus.publish_atomic(&[copy.clone().tag(tag.as_str()), copy], Some(&is_new))
    };
    assert_eq!(publish(&a, "1").await, Ok(Seq::new(1)));
    assert_eq!(append(&a, 1).await, Ok(Seq::new(2)..Seq::new(4)));
    assert_eq!(append(&b, 2).await, Ok(Seq::new(4)..Seq::new(6)));
    assert_eq!(append(&b, 1).await, Err(AppendError::Conflict { seq: Seq::new(2) }.into()));
    assert_eq!(events(&a, 5), events(&b, 5));
    drop(b);
    assert_eq!(publish(&nodes.open(1), "1").await, Ok(Seq::new(1)));
}

#[test]
fn the_log_keeps_the_tag_of_a_request() {
    const TAGS: &str = "a strandline.call:0123456789abcdef0123456789abcdef";
    let nodes = Nodes::new(2);
    let runtime = Runtime::new().unwrap();
    let a = nodes.open(0);
    let end = nodes.log.end();
    runtime.block_on(a.publish_atomic(&[draft(TAGS)], None)).unwrap();
    drop(a);
    // The node compares its event with the log, and after the loss it writes the event to the log again.
    drop(nodes.open(0));
    nodes.log.lose_after(end);
    let _a = nodes.open(0);
    let b = nodes.open(1);
    assert_eq!(tags(&b, 1), ["a"]);
    let event = b.local().events().events(..).next().unwrap().unwrap();
    assert_eq!(event.as_event().tags.verbatim(), draft(TAGS).tags());
}

#[test]
fn a_node_with_the_default_limit_refuses_tags_and_conditions() {
    let nodes = Nodes::new(1);
    let cluster = Cluster::new("a", nodes.log.clone(), nodes.network.clone()).unwrap();
    let node = cluster.bus(EventBus::open(nodes.directories[0].path()).unwrap()).unwrap();
    let plain = OwnedDraft::new("t", "/s", "1");
    let condition = Condition::unmatched(Query::tagged("a"), Seq::ZERO);
    for (condition, event) in [(Some(&condition), plain.clone()), (None, plain.tag("a"))] {
        let refused = Runtime::new().unwrap().block_on(node.publish_atomic(&[event], condition)).unwrap_err();
        assert!(refused.to_string().contains("default size limit"), "{refused}");
    }
}

#[test]
fn a_node_publishes_a_draft_with_its_tags_or_refuses_it() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    let refusal = |event: EventDraft<'_>| a.publish(event).err();
    let reserved = draft("strandline.call:0123456789abcdef0123456789abcdef");
    assert_eq!(refusal(reserved.as_draft()), Some(DraftError::TagReserved.into()));
    let empty = DraftError::LabelLength { field: "tag", len: 0, max: 255 };
    assert_eq!(refusal(draft("").tag("").as_draft()), Some(empty.into()));
    let erased = draft("a").erased(None);
    let copy = EventDraft { tags: erased.tags().without_call(), ..erased.as_draft() };
    assert_eq!(refusal(copy), Some(DraftError::CopyOfErased.into()));
    assert_eq!(refusal(erased.as_draft()), Some(DraftError::CopyOfErased.into()));

    runtime.block_on(a.publish(draft("b a").as_draft()).unwrap()).unwrap();
    assert_eq!(tags(&b, 1), ["b a"]);
}
