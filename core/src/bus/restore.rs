//! Restores the subscriptions from their records when a bus is opened.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};

use super::position::Passed;
use super::record::{Record, Recorded};
use super::retention::{Ages, SnapshotProgress};
use super::shared::ClusterRelation;
use super::subscription::{Subscription, SubscriptionId, Unrecorded};
use super::{BusConfig, EventBus, RecordId, RestoreError};
use crate::base::Monotonic;
use crate::base::sbe::SbeError;
use crate::storage::History;
use crate::storage::manifest::Manifest;
use crate::{EventFraming, Seq, Timestamp, View};

/// Builds an [`EventBus`] from the records of the journal `subscriptions`. Pass each record to
/// [`add_record`](Self::add_record) in order, then call [`start`](Self::start).
#[derive(Debug, Default)]
pub struct Restore {
    subscriptions: BTreeMap<SubscriptionId, Recorded>,
    next_id: u64,
    events_end: Seq,
    /// The number after the last record.
    end: Seq,
    history: History,
    reused_from: Option<Seq>,
    /// The number of the newest complete record of each subscription.
    complete_at: BTreeMap<SubscriptionId, Seq>,
    /// The number of the newest placeholder for a lost record.
    lost_at: Seq,
    /// The newest branch point of the journal `subscriptions`. It branches when it is copied or loses its end.
    branched_at: Seq,
    has_lost_names: bool,
    shared: Box<ClusterRelation>,
}

/// Keeps the connection numbers of different openings apart. After an opening, the numbers start at this
/// constant times the number of records ever written to `subscriptions`, or slightly higher. Connecting a
/// durable subscriber adds a record, so the numbers after the next opening are higher.
const CONNECTIONS_PER_RECORD: u64 = 1 << 20;
/// The exclusive end of restored ids and connection numbers. It leaves room to count on without an overflow.
const COUNTER_END: u64 = 1 << 63;

impl Restore {
    /// Creates an instance without subscriptions.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the record numbered `seq`. An empty record changes nothing: salvaging a corrupt journal leaves
    /// an empty record in place of each lost one. If a lost record contained a position, the subscriber
    /// receives some events again.
    ///
    /// # Errors
    /// Returns a [`RestoreError`] if the record does not match the schema of this program.
    pub fn add_record(&mut self, seq: Seq, payload: &[u8]) -> Result<(), RestoreError> {
        self.end = seq.next();
        if payload.is_empty() {
            self.lost_at = seq;
            return Ok(());
        }

        let too_high = Err(RestoreError { seq, cause: SbeError::TooHigh("id of a subscription") });
        match Record::decode(payload).map_err(|cause| RestoreError { seq, cause })? {
            Record::NextId(next) if next >= COUNTER_END => return too_high,
            Record::Subscription(recorded) if recorded.id.get() >= COUNTER_END => return too_high,
            Record::NextId(next) => self.next_id = self.next_id.max(next),
            Record::Subscription(recorded) => {
                self.next_id = self.next_id.max(recorded.id.get() + 1);
                self.complete_at.insert(recorded.id, seq);
                self.subscriptions.insert(recorded.id, recorded);
            }
            Record::Position { id, acknowledged, resume_from } => {
                if let Some(recorded) = self.subscriptions.get_mut(&id) {
                    recorded.acknowledged = recorded.acknowledged.max(acknowledged);
                    recorded.resume_from = recorded.resume_from.max(resume_from);
                }
            }
            Record::Removed(id) => {
                self.subscriptions.remove(&id);
                self.complete_at.remove(&id);
            }
            Record::EventsEnd(end) => self.events_end = end,
            Record::Applied { end, place, joined_in, has_outside } => {
                self.events_end = end;
                self.shared.place = Some(place);
                self.shared.joined_in = joined_in;
                if !has_outside {
                    self.shared.outside.clear();
                }
            }
            Record::Outside { name, is_known } => {
                self.shared.outside.insert(name, is_known);
            }
        }
        Ok(())
    }

    /// Sets the history of the events. `reused_from` is the first number that was reused since the
    /// subscriptions were last recorded. A subscription that reaches past it gets a gap, unless its
    /// subscriber has connected in the current history. So the call can be repeated after a crash.
    pub fn set_history(&mut self, history: History, reused_from: Option<Seq>) {
        self.history = history;
        self.reused_from = reused_from;
    }

    /// Takes the manifest of the journal `subscriptions`, which shows whether that journal has lost its newest
    /// records. A lost record may have contained a whole subscription, or a gap for reused numbers.
    pub fn set_own_manifest(&mut self, manifest: &Manifest) {
        self.branched_at = manifest.history.branch_points().last().unwrap_or_default();
        self.has_lost_names = !manifest.unaccepted.is_empty();
    }

    /// Returns the name of each durable subscription, and the first event that its subscriber still needs.
    pub fn positions(&self) -> impl Iterator<Item = (&str, Seq)> {
        self.subscriptions.values().map(|subscription| (&*subscription.name, subscription.resume_from))
    }

    /// Returns the end of the events according to the records. If the event files are lost, a new journal has
    /// to start with this number. Otherwise, it would reuse numbers that subscribers have received.
    #[must_use]
    pub fn events_end(&self) -> Seq {
        let known = self.subscriptions.values();
        let end = known.map(|subscription| {
            subscription.resume_from.max(subscription.gap.map_or(Seq::ZERO, |gap| gap.end))
        });
        end.max().unwrap_or(Seq::ZERO).max(self.events_end)
    }

    /// Returns a number that is one less than the number of the first connection.
    ///
    /// The number also depends on the time, because a bus that was restored from a copy can have as many
    /// records as the lost bus had. If both used the same numbers, a client of the lost bus could acknowledge
    /// events on the restored one.
    fn first_connection(&self, wall: Timestamp) -> u64 {
        let milliseconds = wall.as_millis().unsigned_abs();
        let base = self.end.get().wrapping_mul(CONNECTIONS_PER_RECORD) % COUNTER_END;
        base + milliseconds % (CONNECTIONS_PER_RECORD / 2)
    }

    /// Creates a subscription from its record, and compares it with the history and the events.
    fn restore_subscription(
        &self,
        recorded: Recorded,
        wall: Timestamp,
        events: &View<EventFraming>,
    ) -> Subscription {
        let complete_at = self.complete_at.get(&recorded.id);
        let is_before_loss = complete_at.is_some_and(|at| *at < self.lost_at);
        let is_before_branch = complete_at.is_some_and(|at| *at < self.branched_at);
        let mut subscription = Subscription::restored(recorded);

        // A lost record may have contained the gap for an earlier branch of the events. If the events have a new
        // branch too, the branch of the records comes from a copy, which has lost no record.
        let may_lack_gap = is_before_loss || is_before_branch && self.reused_from.is_none();
        let earlier = if may_lack_gap { subscription.unreported_branch(&self.history) } else { None };
        let reused_from = self.reused_from.into_iter().chain(earlier).min();
        if is_before_loss || is_before_branch {
            // Record the subscription again, so that the next opening trusts it. By then, an operator may have
            // moved its position.
            subscription.touch(Unrecorded::Everything);
        }

        subscription.fit_to_history(&self.history, reused_from, events);
        subscription.fit_to_journal(wall, events);
        subscription
    }

    /// Starts the bus with these events. A subscription gets a gap if it needs dropped events or is ahead of
    /// the journal.
    #[must_use]
    pub fn start(
        mut self,
        config: BusConfig,
        now: Monotonic,
        wall: Timestamp,
        events: &View<EventFraming>,
    ) -> EventBus {
        let stated_end = self.events_end();
        let newest_connection = self.first_connection(wall);

        let mut names: BTreeMap<Box<str>, SubscriptionId> = BTreeMap::new();
        let mut subscriptions = BTreeMap::new();
        let mut recorded_bytes = 0;
        let mut records = VecDeque::new();
        let newest_first = core::mem::take(&mut self.subscriptions).into_iter().rev();
        for (id, recorded) in newest_first {
            let owner = *names.entry(recorded.name.clone()).or_insert(id);
            if owner != id {
                // A newer subscription has the name, so the record of this removal is lost.
                records.push_back(Record::Removed(id));
                continue;
            }
            let subscription = self.restore_subscription(recorded, wall, events);
            recorded_bytes += subscription.record_bytes();
            subscriptions.insert(id, subscription);
        }

        let mut events_end = stated_end;
        if self.reused_from.is_some() {
            // Replace the recorded end of the lost history, which would look like a new loss at each opening.
            events_end = stated_end.min(events.durable_end());
            records.push_back(Record::EventsEnd(events_end));
        }

        let mut bus = EventBus {
            config,
            history: self.history,
            has_lost_names: self.has_lost_names,
            subscriptions,
            names,
            recorded_bytes,
            next_id: self.next_id.max(1),
            newest_connection,
            ages: Ages::new(now, events.durable_end(), config.retention.age_ms_max),
            records,
            urgent: true,
            record_by: None,
            requested: RecordId::default(),
            recorded: RecordId::default(),
            refused: RecordId::default(),
            removed: alloc::vec::Vec::new(),
            trim: None,
            events_end,
            opened_end: Some(events.durable_end()),
            compacts_from: None,
            frees_segment: false,
            snapshot: SnapshotProgress::default(),
            shared: *self.shared,
        };
        bus.forget_unshared();
        bus.assert_invariants();
        bus
    }
}

impl Subscription {
    /// Compares the restored position with the existing events, and adds a gap if they do not match.
    pub(super) fn fit_to_journal(&mut self, wall: Timestamp, events: &View<EventFraming>) {
        let first = events.first();
        let end = events.durable_end();
        if self.state == super::lifecycle::SubscriptionState::Suspended && self.since > wall {
            // The clock was ahead when the state was recorded.
            self.since = wall;
        }

        if self.resume_from.get() > end {
            // The journal lost events and reuses their numbers. The subscriber must not skip the new events
            // with these numbers.
            let from = self.gap.map_or(first, |gap| gap.from.min(first));
            self.set_past_end_gap(from, end);
            self.resume_from.rewind(end);
            self.acknowledged = end.previous();
            self.delivered = self.acknowledged;
        }

        self.move_to(first, Passed::Dropped(events, wall));
        assert!(self.after_gap() >= first, "a gap covers the needed events that are gone");
        assert!(self.resume_from.get() <= end.max(first), "a restored position skips no future event");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_counters_leave_room_to_count_on() {
        let mut restore = Restore::new();
        let refused = restore.add_record(Seq::LAST, &Record::NextId(u64::MAX).encode()).unwrap_err();
        assert_eq!(refused.cause, SbeError::TooHigh("id of a subscription"));
        assert_eq!(
            restore.first_connection(Timestamp::from_millis(7)),
            COUNTER_END - CONNECTIONS_PER_RECORD + 7
        );
    }
}
