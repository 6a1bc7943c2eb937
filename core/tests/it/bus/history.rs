//! Subscribers of a bus whose numbers from 6 on were used twice.

use strandline_core::Seq;
use strandline_core::bus::{AckMode, AckRequest, ConnectionId, GapReason, Restore, SubscribeRequest};
use strandline_core::storage::manifest::{Manifest, ManifestFile};
use strandline_core::storage::{History, HistoryId};

use super::harness::{Harness, Seen, gap, settings, wall};
use crate::disk::{drain, payloads};
use crate::store::open_after_loss;

const OLD: usize = 1;
const NEW: usize = 2;

fn history(len: usize) -> History {
    let mut history = History::default();
    [0, 6].into_iter().take(len).for_each(|at| history.branch(at, Seq::new(at)));
    history
}

fn reopen(bus: Harness, len: usize, reused_from: Option<u64>) -> Harness {
    reopen_with(bus, |restore| restore.set_history(history(len), reused_from.map(Seq::new)))
}

fn reopen_with(bus: Harness, prepare: impl FnOnce(&mut Restore)) -> Harness {
    Harness::prepared(bus.events_disk, bus.records_disk, bus.config, bus.now + 1, prepare)
}

fn billing() -> SubscribeRequest {
    SubscribeRequest::durable("billing")
}

/// Returns a bus in the old history whose subscriber has acknowledged all events.
fn acknowledged(events: u64) -> Harness {
    let mut bus = reopen(Harness::new(settings()), OLD, None);
    let connection = bus.subscribe(billing());
    bus.publish(events);
    bus.receive(connection);
    bus.acknowledge(connection, events).unwrap();
    bus
}

/// Returns a bus that was restored with 5 events, and now has 12.
fn restored() -> Harness {
    let mut bus = reopen(acknowledged(5), NEW, Some(6));
    bus.publish(7);
    bus
}

/// Returns each way to report a position.
fn reports(last: u64) -> [SubscribeRequest; 3] {
    let automatic = SubscribeRequest { ack_mode: AckMode::OnReconnect, ..billing() };
    [
        billing().after(last),
        automatic.after(last),
        SubscribeRequest { received: Some(Seq::new(last)), ..billing() },
    ]
}

/// Subscribes. Returns the connection, and whether it gets a gap.
fn connect(
    bus: &mut Harness,
    request: SubscribeRequest,
    followed: Option<HistoryId>,
) -> (ConnectionId, bool) {
    let connection = bus.bus.subscribe_in(wall(bus.now), request, followed, bus.events.view()).unwrap();
    bus.run();
    let Seen::Gap(gap) = bus.receive(connection)[0] else { return (connection, false) };
    assert_eq!((gap.reason, gap.to.next()), (GapReason::PastEnd, bus.events.view().durable_end()));
    (connection, true)
}

#[test]
fn only_a_position_that_the_histories_do_not_share_gets_a_gap() {
    let (old, new, unknown) =
        (history(OLD).current(), history(NEW).current(), "00000000000000ff".parse().ok());
    for (followed, last, has_gap) in [
        (old, 5, false),
        (old, 6, true),
        (old, 12, true),
        (new, 9, false),
        (unknown, 1, true),
        (unknown, 0, false),
    ] {
        let others = [SubscribeRequest::default().after(last), SubscribeRequest::durable("new").after(last)];
        for request in reports(last).into_iter().chain(others) {
            let mut bus = restored();
            let (connection, got_gap) = connect(&mut bus, request.clone(), followed);
            assert_eq!(got_gap, has_gap, "{followed:?} {request:?}");
            if has_gap && request.name.is_some() {
                assert!(bus.status(connection.subscription).acknowledged <= Seq::new(5), "{request:?}");
            }
        }
    }
}

#[test]
fn a_reused_number_without_a_history_gets_a_gap_until_the_gap_is_acknowledged() {
    for request in reports(10) {
        let mut bus = restored();
        for _ in 0..2 {
            bus = reopen(bus, NEW, None);
            assert!(connect(&mut bus, request.clone(), None).1 && connect(&mut bus, request.clone(), None).1);
            assert_eq!(bus.named("billing").acknowledged, Seq::new(5));
        }
        let (connection, _) = connect(&mut bus, request, None);
        bus.acknowledge(connection, 12).unwrap();
        assert!(!connect(&mut bus, billing().after(12), None).1);
    }
}

#[test]
fn a_connection_that_received_nothing_does_not_make_an_old_position_valid() {
    let mut bus = restored();
    bus.subscribe(billing());
    assert!(connect(&mut bus, billing().after(10), None).1);
}

#[test]
fn a_forced_acknowledgement_makes_no_old_position_valid() {
    for last in [6, 10] {
        let mut bus = restored();
        bus.bus.force_acknowledge(wall(0), bus.named("billing").id, Seq::new(7), bus.events.view()).unwrap();
        assert!(connect(&mut bus, billing().after(last), None).1);
    }
}

#[test]
fn unacknowledged_events_of_the_new_history_cause_no_gap_after_a_restart() {
    for request in reports(10) {
        let mut bus = restored();
        assert!(!connect(&mut bus, billing().after(5), None).1);
        assert!(!connect(&mut reopen(bus, NEW, None), request, None).1);
    }
}

#[test]
fn a_late_acknowledgement_from_the_old_history_is_refused() {
    let mut bus = restored();
    let unnamed = AckRequest::without_connection(bus.named("billing").id, Seq::new(10)).connection;
    assert!(bus.acknowledge(unnamed, 10).is_err());
    for _ in 0..2 {
        let (connection, _) = connect(&mut bus, billing().after(10), None);
        assert!(bus.acknowledge(unnamed, 10).is_err() && bus.acknowledge(connection, 10).is_err());
    }
}

#[test]
fn a_stored_position_among_reused_numbers_gets_one_gap() {
    for (events, repeated) in [(5, None), (5, Some(6)), (50, None), (50, Some(6))] {
        let bus = Harness { events_disk: acknowledged(events).events_disk, ..acknowledged(40) };
        let mut bus = reopen_with(reopen(bus, NEW, Some(6)), |restore| {
            assert!(restore.events_end() <= Seq::new(events + 1));
            restore.set_history(history(NEW), repeated.map(Seq::new));
        });
        assert_eq!(bus.named("billing").acknowledged, Seq::new(5));
        let (connection, has_gap) = connect(&mut bus, billing(), None);
        assert!(has_gap);
        bus.acknowledge(connection, events).unwrap();
        assert!(!connect(&mut reopen(bus, NEW, repeated), billing(), None).1);
    }
}

#[test]
fn a_bus_that_ignores_its_history_accepts_the_position_of_another_node() {
    for followed in [None, history(OLD).current()] {
        let mut bus = restored();
        bus.bus.ignore_history();
        assert!(!connect(&mut bus, billing().after(10), followed).1);
    }
}

#[test]
fn a_position_without_a_history_gets_a_gap_only_if_the_subscriber_cannot_have_it_from_the_new_one() {
    // The last event that the subscriber has received in the new history, and the last acknowledged one.
    for (received, confirmed, restarts, last, has_gap) in [
        (5, 5, false, 5, false),
        (5, 5, false, 6, true),
        (8, 5, false, 8, false),
        (8, 5, false, 9, true),
        (8, 5, true, 8, false),
        (8, 5, true, 9, true),
        (8, 6, false, 9, false),
    ] {
        let mut bus = reopen(acknowledged(5), NEW, Some(6));
        bus.publish(received - 5);
        let (connection, _) = connect(&mut bus, billing(), None);
        bus.acknowledge(connection, confirmed).unwrap();
        if restarts {
            bus.trim(7);
            bus = reopen(bus, NEW, None);
        }
        bus.publish(3);
        assert_eq!(
            connect(&mut bus, billing().after(last), None).1,
            has_gap,
            "{received} {confirmed} {last}"
        );
    }
}

#[test]
fn position_0_is_valid_even_if_the_histories_share_nothing() {
    let mut unrelated = history(OLD);
    unrelated.branch(9, Seq::ZERO);
    let mut bus = reopen_with(acknowledged(5), |restore| restore.set_history(unrelated, None));
    assert_eq!(bus.first_seen(billing().after(0)), Seen::Event(1));
}

/// Returns the new history, with the flag of the manifest that durable events were lost at its branch.
fn history_after_loss() -> History {
    let mut manifest = Manifest::default();
    manifest.history = history(NEW);
    let mut slot = manifest.encode_file();
    slot.truncate(slot.len() / 2 - 4);
    slot[7] |= 1;
    slot.extend(crc32c::crc32c(&slot).to_le_bytes());
    ManifestFile::decode(&slot.repeat(2)).unwrap().manifest.history
}

fn reopen_after_loss(bus: Harness) -> Harness {
    reopen_with(bus, |restore| restore.set_history(history_after_loss(), Some(Seq::new(6))))
}

#[test]
fn lost_events_give_one_gap_to_a_subscriber_that_had_not_reached_them() {
    let (lost, expired) = (gap(3, 5, None, GapReason::PastEnd), gap(3, 5, Some(3), GapReason::Expired));
    for (first, replay_events_max, expected) in
        [(1, 9, &lost), (3, 9, &lost), (1, 2, &lost), (4, 9, &expired)]
    {
        let mut bus = acknowledged(2);
        bus.publish(3);
        bus.trim(first);
        bus.config.1.replay_events_max = replay_events_max;
        let mut bus = reopen(bus.close_and_restart(), OLD, None);
        bus.subscribe(billing());
        let mut bus = reopen_after_loss(bus);
        let connection = bus.subscribe(billing());
        assert_eq!(&bus.receive(connection)[0], expected);
        bus.acknowledge(connection, 5).unwrap();
        assert_eq!(reopen_after_loss(bus).first_seen(billing()), Seen::CaughtUp);
    }
}

#[test]
fn a_loss_does_not_replace_a_gap_with_dropped_events() {
    let mut bus = acknowledged(2);
    bus.publish(3);
    bus.config.1.replay_events_max = 2;
    let mut bus = reopen(bus.close_and_restart(), OLD, None);
    bus.subscribe(billing());
    bus.trim(4);
    let mut bus = reopen_after_loss(bus.close_and_restart());
    assert_eq!(bus.first_seen(billing()), gap(3, 5, Some(3), GapReason::TooMany));
}

#[test]
fn a_node_that_gets_lost_events_back_keeps_only_the_gaps_of_those_who_had_reached_them() {
    for (reached, has_gap) in [(2, false), (7, true)] {
        let mut bus =
            reopen_after_loss(Harness { events_disk: acknowledged(5).events_disk, ..acknowledged(reached) });
        bus.bus.ignore_history();
        bus.run();
        assert_eq!(bus.restart().named("billing").gap.is_some(), has_gap);
    }
}

#[test]
fn a_lost_record_that_may_have_had_the_gap_for_reused_numbers_brings_it_back() {
    for (reached, is_lost, has_gap) in [(8, true, true), (5, true, false), (8, false, false)] {
        let mut bus = acknowledged(reached);
        if is_lost {
            bus.records.append(wall(0), &[]).unwrap();
            drain(&mut bus.records, &mut bus.records_disk);
        }
        assert_eq!(connect(&mut reopen(bus, NEW, None), billing(), None).1, has_gap);
    }
}

#[test]
fn records_that_have_lost_their_end_give_a_gap_only_to_older_subscriptions() {
    // A copy also branches the records, but it reuses the numbers of events too.
    for (is_older, reused_from, reason) in [
        (true, None, GapReason::PastEnd),
        (false, None, GapReason::Expired),
        (true, Some(Seq::new(11)), GapReason::Expired),
    ] {
        let mut bus = acknowledged(8);
        bus.publish(2);
        let recorded_at = bus.records.next_seq();
        bus.trim(10);
        let mut manifest = Manifest::default();
        manifest.history.branch(1, if is_older { bus.records.next_seq() } else { recorded_at });
        let bus = reopen_with(bus, |restore| {
            restore.set_history(history(NEW), reused_from);
            restore.set_own_manifest(&manifest);
        });
        assert_eq!(bus.named("billing").gap.unwrap().reason, reason);
    }
}

#[test]
fn while_subscriptions_may_be_lost_an_unknown_name_starts_with_the_first_event() {
    for (losses, expected) in [(0, Seen::CaughtUp), (1, Seen::Event(1))] {
        let mut manifest = Manifest::default();
        manifest.unaccepted = vec![Seq::ZERO..Seq::ZERO; losses];
        let mut bus = reopen_with(acknowledged(3), |restore| restore.set_own_manifest(&manifest));
        assert_eq!(bus.first_seen(SubscribeRequest::durable("unknown")), expected);
        assert_eq!(bus.first_seen(SubscribeRequest::default()), Seen::CaughtUp);
    }
}

#[test]
fn a_new_subscriber_from_before_an_unaccepted_loss_gets_a_gap_unless_it_was_told() {
    let (old, new) = (history(OLD).current(), history(NEW).current());
    for (published, followed, last, has_gap) in [
        (3, old, 5, true),
        (3, new, 5, false),
        (3, None, 5, true),
        (3, None, 6, false),
        (3, None, 0, false),
        (0, None, 4, true),
        (0, None, 5, false),
    ] {
        let mut bus = reopen(acknowledged(5), NEW, Some(6));
        bus.events = open_after_loss(&mut bus.events_disk, 6);
        bus.publish(published);
        let (_, got_gap) = connect(&mut bus, SubscribeRequest::default().after(last), followed);
        assert_eq!(got_gap, has_gap, "{published} {followed:?} {last}");
    }
}

#[test]
fn a_new_subscription_from_another_history_starts_at_a_retained_event() {
    let unnamed = SubscribeRequest::default;
    for (request, first, expected) in
        [(SubscribeRequest::durable("new"), 3, 2), (unnamed(), 3, 5), (unnamed(), 8, 7)]
    {
        let mut bus = restored();
        bus.trim(first);
        let followed = history(OLD).current();
        let connection =
            bus.bus.subscribe_in(wall(0), request.after(10), followed, bus.events.view()).unwrap();
        assert_eq!(bus.status(connection.subscription).acknowledged, Seq::new(expected));
        bus.run();
        let seen = bus.receive(connection);
        assert!(matches!(&seen[0], Seen::Gap(gap) if gap.reason == GapReason::PastEnd), "{seen:?}");
    }
}

#[test]
fn a_position_that_an_operator_sets_after_a_lost_record_gets_no_gap() {
    let mut bus = acknowledged(5);
    bus.records.append(wall(0), &[]).unwrap();
    drain(&mut bus.records, &mut bus.records_disk);
    let mut bus = reopen(bus, NEW, None);
    bus.publish(3);
    bus.bus.force_acknowledge(wall(0), bus.named("billing").id, Seq::new(8), bus.events.view()).unwrap();
    bus.run();
    let status = reopen(bus, NEW, None).named("billing");
    assert_eq!((status.acknowledged, status.gap), (Seq::new(8), None));
}

#[test]
fn a_subscription_in_record_0_is_not_older_than_a_loss() {
    let bus = acknowledged(8);
    let records = payloads(&bus.records_disk);
    let has_name = |record: &[u8]| record.windows(7).any(|bytes| bytes == b"billing");
    let complete_at = records.iter().rposition(|(_, record)| has_name(record)).unwrap();
    let mut renumbered = Restore::new();
    for ((_, record), seq) in records[complete_at..].iter().zip(0..) {
        renumbered.add_record(Seq::new(seq), record).unwrap();
    }
    renumbered.set_history(history(NEW), None);
    let bus = reopen_with(bus, |restore| *restore = renumbered);
    assert_eq!(bus.named("billing").gap, None);
}
