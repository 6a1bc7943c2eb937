//! A salvaged journal contains a placeholder for each event that was lost. Every subscriber gets a gap
//! instead: a report of the range of lost events.
//!
//! Its subscriptions may also contradict its events in any way.

use strandline_core::base::Monotonic;
use strandline_core::bus::{
    AckMode, AckRequest, BusConfig, BusRequest, ConnectionId, Delivery, EventBus, GapReason, Restore,
    SubscribeError, SubscribeRequest, SubscriptionGap, Urgency,
};
use strandline_core::storage::{EventDraft, Filter};
use strandline_core::{EventFraming, ReadRequest, Seq, View};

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

#[test]
fn a_subscription_whose_removal_is_lost_does_not_return_beside_its_successor() {
    let (harness, now) = (salvaged_bus(), Monotonic::default());
    let (view, mut records) = (harness.events.view(), Vec::new());
    // Opens the bus, makes a change, and returns the positions.
    let mut open = |mut loses_first: bool, change: &dyn Fn(&mut EventBus)| {
        let mut restore = Restore::new();
        for (record, seq) in records.iter().map(Vec::as_slice).zip(0..) {
            restore.add_record(Seq::new(seq), record).unwrap();
        }
        let mut bus = restore.start(settings().1, now, wall(0), view);
        change(&mut bus);
        while let Some(BusRequest::Record { payload, .. }) = bus.poll_request(now) {
            records.push(if std::mem::take(&mut loses_first) { Vec::new() } else { payload.to_vec() });
        }
        Vec::from_iter(bus.statuses(view).map(|status| status.acknowledged.get()))
    };
    let add = |bus: &mut EventBus, after| {
        bus.subscribe(wall(0), SubscribeRequest::durable("a").after(after), view).unwrap();
    };
    assert_eq!(open(false, &|bus| add(bus, 8)), [8]);
    open(true, &|bus| {
        assert!(bus.remove("a"));
        add(bus, 1);
    });
    assert_eq!(open(false, &|_| ()), [1]);
    open(false, &|bus| assert!(bus.remove("a")));
    assert_eq!(open(false, &|_| ()), [0; 0]);
}

/// Returns a number below its argument.
type Pick<'a> = &'a mut dyn FnMut(u8) -> u8;

fn any_seq(pick: Pick<'_>) -> Seq {
    Seq::new(u64::from(pick(16)).wrapping_sub(3))
}

/// Restores the subscription `a` from a record with any positions, state and gap.
fn any_bus(pick: Pick<'_>, view: &View<EventFraming>) -> EventBus {
    let start = |restore: Restore| {
        restore.start(BusConfig { replay_events_max: 4, ..settings().1 }, Monotonic::default(), wall(0), view)
    };
    let mut bus = start(Restore::new());
    bus.subscribe(wall(0), SubscribeRequest::durable("a"), view).unwrap();
    let last = std::iter::from_fn(|| bus.poll_request(Monotonic::default())).last();
    let Some(BusRequest::Record { payload, .. }) = last else { panic!("no record") };
    let (mut record, mut restore) = (payload.to_vec(), Restore::new());
    (record[40], record[41]) = (1 + pick(3), pick(5));
    for at in [16, 24, 42, 50, 58] {
        record[at..at + 8].copy_from_slice(&any_seq(pick).get().to_le_bytes());
    }
    restore.add_record(Seq::ZERO, &record).unwrap();
    start(restore)
}

fn any_request(pick: Pick<'_>) -> SubscribeRequest {
    SubscribeRequest {
        name: (pick(4) > 0).then(|| "a".into()),
        filter: if pick(3) > 0 { Filter::all() } else { Filter::all().source("other") },
        last_sequence: (pick(2) > 0).then(|| any_seq(pick)),
        received: (pick(2) > 0).then(|| any_seq(pick)),
        ack_mode: if pick(2) > 0 { AckMode::Explicit } else { AckMode::OnReconnect },
    }
}

#[test]
fn any_record_and_any_calls_with_any_views_leave_a_subscriber_connected() {
    let (mut harness, now) = (salvaged_bus(), Monotonic::default());
    let mut views = vec![Harness::new(settings()).events.view().clone()];
    for first in [1, 3, 8] {
        harness.publish_as("other", "type", 1);
        harness.events.trim_to(Seq::new(first));
        views.push(harness.events.view().clone());
    }
    let mut state = 1u64;
    let pick = &mut |end: u8| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()[0] % end
    };
    for _ in 0..2_000 {
        let mut view = &views[usize::from(pick(4))];
        let mut bus = any_bus(pick, view);
        let Some(mut connection) = connect(&mut bus, any_request(pick), view) else { continue };
        for _ in 0..40 {
            let sequence = any_seq(pick);
            match pick(12) {
                0 => view = &views[usize::from(pick(4))],
                1 => connection = connect(&mut bus, any_request(pick), view).unwrap_or(connection),
                2 => _ = bus.acknowledge(now, wall(0), AckRequest { connection, sequence }, Urgency::Now),
                3 => _ = bus.force_acknowledge(wall(0), connection.subscription, sequence, view),
                4 => bus.trim_to(sequence, wall(0), view),
                5 => bus.handle_refused(now),
                6 | 7 => {
                    while let Some(BusRequest::Record { id, .. }) = bus.poll_request(now) {
                        bus.handle_recorded(id);
                    }
                }
                _ => {
                    if let Delivery::Read(read) = bus.poll_delivery(connection, view) {
                        let offset = read.offset + u64::from(pick(4) == 0);
                        bus.handle_read(connection, harness.read(ReadRequest { offset, ..read }), view)
                            .unwrap();
                    }
                }
            }
            assert!(bus.status(connection.subscription, view).unwrap().state.is_connected());
        }
    }
}

/// Subscribes. `None` if the bus refuses a new filter.
fn connect(bus: &mut EventBus, request: SubscribeRequest, view: &View<EventFraming>) -> Option<ConnectionId> {
    match bus.subscribe(wall(0), request, view) {
        Err(SubscribeError::OtherFilter { .. }) => None,
        subscribed => Some(subscribed.unwrap()),
    }
}
