//! A salvaged journal contains a placeholder for each event that was lost. Every subscriber gets a gap
//! instead: a report of the range of lost events.

use strandline_core::bus::{GapReason, SubscribeRequest, SubscriptionGap};
use strandline_core::{EventDraft, Filter, Seq};

use super::harness::{Harness, Seen, settings, wall};

fn lost(from: u64, to: u64) -> Seen {
    let (from, to) = (Seq::new(from), Seq::new(to));
    Seen::Gap(SubscriptionGap { from, to, count: None, reason: GapReason::Corrupt, resume_after: to })
}

/// Creates a bus with the events 1 to 3 and 7 to 8. The events 4 to 6 and 9 were lost.
fn salvaged_bus() -> Harness {
    let mut harness = Harness::new(settings());
    harness.publish(3);
    harness.append(EventDraft::lost(), 3);
    harness.publish(2);
    harness.append(EventDraft::lost(), 1);
    harness
}

#[test]
fn a_replay_reports_lost_events_in_their_place() {
    let mut harness = salvaged_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context").after(0));
    let events = |range: std::ops::RangeInclusive<u64>| range.map(Seen::Event);
    let expected = events(1..=3).chain([lost(4, 6)]).chain(events(7..=8)).chain([lost(9, 9)]);
    assert_eq!(harness.receive(context), expected.chain([Seen::Awaiting(9)]).collect::<Vec<_>>());
    harness.acknowledge(context, 9).unwrap();
    harness.publish(1);
    assert_eq!(harness.receive(context), [Seen::Event(10), Seen::CaughtUp]);
}

#[test]
fn a_filter_does_not_hide_lost_events() {
    let mut harness = salvaged_bus();
    harness.publish_as("other", "type", 1);
    for (source, event) in [("other", Some(10)), ("missing", None)] {
        let request = SubscribeRequest::default().after(3).filter(Filter::all().source(source));
        let connection = harness.subscribe(request);
        let expected = [lost(4, 6), lost(9, 9)].into_iter().chain(event.map(Seen::Event));
        let expected: Vec<_> = expected.chain([Seen::CaughtUp]).collect();
        assert_eq!(harness.receive(connection), expected, "{source}");
    }
}

#[test]
fn a_live_subscriber_gets_a_gap_for_a_lost_event() {
    let mut harness = Harness::new(settings());
    let connection = harness.subscribe(SubscribeRequest::default());
    harness.publish(1);
    harness.append(EventDraft::lost(), 2);
    harness.publish(1);
    let seen = harness.receive(connection);
    assert_eq!(seen, [Seen::Event(1), lost(2, 3), Seen::Event(4), Seen::CaughtUp]);
}

#[test]
fn dropping_a_lost_event_gives_every_filter_a_gap() {
    for is_connected in [false, true] {
        let mut harness = salvaged_bus();
        let request = SubscribeRequest::durable("rare").filter(Filter::all().source("missing"));
        let mut connection = harness.subscribe(request.clone().after(0));
        if !is_connected {
            harness.disconnect(connection);
        }
        let status = harness.named("rare");
        assert_eq!((status.pins, status.lag_events), (Some(Seq::new(4)), 4));
        assert_eq!(harness.bus.losses(Seq::new(4), harness.events.view()), []);
        assert_eq!(harness.bus.losses(Seq::new(8), harness.events.view())[0].events, 3);
        harness.bus.trim_to(Seq::new(8), wall(0), harness.events.view());
        harness.run();
        if !is_connected {
            harness = harness.restart();
            connection = harness.subscribe(request);
        }
        let Seen::Gap(gap) = harness.receive(connection)[0] else { panic!("no gap") };
        assert_eq!((gap.from.get(), gap.to.get(), gap.count, gap.reason), (1, 9, None, GapReason::Expired));
    }
}
