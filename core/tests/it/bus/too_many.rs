//! Each connection decides anew whether the missed events are too many for a replay.

use strandline_core::Seq;
use strandline_core::bus::{AckMode, GapReason, SubscribeRequest};
use strandline_core::storage::Filter;

use super::harness::{Harness, Seen, events_then, settings, wall};

/// Returns a bus that replays three events. Its subscriber has received 30, and then a gap for all of them.
fn with_gap(ack_mode: AckMode) -> (Harness, SubscribeRequest) {
    let (config, mut bus) = settings();
    bus.replay_events_max = 3;
    let mut harness = Harness::new((config, bus));
    let request = SubscribeRequest { ack_mode, ..SubscribeRequest::durable("model") };
    let first = harness.subscribe(request.clone());
    harness.publish(28);
    harness.publish_as("rare", "type", 2);
    harness.receive(first);
    assert!(gets_gap(&mut harness, request.clone()));
    (harness, request)
}

fn gets_gap(harness: &mut Harness, request: SubscribeRequest) -> bool {
    let connection = harness.subscribe(request);
    matches!(harness.receive(connection)[0], Seen::Gap(gap) if gap.reason == GapReason::TooMany && gap.to.get() == 30)
}

#[test]
fn a_higher_limit_replaces_the_gap_with_a_replay() {
    for (limit, ack_mode, end) in
        [(30, AckMode::Explicit, Seen::Awaiting(30)), (u64::MAX, AckMode::OnReconnect, Seen::CaughtUp)]
    {
        let (mut harness, request) = with_gap(ack_mode);
        harness.config.1.replay_events_max = 29;
        let mut harness = harness.restart();
        assert!(gets_gap(&mut harness, request.clone()));
        harness.config.1.replay_events_max = limit;
        let mut harness = harness.restart();
        let connection = harness.subscribe(request);
        assert_eq!(harness.receive(connection), events_then(1..=30, end));
        assert_eq!(harness.restart().named("model").gap, None);
    }
}

#[test]
fn a_narrower_filter_or_a_later_position_replaces_the_gap_with_a_replay() {
    let (mut harness, request) = with_gap(AckMode::Explicit);
    let connection = harness.subscribe(request.after(27));
    assert_eq!(harness.receive(connection), events_then(28..=30, Seen::Awaiting(30)));

    let (mut harness, request) = with_gap(AckMode::Explicit);
    // The subscriber has this number from the gap. The events went to a process that has died.
    let request = SubscribeRequest { received: Some(Seq::new(30)), ..request };
    assert!(gets_gap(&mut harness, request.clone()));
    let id = harness.named("model").id;
    harness.bus.force_acknowledge(wall(0), id, Seq::new(28), harness.events.view()).unwrap();
    let connection = harness.subscribe(request.filter(Filter::all().source("rare")));
    assert_eq!(harness.receive(connection), events_then(29..=30, Seen::Awaiting(30)));
}

#[test]
fn the_retained_events_of_a_gap_count_as_losses() {
    let lost = |harness: &Harness, to| {
        Vec::from_iter(harness.bus.losses(Seq::new(to), harness.events.view()).iter().map(|loss| loss.events))
    };
    let (harness, _) = with_gap(AckMode::Explicit);
    assert_eq!(lost(&harness, 11), [10], "while it is connected");
    let mut harness = harness.restart();
    assert_eq!(lost(&harness, 11), [10]);
    harness.bus.trim_to(Seq::new(11), wall(harness.now), harness.events.view());
    harness.run();
    assert_eq!((lost(&harness, 11), lost(&harness, 16)), (vec![], vec![5]));
    let ahead = harness.subscribe(SubscribeRequest::durable("ahead").after(99));
    assert_eq!(lost(&harness, 16), [5, 5], "{:?}", harness.receive(ahead));
}

#[test]
fn the_gap_stays_if_some_of_its_events_were_dropped() {
    let (mut harness, request) = with_gap(AckMode::Explicit);
    harness.bus.trim_to(Seq::new(20), wall(harness.now), harness.events.view());
    harness.run();
    harness.config.1.replay_events_max = u64::MAX;
    let mut harness = harness.restart();
    assert!(gets_gap(&mut harness, request.clone()));
    assert!(gets_gap(&mut harness, request.after(27)), "the dropped events are still unacknowledged");
}
