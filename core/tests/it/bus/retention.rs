//! Retention drops old events to limit the size of a bus. An event is pinned while a subscription needs it.
//! If a pinned event is dropped, the subscriber gets a gap: a report of the range of missed events.

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::bus::lifecycle::SubscriptionState;
use strandline_core::bus::{
    AckMode, BusConfig, ConnectionId, Delivery, GapReason, Retention, SubscribeRequest, SubscriptionGap,
};
use strandline_core::storage::{EventDraft, Filter};
use strandline_core::{Completion, Config, Effect, Output, Seq};

use super::harness::{Harness, Seen, events_then, gap, settings, wall};
use crate::disk::drain;

/// Settings for a small bus with segments of 2 KiB. The hard limit is eight segments. The soft limit is four:
/// above it, retention drops events that no subscription needs.
pub(super) fn tight() -> (Config, BusConfig) {
    let (config, bus) = settings();
    let retention = Retention { age_ms_max: None, compact_above: 4 * 2_048, bytes_max: 8 * 2_048 };
    (Config { segments_bytes_max: 7 * 2_048, waits_for_room: true, ..config }, BusConfig { retention, ..bus })
}

pub(super) fn expired(from: u64, to: u64, count: u64) -> Seen {
    let (from, to) = (Seq::new(from), Seq::new(to));
    let reason = GapReason::Expired;
    Seen::Gap(SubscriptionGap { from, to, count: Some(count), reason, resume_after: to })
}

pub(super) fn first(harness: &Harness) -> u64 {
    harness.events.view().first().get()
}

/// Creates a durable subscription and disconnects its subscriber.
pub(super) fn away(harness: &mut Harness, name: &str) -> ConnectionId {
    let connection = harness.subscribe(SubscribeRequest::durable(name));
    harness.disconnect(connection);
    connection
}

#[test]
fn above_the_soft_limit_only_unpinned_events_are_dropped() {
    let mut harness = Harness::new(tight());
    harness.publish(30);
    assert_eq!(first(&harness), 1, "nothing is dropped below the soft limit");
    harness.publish(70);
    assert!(first(&harness) > 50 && harness.bytes() <= 4 * 2_048, "{} bytes", harness.bytes());

    let mut harness = Harness::new(tight());
    away(&mut harness, "context");
    harness.publish(45);
    assert_eq!((first(&harness), harness.named("context").pins), (1, Some(Seq::new(1))));
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), events_then(1..=45, Seen::Awaiting(45)));
    harness.acknowledge(context, 40).unwrap();
    assert!((2..=41).contains(&first(&harness)), "pinned events are retained: {}", first(&harness));
    assert!(harness.bytes() <= 4 * 2_048, "all unpinned events are dropped: {} bytes", harness.bytes());
}

#[test]
fn above_the_hard_limit_pinned_events_are_dropped_and_become_a_gap() {
    let mut harness = Harness::new(tight());
    away(&mut harness, "context");
    while first(&harness) == 1 {
        harness.publish(1);
        assert!(harness.bytes() <= 8 * 2_048, "{} bytes", harness.bytes());
    }
    let status = harness.named("context");
    assert_eq!((status.state, status.pins), (SubscriptionState::Expired, None));
    harness.publish(200);
    assert!(harness.bytes() <= 8 * 2_048);
    let newest = harness.events.next_seq().get() - 1;
    let mut harness = harness.restart();
    assert_eq!(harness.named("context").state, SubscriptionState::Expired);
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [expired(1, newest, newest), Seen::Awaiting(newest)]);
    harness.publish(1);
    harness.acknowledge(context, newest).unwrap();
    assert_eq!(harness.receive(context), [Seen::Event(newest + 1), Seen::CaughtUp]);
}

#[test]
fn events_are_dropped_only_after_their_loss_is_recorded() {
    let mut harness = Harness::new(tight());
    away(&mut harness, "context");
    while harness.events.view().segments().len() < 6 {
        harness.publish(1);
    }
    harness.records_flow = false;
    harness.publish(30);
    let kept = first(&harness);
    assert_eq!(kept, 1, "nothing is dropped before the loss is recorded");
    let mut harness = harness.restart();
    harness.publish(20);
    assert!(first(&harness) > 1);
    assert_eq!(harness.named("context").state, SubscriptionState::Expired);
}

#[test]
fn a_subscriber_that_starts_over_during_a_pending_trim_starts_after_it() {
    let mut harness = Harness::new(tight());
    away(&mut harness, "context");
    harness.records_flow = false;
    while !harness.bus.is_trimming() {
        harness.publish(1);
    }
    let late = harness.subscribe(SubscribeRequest::durable("late").after(0));
    assert_eq!(first(&harness), 1);
    harness.records_flow = true;
    harness.run();
    let (oldest, newest) = (first(&harness), harness.events.next_seq().get() - 1);
    assert!(oldest > 1);
    assert_eq!(harness.named("late").acknowledged.get(), oldest - 1);
    let seen = harness.receive(late);
    assert_eq!(seen[0], gap(1, oldest - 1, None, GapReason::Expired));
    assert_eq!(seen[1..], events_then(oldest..=newest, Seen::Awaiting(newest)));
}

#[test]
fn events_that_do_not_match_the_filter_are_neither_pinned_nor_lost() {
    let mut harness = Harness::new(tight());
    let rare = SubscribeRequest::durable("rare").filter(Filter::all().event_type("rare"));
    let connection = harness.subscribe(rare.clone());
    harness.disconnect(connection);
    harness.publish(300);
    assert!(first(&harness) > 200);
    let status = harness.named("rare");
    assert_eq!((status.state, status.lag_events, status.pins), (SubscriptionState::Suspended, 0, None));
    harness.publish_as("source", "rare", 1);
    let mut harness = harness.restart();
    let connection = harness.subscribe(rare);
    assert_eq!(harness.receive(connection), [Seen::Event(301), Seen::Awaiting(301)]);
}

#[test]
fn a_slow_connected_subscriber_gets_a_gap() {
    let mut harness = Harness::new(tight());
    let durable = harness.subscribe(SubscribeRequest::durable("slow"));
    let other = harness.subscribe(SubscribeRequest::default());
    harness.publish(10);
    assert_eq!(harness.receive(durable), events_then(1..=10, Seen::CaughtUp));
    assert_eq!(harness.receive(other), events_then(1..=10, Seen::CaughtUp));
    harness.publish(300);
    assert_eq!(harness.named("slow").state, SubscriptionState::Replaying);
    assert_eq!(harness.receive(durable), [expired(11, 310, 300), Seen::Awaiting(310)]);
    assert_eq!(
        harness.receive(other),
        [expired(11, 310, 300), Seen::CaughtUp],
        "only a durable subscription waits for an acknowledgement"
    );
    harness.publish(5);
    assert_eq!(harness.receive(other), events_then(311..=315, Seen::CaughtUp));
    let mut harness = harness.restart();
    let durable = harness.subscribe(SubscribeRequest::durable("slow"));
    assert_eq!(
        harness.receive(durable),
        [expired(1, 315, 315), Seen::Awaiting(315)],
        "no event was acknowledged"
    );
}

#[test]
fn dropping_delivered_events_causes_no_gap_on_the_same_connection() {
    let mut harness = Harness::new(tight());
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    for _ in 0..100 {
        harness.publish(3);
        harness.receive(context);
    }
    assert!(first(&harness) > 200);
    assert_eq!(harness.named("context").state, SubscriptionState::Live);
    assert!(
        harness.named("context").gap.is_some(),
        "the status has the gap that the subscriber would get after a crash"
    );
    harness.acknowledge(context, 300).unwrap();
    assert_eq!(harness.named("context").gap, None);
    harness.publish(1);
    assert_eq!(harness.receive(context), [Seen::Event(301), Seen::CaughtUp]);

    harness.publish(200);
    harness.receive(context);
    let mut harness = harness.restart();
    let context = harness.subscribe(SubscribeRequest::durable("context").after(501));
    assert_eq!(harness.receive(context), [Seen::CaughtUp], "the subscriber reported 501 as processed");
}

/// Settings that drop events older than an hour if the journal has more than four segments.
fn hourly() -> (Config, BusConfig) {
    let (config, bus) = tight();
    (config, BusConfig { retention: Retention { age_ms_max: Some(3_600_000), ..bus.retention }, ..bus })
}

#[test]
fn in_a_large_journal_old_events_are_dropped_even_if_pinned() {
    let mut harness = Harness::new(hourly());
    away(&mut harness, "context");
    harness.publish(30);
    harness.wait(7_200_000);
    assert_eq!(first(&harness), 1, "a small journal keeps its events");
    harness.publish(20);
    assert!(first(&harness) > 1 && first(&harness) <= 31, "only old events are dropped: {}", first(&harness));
    let gap = harness.named("context").gap.unwrap();
    assert_eq!((gap.from, gap.reason), (Seq::new(1), GapReason::Expired));

    let mut harness = Harness::new(hourly());
    away(&mut harness, "context");
    harness.publish(50);
    harness.wait(3_600_000);
    assert_eq!(first(&harness), 1, "no event is older than an hour");
    harness.wait(10_000);
    assert!(first(&harness) > 1, "old events are dropped even if no new event is published");
    assert!(harness.bytes() <= 4 * 2_048, "{} bytes", harness.bytes());
}

#[test]
fn wall_clock_jumps_do_not_age_events() {
    let mut harness = Harness::new(hourly());
    away(&mut harness, "context");
    let draft = EventDraft::new("t", "s", &[b'x'; 150]);
    let year = 365 * 24 * 3_600_000;
    for step in [0, year, 0, -year, 0].repeat(9) {
        let at = wall(0).as_millis() + step;
        harness.events.append(strandline_core::Timestamp::from_millis(at), draft).unwrap();
        drain(&mut harness.events, &mut harness.events_disk);
    }
    for _ in 0..3 {
        harness = harness.restart();
        assert_eq!(first(&harness), 1);
        harness.wait(3_500_000);
        harness.publish(1);
        assert_eq!(first(&harness), 1, "each opening of the bus restarts the age of its events at zero");
    }
    harness.wait(3_700_000);
    assert!(first(&harness) > 1);
}

#[test]
fn opening_a_large_journal_drops_nothing_until_an_event_is_published_or_acknowledged() {
    for publishes in [true, false] {
        let mut harness = Harness::new(tight());
        away(&mut harness, "context");
        harness.publish(45);
        assert_eq!(first(&harness), 1, "the subscriber needs the event");
        assert!(harness.bytes() > 4 * 2_048);
        harness.records_disk = crate::disk::Disk::default();
        let mut harness = harness.restart();
        harness.wait(1_000_000);
        assert_eq!(first(&harness), 1, "an idle bus drops nothing after an opening");
        if publishes {
            harness.publish(1);
        } else {
            let reader = harness.subscribe(SubscribeRequest::durable("reader").after(0));
            harness.receive(reader);
            assert_eq!(first(&harness), 1);
            harness.acknowledge(reader, 45).unwrap();
        }
        assert!(first(&harness) > 1 && harness.bytes() <= 4 * 2_048, "{} bytes", harness.bytes());
    }
}

#[test]
fn records_without_space_are_written_later() {
    let mut harness = Harness::new(tight());
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(20);
    harness.receive(context);
    harness.records_disk.fault = Some(Box::new(|effect| {
        matches!(effect, Effect::Write { .. }).then_some(IoFailure::new(IoOperation::Write, IoCause::NoSpace))
    }));
    harness.acknowledge(context, 20).unwrap();
    assert!(!harness.bus.is_recorded(context.subscription));
    harness.records_disk.fault = None;
    harness.wait(1_000);
    assert!(harness.bus.is_recorded(context.subscription), "the record is repeated");
    let mut harness = harness.restart();
    assert_eq!(harness.named("context").acknowledged, Seq::new(20));
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [Seen::CaughtUp]);
}

#[test]
fn snapshots_keep_the_journal_of_subscriptions_small() {
    let mut harness = Harness::new(tight());
    away(&mut harness, "absent");
    let mut context = harness.subscribe(SubscribeRequest::durable("context"));
    for n in 1..=2_000 {
        harness.publish(1);
        harness.receive(context);
        harness.acknowledge(context, n).unwrap();
        let bytes: usize = harness.records_disk.files.values().map(Vec::len).sum();
        assert!(bytes <= 3 * 1_024, "{bytes} bytes after {n} acknowledgements");
        if n % 97 == 0 {
            harness = if n % 2 == 0 { harness.restart() } else { harness.close_and_restart() };
            context = harness.subscribe(SubscribeRequest::durable("context"));
            assert_eq!(harness.named("context").acknowledged, Seq::new(n));
            assert_eq!(harness.named("absent").name.as_deref(), Some("absent"));
        }
    }
    let stranger = away(&mut harness, "stranger");
    assert_eq!(stranger.subscription.get(), 3, "subscription IDs are not reused");
}

#[test]
fn idle_time_writes_nothing_and_deferred_acknowledgements_share_a_write() {
    let mut harness = Harness::new(tight());
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(20);
    harness.receive(context);
    harness.wait(1_000);
    let before = harness.records_disk.log.len() + harness.events_disk.log.len();
    for _ in 0..24 * 60 {
        harness.wait(60_000);
    }
    assert_eq!(
        harness.records_disk.log.len() + harness.events_disk.log.len(),
        before,
        "an idle day causes no effects"
    );
    for sequence in 1..=20 {
        let ack = strandline_core::bus::AckRequest { connection: context, sequence: Seq::new(sequence) };
        let now = strandline_core::base::Monotonic::from_millis(harness.now);
        harness.bus.acknowledge(now, wall(harness.now), ack, strandline_core::bus::Urgency::Soon).unwrap();
        harness.wait(1);
    }
    harness.wait(100);
    let writes =
        harness.records_disk.log.iter().filter(|effect| matches!(effect, Effect::Write { .. })).count();
    assert!(harness.bus.is_recorded(context.subscription));
    let all = harness.records_disk.log.len() + harness.events_disk.log.len() - before;
    assert!(all <= 2, "expected one write and one sync, not {all} effects ({writes} writes)");
}

/// Publishes 100 events a second while one subscriber is disconnected.
#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn ten_hours_of_events_stay_within_the_limit_without_blocking_appends() {
    let (config, bus) = settings();
    let segment = 1 << 20;
    let config = Config {
        segment_bytes: segment,
        preallocate_bytes: segment,
        segments_bytes_max: 49 << 20,
        waits_for_room: true,
        ..config
    };
    let mut harness = Harness::new((config, bus));
    away(&mut harness, "context");
    let payload = [b'x'; 166];
    let draft = EventDraft::new("resize", "compositor", &payload);
    let mut removals = Vec::new();
    for second in 1..=36_000u64 {
        harness.now = second * 1_000;
        for _ in 0..100 {
            harness.events.append(wall(harness.now), draft).unwrap();
        }
        let mut durable = false;
        while let Some(output) = harness.events.poll_output() {
            match output {
                // A removal takes 30 seconds.
                Output::Effect { id, effect: effect @ Effect::Remove { .. } } => {
                    removals.push((second + 30, id, effect));
                }
                Output::Effect { id, effect } => {
                    let result = harness.events_disk.perform(&effect);
                    harness.events.handle_completion(Completion { id, result });
                }
                other => durable |= matches!(other, Output::Durable { .. }),
            }
        }
        assert!(durable, "second {second}");
        if let Some((_, id, effect)) = removals.pop_if(|(due, ..)| *due <= second) {
            let result = harness.events_disk.perform(&effect);
            harness.events.handle_completion(Completion { id, result });
        }
        harness.decide();
        assert!(harness.bytes() <= 50 << 20, "{} bytes in second {second}", harness.bytes());
        let rewritten = |effect: &Effect| matches!(effect, Effect::Truncate { len: 0, .. } | Effect::Read(_));
        assert!(!harness.events_disk.log.drain(..).any(|effect| rewritten(&effect)));
    }
    assert!(harness.bytes() > 39 << 20, "events that fit are retained: {} bytes", harness.bytes());
    let status = harness.named("context");
    assert_eq!(status.state, SubscriptionState::Expired);
    let gap = status.gap.unwrap();
    assert_eq!((gap.from, gap.to, gap.count), (Seq::new(1), Seq::new(3_600_000), Some(3_600_000)));
}

/// A large event needs the space of many small ones, or of an earlier large one.
#[test]
fn retention_frees_space_for_large_events() {
    let (config, mut bus) = tight();
    bus.retention.compact_above = bus.retention.bytes_max;
    let mut harness = Harness::new((config, bus));
    away(&mut harness, "context");
    harness.publish(100);
    for n in 0..6u64 {
        for len in [5_000, 10, 6_000, 6_000] {
            let before = harness.events.view().durable_end();
            let payload = vec![b'x'; len];
            let draft = EventDraft::new("t", "s", &payload);
            harness.events.append(wall(harness.now), draft).unwrap();
            drain(&mut harness.events, &mut harness.events_disk);
            harness.run();
            assert_eq!(harness.events.view().durable_end(), before.next(), "{n}: {len}");
            assert!(harness.bytes() <= 8 * 2_048, "{} bytes", harness.bytes());
        }
    }
}

#[test]
fn a_trim_during_a_read_is_not_taken_for_corruption() {
    let mut harness = Harness::new(settings());
    let connection = harness.subscribe(SubscribeRequest::durable("slow"));
    harness.publish(200);
    let Delivery::Read(read) = harness.bus.poll_delivery(connection, harness.events.view()) else {
        panic!("expected a read")
    };
    let Harness { bus, events: journal, .. } = &mut harness;
    bus.force_acknowledge(wall(0), connection.subscription, Seq::new(150), journal.view()).unwrap();
    bus.trim_to(Seq::new(151), wall(0), journal.view());
    harness.run();
    let answer = harness.read(read);
    assert!(answer.is_err(), "the file is gone");
    assert_eq!(harness.bus.handle_read(connection, answer, harness.events.view()), Ok(None));
    assert_eq!(harness.receive(connection), events_then(151..=200, Seen::CaughtUp));
}

#[test]
fn a_reported_gap_does_not_cover_events_that_were_sent_and_dropped_later() {
    for drops_others in [false, true] {
        let mut harness = Harness::new(settings());
        let request =
            SubscribeRequest { ack_mode: AckMode::OnReconnect, ..SubscribeRequest::durable("auto") };
        let request = request.filter(Filter::all().source("own"));
        let connection = harness.subscribe(request.clone());
        let trim = |harness: &mut Harness, first| {
            harness.bus.trim_to(Seq::new(first), wall(0), harness.events.view());
            harness.run();
        };
        harness.publish_as("own", "type", 10);
        trim(&mut harness, 5);
        assert!(matches!(harness.receive(connection)[0], Seen::Gap(_)));
        harness.publish_as("own", "type", 10);
        assert_eq!(harness.receive(connection), events_then(11..=20, Seen::CaughtUp));
        trim(&mut harness, 21);
        if drops_others {
            harness.publish_as("other", "type", 10);
            trim(&mut harness, 25);
        }
        let again = harness.subscribe(request.after(12));
        let seen = harness.receive(again);
        assert!(matches!(&seen[0], Seen::Gap(gap) if gap.from.get() == 13), "{seen:?}");
    }
}
