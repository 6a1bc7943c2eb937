//! A subscriber that reconnects gets exactly the events that it missed, or a gap: a report of their range.

mod corruption;

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::bus::lifecycle::SubscriptionState;
use strandline_core::bus::{AckMode, AcknowledgeError, BusConfig, GapReason, Restore, SubscribeRequest};
use strandline_core::storage::Filter;

use super::harness::{Harness, Seen, events, events_then, gap, settings, wall};

/// Creates a bus that retains all events.
fn retaining_bus() -> Harness {
    let (config, mut bus) = settings();
    bus.retention.bytes_max = u64::MAX;
    bus.retention.compact_above = u64::MAX;
    Harness::new((config, bus))
}

#[test]
fn a_subscriber_that_reconnects_gets_the_missed_events_before_new_ones() {
    let mut harness = retaining_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(4_782);
    assert_eq!(harness.receive(context), events_then(1..=4_782, Seen::CaughtUp));
    harness.acknowledge(context, 4_782).unwrap();
    harness.disconnect(context);
    assert_eq!(harness.named("context").state, SubscriptionState::Suspended);
    harness.publish(28);

    let context = harness.subscribe(SubscribeRequest::durable("context").after(4_782));
    assert_eq!(harness.named("context").state, SubscriptionState::Replaying);
    assert_eq!(harness.receive(context), events_then(4_783..=4_810, Seen::Awaiting(4_810)));
    harness.publish(1);
    assert_eq!(
        harness.receive(context),
        [Seen::Awaiting(4_810)],
        "live delivery waits for the acknowledgement"
    );
    harness.acknowledge(context, 4_810).unwrap();
    assert_eq!(harness.named("context").state, SubscriptionState::Live);
    assert_eq!(harness.receive(context), [Seen::Event(4_811), Seen::CaughtUp]);
}

#[test]
fn a_thousand_missed_events_are_replayed_and_one_more_is_a_gap() {
    for missed in [999, 1_000, 1_001] {
        let mut harness = retaining_bus();
        let context = harness.subscribe(SubscribeRequest::durable("context"));
        harness.publish(5);
        harness.disconnect(context);
        harness.publish(missed - 5);
        let context = harness.subscribe(SubscribeRequest::durable("context").after(0));
        let expected = match missed {
            1_001 => vec![gap(1, 1_001, Some(1_001), GapReason::TooMany), Seen::Awaiting(1_001)],
            _ => events_then(1..=missed, Seen::Awaiting(missed)),
        };
        assert_eq!(harness.receive(context), expected);
        harness.publish(1);
        harness.acknowledge(context, missed).unwrap();
        assert_eq!(harness.receive(context), [Seen::Event(missed + 1), Seen::CaughtUp]);
    }
}

#[test]
fn unacknowledged_events_are_delivered_again_after_a_restart() {
    let mut harness = retaining_bus();
    harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(10);
    let mut harness = harness.restart();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), events_then(1..=10, Seen::Awaiting(10)));
    harness.acknowledge(context, 4).unwrap();
    let mut harness = harness.restart();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), events_then(5..=10, Seen::Awaiting(10)));
    harness.acknowledge(context, 10).unwrap();
    let mut harness = harness.close_and_restart();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [Seen::CaughtUp]);
}

#[test]
fn acknowledgements_are_cumulative_idempotent_and_limited_to_delivered_events() {
    let mut harness = retaining_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(10);
    let refused = |delivered: u64, sequence: u64| AcknowledgeError::NeverDelivered {
        subscription: context.subscription,
        sequence: Seq::new(sequence),
        delivered: Seq::new(delivered),
    };
    assert_eq!(harness.acknowledge(context, 1), Err(refused(0, 1)), "no event was delivered yet");
    harness.receive(context);
    assert_eq!(harness.acknowledge(context, 11), Err(refused(10, 11)));
    harness.acknowledge(context, 8).unwrap();
    let bytes = harness.bytes();
    for earlier in [8, 3, 0] {
        harness.acknowledge(context, earlier).unwrap();
        assert_eq!(
            harness.named("context").acknowledged,
            Seq::new(8),
            "the acknowledged position never moves back"
        );
    }
    assert_eq!(harness.bytes(), bytes, "repeated acknowledgements write nothing");
    let mut harness = harness.restart();
    let context = harness.subscribe(SubscribeRequest::durable("context").after(9));
    harness.acknowledge(context, 9).unwrap();
    assert_eq!(harness.receive(context), [Seen::Event(10), Seen::Awaiting(10)]);
    harness.bus.remove("context");
    harness.run();
    let unknown = AcknowledgeError::Unknown { subscription: context.subscription };
    assert_eq!(harness.acknowledge(context, 9), Err(unknown));
}

#[test]
fn an_operator_can_acknowledge_any_existing_event() {
    let mut harness = retaining_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(10);
    let mut force = |sequence: u64| {
        harness.bus.force_acknowledge(
            wall(harness.now),
            context.subscription,
            Seq::new(sequence),
            harness.events.view(),
        )
    };
    let beyond = |sequence| AcknowledgeError::PastEnd {
        subscription: context.subscription,
        sequence,
        end: Seq::new(11),
    };
    assert_eq!(force(11), Err(beyond(Seq::new(11))));
    assert_eq!(force(u64::MAX), Err(beyond(Seq::new(u64::MAX))));
    assert_eq!(force(10), Ok(()));
    assert_eq!(force(4), Ok(()), "the acknowledged position never moves back");
    harness.run();
    let mut harness = harness.restart();
    assert_eq!(
        harness.named("context").acknowledged,
        Seq::new(10),
        "a forced acknowledgement is recorded at once"
    );
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [Seen::CaughtUp]);
}

#[test]
fn only_matching_events_are_delivered_counted_and_awaited() {
    let (config, mut bus) = settings();
    bus.replay_events_max = 3;
    bus.retention.compact_above = u64::MAX;
    let mut harness = Harness::new((config, bus));
    let filter = Filter::all().source("b").event_type("t");
    let request = SubscribeRequest::durable("context").filter(filter);
    let context = harness.subscribe(request.clone());
    harness.disconnect(context);
    for _ in 0..3 {
        harness.publish_as("a", "t", 70);
        harness.publish_as("b", "t", 1);
        harness.publish_as("b", "u", 1);
    }
    let context = harness.subscribe(request.clone());
    assert_eq!(
        harness.receive(context),
        [Seen::Event(71), Seen::Event(143), Seen::Event(215), Seen::Awaiting(215)]
    );
    harness.publish_as("b", "t", 1);
    let context = harness.subscribe(request);
    assert_eq!(harness.receive(context), [gap(1, 217, Some(4), GapReason::TooMany), Seen::Awaiting(217)]);
    harness.publish_as("a", "t", 1);
    harness.publish_as("b", "t", 1);
    harness.acknowledge(context, 217).unwrap();
    assert_eq!(harness.receive(context), [Seen::Event(219), Seen::CaughtUp]);
}

#[test]
fn a_gap_is_reported_until_it_is_acknowledged() {
    let (config, mut bus) = settings();
    bus.replay_events_max = 3;
    let mut harness = Harness::new((config, bus));
    harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(4);
    let mut harness = harness.restart();
    let reported = [gap(1, 4, Some(4), GapReason::TooMany), Seen::Awaiting(4)];
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), reported);
    assert_eq!(harness.receive(context), [Seen::Awaiting(4)], "each connection gets the gap once");
    assert!(harness.acknowledge(context, 3).is_err(), "an event inside the gap cannot be acknowledged");
    harness.acknowledge(context, 0).unwrap();
    assert!(harness.named("context").gap.is_some(), "acknowledging an earlier event does not end the gap");
    let mut harness = harness.restart();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), reported, "the gap is repeated after a kill");
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), reported, "the gap is repeated after a takeover");
    harness.publish(1);
    harness.disconnect(context);
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(
        harness.receive(context)[0],
        gap(1, 5, Some(5), GapReason::TooMany),
        "the gap has grown to the end of the journal"
    );
    harness.acknowledge(context, 5).unwrap();
    let mut harness = harness.restart();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [Seen::CaughtUp]);
}

#[test]
fn a_gap_is_durable_before_it_is_reported() {
    let (config, mut bus) = settings();
    bus.replay_events_max = 3;
    let mut harness = Harness::new((config, bus));
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.disconnect(context);
    harness.publish(4);
    harness.records_flow = false;
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), [Seen::CaughtUp], "the gap is not durable yet");
    harness.records_flow = true;
    harness.run();
    assert_eq!(harness.receive(context)[0], gap(1, 4, Some(4), GapReason::TooMany));
}

#[test]
fn a_later_connection_takes_over() {
    let mut harness = retaining_bus();
    let older = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(2);
    assert_eq!(harness.receive(older), events_then(1..=2, Seen::CaughtUp));
    let newer = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(newer.subscription, older.subscription);
    assert_eq!(harness.receive(older), [Seen::Ended]);
    assert_eq!(harness.receive(newer), events_then(1..=2, Seen::Awaiting(2)));
    harness.disconnect(older);
    assert_eq!(
        harness.named("context").state,
        SubscriptionState::Replaying,
        "the older connection cannot change the state"
    );
}

#[test]
fn a_subscription_that_is_not_durable_writes_no_records() {
    let mut harness = retaining_bus();
    harness.publish(5);
    let bytes: u64 = harness.records_disk.files.values().map(|file| file.len() as u64).sum();
    let logger = harness.subscribe(SubscribeRequest { name: None, ..SubscribeRequest::default().after(2) });
    let live = harness.subscribe(SubscribeRequest::default());
    assert_eq!(harness.receive(logger), events_then(3..=5, Seen::CaughtUp));
    assert_eq!(harness.receive(live), [Seen::CaughtUp]);
    harness.publish(1);
    assert_eq!(harness.receive(logger), [Seen::Event(6), Seen::CaughtUp]);
    assert_eq!(harness.receive(live), [Seen::Event(6), Seen::CaughtUp]);
    harness.disconnect(logger);
    harness.disconnect(live);
    assert_eq!(harness.bus.statuses(harness.events.view()).count(), 0);
    let after: u64 = harness.records_disk.files.values().map(|file| file.len() as u64).sum();
    assert_eq!(after, bytes);
}

/// Returns a bus that lost all its events, after the subscriber "context" acknowledged 50 of them.
fn wiped_bus() -> Harness {
    let mut harness = retaining_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(50);
    harness.receive(context);
    harness.acknowledge(context, 50).unwrap();
    harness.events_disk = crate::disk::Disk::default();
    harness.restart()
}

#[test]
fn a_wiped_journal_causes_a_gap() {
    let mut harness = wiped_bus();
    let reported = [gap(1, 0, None, GapReason::PastEnd), Seen::Awaiting(0)];
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), reported);
    harness.publish(60);
    let context = harness.subscribe(SubscribeRequest::durable("context").after(50));
    let grown = [gap(1, 60, None, GapReason::PastEnd), Seen::Awaiting(60)];
    assert_eq!(harness.receive(context), grown, "the new journal also has an event 50");
    harness.acknowledge(context, 60).unwrap();
    let stranger = harness.subscribe(SubscribeRequest::default().after(70));
    assert_eq!(harness.receive(stranger), [gap(1, 60, None, GapReason::PastEnd), Seen::CaughtUp]);
    harness.publish(1);
    assert_eq!(harness.receive(stranger), [Seen::Event(61), Seen::CaughtUp]);
    assert_eq!(harness.receive(context), [Seen::Event(61), Seen::CaughtUp]);
}

#[test]
fn live_delivery_continues_directly_after_a_slow_replay() {
    let mut harness = retaining_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.disconnect(context);
    harness.publish(900);
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    let mut seen = Vec::new();
    for _ in 0..5 {
        harness.publish(300);
        seen.extend(harness.receive(context).into_iter().filter(|seen| matches!(seen, Seen::Event(_))));
    }
    assert_eq!(seen, events(1..=900));
    harness.acknowledge(context, 900).unwrap();
    assert_eq!(harness.receive(context), events_then(901..=2_400, Seen::CaughtUp));
}

#[test]
fn invalid_names_and_large_filters_are_refused() {
    let (config, bus) = settings();
    let mut harness = Harness::new((config, BusConfig { subscriptions_bytes_max: 400, ..bus }));
    let long = "n".repeat(129);
    for name in ["", "a\nb", &long] {
        let refused = harness.bus.subscribe(wall(0), SubscribeRequest::durable(name), harness.events.view());
        assert!(refused.is_err(), "{name}");
    }
    let wide = SubscribeRequest::durable("wide").filter(Filter::all().source(&"s".repeat(9_000)));
    assert!(harness.bus.subscribe(wall(0), wide, harness.events.view()).is_err());
    for n in 0..4 {
        harness.subscribe(SubscribeRequest::durable(&format!("n{n}")));
    }
    let full = harness.bus.subscribe(wall(0), SubscribeRequest::durable("n4"), harness.events.view());
    assert!(
        full.unwrap_err()
            .to_string()
            .contains("4 durable subscriptions take 392 bytes, and the limit is 400")
    );
    harness.subscribe(SubscribeRequest::durable("n3"));
    assert!(harness.bus.remove("n0"));
    harness.subscribe(SubscribeRequest::durable("n4"));
    let harness = harness.restart();
    let names: Vec<_> =
        harness.bus.statuses(harness.events.view()).filter_map(|status| status.name).collect();
    assert_eq!(names.iter().map(AsRef::as_ref).collect::<Vec<&str>>(), ["n1", "n2", "n3", "n4"]);
}

#[test]
fn a_lower_limit_refuses_only_new_subscriptions() {
    let mut harness = retaining_bus();
    for n in 0..10 {
        let connection = harness.subscribe(SubscribeRequest::durable(&format!("n{n}")));
        harness.disconnect(connection);
    }
    harness.publish(3);
    harness.config.1.subscriptions_bytes_max = 400;
    let mut harness = harness.restart();
    let known = harness.subscribe(SubscribeRequest::durable("n7"));
    assert_eq!(harness.receive(known), events_then(1..=3, Seen::Awaiting(3)));
    harness.acknowledge(known, 3).unwrap();
    let new = harness.bus.subscribe(wall(0), SubscribeRequest::durable("n10"), harness.events.view());
    assert!(new.unwrap_err().to_string().contains("the limit is 400"));
}

/// Flips a bit in the payload of an event.
pub(super) fn corrupt(harness: &mut Harness, sequence: u64) {
    corruption::flip(harness, sequence, 60, 1);
}

#[test]
fn an_acknowledgement_belongs_to_its_connection() {
    let mut harness = retaining_bus();
    let older = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(10);
    harness.receive(older);
    let newer = harness.subscribe(SubscribeRequest::durable("context"));
    let refused = |sequence| AcknowledgeError::TakenOver {
        subscription: older.subscription,
        connection: older.number,
        sequence: Seq::new(sequence),
    };
    assert_eq!(harness.acknowledge(older, 6), Err(refused(6)));
    assert_eq!(harness.named("context").acknowledged, Seq::ZERO);
    harness.receive(newer);
    harness.disconnect(newer);
    harness.acknowledge(newer, 7).unwrap();
    assert_eq!(
        harness.named("context").acknowledged,
        Seq::new(7),
        "the newest connection can acknowledge even after it has ended"
    );
    let mut harness = harness.restart();
    assert!(matches!(harness.acknowledge(newer, 8), Err(AcknowledgeError::TakenOver { .. })));
    let again = harness.subscribe(SubscribeRequest::durable("context"));
    assert!(again.number > newer.number, "connection numbers are not reused: {again:?}");
}

/// If connection numbers were reused, a late acknowledgement from before the restore could skip events.
#[test]
fn a_bus_restored_from_a_copy_uses_new_connection_numbers() {
    let harness = retaining_bus();
    let view = harness.events.view();
    let [before, after] = [0, 60_000].map(|ms| {
        let mut bus = Restore::new().start(BusConfig::default(), Monotonic::from_millis(0), wall(ms), view);
        bus.subscribe(wall(ms), SubscribeRequest::durable("context"), view).unwrap().number
    });
    assert!(before.abs_diff(after) > 1_000, "{before} and {after}");
}

#[test]
fn delivery_never_waits_for_a_subscriber_that_acknowledges_on_reconnect() {
    let reporting =
        || SubscribeRequest { ack_mode: AckMode::OnReconnect, ..SubscribeRequest::durable("wifi") };
    let (config, mut bus) = settings();
    bus.replay_events_max = 50;
    let mut harness = Harness::new((config, bus));
    let wifi = harness.subscribe(reporting());
    harness.disconnect(wifi);
    harness.publish(20);
    let wifi = harness.subscribe(reporting());
    assert_eq!(harness.receive(wifi), events_then(1..=20, Seen::CaughtUp), "delivery does not wait");
    harness.publish(1);
    assert_eq!(harness.receive(wifi), [Seen::Event(21), Seen::CaughtUp]);
    assert_eq!(harness.named("wifi").acknowledged, Seq::ZERO, "delivered events are not acknowledged yet");
    let wifi = harness.subscribe(reporting().after(15));
    assert_eq!(harness.named("wifi").acknowledged, Seq::new(15), "the subscriber reported 15 as processed");
    assert_eq!(harness.receive(wifi), events_then(16..=21, Seen::CaughtUp));

    harness.publish(60);
    let reported = gap(16, 81, Some(66), GapReason::TooMany);
    let mut harness = harness.restart();
    let wifi = harness.subscribe(reporting());
    assert_eq!(harness.receive(wifi), [reported.clone(), Seen::CaughtUp]);
    harness.publish(1);
    assert_eq!(harness.receive(wifi), [Seen::Event(82), Seen::CaughtUp]);
    let wifi = harness.subscribe(reporting());
    assert_eq!(
        harness.receive(wifi),
        [gap(16, 82, Some(67), GapReason::TooMany), Seen::CaughtUp],
        "the gap is repeated until the subscriber reports its end as processed"
    );
    let wifi = harness.subscribe(reporting().after(82));
    assert_eq!(harness.receive(wifi), [Seen::CaughtUp]);
    assert_eq!((harness.named("wifi").gap, harness.named("wifi").acknowledged), (None, Seq::new(82)));
}

#[test]
fn a_wiped_journal_is_one_gap_for_a_subscriber_that_acknowledges_on_reconnect() {
    let reporting =
        || SubscribeRequest { ack_mode: AckMode::OnReconnect, ..SubscribeRequest::durable("wifi") };
    let mut harness = retaining_bus();
    let wifi = harness.subscribe(reporting());
    harness.publish(50);
    harness.receive(wifi);
    harness.subscribe(reporting().after(50));
    harness.events_disk = crate::disk::Disk::default();
    let mut harness = harness.restart();
    harness.publish(10);
    let wifi = harness.subscribe(reporting().after(50));
    assert_eq!(harness.receive(wifi), [gap(1, 10, None, GapReason::PastEnd), Seen::CaughtUp]);
    harness.publish(1);
    let wifi = harness.subscribe(reporting().after(10));
    assert_eq!(
        harness.receive(wifi),
        [Seen::Event(11), Seen::CaughtUp],
        "the subscriber reported the end of the gap as processed"
    );
    assert_eq!((harness.named("wifi").gap, harness.named("wifi").acknowledged), (None, Seq::new(10)));
}

#[test]
fn a_subscriber_can_start_over_with_position_0_after_a_wiped_journal() {
    let mut harness = wiped_bus();
    harness.publish(10);
    let context = harness.subscribe(SubscribeRequest::durable("context").after(0));
    assert_eq!(harness.receive(context), events_then(1..=10, Seen::Awaiting(10)));
    harness.acknowledge(context, 3).unwrap();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(context), events_then(4..=10, Seen::Awaiting(10)));
}

#[test]
fn position_0_replaces_a_gap_with_one_for_the_dropped_events() {
    let mut harness = retaining_bus();
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(30);
    harness.bus.trim_to(Seq::new(11), wall(harness.now), harness.events.view());
    harness.run();
    assert!(harness.named("context").gap.is_some());
    harness.disconnect(context);
    for request in
        [SubscribeRequest::default(), SubscribeRequest::durable("new"), SubscribeRequest::durable("context")]
    {
        let is_durable = request.name.is_some();
        let connection = harness.subscribe(request.after(0));
        let last = if is_durable { Seen::Awaiting(30) } else { Seen::CaughtUp };
        let seen = harness.receive(connection);
        assert_eq!(seen[0], gap(1, 10, None, GapReason::Expired));
        assert_eq!(seen[1..], events_then(11..=30, last));
        if is_durable {
            harness.acknowledge(connection, 30).unwrap();
        }
    }
    let harness = harness.restart();
    assert_eq!((harness.named("new").gap, harness.named("context").gap), (None, None));
}

#[test]
fn received_events_are_not_delivered_again_and_their_acknowledgement_is_awaited() {
    let (config, mut bus) = settings();
    bus.replay_events_max = 10;
    let mut harness = Harness::new((config, bus));
    let continuing = |received| SubscribeRequest {
        received: Some(Seq::new(received)),
        ..SubscribeRequest::durable("context")
    };
    let context = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(20);
    assert_eq!(harness.receive(context), events_then(1..=20, Seen::CaughtUp));
    let context = harness.subscribe(continuing(20));
    assert_eq!(harness.receive(context), [Seen::Awaiting(20)]);
    let context = harness.subscribe(continuing(15));
    assert_eq!(
        harness.receive(context),
        events_then(16..=20, Seen::Awaiting(20)),
        "received events do not count towards the replay limit"
    );
    assert_eq!(harness.named("context").acknowledged, Seq::ZERO);
    harness.disconnect(context);

    harness.publish(5);
    let context = harness.subscribe(continuing(500));
    assert_eq!(
        harness.receive(context),
        events_then(21..=25, Seen::Awaiting(25)),
        "event 500 was never delivered, so it does not count as received"
    );
    harness.acknowledge(context, 25).unwrap();
    assert_eq!(harness.receive(context), [Seen::CaughtUp]);
}

#[test]
fn a_gap_does_not_name_events_that_were_acknowledged_since() {
    let mut harness = retaining_bus();
    let first = harness.subscribe(SubscribeRequest::durable("context"));
    harness.publish(1_200);
    harness.receive(first);
    let second = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(second)[0], gap(1, 1_200, Some(1_200), GapReason::TooMany));
    harness.acknowledge(second, 30).unwrap();
    let mut harness = harness.close_and_restart();
    let third = harness.subscribe(SubscribeRequest::durable("context"));
    assert_eq!(harness.receive(third)[0], gap(31, 1_200, Some(1_170), GapReason::TooMany));
    let fourth = harness.subscribe(SubscribeRequest {
        ack_mode: AckMode::OnReconnect,
        ..SubscribeRequest::durable("context").after(1_198)
    });
    assert_eq!(harness.receive(fourth), events_then(1_199..=1_200, Seen::CaughtUp));
}
