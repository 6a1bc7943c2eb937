//! Detects positions whose numbers belong to other events, because the journal was restored or lost events.

use super::gap::{GapReason, RecordedGap};
use super::subscription::Unrecorded;
use super::{EventBus, SubscribeRequest, Subscription, SubscriptionId};
use crate::storage::{History, HistoryId, OPEN_END, Trims};
use crate::{EventFraming, Seq, View};

impl EventBus {
    /// Returns the history to which new events belong. `None` if it is unknown.
    #[must_use]
    pub fn history(&self) -> Option<HistoryId> {
        self.history.current()
    }

    /// Returns whether the events up to `last` are the same in the history `followed` and in the current one.
    /// A bus that does not know its history assumes so.
    #[must_use]
    pub fn shares_history(&self, followed: HistoryId, last: Seq) -> bool {
        self.history().is_none() || self.history.fits(followed, last)
    }

    /// Stops reporting and checking histories. The nodes of a cluster have the same events in different
    /// directories. A node gets lost events back from the log, so subscribers that had not reached them
    /// need no gap.
    pub fn ignore_history(&mut self) {
        let history = core::mem::take(&mut self.history);
        if !history.has_new_loss {
            return;
        }

        for subscription in self.subscriptions.values_mut().filter(|found| found.connection.is_none()) {
            let from = subscription.resume_from.get();
            let is_for_loss = |gap: RecordedGap| gap.reason == GapReason::PastEnd && gap.from == from;
            if subscription.gap.is_some_and(is_for_loss) {
                subscription.gap = None;
                subscription.touch(Unrecorded::Everything);
                self.urgent = true;
            }
        }
    }

    /// Returns whether the position in a request belongs to another history, or events after it were lost.
    pub(super) fn is_foreign(
        &self,
        request: &SubscribeRequest,
        known: Option<SubscriptionId>,
        followed: Option<HistoryId>,
        events: &View<EventFraming>,
    ) -> bool {
        let Some(position) = request.last_sequence.max(request.received) else { return false };
        let stored = known.and_then(|id| self.subscriptions.get(&id));

        // A stored subscription gets the gap for lost events when the bus opens. Any other subscriber gets it here,
        // unless its history or position shows that it is past the loss.
        let is_told = match followed {
            Some(id) => self.history() == Some(id),
            None => position.next() >= events.durable_end(),
        };
        let has_loss = events.check_files(position.next()..OPEN_END, Trims::Reported).is_err();
        if stored.is_none() && has_loss && !is_told && !request.starts_over() {
            return true;
        }

        match (followed, stored) {
            (Some(followed), _) => !self.shares_history(followed, position),
            (None, Some(subscription)) => subscription.was_never_given(position, &self.history),
            (None, None) => false,
        }
    }
}

impl Subscription {
    /// Returns whether `position` is a reused number that the subscriber cannot have from the current
    /// history. Once it has acknowledged an event after the branch, a higher number is a request to skip
    /// events.
    fn was_never_given(&self, position: Seq, history: &History) -> bool {
        let left_at = self.history.and_then(|id| history.shared_end(id));
        if left_at.is_some_and(|at| position > Seq::ZERO && position >= at) {
            return true;
        }
        let is_unknown = position > self.delivered && position >= self.known_end;
        is_unknown && history.branch_points().any(|at| self.acknowledged < at && at <= position)
    }

    /// Returns the first number that was reused since the subscriber last connected, unless a gap reports it.
    pub(super) fn unreported_branch(&self, history: &History) -> Option<Seq> {
        if self.has_past_end_gap() {
            return None;
        }
        match self.history {
            Some(id) => history.shared_end(id),
            None => history.branch_points().min(),
        }
    }

    /// Notes that a subscriber connects in the history `current`.
    pub(super) fn enter_history(&mut self, current: Option<HistoryId>) {
        if self.history != current {
            self.history = current;
            self.touch(Unrecorded::Everything);
        }
    }

    /// Returns whether no gap tells the subscriber that events are gone. `first` is the oldest retained one.
    fn expects_all_events(&self, first: Seq) -> bool {
        self.resume_from.get() >= first && self.gap.is_none_or(|gap| gap.reason == GapReason::TooMany)
    }

    /// Compares a restored subscription with the history, and adds a gap if it reaches past `reused_from`,
    /// or if events were lost that it had not reached.
    pub(super) fn fit_to_history(
        &mut self,
        history: &History,
        reused_from: Option<Seq>,
        events: &View<EventFraming>,
    ) {
        let first = events.first();
        let end = events.durable_end();
        let reach = self.after_gap();
        let is_current = self.history.is_some() && self.history == history.current();

        if let Some(reused) = reused_from
            && reach > reused
            && !is_current
        {
            let from = self.gap.map_or(first, |gap| gap.from.min(first));
            self.set_past_end_gap(from, end);
            self.resume_from.rewind(reused.max(first));
            self.acknowledged = self.acknowledged.min(reused.previous());
            self.delivered = self.acknowledged;
        } else if history.has_new_loss && !is_current && self.expects_all_events(first) {
            // New events take the lost numbers, so the gap cannot wait until the subscriber reaches them.
            self.set_past_end_gap(self.resume_from.get(), end);
        }

        // Deliveries are not recorded. So the subscriber may have any event of the history that it followed.
        if !self.has_past_end_gap() {
            let shared_end = self.history.and_then(|id| history.shared_end(id));
            self.known_end = shared_end.unwrap_or(Seq::ZERO).min(end);
        }
    }
}
