//! The gap of a subscriber that asks for all events after the oldest ones were dropped.
//!
//! Any other expired gap ends at the newest event. This one covers only the dropped events, and delivery continues
//! with the retained ones at once. So it is kept apart from the recorded gap, at which delivery stops.

use super::gap::{GapReason, RecordedGap, SubscriptionGap};
use super::record::{Presence, Recorded};
use super::subscription::Unrecorded;
use super::{SubscribeRequest, Subscription};
use crate::{EventFraming, Framing as _, Seq, View};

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
            Some(first).filter(|first| *first > first_number(events))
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
        let gap = dropped_gap(end, events);
        self.delivered = self.delivered.max(gap.to);
        self.given.note_gap(&gap);
        Some(gap)
    }

    /// Ends the gap if the subscriber has acknowledged its end, unless its connection has yet to receive it.
    pub(super) fn settle_dropped(&mut self, last: Seq) {
        let is_due = self.connection.as_ref().is_some_and(|connection| connection.dropped_end.is_some());
        if !is_due && self.dropped_end.take_if(|end| last.next() >= *end).is_some() {
            self.touch(Unrecorded::Everything);
        }
    }

    /// Returns the gap for a record, which has room for only one. It covers both if there are two.
    pub(super) fn gap_to_record(&self) -> Option<RecordedGap> {
        let Some(end) = self.dropped_end else { return self.gap };
        let reason = if self.has_past_end_gap() { GapReason::PastEnd } else { GapReason::Expired };
        let end = self.gap.map_or(end, |gap| gap.end);
        Some(RecordedGap { from: EventFraming::FIRST_SEQ, end, count: None, reason })
    }
}

impl Recorded {
    /// Takes the gap out of the record, and returns its end, if it covers only dropped events before the position.
    pub(super) fn take_dropped_end(&mut self) -> Option<Seq> {
        let is_dropped_start = |gap: &mut RecordedGap| {
            let begins_at_start = gap.reason == GapReason::Expired && gap.from == EventFraming::FIRST_SEQ;
            begins_at_start && gap.count.is_none() && gap.end <= self.resume_from
        };
        if self.presence == Presence::Expired {
            return None;
        }
        self.gap.take_if(is_dropped_start).map(|gap| gap.end)
    }
}

/// Returns the report of the events before `end`.
pub(super) fn dropped_gap(end: Seq, events: &View<EventFraming>) -> SubscriptionGap {
    let to = end.previous();
    SubscriptionGap {
        from: first_number(events),
        to,
        count: None,
        reason: GapReason::Expired,
        resume_after: to,
    }
}

/// Returns the number of the first event that the bus has ever had.
fn first_number(events: &View<EventFraming>) -> Seq {
    events.origin().max(EventFraming::FIRST_SEQ)
}
