//! The rule for subscribers: a position moves only over events that were delivered, that provably do not match,
//! or that a gap covers.
//!
//! [`Subscription::move_to`] is the only code that can advance a [`ResumePoint`], and
//! [`View::possible_matches`] is the only proof that events do not match.

use super::event_cursor::EventCursor;
use super::gap::{GapReason, Matches, RecordedGap, add_counts};
use super::lifecycle::Trigger;
use super::subscription::{DeliveryPhase, Subscription, Undelivered, Unrecorded};
use crate::{EventFraming, Seq, Timestamp, View};

/// A resume position: the first event that a subscriber may still need.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResumePoint(Seq);

/// The reason for passing events.
#[derive(Clone, Copy)]
pub(super) enum Passed<'a> {
    /// The subscriber has the events or their gap. A durable subscriber, or an operator, has confirmed this.
    Received,
    /// The events will be dropped, or are gone, at this time.
    Dropped(&'a View<EventFraming>, Timestamp),
}

impl ResumePoint {
    /// The position of a new or restored subscription.
    pub(super) const fn starting_at(first: Seq) -> Self {
        Self(first)
    }

    pub(super) const fn get(self) -> Seq {
        self.0
    }

    /// Moves back if `to` is earlier. This can only repeat events.
    pub(super) fn rewind(&mut self, to: Seq) {
        self.0 = self.0.min(to);
    }
}

impl Subscription {
    /// Moves the subscriber past all events before `to`. If it may need some dropped ones, it gets a gap instead,
    /// and its position stays until it has received that gap.
    pub(super) fn move_to(&mut self, to: Seq, passed: Passed<'_>) {
        if let Passed::Dropped(events, wall) = passed {
            let waits_for_gap = self.gap.is_some() && !self.is_receiving();
            let from = if waits_for_gap { Some(self.after_gap()) } else { self.needs_from() };
            let from = from.unwrap_or(to).min(to);
            let needed = events.possible_matches(&self.filter, from, to);
            let needs_gap = needed.any() || waits_for_gap;

            if from < to && needs_gap {
                self.cover_with_gap(from, to, needed, events, wall);
            }
            if let Some(connection) = &mut self.connection
                && connection.cursor.next_seq() < to
            {
                // A new cursor ignores the answer to an outstanding read, whose file may be gone.
                connection.cursor = EventCursor::new(to);
            }
            if from == to || needs_gap {
                return;
            }
            self.touch(Unrecorded::Position);
        }
        self.resume_from.0 = self.resume_from.0.max(to);
    }

    /// Returns the first event that the subscriber may need besides those of its recorded gap.
    pub(super) fn after_gap(&self) -> Seq {
        self.resume_from.0.max(self.gap.map_or(Seq::ZERO, |gap| gap.end))
    }

    /// Returns the first event that may match and is not in the count of the gap. A report covers acknowledged
    /// events too, such as those that the subscriber has requested again.
    pub(super) fn uncounted_from(&self) -> Seq {
        match self.gap {
            Some(gap) if gap.end <= self.acknowledged => gap.end,
            _ => self.after_gap(),
        }
    }

    /// Returns whether a subscriber that has processed all events up to `last` needs none of this gap.
    pub(super) fn has_passed(&self, gap: RecordedGap, last: Seq) -> bool {
        let needed_end = if self.unmatched.end == gap.end { self.unmatched.start } else { gap.end };
        last.next() >= needed_end
    }

    /// Returns whether the subscriber gets events before it has confirmed its gap.
    fn is_receiving(&self) -> bool {
        let phase = self.phase();
        !matches!(phase, None | Some(DeliveryPhase::GapDue | DeliveryPhase::AwaitingAck { gap: true, .. }))
    }

    /// Adds the dropped events in `from..to` to the recorded gap. A connection gets a report only of those that it
    /// has not received.
    fn cover_with_gap(
        &mut self,
        from: Seq,
        to: Seq,
        needed: Matches,
        events: &View<EventFraming>,
        wall: Timestamp,
    ) {
        let empty = RecordedGap { from, end: from, count: Some(0), reason: GapReason::Expired };
        let added = events.possible_matches(&self.filter, from.min(self.uncounted_from()), to);
        self.gap = Some(self.gap.unwrap_or(empty).grown(to, added.exact()));
        self.touch(Unrecorded::Everything);

        let start = match events.last_possible_match(&self.filter, from, to) {
            Some(last) => last.next(),
            None if self.unmatched.end == from => self.unmatched.start,
            None => from,
        };
        debug_assert!(start <= to, "the unmatched events end with the gap");
        self.unmatched = start..to;

        let is_receiving = self.is_receiving();
        if let Some(connection) = &mut self.connection {
            // Use the cursor and not `delivered`, because an older connection may have received more events.
            let next = from.max(connection.cursor.next_seq());
            let unseen = events.possible_matches(&self.filter, next, to);
            // The next report of an unconfirmed gap repeats all of it.
            let from = if is_receiving { next } else { from };
            let more = if is_receiving { unseen } else { added };
            if more.any() {
                let before =
                    connection.undelivered.unwrap_or(Undelivered { from, lost: Some(0), reported: None });
                let lost = add_counts(before.lost, more.exact());
                connection.undelivered = Some(Undelivered { lost, ..before });
            }
            if !unseen.any() || connection.phase == DeliveryPhase::GapDue {
                return;
            }
            connection.phase = DeliveryPhase::GapDue;
        }

        if needed.any() {
            self.change(Trigger::RetentionPasses, wall);
        }
    }
}
