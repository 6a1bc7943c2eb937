//! Which events a gap covers, and which positions and acknowledgements end it.

use strandline_core::Seq;
use strandline_core::bus::GapReason::{Corrupt, Expired, PastEnd, TooMany};
use strandline_core::bus::lifecycle::SubscriptionState;
use strandline_core::bus::{AckMode, AcknowledgeError, BusConfig, ConnectionId, Delivery, SubscribeRequest};
use strandline_core::storage::{EventDraft, Filter, LOST_TYPE};

use super::harness::{Harness, Seen, gap, settings, wall};

fn request() -> SubscribeRequest {
    SubscribeRequest::durable("a").filter(Filter::all().source("source"))
}

fn reporting() -> SubscribeRequest {
    SubscribeRequest { ack_mode: AckMode::OnReconnect, ..request() }
}

/// Returns a bus that replays at most five events. Its connection has received some events, and not the later ones.
fn connected(received: u64, later: u64) -> (Harness, ConnectionId) {
    let (config, bus) = settings();
    let mut harness = Harness::new((config, BusConfig { replay_events_max: 5, ..bus }));
    let connection = harness.subscribe(request());
    harness.publish(received);
    harness.receive(connection);
    harness.publish(later);
    (harness, connection)
}

#[test]
fn a_subscriber_that_has_every_matching_event_of_a_gap_needs_no_report() {
    for (last, acknowledges, restarts) in
        [(1, false, false), (1, true, false), (1, false, true), (2, false, false), (2, true, false)]
    {
        let (mut harness, connection) = connected(2, 0);
        harness.disconnect(connection);
        harness.publish_as("other", "type", 4);
        harness.publish(1);
        harness.trim(4);
        if restarts {
            harness = harness.restart();
        }
        harness.trim(6);
        if acknowledges {
            harness.acknowledge(connection, last).unwrap();
            assert_eq!(harness.named("a").state == SubscriptionState::Expired, last == 1);
        }
        let expected = if last == 1 { gap(1, 7, Some(3), Expired) } else { Seen::Event(7) };
        assert_eq!(harness.first_seen(request().after(last)), expected);
    }
}

#[test]
fn events_that_were_dropped_without_the_bus_may_match_any_filter() {
    for (last, expected) in [(3, gap(1, 6, None, Expired)), (4, Seen::Event(5))] {
        let (mut harness, _) = connected(0, 6);
        harness.events.trim_to(Seq::new(5));
        assert_eq!(harness.close_and_restart().first_seen(request().after(last)), expected);
    }
}

#[test]
fn a_connection_gets_one_gap_for_the_dropped_events_that_it_has_not_received() {
    let (mut harness, connection) = connected(3, 9);
    [6, 9].into_iter().for_each(|to| harness.trim(to));
    assert!(matches!(harness.acknowledge(connection, 12), Err(AcknowledgeError::GapNotDelivered { .. })));
    harness.acknowledge(connection, 3).unwrap();
    assert_eq!(harness.bus.connection_status(connection).unwrap().passed.get(), 3);
    assert_eq!(harness.receive(connection), [gap(4, 12, Some(9), Expired), Seen::Awaiting(12)]);
    assert!(matches!(harness.acknowledge(connection, 13), Err(AcknowledgeError::NeverDelivered { .. })));
    harness.acknowledge(connection, 3).unwrap();
    assert_eq!(harness.receive(connection), [Seen::Awaiting(12)]);

    harness.publish(3);
    harness.trim(15);
    harness.acknowledge(connection, 12).unwrap();
    assert_eq!(harness.named("a").acknowledged.get(), 3, "the gap has grown since its report");
    assert_eq!(harness.receive(connection), [gap(4, 15, Some(12), Expired), Seen::Awaiting(15)]);
}

#[test]
fn a_gap_grows_to_the_older_events_that_a_subscriber_requests() {
    for (last, count) in [(1, None), (2, Some(10)), (3, Some(9)), (5, Some(7))] {
        let (mut harness, connection) = connected(5, 7);
        harness.acknowledge(connection, 5).unwrap();
        harness.trim(3);
        assert_eq!(harness.first_seen(request()), gap(6, 12, Some(7), TooMany));
        assert_eq!(harness.first_seen(request().after(last)), gap(last + 1, 12, count, TooMany));
    }
}

#[test]
fn a_gap_keeps_its_count_on_each_connection_and_a_restart_writes_nothing() {
    let (mut harness, connection) = connected(0, 6);
    harness.disconnect(connection);
    harness.trim(4);
    let records = harness.records.next_seq();
    let mut harness = harness.close_and_restart();
    assert_eq!(harness.records.next_seq(), records);
    for _ in 0..2 {
        assert_eq!(harness.first_seen(request()), gap(1, 6, Some(6), Expired));
    }
}

#[test]
fn a_position_after_the_last_event_acknowledges_nothing_and_keeps_the_start_of_a_gap() {
    for (first, last) in [(1, 5), (1, 9), (3, 5)] {
        let (mut harness, _) = connected(0, 4);
        harness.trim(first);
        assert_eq!(harness.first_seen(reporting().after(last)), gap(1, 4, None, PastEnd));
        let status = harness.named("a");
        assert_eq!((status.acknowledged, status.state), (Seq::ZERO, SubscriptionState::Live));
        assert_eq!(harness.first_seen(reporting().after(3)), gap(1, 4, None, PastEnd));
        assert_eq!(harness.named("a").acknowledged, Seq::ZERO);
    }
}

#[test]
fn the_acknowledged_position_needs_no_gap_for_dropped_events_that_did_not_match() {
    let (mut harness, connection) = connected(2, 0);
    harness.acknowledge(connection, 2).unwrap();
    harness.disconnect(connection);
    harness.publish_as("other", "type", 3);
    harness.publish(1);
    harness.trim(5);
    assert_eq!(harness.named("a").gap, None);
    assert_eq!(harness.first_seen(request().after(2)), Seen::Event(6));
    assert_eq!(harness.first_seen(request().after(1)), gap(2, 6, None, Expired));
}

#[test]
fn a_subscriber_without_acknowledgements_that_continues_at_0_learns_of_dropped_events() {
    for (request, expected) in [
        (SubscribeRequest::default(), gap(1, 4, None, Expired)),
        (reporting(), gap(1, 4, Some(4), Expired)),
        (request(), gap(1, 2, None, Expired)),
    ] {
        let (mut harness, _) = connected(0, 4);
        harness.trim(3);
        assert_eq!(
            harness.first_seen(SubscribeRequest { received: Some(Seq::ZERO), ..request.after(0) }),
            expected
        );
    }
}

#[test]
fn starting_over_moves_the_acknowledged_position_back_only_if_it_may_belong_to_other_events() {
    for (last, acknowledged) in [(5, 5), (99, 2)] {
        let (mut harness, connection) = connected(5, 7);
        harness.acknowledge(connection, 5).unwrap();
        harness.trim(3);
        assert!(matches!(harness.first_seen(request().after(last)), Seen::Gap(_)));
        harness.subscribe(request().after(0));
        assert_eq!(harness.named("a").acknowledged.get(), acknowledged);
    }
}

#[test]
fn a_longer_report_of_the_same_gap_needs_no_new_record() {
    let (mut harness, _) = connected(0, 6);
    harness.subscribe(request());
    harness.publish(1);
    harness.records_flow = false;
    assert_eq!(harness.first_seen(request()), gap(1, 7, Some(7), TooMany));
}

#[test]
fn a_gap_counts_the_events_of_a_new_filter_unless_they_were_dropped() {
    for (first, expected) in [(1, gap(1, 15, Some(15), TooMany)), (9, gap(1, 15, None, Expired))] {
        let (mut harness, _) = connected(0, 6);
        harness.publish_as("other", "type", 9);
        harness.trim(first);
        assert!(matches!(harness.first_seen(request()), Seen::Gap(gap) if gap.count == Some(6)));
        assert_eq!(harness.first_seen(SubscribeRequest::durable("a")), expected);
    }
}

/// Returns a bus with eight events, whose subscriber has acknowledged five and then requested all of them again.
fn started_over() -> (Harness, ConnectionId) {
    let (mut harness, connection) = connected(5, 0);
    harness.acknowledge(connection, 5).unwrap();
    let connection = harness.subscribe(request().after(0));
    harness.publish(3);
    (harness, connection)
}

#[test]
fn a_gap_counts_the_acknowledged_events_that_were_requested_again() {
    // A second drop of only acknowledged events is not recorded, so their number is unknown.
    let exact = [&[3][..], &[5], &[6], &[3, 7]].map(|drops| (drops, Some(8)));
    for (drops, count) in exact.into_iter().chain([(&[3, 4][..], None), (&[3, 4, 7], None)]) {
        let (mut harness, connection) = started_over();
        drops.iter().for_each(|to| harness.trim(*to));
        let expected = gap(1, 8, count, Expired);
        assert_eq!(Seen::Gap(harness.named("a").gap.unwrap()), expected, "{drops:?}");
        assert_eq!(harness.receive(connection)[0], expected, "{drops:?}");
        assert_eq!(harness.first_seen(request()), expected, "{drops:?}");
    }
}

#[test]
fn a_new_filter_has_no_count_of_a_gap_that_ends_before_the_position() {
    for (to, count) in [(3, None), (6, Some(8))] {
        let (mut harness, _) = started_over();
        // The drop waits for its record, so the events are still there.
        harness.records_flow = false;
        harness.trim(to);
        harness.subscribe(SubscribeRequest::durable("a"));
        assert_eq!(Seen::Gap(harness.named("a").gap.unwrap()), gap(1, 8, count, Expired), "{to}");
    }
}

#[test]
fn a_restart_adds_no_dropped_events_to_a_gap_that_ends_before_the_position() {
    let (mut harness, connection) = connected(5, 0);
    harness.acknowledge(connection, 5).unwrap();
    let connection = harness.subscribe(reporting().after(0));
    harness.trim(3);
    assert_eq!(harness.receive(connection)[0], gap(1, 5, Some(5), Expired));
    harness.publish_as("other", "type", 30);
    harness.publish(1);
    harness.trim(36);
    let mut harness = harness.restart();
    assert!(harness.events.view().first().get() > 6);
    assert_eq!(harness.first_seen(reporting().after(5)), Seen::Event(36));
}

#[test]
fn a_gap_has_no_wrong_count_after_an_acknowledgement_past_its_end() {
    for (to, count) in [(3, Some(8)), (5, None), (8, Some(8))] {
        let (mut harness, _) = connected(5, 3);
        harness.trim(3);
        let connection = harness.subscribe(reporting());
        harness.acknowledge(connection, 5).unwrap();
        assert_eq!(harness.receive(connection)[0], gap(1, 8, Some(8), Expired));
        harness.trim(to);
        assert_eq!(harness.first_seen(request()), gap(1, 8, count, Expired), "{to}");
    }
}

#[test]
fn a_subscription_stays_live_since_the_same_time_if_another_connection_takes_over() {
    let (mut harness, _) = connected(0, 0);
    let since = harness.named("a").since;
    harness.wait(1_000);
    harness.subscribe(request());
    assert_eq!(harness.named("a").since, since);
}

#[test]
fn a_stated_position_is_not_awaited_and_a_forced_one_counts_as_delivered() {
    let (mut harness, connection) = connected(0, 4);
    harness
        .bus
        .force_acknowledge(wall(0), connection.subscription, Seq::new(2), harness.events.view())
        .unwrap();
    assert_eq!(harness.named("a").delivered.get(), 2);
    assert_eq!(harness.first_seen(request().after(4)), Seen::CaughtUp);
}

#[test]
fn events_that_do_not_match_do_not_count_as_delivered_after_a_restart() {
    let (mut harness, connection) = connected(2, 0);
    harness.acknowledge(connection, 2).unwrap();
    harness.publish_as("other", "type", 4);
    harness.trim(6);
    assert_eq!(harness.close_and_restart().named("a").delivered.get(), 2);
}

#[test]
fn a_repeated_acknowledgement_changes_no_status() {
    let (mut harness, _) = connected(0, 4);
    harness.trim(3);
    let connection = harness.subscribe(request().after(0));
    let before = harness.named("a");
    harness.acknowledge(connection, 2).unwrap();
    assert_eq!(harness.named("a"), before);
}

#[test]
fn a_trim_of_earlier_events_does_not_disturb_a_delivery() {
    let (harness, _) = connected(0, 4);
    let mut harness = harness.restart();
    harness.publish_as("other", "type", 1);
    let connection = harness.subscribe(request().after(2));
    let Delivery::Read(read) = harness.bus.poll_delivery(connection, harness.events.view()) else { panic!() };
    harness.trim(3);
    harness.bus.handle_read(connection, harness.read(read), harness.events.view()).unwrap();
    let Delivery::Events(batch) = harness.bus.poll_delivery(connection, harness.events.view()) else {
        panic!()
    };
    assert!(batch.events().map(|event| event.seq.get()).eq(3..=4));
    assert_eq!((batch.last().get(), batch.end().get()), (4, 5));
}

#[test]
fn a_view_decides_between_a_replay_and_a_gap_like_a_bus() {
    let (mut harness, _) = connected(0, 6);
    harness.trim(3);
    for (last, events_max, expected) in [
        (0, 4, Ok(3..7)),
        (1, 9, Err(gap(2, 6, None, Expired))),
        (2, 3, Err(gap(3, 6, Some(4), TooMany))),
        (3, 3, Ok(4..7)),
        (6, 0, Ok(7..7)),
        (7, 9, Err(gap(3, 6, None, PastEnd))),
    ] {
        let replay = harness.events.view().replay_after(Seq::new(last), &Filter::all(), events_max);
        assert_eq!(replay.map(|events| events.start.get()..events.end.get()).map_err(Seen::Gap), expected);
    }
}

#[test]
fn a_lost_event_counts_once_and_is_a_certain_match_only_without_a_filter() {
    let (mut harness, _) = connected(0, 6);
    harness.append(EventDraft::lost(), 2);
    let lost = Filter::all().event_type(LOST_TYPE);
    assert_eq!(harness.events.view().possible_matches(&lost, Seq::new(1), Seq::new(9)).at_most(), 2);
    assert_eq!(harness.first_seen(request()), gap(1, 8, None, TooMany));
    assert_eq!(harness.first_seen(SubscribeRequest::default().after(0)), gap(1, 8, Some(8), TooMany));
}

#[test]
fn the_reasons_of_gaps_have_their_documented_labels() {
    for (reason, label) in
        [(TooMany, "too_many"), (Expired, "expired"), (PastEnd, "past_end"), (Corrupt, "corrupt")]
    {
        assert_eq!(reason.label(), label);
    }
}
