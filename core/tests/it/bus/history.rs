//! Subscribers of a bus whose numbers from 6 on were used twice.

use strandline_core::bus::{AckMode, AckRequest, ConnectionId, GapReason, SubscribeRequest};
use strandline_core::{History, HistoryId, Seq};

use super::harness::{Harness, Seen, settings, wall};

const OLD: usize = 1;
const NEW: usize = 2;

fn history(len: usize) -> History {
    let mut history = History::default();
    [0, 6].into_iter().take(len).for_each(|at| history.branch(at, Seq::new(at)));
    history
}

fn reopen(bus: Harness, len: usize, reused_from: Option<u64>) -> Harness {
    let history = (history(len), reused_from.map(Seq::new));
    Harness::in_history(bus.events_disk, bus.records_disk, bus.config, bus.now + 1, history)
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
fn a_forced_acknowledgement_does_not_make_an_old_position_valid() {
    let mut bus = restored();
    bus.bus.force_acknowledge(wall(0), bus.named("billing").id, Seq::new(7), bus.events.view()).unwrap();
    assert!(connect(&mut bus, billing().after(10), None).1);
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
        let mut bus = reopen(reopen(bus, NEW, Some(6)), NEW, repeated);
        assert_eq!(bus.named("billing").acknowledged, Seq::new(5));
        assert!(bus.bus.recorded_events_end() <= Seq::new(events + 1));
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
