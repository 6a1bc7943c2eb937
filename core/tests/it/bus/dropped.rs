//! A subscriber that asks for all events after the oldest ones were dropped.

use strandline_core::Seq;
use strandline_core::bus::GapReason::{Expired, TooMany};
use strandline_core::bus::{AckMode, BusConfig, SubscribeRequest};

use super::harness::{Harness, Seen, events_then, gap, settings};

/// Returns a bus that has dropped the events 1 to 3, and replays at most five.
fn trimmed(retained: u64) -> Harness {
    let (config, bus) = settings();
    let mut harness = Harness::new((config, BusConfig { replay_events_max: 5, ..bus }));
    harness.publish(3 + retained);
    harness.trim(4);
    harness
}

fn durable() -> SubscribeRequest {
    SubscribeRequest::durable("model")
}

fn dropped() -> Seen {
    gap(1, 3, None, Expired)
}

#[test]
fn the_gap_covers_only_the_dropped_events_and_the_retained_ones_follow() {
    for (request, last) in [
        (durable(), Seen::Awaiting(5)),
        (SubscribeRequest { ack_mode: AckMode::OnReconnect, ..durable() }, Seen::CaughtUp),
        (SubscribeRequest::default(), Seen::CaughtUp),
    ] {
        let mut harness = trimmed(2);
        let connection = harness.subscribe(request.after(0));
        let seen = harness.receive(connection);
        assert_eq!(seen[0], dropped());
        assert_eq!(seen[1..], events_then(4..=5, last));
    }
}

#[test]
fn the_gap_is_repeated_until_it_is_acknowledged_even_after_a_crash() {
    let mut harness = trimmed(2);
    harness.subscribe(durable().after(0));
    let mut harness = harness.restart();
    assert_eq!(harness.named("model").gap.map(Seen::Gap), Some(dropped()));
    let connection = harness.subscribe(durable());
    assert_eq!(harness.receive(connection), [dropped(), Seen::Event(4), Seen::Event(5), Seen::Awaiting(5)]);

    harness.acknowledge(connection, 3).unwrap();
    assert_eq!(harness.restart().first_seen(durable()), Seen::Event(4));
}

#[test]
fn the_gap_is_repeated_even_if_no_event_is_retained() {
    let mut harness = trimmed(0);
    assert_eq!(harness.first_seen(durable().after(0)), dropped());
    assert_eq!(harness.first_seen(durable()), dropped());
}

#[test]
fn a_subscriber_that_has_received_the_gap_does_not_get_it_again() {
    let mut harness = trimmed(2);
    assert_eq!(harness.first_seen(durable().after(0)), dropped());
    let reconnected = SubscribeRequest { received: Some(Seq::new(3)), ..durable() };
    assert_eq!(harness.first_seen(reconnected), Seen::Event(4));
    assert_eq!(harness.first_seen(durable().after(4)), Seen::Event(5));
}

#[test]
fn receiving_the_end_of_the_gap_skips_it_only_for_one_connection() {
    for (received, first) in [(2, dropped()), (3, Seen::Event(4)), (4, Seen::Event(5))] {
        let mut harness = trimmed(2);
        assert_eq!(harness.first_seen(durable().after(0)), dropped());
        let reconnected = SubscribeRequest { received: Some(Seq::new(received)), ..durable() };
        assert_eq!(harness.first_seen(reconnected), first, "{received}");
        assert_eq!(harness.first_seen(durable()), dropped(), "{received}");
    }
}

#[test]
fn starting_over_after_later_acknowledgements_affects_only_one_connection() {
    let mut harness = trimmed(2);
    let connection = harness.subscribe(durable().after(3));
    harness.receive(connection);
    harness.acknowledge(connection, 4).unwrap();
    assert_eq!(harness.first_seen(durable().after(0)), dropped());
    assert_eq!(harness.first_seen(durable()), Seen::Event(5));
}

#[test]
fn too_many_retained_events_are_a_second_gap_and_a_crash_changes_neither() {
    let mut harness = trimmed(6);
    let connection = harness.subscribe(durable().after(0));
    let both = [dropped(), gap(4, 9, Some(6), TooMany), Seen::Awaiting(9)];
    assert_eq!(harness.receive(connection), both);
    let mut harness = harness.restart();
    let connection = harness.subscribe(durable());
    assert_eq!(harness.receive(connection), both);
}
