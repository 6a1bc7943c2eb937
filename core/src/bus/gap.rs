//! Decides whether a subscriber gets the events that it missed in a replay, or only a gap that reports them
//! as one range.

use core::fmt;
use core::ops::Range;

use crate::storage::{EventPlace, Filter};
use crate::{EventFraming, Framing as _, Seq, View};

/// The reason for not delivering a range of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum GapReason {
    /// The subscriber missed more events than a replay delivers. They are still in the journal.
    TooMany,
    /// Retention dropped the events because of the limit on size or age.
    Expired,
    /// The subscriber is ahead of the journal, which was emptied or restored from a copy. New events may have
    /// reached the subscriber's number since. Every durable subscriber also gets this reason if the journal
    /// has lost its newest events.
    PastEnd,
    /// The events cannot be read, because their bytes changed or their file is missing.
    Corrupt,
}

impl GapReason {
    /// Returns the name of the reason in JSON and metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::TooMany => "too_many",
            Self::Expired => "expired",
            Self::PastEnd => "past_end",
            Self::Corrupt => "corrupt",
        }
    }
}

impl fmt::Display for GapReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooMany => "more events were missed than a replay delivers",
            Self::Expired => "retention dropped them",
            Self::Corrupt => "they are corrupt; the log names the file",
            Self::PastEnd => "the journal has lost its newest events, or was emptied or restored from a copy",
        })
    }
}

/// A report of events that a subscriber does not get. The subscriber refreshes its state from elsewhere, then
/// acknowledges [`resume_after`](Self::resume_after) and continues with the next event. After a
/// [corrupt](GapReason::Corrupt) gap, delivery continues without an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscriptionGap {
    /// The first event that is not delivered.
    pub from: Seq,
    /// The last event that is not delivered. Lower than `from` if the journal is empty.
    pub to: Seq,
    /// How many of the events match the subscription's filter. `None` if unknown.
    pub count: Option<u64>,
    /// The reason for the gap.
    pub reason: GapReason,
    /// The number to acknowledge. Delivery then continues with the event after it.
    pub resume_after: Seq,
}

impl SubscriptionGap {
    /// Returns the report of a range, after which delivery continues.
    pub(super) const fn of(reason: GapReason, range: Range<Seq>, count: Option<u64>) -> Self {
        let to = range.end.previous();
        Self { from: range.start, to, count, reason, resume_after: to }
    }

    /// Returns the gap for the events before `end` in a journal that began with `origin`. `None` if it had none.
    #[must_use]
    pub fn of_dropped(origin: Seq, end: Seq) -> Option<Self> {
        let from = origin.max(EventFraming::FIRST_SEQ);
        (from < end).then_some(Self::of(GapReason::Expired, from..end, None))
    }
}

impl fmt::Display for SubscriptionGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, count, reason, resume_after } = self;
        write!(f, "events {from} to {to} are not delivered")?;
        match count {
            Some(count) => write!(f, " ({count} of them match the filter)")?,
            None => f.write_str(" (how many of them match the filter is unknown)")?,
        }
        write!(f, ": {reason}; refresh the state from elsewhere, then acknowledge {resume_after}")
    }
}

/// The number of events in a range that a filter may match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Matches {
    known: u64,
    /// The lost and dropped events, which may match any filter.
    unknown: u64,
}

impl Matches {
    /// The highest possible number.
    #[must_use]
    pub const fn at_most(self) -> u64 {
        self.known.saturating_add(self.unknown)
    }

    pub(crate) const fn any(self) -> bool {
        self.at_most() > 0
    }

    pub(crate) fn exact(self) -> Option<u64> {
        (self.unknown == 0).then_some(self.known)
    }
}

/// A gap as the bus records it. The report to the subscriber also covers all later events, up to the end of
/// the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordedGap {
    pub(crate) from: Seq,
    /// The exclusive end.
    pub(crate) end: Seq,
    pub(crate) count: Option<u64>,
    pub(crate) reason: GapReason,
}

impl RecordedGap {
    /// Returns the gap extended to `end`. `more` of the added events match the filter, if that is known.
    #[must_use]
    pub(crate) fn grown(self, end: Seq, more: Option<u64>) -> Self {
        Self { end: end.max(self.end), count: add_counts(self.count, more), ..self }
    }

    /// Returns the report of the gap, extended to the journal's `end`.
    pub(crate) fn report(self, end: Seq, more: Option<u64>) -> SubscriptionGap {
        let Self { from, end, count, reason } = self.grown(end, more);
        SubscriptionGap::of(reason, from..end, count)
    }
}

/// Adds two counts of events. The sum is unknown if one of them is, or if a stored count is impossibly high.
pub(super) fn add_counts(count: Option<u64>, more: Option<u64>) -> Option<u64> {
    count?.checked_add(more?)
}

/// The events that a replay can deliver.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayWindow {
    /// The oldest retained event.
    pub(crate) first: Seq,
    /// The exclusive end of the events.
    pub(crate) end: Seq,
    /// The largest number of events in one replay.
    pub(crate) events_max: u64,
}

/// How a subscriber gets the events that it missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissedEvents {
    /// The subscriber missed no event that matches its filter.
    None,
    /// The events are delivered. The last one that matches the filter is `last`.
    Replay { last: Seq },
    /// The events are reported as a gap.
    Gap(RecordedGap),
}

impl ReplayWindow {
    /// Returns the first event that a subscriber needs if `last` is the last one that it processed. Returns `None`
    /// if the subscriber is ahead of the journal.
    pub(crate) fn start_after(&self, last: Seq) -> Option<Seq> {
        if last < self.end || last == Seq::ZERO { Some(last.next()) } else { None }
    }

    /// Decides how a subscriber gets the events starting at `from`. `unacknowledged` is the first event that
    /// still needs an acknowledgement. If neither it nor any later event matches the filter, there is nothing
    /// to replay.
    pub(crate) fn decide(
        &self,
        events: &View<EventFraming>,
        filter: &Filter,
        from: Seq,
        unacknowledged: Seq,
    ) -> MissedEvents {
        let Self { first, end, events_max } = *self;
        if from < first {
            let reason = GapReason::Expired;
            return MissedEvents::Gap(RecordedGap { from, end: first, count: None, reason });
        }
        let count = events.possible_matches(filter, from, end);
        match events.last_match(filter, unacknowledged, end) {
            None => MissedEvents::None,
            Some(_) if count.known > events_max => {
                let reason = GapReason::TooMany;
                MissedEvents::Gap(RecordedGap { from, end, count: count.exact(), reason })
            }
            Some(last) => MissedEvents::Replay { last: last.seq },
        }
    }

    /// Returns the gap of a subscriber that is ahead of the journal.
    pub(crate) const fn past_end_gap(&self) -> RecordedGap {
        RecordedGap { from: self.first, end: self.end, count: None, reason: GapReason::PastEnd }
    }
}

impl View<EventFraming> {
    /// Counts the written events in `from..to` that the filter may match.
    #[must_use]
    pub fn possible_matches(&self, filter: &Filter, from: Seq, to: Seq) -> Matches {
        let known = self.count_matches(filter, from, to);
        let mut matches = Matches { known, unknown: from.until(to.min(self.first())) };
        let mut next = from.max(self.first());
        while !filter.is_all()
            && next < to
            && let Some(lost) = self.first_lost(next, to)
        {
            matches.known = matches.known.saturating_sub(self.count_matches(filter, lost.start, lost.end));
            matches.unknown += lost.start.until(lost.end);
            next = lost.end;
        }
        matches
    }

    /// Returns the first retained event in `from..to` that the filter may match.
    pub(crate) fn first_possible_match(&self, filter: &Filter, from: Seq, to: Seq) -> Option<EventPlace> {
        let known = self.first_match(filter, from, to);
        let lost = self.first_lost(from, known.map_or(to, |place| place.seq));
        let Some(lost) = lost else { return known };
        self.first_match(&Filter::all(), lost.start, lost.end).or(known)
    }

    /// Returns the last event in `from..to` that the filter may match.
    pub(crate) fn last_possible_match(&self, filter: &Filter, from: Seq, to: Seq) -> Option<Seq> {
        let dropped_end = self.first().min(to);
        let last_unknown = match self.last_lost(from, to) {
            Some(lost) => Some(lost.end.previous()),
            None if from < dropped_end => Some(dropped_end.previous()),
            None => None,
        };
        let last_known = self.last_match(filter, from, to).map(|place| place.seq);
        last_known.max(last_unknown)
    }

    /// Returns the written events to replay to a subscriber that processed all events up to `last`. 0 selects
    /// all retained events. A bus decides in the same way when a subscriber connects.
    ///
    /// # Errors
    /// Returns the gap to report instead if more than `events_max` events match the filter, some are no
    /// longer retained, or the journal ends before `last`.
    ///
    /// # Panics
    /// Panics if the view has no index of events.
    pub fn replay_after(
        &self,
        last: Seq,
        filter: &Filter,
        events_max: u64,
    ) -> Result<Range<Seq>, SubscriptionGap> {
        let end = self.written_end();
        let window = ReplayWindow { first: self.first(), end, events_max };
        let from = if last == Seq::ZERO { Some(window.first) } else { window.start_after(last) };
        let Some(from) = from else { return Err(window.past_end_gap().report(end, Some(0))) };
        match window.decide(self, filter, from, from) {
            MissedEvents::Gap(gap) => Err(gap.report(end, Some(0))),
            MissedEvents::None | MissedEvents::Replay { .. } => Ok(from..end),
        }
    }
}
