//! One subscription: its recorded state and its current connection.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;
use core::ops::Range;

use super::deliveries::Deliveries;
use super::event_cursor::EventCursor;
use super::gap::{GapReason, RecordedGap, SubscriptionGap};
use super::lifecycle::{SubscriptionState, Trigger, next_state};
use super::position::{Passed, ResumePoint};
use super::record::{Record, Recorded};
use super::{Acknowledged, RecordId};
use crate::storage::{Filter, HistoryId};
use crate::{EventFraming, Seq, Timestamp, View};

/// The identity of a subscription. A directory never reuses an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(u64);

impl SubscriptionId {
    /// Creates the identity with this number.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Returns the number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for SubscriptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The identity of a connection. A newer connection to the same subscription takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    /// The subscription of the connection.
    pub subscription: SubscriptionId,
    /// The number of the connection. A directory never reuses a number.
    pub number: u64,
}

/// The changes to a subscription that are not recorded yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unrecorded {
    Nothing,
    /// Only the acknowledged position and the resume position.
    Position,
    Everything,
}

/// The state of a subscription while the bus runs.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) id: SubscriptionId,
    /// `None` if the subscription is not durable.
    pub(super) name: Option<Box<str>>,
    pub(super) filter: Arc<Filter>,
    /// The acknowledged position.
    pub(super) acknowledged: Seq,
    /// The resume position: all events before it are acknowledged or do not match the filter. Without a name,
    /// a delivery counts as an acknowledgement.
    pub(super) resume_from: ResumePoint,
    /// The last event that was delivered, or that the subscriber reported as processed.
    pub(super) delivered: Seq,
    pub(super) state: SubscriptionState,
    pub(super) since: Timestamp,
    /// The missed events that the subscriber has not acknowledged yet.
    pub(super) gap: Option<RecordedGap>,
    /// The last event of the gap, if the gap was reported on a connection that does not wait for
    /// acknowledgements.
    pub(super) reported_gap: Option<Seq>,
    pub(super) connection: Option<Connection>,
    /// The number of the newest connection, which may have ended. 0 if no subscriber has connected since the
    /// bus was opened.
    pub(super) latest_connection: u64,
    pub(super) deliveries: Deliveries,
    /// The dropped events at the end of the gap that did not match the filter.
    pub(super) unmatched: Range<Seq>,
    /// The exclusive end of the events that were dropped before the subscriber requested all, until it acknowledges
    /// their gap.
    pub(super) dropped_end: Option<Seq>,
    /// The history in which a subscriber last connected. `None` if it is unknown.
    pub(super) history: Option<HistoryId>,
    /// The exclusive end of the numbers of the current history that the subscriber may know besides the
    /// delivered ones: from a gap, or from before the bus was opened.
    pub(super) known_end: Seq,
    pub(super) unrecorded: Unrecorded,
    /// The newest requested record of this subscription.
    pub(super) record: RecordId,
}

/// The current connection of a subscriber.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) number: u64,
    pub(super) cursor: EventCursor,
    pub(super) phase: DeliveryPhase,
    /// Whether delivery waits for an acknowledgement after a gap and after a replay.
    pub(super) awaits_acks: bool,
    /// The part of the recorded gap that the bus reports on this connection. `None` if there is no gap, or
    /// once the gap is acknowledged.
    pub(super) undelivered: Option<Undelivered>,
    /// The exclusive end of the dropped events that the bus reports before anything else.
    pub(super) dropped_end: Option<Seq>,
}

/// The part of a recorded gap that the bus reports on a connection. Events that the connection received
/// before retention dropped them are not included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Undelivered {
    pub(super) from: Seq,
    /// How many events between `from` and the recorded end of the gap match the filter. `None` if unknown.
    pub(super) lost: Option<u64>,
    /// The last event of the gap in its newest report. `None` before the first report.
    pub(super) reported: Option<Seq>,
}

/// The delivery phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryPhase {
    /// The connection gets the missed events before `end`. `last` is the last one that matches the filter.
    Replaying { end: Seq, last: Seq },
    /// The bus has to report a gap.
    GapDue,
    /// The connection gets nothing until the subscriber acknowledges `sequence`. This is the end of a gap if
    /// `gap` is true, and otherwise the end of a replay.
    AwaitingAck { sequence: Seq, gap: bool },
    /// The connection gets events as they become durable.
    Live,
}

impl Subscription {
    /// Creates a subscription without a connection, which needs the events from `first` on.
    pub(super) fn new(
        id: SubscriptionId,
        name: Option<Box<str>>,
        filter: Filter,
        first: Seq,
        since: Timestamp,
    ) -> Self {
        Self {
            id,
            name,
            filter: Arc::new(filter),
            acknowledged: first.previous(),
            resume_from: ResumePoint::starting_at(first),
            delivered: first.previous(),
            state: SubscriptionState::Live,
            since,
            gap: None,
            reported_gap: None,
            connection: None,
            latest_connection: 0,
            deliveries: Deliveries::default(),
            dropped_end: None,
            unmatched: Range::default(),
            history: None,
            known_end: Seq::ZERO,
            unrecorded: Unrecorded::Nothing,
            record: RecordId::default(),
        }
    }

    pub(super) fn restored(recorded: Recorded) -> Self {
        let Recorded { id, name, filter, acknowledged, resume_from, state, since, gap, history, dropped_end } =
            recorded;
        // Connected subscribers lost their connections when the earlier process ended.
        let state = if state.is_connected() { SubscriptionState::Suspended } else { state };
        let new = Self::new(id, Some(name), filter, resume_from, since);
        Self { acknowledged, delivered: acknowledged, state, gap, dropped_end, history, ..new }
    }

    pub(super) const fn is_durable(&self) -> bool {
        self.name.is_some()
    }

    /// Returns the record of the unrecorded changes, if there are any.
    pub(super) fn to_record(&self) -> Option<Record> {
        match self.unrecorded {
            Unrecorded::Nothing => None,
            Unrecorded::Position => Some(Record::Position {
                id: self.id,
                acknowledged: self.acknowledged,
                resume_from: self.resume_from.get(),
            }),
            Unrecorded::Everything => Some(Record::Subscription(Recorded {
                id: self.id,
                name: self.name.clone()?,
                filter: Filter::clone(&self.filter),
                acknowledged: self.acknowledged,
                resume_from: self.resume_from.get(),
                state: self.state,
                since: self.since,
                gap: self.gap,
                history: self.history,
                dropped_end: self.dropped_end,
            })),
        }
    }

    /// Returns whether all changes are durable. `recorded` is the newest durable record.
    pub(super) fn is_recorded(&self, recorded: RecordId) -> bool {
        self.unrecorded == Unrecorded::Nothing && self.record <= recorded
    }

    pub(super) fn touch(&mut self, what: Unrecorded) {
        if self.is_durable() {
            self.unrecorded = self.unrecorded.max(what);
        }
    }

    /// Applies the transition of the lifecycle table for this trigger.
    pub(super) fn change(&mut self, on: Trigger, now: Timestamp) {
        let next = next_state(Some(self.state), on);
        debug_assert!(next.is_some(), "no transition from {} on {on:?}", self.state);
        if let Some(next) = next
            && next != self.state
        {
            self.state = next;
            self.since = now;
            self.touch(Unrecorded::Everything);
        }
    }

    /// Returns the first event that can still be delivered, whether it matches the filter or not. Returns
    /// `None` if the subscriber can only get a gap.
    pub(super) fn needs_from(&self) -> Option<Seq> {
        let kept = self.after_gap();
        let Some(connection) = &self.connection else { return self.gap.is_none().then_some(kept) };
        match connection.phase {
            DeliveryPhase::GapDue => None,
            DeliveryPhase::AwaitingAck { sequence, gap: true } => Some(sequence.next()),
            // A subscriber can request older events again, which it then needs until they are delivered.
            DeliveryPhase::Replaying { .. } => Some(kept.min(connection.cursor.next_seq())),
            DeliveryPhase::AwaitingAck { .. } | DeliveryPhase::Live => Some(kept),
        }
    }

    /// Returns the oldest event that this subscription pins: the first one that may match and is not
    /// acknowledged.
    pub(super) fn pins(&self, view: &View<EventFraming>) -> Option<Seq> {
        if !self.is_durable() {
            return None;
        }
        let from = self.needs_from()?;
        view.first_possible_match(&self.filter, from, view.durable_end()).map(|place| place.seq)
    }

    /// Returns whether the subscriber may acknowledge `sequence`: a delivered or acknowledged event, or the end of
    /// a reported gap.
    pub(super) fn may_acknowledge(&self, sequence: Seq) -> bool {
        sequence <= self.delivered.max(self.acknowledged) || self.reported_end() == Some(sequence)
    }

    /// Returns whether the subscription has a gap that was not reported on the current connection.
    pub(super) fn has_unreported_gap(&self) -> bool {
        self.gap.is_some() && self.reported_end().is_none()
    }

    /// Returns whether the subscription has a [`GapReason::PastEnd`] gap.
    pub(super) fn has_past_end_gap(&self) -> bool {
        self.gap.is_some_and(|gap| gap.reason == GapReason::PastEnd)
    }

    /// Replaces the recorded gap with one that has the reason [`GapReason::PastEnd`].
    pub(super) fn set_past_end_gap(&mut self, from: Seq, end: Seq) {
        self.gap = Some(RecordedGap { from, end, count: None, reason: GapReason::PastEnd });
        self.touch(Unrecorded::Everything);
    }

    /// Returns the phase of the current connection.
    pub(super) fn phase(&self) -> Option<DeliveryPhase> {
        self.connection.as_ref().map(|connection| connection.phase)
    }

    /// Returns the last event of the gap that was reported on the current connection.
    fn reported_end(&self) -> Option<Seq> {
        self.connection.as_ref()?.undelivered?.reported
    }

    /// Advances the acknowledged position. Resumes delivery if it waited for `sequence`.
    ///
    /// If the gap has grown since its report, the bus ignores the acknowledgement and reports the whole gap
    /// again.
    pub(super) fn acknowledge(&mut self, sequence: Seq, now: Timestamp) -> Acknowledged {
        let phase = self.phase();
        if sequence > self.delivered && phase == Some(DeliveryPhase::GapDue) {
            return Acknowledged::Stored;
        }

        let before = self.acknowledged;
        if self.advance(sequence) {
            self.delivered = self.delivered.max(sequence);
        }
        debug_assert_eq!(
            self.acknowledged,
            before.max(sequence),
            "the acknowledged position never moves back"
        );
        debug_assert!(self.resume_from.get() >= sequence.next(), "an acknowledged event is no longer needed");

        let covers_gap = self.gap.is_some_and(|gap| self.has_passed(gap, sequence));
        let settles_gap = match phase {
            Some(DeliveryPhase::GapDue) => false,
            Some(DeliveryPhase::AwaitingAck { sequence: end, gap: true }) => sequence >= end,
            None
            | Some(
                DeliveryPhase::Live | DeliveryPhase::AwaitingAck { .. } | DeliveryPhase::Replaying { .. },
            ) => covers_gap,
        };
        let resumes = match phase {
            None => self.state == SubscriptionState::Expired && covers_gap,
            Some(DeliveryPhase::GapDue | DeliveryPhase::Live) => false,
            Some(
                DeliveryPhase::AwaitingAck { sequence: end, .. } | DeliveryPhase::Replaying { last: end, .. },
            ) => sequence >= end,
        };

        if settles_gap && let Some(gap) = self.gap.take() {
            // This can skip events that were dropped after the report of the gap. They do not match the
            // filter, because otherwise the gap would be due again.
            self.move_to(gap.end, Passed::Received);
            self.touch(Unrecorded::Everything);
            if let Some(connection) = &mut self.connection {
                connection.undelivered = None;
            }
        }
        self.deliveries.note_acknowledged(sequence);

        if !resumes {
            return Acknowledged::Stored;
        }
        if let Some(connection) = &mut self.connection {
            connection.phase = DeliveryPhase::Live;
        }
        self.change(Trigger::AcknowledgeEnd, now);
        Acknowledged::Resumes
    }

    /// Changes the state to live on a connection that does not wait for an acknowledgement.
    pub(super) fn go_live(&mut self) {
        if let Some(state) = next_state(Some(self.state), Trigger::AcknowledgeEnd) {
            self.state = state;
        }
    }

    /// Returns the gap to report, up to the current end of the journal. If the connection awaits
    /// acknowledgements, delivery stops until the subscriber acknowledges this gap.
    pub(super) fn report_gap(&mut self, view: &View<EventFraming>) -> Option<SubscriptionGap> {
        let end = view.durable_end();
        let gap = self.gap?;
        let more = view.possible_matches(&self.filter, self.uncounted_from(), end).exact();
        let connection = self.connection.as_mut()?;
        let Undelivered { from, lost: count, .. } = connection.undelivered?;
        let report = RecordedGap { from, count, ..gap }.report(end, more);
        assert!(report.resume_after.next() >= gap.end, "a report reaches the end of the recorded gap");

        self.deliveries.note_gap(&report);
        self.known_end = end;
        connection.cursor = EventCursor::new(report.resume_after.next());
        connection.undelivered = Some(Undelivered { from, lost: count, reported: Some(report.resume_after) });
        if connection.awaits_acks {
            connection.phase = DeliveryPhase::AwaitingAck { sequence: report.resume_after, gap: true };
            return Some(report);
        }

        connection.phase = DeliveryPhase::Live;
        connection.undelivered = None;
        self.reported_gap = Some(report.resume_after);
        self.go_live();
        self.delivered = self.delivered.max(report.resume_after);
        // A durable subscription keeps the gap until the subscriber confirms it.
        if self.name.is_none() {
            self.gap = None;
            self.acknowledged = report.resume_after;
            self.move_to(report.resume_after.next(), Passed::Received);
        }
        Some(report)
    }
}
