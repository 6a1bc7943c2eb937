//! Retention decides which old events to drop, and which subscriptions lose some of them. The records of
//! these losses are durable before the events are dropped.
//!
//! This module also trims the journal `subscriptions`. Once that journal has a second segment and more than
//! half of it is outdated, the bus records a snapshot of all subscriptions and drops the older records.

mod ages;
mod policy;
mod request;

use alloc::vec::Vec;

use super::position::Passed;
use super::subscription::{Subscription, SubscriptionId};
use super::{BusRequest, EventBus, GapReason, Record, RecordId, Unrecorded};
use crate::base::Monotonic;
use crate::storage::SegmentView;
use crate::{EventFraming, RecordFraming, Seq, Timestamp, View};

pub(in crate::bus) use ages::Ages;
pub use policy::{DiskUsage, Retention, TrimReason};
pub use request::{FreesNothing, TrimLimits};

/// A planned trim. It waits until the records of all losses are durable.
#[derive(Clone, Copy, Debug)]
pub(in crate::bus) struct PendingTrim {
    pub(in crate::bus) to: Seq,
    pub(in crate::bus) reason: TrimReason,
    /// The record that has to be durable before the trim. `None` until the records of all losses are
    /// requested.
    pub(in crate::bus) after: Option<RecordId>,
}

/// The events that retention would drop now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionPlan {
    /// The first event that would be retained.
    pub to: Seq,
    /// The number of events that would be dropped.
    pub events: u64,
    /// The reason for dropping them.
    pub reason: TrimReason,
    /// The subscriptions that would lose events.
    pub losses: Vec<Loss>,
}

/// The events that one subscription would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The subscription.
    pub subscription: SubscriptionId,
    /// How many of the dropped events are not acknowledged, and match the subscription's filter or are lost.
    /// All events of a gap that is still due count as not acknowledged.
    pub events: u64,
}

impl EventBus {
    /// Returns the subscriptions that would lose events if the events before `to` were dropped.
    #[must_use]
    pub fn losses(&self, to: Seq, events: &View<EventFraming>) -> Vec<Loss> {
        let loss = |subscription: &Subscription| {
            // A subscriber can still fetch the retained events of its gap. If numbers were reused, they can be
            // before its position.
            let reused = subscription.gap.filter(|gap| gap.reason == GapReason::PastEnd);
            let unacknowledged =
                reused.map_or(subscription.resume_from.get(), |gap| gap.from).max(events.first());
            let from = subscription.needs_from().map_or(unacknowledged, |from| from.min(unacknowledged));
            let lost = events.possible_matches(&subscription.filter, from, to).at_most();
            (lost > 0).then_some(Loss { subscription: subscription.id, events: lost })
        };
        self.subscriptions.values().filter_map(loss).collect()
    }

    /// Drops the events before `to`, except a part of an atomic batch. A subscription that still needs some of
    /// them gets a gap.
    pub fn trim_to(&mut self, to: Seq, wall: Timestamp, events: &View<EventFraming>) {
        let to = events.batch_start(to);
        if to > events.first() {
            self.begin_trim(to.min(events.durable_end()), TrimReason::Requested, wall, events);
        }
    }

    /// Allows retention to drop events at once. Without this call, retention drops nothing after an opening
    /// until an event is published or acknowledged.
    pub const fn allow_retention(&mut self) {
        self.opened_end = None;
    }

    fn candidate(
        &self,
        now: Monotonic,
        events: &View<EventFraming>,
        occupied: DiskUsage,
    ) -> Option<(Seq, TrimReason)> {
        let retention = self.config.retention;
        let pinned =
            || self.subscriptions.values().filter_map(|subscription| subscription.pins(events)).min();
        let young = retention.age_ms_max.map_or(Seq::ZERO, |age| self.ages.young(now, age));
        retention.candidate(events, occupied, pinned, young)
    }

    pub(in crate::bus) fn apply_retention(
        &mut self,
        now: Monotonic,
        wall: Timestamp,
        events: &View<EventFraming>,
        occupied: DiskUsage,
    ) {
        let is_compacting = self.config.retention.is_compacting(events, occupied);
        self.compacts_from =
            if is_compacting { events.segments().next().map(SegmentView::end) } else { None };

        // Until an event is published or acknowledged, a bus retains all events that it had at the opening.
        let is_as_opened = self.opened_end == Some(events.durable_end()) && occupied.wanted == 0;
        if self.trim.is_some() || is_as_opened {
            return;
        }
        self.opened_end = None;

        if let Some((to, reason)) = self.candidate(now, events, occupied) {
            assert!(to <= events.durable_end(), "retention drops only durable events");
            debug_assert!(
                reason != TrimReason::Unneeded
                    || self.subscriptions.values().filter_map(|it| it.pins(events)).all(|pin| pin >= to),
                "no subscription pins an unneeded event"
            );
            self.begin_trim(to, reason, wall, events);
        }
    }

    fn begin_trim(&mut self, to: Seq, reason: TrimReason, wall: Timestamp, events: &View<EventFraming>) {
        let to = self.trim.map_or(to, |pending| pending.to.max(to));
        for subscription in self.subscriptions.values_mut() {
            subscription.move_to(to, Passed::Dropped(events, wall));
            assert!(
                subscription.after_gap() >= to,
                "each subscription passes the dropped events or has their gap"
            );
        }
        self.trim = Some(PendingTrim { to, reason, after: None });
        self.urgent = true;
        self.assert_invariants();
    }

    /// Notes that all pending records have been requested.
    pub(in crate::bus) fn note_all_requested(&mut self) {
        if let Some(trim) = &mut self.trim {
            debug_assert!(
                self.subscriptions.values().all(|it| it.is_recorded(self.requested)),
                "a trim waits for the records of all losses"
            );
            trim.after.get_or_insert(self.requested);
        }
        self.snapshot.note_all_requested(self.requested);
    }

    pub(in crate::bus) fn next_trim(&mut self) -> Option<BusRequest> {
        let is_recorded = |trim: &mut PendingTrim| trim.after.is_some_and(|after| after <= self.recorded);
        if let Some(PendingTrim { to, reason, .. }) = self.trim.take_if(is_recorded) {
            return Some(BusRequest::TrimEvents { to, reason });
        }
        let to = self.snapshot.finish(self.recorded)?;
        Some(BusRequest::TrimRecords { to })
    }
}

/// The progress of a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::bus) struct SnapshotProgress {
    /// The newest record requested before the snapshot. `None` if no snapshot is in progress.
    from: Option<RecordId>,
    /// The number of the snapshot's first record in the journal `subscriptions`.
    first: Option<Seq>,
    /// The last record of the snapshot, once it was requested.
    last: Option<RecordId>,
}

impl SnapshotProgress {
    pub(in crate::bus) fn note_accepted(&mut self, id: RecordId, seq: Seq) {
        if self.from.is_some_and(|from| id > from) {
            self.first.get_or_insert(seq);
        }
    }

    fn note_all_requested(&mut self, requested: RecordId) {
        if self.from.is_some() {
            assert!(self.from < Some(requested), "a snapshot has records of its own");
            self.last.get_or_insert(requested);
        }
    }

    /// Ends the snapshot once all of it is durable. Returns the first record to retain.
    fn finish(&mut self, recorded: RecordId) -> Option<Seq> {
        let first = self.first?;
        let last = self.last?;
        if last > recorded {
            return None;
        }
        *self = Self::default();
        Some(first)
    }
}

impl EventBus {
    /// Starts a snapshot if more than half of the journal `subscriptions` is outdated and its oldest segment
    /// can be removed. Call it after records became durable.
    pub fn snapshot_if_outdated(&mut self, records: &View<RecordFraming>) {
        let has_sealed = records.segments().len() > 1;
        let oldest = records.segments().next();
        let can_remove_oldest = has_sealed && oldest.is_some_and(|oldest| oldest.end() > records.first());
        let is_outdated = || records.bytes() > 2 * (self.recorded_bytes + self.shared.bytes()) as u64;
        let wanted = can_remove_oldest && is_outdated();
        if !wanted || self.snapshot.from.is_some() {
            return;
        }
        self.assert_invariants();

        self.snapshot.from = Some(self.requested);
        self.records.extend([Record::NextId(self.next_id), Record::EventsEnd(self.events_end)]);
        self.records.extend(self.shared.record_again());
        for subscription in self.subscriptions.values_mut() {
            subscription.touch(Unrecorded::Everything);
        }
        self.urgent = true;
    }
}
