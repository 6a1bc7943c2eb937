//! The subscriptions of a bus that is a node of a cluster.
//!
//! The bus records which record of the log it has applied, so that it applies no change twice. While it runs
//! without the cluster, it records the names of the subscriptions that it changes. When it returns, it
//! ignores what the log says about these names, until the log has its own version of them.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::lifecycle::Trigger;
use super::record::{LogPlace, Record};
use super::subscribe::{check_request, record_bytes};
use super::{AckMode, AcknowledgeError, EventBus, SubscribeError, SubscribeRequest, Subscription};
use crate::storage::{Filter, History, HistoryId};
use crate::{EventFraming, Seq, Timestamp, View};

/// The bus records its place after at most this many records of the log. After a crash, a node reads them again.
const UNRECORDED_RECORDS_MAX: usize = 32;
/// The same limit for the total size of these records, in bytes.
const UNRECORDED_BYTES_MAX: usize = 4 << 20;

/// A position that gives a subscriber a `PastEnd` gap on each node.
const PAST_END: Seq = Seq::new(1 << 62);

/// One change of one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChangeStep {
    Acknowledge(Seq),
    /// An acknowledgement of an event that the log did not have yet.
    Refuse(Seq),
    /// A subscriber connects to the node that appended the record. A new subscription gets the position.
    Connect(Filter, Seq),
    /// The subscription exists, and has at least this position.
    Merge(Filter, Seq),
    /// The subscription has exactly this filter and position.
    Replace(Filter, Seq),
    Remove,
}

/// The reason why a change in the log has no effect.
#[derive(Clone, Debug)]
pub enum ChangeRefused {
    /// There is no subscription of this name.
    UnknownName(Box<str>),
    /// The name or the filter is invalid.
    Subscribe(SubscribeError),
    /// There is no such event.
    Acknowledge(AcknowledgeError),
}

/// The circumstances in which the steps of one record are applied.
#[derive(Clone, Copy)]
pub(crate) struct Applying<'a> {
    pub(crate) place: LogPlace,
    /// Whether this process has appended the record.
    pub(crate) is_own: bool,
    pub(crate) wall: Timestamp,
    pub(crate) events: &'a View<EventFraming>,
}

/// The relation of a bus to its cluster.
#[derive(Debug, Default)]
pub(super) struct ClusterRelation {
    /// `None` if the bus has recorded no place.
    pub(super) place: Option<LogPlace>,
    /// The names that were changed without the cluster, and whether the cluster may know each.
    pub(super) outside: BTreeMap<Box<str>, bool>,
    /// The subscriptions that may have missed changes, for example because the log no longer has `place`. A name
    /// stays here until another node shares its version, or this node shares its own.
    doubts: Option<BTreeSet<Box<str>>>,
    /// The history in which the bus last joined.
    pub(super) joined_in: Option<HistoryId>,
    /// The history of the directory, which a node does not report.
    pub(super) history: History,
    /// Whether changes come from the log.
    is_attached: bool,
    /// Whether the place has to be recorded.
    is_due: bool,
    /// The records since the place was recorded.
    unrecorded_records: usize,
    /// The size of those records.
    unrecorded_bytes: usize,
}

impl ClusterRelation {
    /// Returns the record of the place if it is due. It must follow the records of all changes.
    pub(super) fn next_record(&mut self, end: Seq) -> Option<Record> {
        if !self.is_due {
            return None;
        }
        let place = self.place?;
        self.is_due = false;
        self.unrecorded_records = 0;
        self.unrecorded_bytes = 0;
        Some(Record::Applied { end, place, joined_in: self.joined_in, has_outside: !self.outside.is_empty() })
    }

    /// Makes the place due if it has moved. Returns whether it is due.
    pub(super) const fn record_place(&mut self) -> bool {
        self.is_due |= self.unrecorded_records > 0;
        self.is_due
    }

    /// Makes the place due, and returns the other records of this state.
    pub(super) fn record_again(&mut self) -> impl Iterator<Item = Record> {
        self.is_due = self.place.is_some();
        self.outside
            .iter()
            .map(|(name, is_known)| Record::Outside { name: name.clone(), is_known: *is_known })
    }

    /// Returns an upper limit for the size of the records of names.
    pub(super) fn bytes(&self) -> usize {
        self.outside.keys().map(|name| record_bytes(name, &Filter::all())).sum()
    }
}

impl EventBus {
    /// Returns the newest record of the log whose changes the bus has.
    #[must_use]
    pub const fn log_place(&self) -> Option<LogPlace> {
        self.shared.place
    }

    /// Returns the event number from which a bus without a place must read the changes. A bus without
    /// subscriptions reads all changes, because it may have lost their files.
    #[must_use]
    pub fn lacks_changes_from(&self) -> Seq {
        if self.names.is_empty() { Seq::ZERO } else { self.events_end }
    }

    /// Notes that later changes happen without the cluster.
    pub const fn detach(&mut self) {
        self.shared.is_attached = false;
    }

    /// Notes that later changes come from the log.
    ///
    /// `resumes_at` is set if the log no longer has the recorded place. It is the event number from which the
    /// changes in the log count. Unless this node `is_newest`, it may then have missed changes, and the versions of
    /// other nodes replace its subscriptions.
    ///
    /// Returns whether the bus should wait for these versions. Even a bus without subscriptions should wait.
    /// Otherwise, it would treat a known subscriber as a new one, which starts at the end.
    pub(crate) fn attach(&mut self, resumes_at: Option<Seq>, is_newest: bool) -> bool {
        let shared = &mut self.shared;
        let may_lack = resumes_at.is_some() && !is_newest;
        let has_doubts = may_lack && shared.place.is_some() && !self.names.is_empty();
        shared.is_attached = true;
        shared.doubts = if has_doubts { Some(self.names.keys().cloned().collect()) } else { None };
        if let Some(first) = resumes_at {
            shared.place = Some(LogPlace { first, ..LogPlace::default() });
            shared.is_due = true;
        }
        may_lack
    }

    /// Notes that the log has more events than the bus. While the bus ran alone, it may have recorded a
    /// `PastEnd` gap only because it lacked these events. So another node's version replaces each
    /// subscription that has such a gap and that the cluster may know. Returns whether there is one.
    pub(crate) fn doubt_past_ends(&mut self) -> bool {
        let is_known = |name: &str| self.shared.outside.get(name) == Some(&true);
        let names = self.names.keys().filter(|name| self.is_past_end(name) && is_known(name));
        let names: Vec<_> = names.cloned().collect();
        for name in &names {
            self.shared.outside.remove(name);
            self.shared.doubts.get_or_insert_default().insert(name.clone());
        }
        !names.is_empty()
    }

    /// Returns the steps that give the other nodes what this bus knows.
    pub(crate) fn steps_to_share(&mut self) -> Vec<(Box<str>, ChangeStep)> {
        self.shared.doubts = None;
        let names: BTreeSet<_> = self.names.keys().chain(self.shared.outside.keys()).collect();
        names.into_iter().map(|name| (name.clone(), self.step_to_share(name))).collect()
    }

    /// Notes the current history. If the directory is a copy that `continues` the log of its original, its
    /// branch has reused no number. `log_start` is the number with which the log began, or 0 if it is
    /// unknown.
    pub(crate) fn adopt_history(&mut self, continues: bool, log_start: Seq) {
        let Some(current) = self.history.current() else { return };
        let before = self.shared.joined_in.replace(current);
        // A copy from an earlier release has recorded no place. It continues the log if it was made after the log
        // began.
        let continues =
            continues || before.is_none() && self.history.branch_points().all(|at| at > log_start);
        self.shared.is_due |= before != Some(current);
        self.shared.history = self.history.clone();

        if continues {
            for own in self.subscriptions.values_mut().filter(|own| own.history == before) {
                own.enter_history(Some(current));
            }
        }
    }

    /// Keeps the gaps for lost events, because no log returns them.
    pub(crate) const fn confirm_loss(&mut self) {
        self.history.has_new_loss = false;
    }

    /// Lets a subscriber get a gap if a restore has reused its number since it last connected to any node.
    pub(crate) fn check_reused(&self, request: &mut SubscribeRequest) {
        let Some(name) = &request.name else { return };
        let Some(own) = self.find(name).and_then(|id| self.subscriptions.get(&id)) else { return };
        let Some(position) = stated_position(request) else { return };
        let left_at = match own.history {
            Some(followed) => self.shared.history.shared_end(followed),
            None => self.shared.history.branch_points().filter(|at| own.acknowledged < *at).min(),
        };
        if left_at.is_some_and(|at| position >= at) {
            request.last_sequence = Some(PAST_END);
        }
    }

    /// Corrects the request of a subscriber whose position comes from a server that ran alone, and so may name
    /// other events. The subscriber continues at the stored position, or gets a gap if there is none. `end` is
    /// the end of the events.
    pub fn distrust_position(&self, request: &mut SubscribeRequest, end: Seq) {
        let Some(name) = &request.name else { return };
        let Some(position) = stated_position(request) else { return };
        match self.find(name) {
            None => request.last_sequence = Some(PAST_END),
            // In the other mode, the position is the only acknowledgement, so it has to stay.
            Some(_) if position < end && request.ack_mode == AckMode::Explicit => {
                request.last_sequence = None;
                request.received = None;
            }
            Some(_) => {}
        }
    }

    /// Returns whether a subscription has a `PastEnd` gap.
    pub(crate) fn is_past_end(&self, name: &str) -> bool {
        let own = self.find(name).and_then(|id| self.subscriptions.get(&id));
        own.is_some_and(Subscription::has_past_end_gap)
    }

    fn step_to_share(&self, name: &str) -> ChangeStep {
        let Some(own) = self.find(name).and_then(|id| self.subscriptions.get(&id)) else {
            return ChangeStep::Remove;
        };
        // The resume position depends on the retention of this node, so it is not shared.
        let after = if self.is_past_end(name) { PAST_END } else { own.acknowledged };
        let filter = Filter::clone(&own.filter);
        if self.shared.outside.contains_key(name) {
            ChangeStep::Replace(filter, after)
        } else {
            ChangeStep::Merge(filter, after)
        }
    }

    /// Notes a connection, if it can change more than an acknowledgement does. `end` is the end of the
    /// events.
    pub(super) fn note_connection(&mut self, request: &SubscribeRequest, end: Seq) {
        let Some(name) = &request.name else { return };
        let is_new = self.named(name).is_none_or(|own| *own.filter != request.filter);
        if is_new || self.is_past_end(name) || request.last_sequence >= Some(end) {
            self.note_outside(name);
        }
    }

    /// Notes that a subscription is about to change, unless the change comes from the log.
    pub(super) fn note_outside(&mut self, name: &str) {
        let ClusterRelation { place, outside, is_attached, .. } = &self.shared;
        if place.is_some() && !is_attached && !outside.contains_key(name) {
            self.record_outside(name, self.names.contains_key(name));
        }
    }

    fn record_outside(&mut self, name: &str, is_known: bool) {
        let before = self.shared.outside.insert(name.into(), is_known);
        if before != Some(is_known) {
            self.records.push_back(Record::Outside { name: name.into(), is_known });
        }
    }

    /// Forgets the removed subscriptions that the cluster never had.
    pub(super) fn forget_unshared(&mut self) {
        self.shared.outside.retain(|name, is_known| *is_known || self.names.contains_key(name));
    }

    /// Returns whether the bus has the changes of a record already.
    pub(crate) fn has_applied(&self, place: LogPlace) -> bool {
        if !self.shared.is_attached {
            return false;
        }
        let Some(applied) = self.shared.place else { return false };
        place.position <= applied.position || place.first < applied.first
    }

    /// Notes that all steps of a record are applied. Returns whether the bus has something to record.
    pub(crate) fn note_applied(&mut self, place: LogPlace, has_changes: bool, bytes: usize) -> bool {
        let shared = &mut self.shared;
        // Doubts are not recorded. So the bus keeps its old place while it has any, and finds them again after a crash.
        if shared.is_attached && shared.doubts.is_none() {
            shared.unrecorded_records += 1;
            shared.unrecorded_bytes = shared.unrecorded_bytes.saturating_add(bytes);
            let is_at_limit = shared.unrecorded_records >= UNRECORDED_RECORDS_MAX
                || shared.unrecorded_bytes >= UNRECORDED_BYTES_MAX;
            shared.place = Some(place);
            shared.is_due |= has_changes || is_at_limit;
        }

        let must_record = has_changes || shared.is_due;
        self.urgent |= must_record;
        must_record
    }

    /// Applies one step. Only the rules that all nodes share can refuse it.
    pub(crate) fn apply_step(
        &mut self,
        name: &str,
        step: ChangeStep,
        at: Applying<'_>,
    ) -> Result<(), ChangeRefused> {
        if self.shared.is_attached && self.shared.outside.contains_key(name) {
            self.keep_own_version(name, &step, at);
            return Ok(());
        }

        let is_doubted = self.shared.doubts.as_ref().is_some_and(|doubts| doubts.contains(name));
        let unknown = || ChangeRefused::UnknownName(name.into());
        match step {
            // These may be for an earlier subscription, if the log has lost the creation of this one.
            ChangeStep::Acknowledge(_) | ChangeStep::Remove if is_doubted && !at.is_own => Ok(()),
            ChangeStep::Acknowledge(sequence) => {
                let id = self.find(name).ok_or_else(unknown)?;
                self.force_acknowledge(at.wall, id, sequence, at.events).map_err(ChangeRefused::Acknowledge)
            }
            ChangeStep::Refuse(sequence) => {
                let subscription = self.find(name).ok_or_else(unknown)?;
                let end = at.place.first;
                Err(ChangeRefused::Acknowledge(AcknowledgeError::PastEnd { subscription, sequence, end }))
            }
            ChangeStep::Remove => {
                let existed = self.remove(name);
                if existed { Ok(()) } else { Err(unknown()) }
            }
            ChangeStep::Connect(filter, after) => self.connect_at(name, filter, after, at),
            ChangeStep::Merge(filter, after) => {
                if let Some(doubts) = &mut self.shared.doubts {
                    doubts.remove(name);
                }
                if is_doubted && self.named(name).is_some_and(|own| own.connection.is_none()) {
                    self.replace(name, filter, after, at)
                } else {
                    self.merge(name, filter, after, at)
                }
            }
            ChangeStep::Replace(filter, after) => self.replace(name, filter, after, at),
        }
    }

    /// Ignores a step for a subscription that was changed without the cluster.
    fn keep_own_version(&mut self, name: &str, step: &ChangeStep, at: Applying<'_>) {
        let is_own_version = at.is_own && matches!(step, ChangeStep::Replace(..));
        // If a copy of this directory has shared the same version, this node must not share it again.
        if is_own_version || *step == self.step_to_share(name) {
            self.shared.outside.remove(name);
        } else {
            let is_known = true;
            self.record_outside(name, is_known);
        }
    }

    fn named(&mut self, name: &str) -> Option<&mut Subscription> {
        self.subscriptions.get_mut(self.names.get(name)?)
    }

    /// Gives a subscription exactly this filter and position. If an acknowledgement is not enough for that, the
    /// subscription is removed and created again.
    fn replace(
        &mut self,
        name: &str,
        filter: Filter,
        after: Seq,
        at: Applying<'_>,
    ) -> Result<(), ChangeRefused> {
        if let Some(own) = self.named(name) {
            let can_stay = *own.filter == filter && own.gap.is_none() && can_advance(own, after, at);
            if !can_stay {
                self.remove(name);
            }
        }
        self.merge(name, filter, after, at)
    }

    /// Creates a subscription, or advances the existing one to `after`.
    fn merge(
        &mut self,
        name: &str,
        filter: Filter,
        after: Seq,
        at: Applying<'_>,
    ) -> Result<(), ChangeRefused> {
        match self.named(name) {
            None => self.create_at(&SubscribeRequest::durable(name).filter(filter), after, at),
            Some(own) if can_advance(own, after, at) && after > own.acknowledged => {
                self.apply_step(name, ChangeStep::Acknowledge(after), at)
            }
            Some(_) => Ok(()),
        }
    }

    /// Creates a subscription unless it exists, even above this node's own limit. The node that appended the
    /// record has checked its limit.
    fn create_at(
        &mut self,
        request: &SubscribeRequest,
        after: Seq,
        at: Applying<'_>,
    ) -> Result<(), ChangeRefused> {
        check_request(request).map_err(ChangeRefused::Subscribe)?;
        let name = request.name.as_deref().unwrap_or_default();
        let end = at.place.first;
        if self.find(name).is_none() {
            self.create_suspended(at.wall, request, after.min(end.previous()), at.events);
        }

        let current = self.shared.history.current();
        let Some(own) = self.named(name) else { return Ok(()) };
        own.enter_history(current);
        if after >= end {
            let from = at.events.first().min(own.gap.map_or(end, |gap| gap.from));
            own.set_past_end_gap(from, end);
            own.reported_gap = None;
        }
        Ok(())
    }

    fn connect_at(
        &mut self,
        name: &str,
        filter: Filter,
        after: Seq,
        at: Applying<'_>,
    ) -> Result<(), ChangeRefused> {
        let request = SubscribeRequest::durable(name).filter(filter);
        self.create_at(&request, after, at)?;
        self.note_connection(&request, at.place.first);
        let Some(own) = self.names.get(name).and_then(|id| self.subscriptions.get_mut(id)) else {
            return Ok(());
        };
        own.replace_filter(request.filter, at.events, &mut self.recorded_bytes);

        let was_connected = own.connection.take().is_some();
        if was_connected {
            own.change(Trigger::Leave, at.wall);
        }
        self.newest_connection += 1;
        own.latest_connection = self.newest_connection;
        if was_connected || !at.is_own {
            self.handle_connected_elsewhere(name);
        }
        Ok(())
    }
}

/// Returns the last event that a subscriber reports as received, if any.
fn stated_position(request: &SubscribeRequest) -> Option<Seq> {
    request.last_sequence.max(request.received).filter(|position| *position > Seq::ZERO)
}

/// Returns whether the event `after` precedes the record, and the subscription has acknowledged no later one.
fn can_advance(own: &Subscription, after: Seq, at: Applying<'_>) -> bool {
    (own.acknowledged..at.place.first).contains(&after)
}

#[cfg(test)]
mod tests {
    use super::{Applying, ChangeStep, LogPlace};
    use crate::base::Monotonic;
    use crate::bus::lifecycle::SubscriptionState;
    use crate::bus::{BusConfig, Restore};
    use crate::storage::Filter;
    use crate::{Seq, Timestamp, View};

    #[test]
    fn a_connection_to_another_node_creates_a_suspended_subscription_at_its_position() {
        let (last, wall) = (Seq::new(5), Timestamp::from_millis(1));
        let events = View::empty(last.next());
        let mut bus = Restore::new().start(BusConfig::default(), Monotonic::default(), wall, &events);
        let place = LogPlace { first: last.next(), ..LogPlace::default() };
        let at = Applying { place, is_own: false, wall, events: &events };
        bus.apply_step("a", ChangeStep::Connect(Filter::all(), last), at).unwrap();

        let created = bus.named("a").unwrap();
        assert_eq!((created.state, created.acknowledged), (SubscriptionState::Suspended, last));
    }
}
