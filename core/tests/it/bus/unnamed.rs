//! Acknowledgements that name no connection.

use strandline_core::Seq;
use strandline_core::bus::{
    AckMode, AckRequest, AcknowledgeError, BusConfig, ConnectionId, SubscribeRequest,
};
use strandline_core::storage::{EventDraft, Filter};

use super::harness::{Harness, Seen, events_then, settings};

/// Returns a bus that replays at most five events, and a connection that has received all events.
fn connected(events: u64) -> (Harness, ConnectionId) {
    let (config, bus) = settings();
    let mut harness = Harness::new((config, BusConfig { replay_events_max: 5, ..bus }));
    let connection = harness.subscribe(request());
    harness.publish(events);
    assert_eq!(harness.receive(connection), events_then(1..=events, Seen::CaughtUp));
    (harness, connection)
}

fn request() -> SubscribeRequest {
    SubscribeRequest::durable("a")
}

fn acknowledge(harness: &mut Harness, sequence: u64) -> Result<(), AcknowledgeError> {
    let before = harness.named("a");
    let ack = AckRequest::without_connection(before.id, Seq::new(sequence));
    let result = harness.acknowledge(ack.connection, sequence);
    match result {
        Ok(()) => assert_eq!(harness.named("a").acknowledged, before.acknowledged.max(ack.sequence)),
        Err(_) => assert_eq!(harness.named("a"), before),
    }
    result
}

#[test]
fn only_events_of_the_current_connection_count() {
    let (mut harness, _) = connected(4);
    acknowledge(&mut harness, 1).unwrap();
    let second = harness.subscribe(request());
    assert!(matches!(acknowledge(&mut harness, 2), Err(AcknowledgeError::NotGiven { .. })));
    acknowledge(&mut harness, 1).unwrap();
    assert_eq!(harness.receive(second), events_then(2..=4, Seen::Awaiting(4)));
    acknowledge(&mut harness, 4).unwrap();
    assert_eq!(harness.receive(second), [Seen::CaughtUp]);
}

#[test]
fn events_count_after_a_disconnect_but_not_after_a_restart() {
    let (mut harness, first) = connected(4);
    harness.disconnect(first);
    acknowledge(&mut harness, 2).unwrap();
    let mut harness = harness.restart();
    acknowledge(&mut harness, 2).unwrap();
    assert!(matches!(acknowledge(&mut harness, 3), Err(AcknowledgeError::NotGiven { .. })));
}

#[test]
fn events_that_a_subscriber_brings_to_its_new_connection_count() {
    let (mut harness, _) = connected(4);
    let second = harness.subscribe(SubscribeRequest { received: Some(Seq::new(4)), ..request() });
    assert_eq!(harness.receive(second), [Seen::Awaiting(4)]);
    acknowledge(&mut harness, 4).unwrap();
}

#[test]
fn a_gap_is_settled_only_after_its_report_and_without_a_takeover() {
    let (mut harness, _) = connected(9);
    let second = harness.subscribe(request());
    assert!(matches!(harness.receive(second)[..], [Seen::Gap(_), Seen::Awaiting(9)]));
    assert!(matches!(acknowledge(&mut harness, 9), Err(AcknowledgeError::GapAfterTakeover { .. })));
    harness.disconnect(second);
    acknowledge(&mut harness, 9).unwrap_err();

    let third = harness.subscribe(request());
    acknowledge(&mut harness, 9).unwrap_err();
    assert!(matches!(harness.receive(third)[..], [Seen::Gap(_), Seen::Awaiting(9)]));
    acknowledge(&mut harness, 8).unwrap_err();
    acknowledge(&mut harness, 9).unwrap();
    assert_eq!(harness.named("a").gap, None);
}

#[test]
fn a_repetition_does_not_settle_the_gap_of_another_journal() {
    for events in [0, 3] {
        let (mut harness, _) = connected(events);
        acknowledge(&mut harness, events).unwrap();
        let second = harness.subscribe(request().after(50));
        assert!(matches!(harness.receive(second)[0], Seen::Gap(_)));
        acknowledge(&mut harness, events).unwrap_err();
    }
}

#[test]
fn an_event_after_a_gap_does_not_settle_it_after_a_takeover() {
    let (mut harness, _) = connected(9);
    let second = harness.subscribe(SubscribeRequest { ack_mode: AckMode::OnReconnect, ..request() });
    harness.receive(second);
    harness.publish(1);
    assert_eq!(harness.receive(second), events_then(10..=10, Seen::CaughtUp));
    acknowledge(&mut harness, 10).unwrap_err();
    harness.acknowledge(second, 9).unwrap();
    acknowledge(&mut harness, 10).unwrap();
}

#[test]
fn after_a_takeover_only_events_before_a_lost_one_count() {
    let (mut harness, _) = connected(2);
    harness.append(EventDraft::lost(), 1);
    harness.publish(1);
    let second = harness.subscribe(request());
    assert!(matches!(harness.receive(second)[2..], [Seen::Gap(_), Seen::Event(4), _]));
    acknowledge(&mut harness, 4).unwrap_err();
    acknowledge(&mut harness, 2).unwrap();
}

#[test]
fn an_event_of_an_earlier_filter_does_not_count() {
    let (mut harness, first) = connected(0);
    ["a", "b", "a", "b"].iter().for_each(|kind| harness.publish_as("source", kind, 1));
    harness.receive(first);
    let narrower = request().filter(Filter::all().event_type("b"));
    harness.subscribe(narrower.clone().after(3));
    for _ in 0..2 {
        let next = harness.subscribe(narrower.clone());
        assert_eq!(harness.receive(next), [Seen::Event(2), Seen::Event(4), Seen::Awaiting(4)]);
        assert!(matches!(acknowledge(&mut harness, 3), Err(AcknowledgeError::NotGiven { .. })));
    }
    acknowledge(&mut harness, 2).unwrap();
    acknowledge(&mut harness, 4).unwrap();
}

#[test]
fn after_a_connection_on_another_node_nothing_counts_and_the_next_one_is_a_takeover() {
    let (mut harness, first) = connected(9);
    harness.disconnect(first);
    harness.bus.handle_connected_elsewhere("a");
    assert!(matches!(acknowledge(&mut harness, 1), Err(AcknowledgeError::NotGiven { .. })));
    assert!(matches!(harness.first_seen(request()), Seen::Gap(_)));
    assert!(matches!(acknowledge(&mut harness, 9), Err(AcknowledgeError::GapAfterTakeover { .. })));
}

#[test]
fn a_repetition_before_a_gap_counts_and_leaves_the_gap_to_be_settled() {
    let (mut harness, first) = connected(9);
    harness.disconnect(first);
    acknowledge(&mut harness, 2).unwrap();
    assert!(matches!(harness.first_seen(request()), Seen::Gap(_)));
    acknowledge(&mut harness, 2).unwrap();
    acknowledge(&mut harness, 9).unwrap();
}
