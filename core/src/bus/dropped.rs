//! The gap of a subscriber that asks for all events after the oldest ones were dropped.
//!
//! Any other expired gap ends at the newest event. This one covers only the dropped events, and delivery continues
//! with the retained ones at once. So it is separate from the recorded gap, at which delivery stops.

use super::subscription::Unrecorded;
use super::{SubscribeRequest, Subscription, SubscriptionGap};
use crate::{EventFraming, Seq, View};

impl Subscription {
    /// Lets a new connection begin with this gap, if it starts over, or if an earlier one has not acknowledged the gap.
    /// `first` is the oldest retained event.
    pub(super) fn plan_dropped(
        &mut self,
        request: &SubscribeRequest,
        first: Seq,
        events: &View<EventFraming>,
    ) {
        // After a loss of all files, the numbers of the gap belong to new events.
        if self.dropped_end.take_if(|end| *end > events.durable_end()).is_some() {
            self.touch(Unrecorded::Everything);
        }
        let due = if self.has_past_end_gap() {
            None
        } else if request.starts_over() {
            SubscriptionGap::of_dropped(events.origin(), first).map(|_| first)
        } else {
            let is_received = |end: Seq| request.received.is_some_and(|last| last.next() >= end);
            self.dropped_end.filter(|end| request.last_sequence.is_none() && !is_received(*end))
        };

        if due.is_some() && due != self.dropped_end && self.is_durable() && self.acknowledged < first {
            self.dropped_end = due;
            self.touch(Unrecorded::Everything);
        }
        if let Some(connection) = &mut self.connection {
            connection.dropped_end = due;
        }
    }

    /// Returns the gap, if it is the next delivery of the connection.
    pub(super) fn report_dropped(&mut self, events: &View<EventFraming>) -> Option<SubscriptionGap> {
        let end = self.connection.as_mut()?.dropped_end.take()?;
        let gap = SubscriptionGap::of_dropped(events.origin(), end)?;
        self.delivered = self.delivered.max(gap.to);
        self.deliveries.note_gap(&gap);
        Some(gap)
    }

    /// Ends the gap if the subscriber has acknowledged its end, unless its connection has yet to receive it.
    pub(super) fn settle_dropped(&mut self, last: Seq) {
        let is_due = self.connection.as_ref().is_some_and(|connection| connection.dropped_end.is_some());
        if !is_due && self.dropped_end.take_if(|end| last.next() >= *end).is_some() {
            self.touch(Unrecorded::Everything);
        }
    }
}
