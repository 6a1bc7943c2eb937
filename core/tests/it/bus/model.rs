//! Random operations on a bus, compared with a model. The model knows every published event and all
//! deliveries to each subscriber. Each event must be delivered, be part of a gap, or still wait for its
//! delivery. A gap reports a range of events that will not be delivered.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::bus::{BusConfig, ConnectionId, GapReason, Retention, SubscribeRequest};
use strandline_core::storage::Filter;
use strandline_core::{Config, Effect};

use super::harness::{Harness, Seen, settings};

const SOURCES: [&str; 2] = ["a", "b"];
const NAMES: [&str; 3] = ["all", "only a", "only b"];
const BYTES_MAX: u64 = 10 * 2_048;

#[derive(Clone, Debug)]
enum Op {
    Publish {
        source: usize,
        events: u64,
    },
    Subscribe {
        who: usize,
        /// The last event that the subscriber reports as processed. `None` to continue at the stored
        /// position.
        last: Option<u64>,
        /// Whether the subscriber also reports the last event that it received.
        reports: bool,
    },
    Receive {
        who: usize,
    },
    /// Acknowledges the event that is `back` numbers before the last received event.
    Acknowledge {
        who: usize,
        back: u64,
    },
    Leave {
        who: usize,
    },
    Kill,
    Close,
    /// Whether the journal `subscriptions` accepts no records for now.
    HoldRecords(bool),
    /// Whether the journal `subscriptions` has no space for its records.
    RecordsFail(bool),
    Wait(u64),
}

/// The expected state of one subscriber.
#[derive(Default)]
struct Subscriber {
    exists: bool,
    connection: Option<ConnectionId>,
    /// The last event that was delivered on this connection. Before the first delivery, the event after which
    /// delivery starts.
    position: u64,
    /// The last event that the bus delivered since its last start, or that the subscriber reported as
    /// processed.
    received: u64,
    /// The last event that the subscriber acknowledged, directly or with a gap.
    acknowledged: u64,
    /// The acknowledged position that is known to be durable.
    durable: u64,
    /// The end of a gap that was reported but not acknowledged yet.
    gap: Option<u64>,
    /// The last dropped event when the subscriber started over. Later connections may repeat the gap of these events.
    dropped: Option<u64>,
    /// Whether this connection has started over, and must get that gap before anything else.
    awaits_dropped: bool,
    /// Whether this connection may repeat that gap, because it states no position, and has received nothing yet.
    may_repeat_dropped: bool,
}

struct Model {
    harness: Harness,
    /// The source of every published event, as an index of [`SOURCES`]. The first event has number 1.
    events: Vec<usize>,
    subscribers: BTreeMap<usize, Subscriber>,
    records_fail: bool,
    /// The total time of all [`Op::Wait`], in milliseconds.
    waited: u64,
}

fn filter(who: usize) -> Filter {
    match who {
        0 => Filter::all(),
        who => Filter::all().source(SOURCES[who - 1]),
    }
}

impl Model {
    fn new() -> Self {
        let (config, bus) = settings();
        let retention =
            Retention { age_ms_max: Some(100_000), compact_above: 5 * 2_048, bytes_max: BYTES_MAX };
        let config = Config { segments_bytes_max: BYTES_MAX - 4 * 1_024, waits_for_room: true, ..config };
        let bus = BusConfig { retention, replay_events_max: 20, ..bus };
        Self {
            harness: Harness::new((config, bus)),
            events: Vec::new(),
            subscribers: BTreeMap::new(),
            records_fail: false,
            waited: 0,
        }
    }

    /// Returns the numbers of the events in `from..=to` that match the filter of a subscriber.
    fn matching(&self, who: usize, from: u64, to: u64) -> impl Iterator<Item = u64> {
        let events = self.events.iter().zip(1u64..).skip(usize::try_from(from.max(1) - 1).unwrap());
        events
            .filter(move |(source, seq)| *seq <= to && (who == 0 || **source == who - 1))
            .map(|(_, seq)| seq)
    }

    fn end(&self) -> u64 {
        self.events.len() as u64
    }

    fn apply(&mut self, op: &Op) {
        // A subscriber with a gap needs no older events, so retention may drop them at any size. Subscribing
        // can cause such a gap.
        let gaps = NAMES.map(|name| self.has_gap(name) || matches!(op, Op::Subscribe { .. }));
        let before = (self.harness.bytes(), self.harness.events.view().first().get());
        match *op {
            Op::Publish { source, events } => self.publish(source, events),
            Op::Subscribe { who, last, reports } => self.subscribe(who, last, reports),
            Op::Receive { who } => self.receive(who),
            Op::Acknowledge { who, back } => self.acknowledge(who, back),
            Op::Leave { who } => {
                let subscriber = self.subscribers.entry(who).or_default();
                if let Some(connection) = subscriber.connection.take() {
                    self.harness.disconnect(connection);
                }
            }
            Op::Kill => self.restart(Harness::restart),
            Op::Close => self.restart(Harness::close_and_restart),
            Op::HoldRecords(hold) => self.harness.records_flow = !hold,
            Op::RecordsFail(fail) => {
                self.records_fail = fail;
                let failing: crate::disk::Fault = Box::new(|effect| {
                    let failure = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
                    matches!(effect, Effect::Write { .. }).then_some(failure)
                });
                self.harness.records_disk.fault = fail.then_some(failing);
            }
            Op::Wait(ms) => {
                self.waited += ms;
                self.harness.wait(ms);
            }
        }
        self.check(before, gaps);
    }

    fn has_gap(&self, name: &str) -> bool {
        self.harness.bus.find(name).is_some_and(|id| self.harness.status(id).gap.is_some())
    }

    fn check(&self, (bytes_before, first_before): (u64, u64), had_gap: [bool; NAMES.len()]) {
        let bytes = self.harness.bytes();
        assert!(bytes <= BYTES_MAX, "{bytes} bytes");
        let first = self.harness.events.view().first().get();
        for (who, subscriber) in &self.subscribers {
            let Some(id) = self.harness.bus.find(NAMES[*who]) else { continue };
            let status = self.harness.status(id);
            let pinned = self.matching(*who, subscriber.acknowledged + 1, first - 1).next();
            let Some(lost) = pinned.filter(|_| subscriber.gap.is_none()) else { continue };
            let Some(gap) = status.gap else { panic!("{} lost {lost} without a gap", NAMES[*who]) };
            if gap.reason != GapReason::Expired || had_gap[*who] || lost < first_before {
                continue; // The event was already part of a gap.
            }
            // Retention may drop needed events only because of their age, or if the bus is less than five
            // segments below `BYTES_MAX`. This step may have published events that fill almost two of these
            // segments.
            let full = bytes_before + 5 * 2_048 > BYTES_MAX;
            assert!(full || self.waited > 100_000, "event {lost} was dropped at {bytes_before} bytes");
        }
    }

    fn publish(&mut self, source: usize, events: u64) {
        for _ in 0..events {
            let before = self.harness.events.view().durable_end();
            self.harness.publish_as(SOURCES[source], "t", 1);
            if self.harness.events.view().durable_end() > before {
                self.events.push(source);
            } else {
                // The event waits for space. The bus can drop older events only after it has recorded which
                // subscribers lose them.
                self.harness.events.refuse_waiting();
                self.harness.run();
            }
            assert_eq!(self.harness.events.view().durable_end().get(), self.end() + 1);
        }
    }

    fn restart(&mut self, how: fn(Harness) -> Harness) {
        self.harness.records_flow = true;
        self.harness.records_disk.fault = None;
        self.records_fail = false;
        // A crash may discard acknowledgements that could not be recorded.
        let before = std::mem::replace(&mut self.harness, Harness::new(settings()));
        self.harness = how(before);
        for (who, subscriber) in &mut self.subscribers {
            subscriber.connection = None;
            subscriber.received = 0;
            if subscriber.exists {
                let found = self.harness.bus.find(NAMES[*who]);
                subscriber.exists = found.is_some();
                let acknowledged = found.map_or(0, |id| self.harness.status(id).acknowledged.get());
                assert!(
                    acknowledged <= subscriber.acknowledged,
                    "the stored position is not past the acknowledged one"
                );
                assert!(acknowledged >= subscriber.durable, "a durable position does not move back");
            }
        }
    }

    fn subscribe(&mut self, who: usize, last: Option<u64>, reports: bool) {
        let end = self.end();
        let last = last.map(|last| last.min(end));
        // A subscriber with position 0 starts with the oldest retained event. While a trim is pending, the
        // model does not know this event, so it does not use position 0.
        let last = last.filter(|last| *last > 0 || !self.harness.bus.is_trimming());
        let before = self.subscribers.get(&who).filter(|before| reports && before.exists);
        let received = before.map(|before| before.position);
        let request = SubscribeRequest {
            last_sequence: last.map(Into::into),
            received: received.map(Into::into),
            ..SubscribeRequest::durable(NAMES[who])
        };
        let known = self.harness.bus.find(NAMES[who]).and_then(|id| self.harness.status(id).gap);
        let were_too_many = known.is_some_and(|gap| gap.reason == GapReason::TooMany);
        let dropped = self.harness.events.view().first().get() - 1;
        let connection = self.harness.subscribe(request.filter(filter(who)));
        let subscriber = self.subscribers.entry(who).or_default();
        if !subscriber.exists {
            let from = last.unwrap_or(end);
            *subscriber = Subscriber { exists: true, acknowledged: from, ..Subscriber::default() };
        }
        subscriber.received = subscriber.received.max(last.unwrap_or(0));
        // Ask the bus for the position, because a crash can discard acknowledgements that were not recorded.
        let acknowledged = self.harness.status(connection.subscription).acknowledged.get();
        // Position 0 means every retained event.
        let first = self.harness.events.view().first().get();
        subscriber.awaits_dropped = last == Some(0) && dropped > 0;
        subscriber.may_repeat_dropped = last.is_none();
        if subscriber.awaits_dropped {
            subscriber.dropped = Some(dropped);
        }
        let last = last.map(|last| if last == 0 { first - 1 } else { last });
        // The end of a gap counts as received only after the gap is acknowledged.
        let received = received.map_or(0, |received| received.min(subscriber.received));
        subscriber.position = last.unwrap_or(acknowledged.max(received));
        // A subscriber that has processed events after a gap has acknowledged the gap.
        subscriber.acknowledged = subscriber.acknowledged.max(last.unwrap_or(0));
        // A replay can also replace a gap. It must then have every event after the stored position.
        let settled =
            (last.is_some() || were_too_many) && self.harness.status(connection.subscription).gap.is_none();
        if settled && last.is_none() {
            subscriber.position = acknowledged;
        }
        subscriber.gap = subscriber.gap.filter(|_| !settled);
        subscriber.connection = Some(connection);
    }

    fn receive(&mut self, who: usize) {
        let Some(connection) = self.subscribers.get(&who).and_then(|found| found.connection) else { return };
        let seen = self.harness.receive(connection);
        for one in seen {
            let end = self.end();
            let position = self.subscribers[&who].position;
            let next = self.matching(who, position + 1, end).next();
            let gap_is_due = self.subscribers[&who].gap.is_some();
            let Subscriber { dropped, awaits_dropped, may_repeat_dropped, .. } = self.subscribers[&who];
            let is_repeated = |to| may_repeat_dropped && dropped == Some(to) && to < end;
            if matches!(one, Seen::Event(_) | Seen::Gap(_)) {
                self.subscribers.get_mut(&who).unwrap().may_repeat_dropped = false;
            }
            match one {
                Seen::Gap(gap) if awaits_dropped || is_repeated(gap.to.get()) => {
                    assert_eq!((gap.from.get(), Some(gap.to.get())), (1, dropped));
                    assert_eq!((gap.reason, gap.resume_after), (GapReason::Expired, gap.to));
                    let subscriber = self.subscribers.get_mut(&who).unwrap();
                    subscriber.awaits_dropped = false;
                    subscriber.received = subscriber.received.max(gap.to.get());
                }
                Seen::Event(seq) => {
                    assert!(!awaits_dropped, "an event was delivered before the gap of the dropped events");
                    assert!(!gap_is_due, "an event was delivered while a gap is due");
                    assert_eq!(Some(seq), next, "the next matching event after {position}");
                    let subscriber = self.subscribers.get_mut(&who).unwrap();
                    (subscriber.position, subscriber.received) = (seq, seq.max(subscriber.received));
                }
                Seen::Gap(gap) => {
                    let (from, to) = (gap.from.get(), gap.to.get());
                    assert!(
                        next.is_none_or(|next| from <= next),
                        "{next:?} is neither delivered nor in {gap}"
                    );
                    assert_eq!((to, gap.resume_after.get()), (end, end));
                    let count = self.matching(who, from, to).count() as u64;
                    assert!(gap.count.is_none_or(|reported| reported == count), "{gap}, but {count} match");
                    let subscriber = self.subscribers.get_mut(&who).unwrap();
                    (subscriber.position, subscriber.gap) = (to, Some(to));
                }
                Seen::Awaiting(seq) => assert!(seq <= position, "{seq} is awaited but was not delivered"),
                Seen::CaughtUp => {
                    let recorded = self.harness.bus.is_recorded(connection.subscription);
                    assert!(next.is_none() || !recorded, "{next:?} was not delivered");
                }
                Seen::Ended => panic!("the connection ended without a takeover"),
            }
        }
    }

    fn acknowledge(&mut self, who: usize, back: u64) {
        let Some(subscriber) = self.subscribers.get_mut(&who) else { return };
        let Some(connection) = subscriber.connection else { return };
        let sequence = subscriber.position.saturating_sub(back);
        let acknowledged = self.harness.status(connection.subscription).acknowledged.get();
        if sequence > subscriber.received.max(acknowledged) && subscriber.gap != Some(sequence) {
            return; // The connection has received nothing that it could acknowledge.
        }
        let taken = self.harness.acknowledge(connection, sequence);
        match (taken, subscriber.gap) {
            // If a gap has grown, the bus reports the gap again.
            (Ok(()), Some(gap)) if sequence == gap => {
                let is_due = self.harness.status(connection.subscription).gap.is_some();
                subscriber.gap = subscriber.gap.filter(|_| is_due);
                // An event that was really delivered can be acknowledged in any case.
                if is_due && sequence > subscriber.received {
                    return;
                }
            }
            (Ok(()), _) => {}
            (Err(_), Some(gap)) => assert!(sequence < gap, "the end of a gap can be acknowledged"),
            (Err(error), None) => panic!("{error}"),
        }
        subscriber.acknowledged = subscriber.acknowledged.max(sequence);
        subscriber.received = subscriber.received.max(sequence);
        if self.harness.records_flow && !self.records_fail {
            subscriber.durable = self.harness.status(connection.subscription).acknowledged.get();
        }
    }
}

fn ops() -> impl Strategy<Value = Op> {
    let who = 0..NAMES.len();
    prop_oneof![
        6 => (0..SOURCES.len(), 1..12u64).prop_map(|(source, events)| Op::Publish { source, events }),
        3 => (who.clone(), any::<bool>())
            .prop_map(|(who, reports)| Op::Subscribe { who, last: None, reports }),
        1 => (who.clone(), 0..200u64)
            .prop_map(|(who, last)| Op::Subscribe { who, last: Some(last), reports: false }),
        6 => who.clone().prop_map(|who| Op::Receive { who }),
        4 => (who.clone(), prop_oneof![3 => Just(0), 1 => 0..30u64])
            .prop_map(|(who, back)| Op::Acknowledge { who, back }),
        1 => who.prop_map(|who| Op::Leave { who }),
        1 => Just(Op::Kill),
        1 => Just(Op::Close),
        1 => any::<bool>().prop_map(Op::HoldRecords),
        1 => any::<bool>().prop_map(Op::RecordsFail),
        1 => (1..60_000u64).prop_map(Op::Wait),
    ]
}

#[test]
fn a_refused_request_for_old_events_does_not_skip_the_unacknowledged_ones() {
    for reports in [false, true] {
        let mut model = Model::new();
        for op in [
            Op::Publish { source: 0, events: 30 },
            Op::Subscribe { who: 0, last: None, reports: false },
            Op::Publish { source: 0, events: 2 },
            Op::Subscribe { who: 0, last: Some(10), reports: false },
            Op::Receive { who: 0 },
            Op::Subscribe { who: 0, last: None, reports },
            Op::Receive { who: 0 },
        ] {
            model.apply(&op);
        }
        assert_eq!((model.subscribers[&0].received, model.subscribers[&0].gap), (32, None));
    }
}

#[test]
fn the_position_of_a_subscriber_that_starts_over_can_be_acknowledged_again() {
    let mut model = Model::new();
    for op in [
        Op::Subscribe { who: 0, last: None, reports: false },
        Op::Publish { source: 0, events: 31 },
        Op::Subscribe { who: 0, last: None, reports: false },
        Op::Publish { source: 0, events: 10 },
        Op::Subscribe { who: 0, last: Some(0), reports: false },
        Op::Acknowledge { who: 0, back: 0 },
    ] {
        model.apply(&op);
    }
    assert_eq!(model.subscribers[&0].acknowledged, 10);
}

#[test]
fn a_subscriber_that_starts_over_gets_the_gap_of_the_dropped_events_first() {
    let mut model = Model::new();
    for op in [
        Op::Publish { source: 0, events: 37 },
        Op::Subscribe { who: 0, last: None, reports: false },
        Op::Publish { source: 0, events: 4 },
        Op::Subscribe { who: 0, last: Some(0), reports: false },
        Op::Receive { who: 0 },
    ] {
        model.apply(&op);
    }
    let subscriber = &model.subscribers[&0];
    assert_eq!((subscriber.dropped, subscriber.awaits_dropped), (Some(10), false));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_event_is_delivered_or_in_a_gap_or_still_due(ops in prop::collection::vec(ops(), 1..80)) {
        let mut model = Model::new();
        for op in &ops {
            model.apply(op);
        }
    }
}
