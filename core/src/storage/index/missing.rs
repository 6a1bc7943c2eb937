//! Answers for every reader which events are missing in a range. A reader only turns the answer into an error or a
//! gap.

use alloc::vec::Vec;
use core::ops::Range;

use super::{SegmentView, View};
use crate::storage::SelectionEnd;
use crate::storage::query::Wanted;
use crate::{EventFraming, Framing, ReadError, Seq};

/// The end of a range that also covers the place after the newest event.
pub const OPEN_END: Seq = Seq::new(u64::MAX);

/// The way in which a reader treats trimmed events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trims {
    /// It reports them.
    Reported,
    /// It skips them, because its caller has asked only for the retained events.
    Skipped,
}

/// Adjacent events that the journal does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Absence {
    pub(crate) events: Range<Seq>,
    /// The error of a reader that reaches them. `None` if it continues after them.
    pub(crate) error: Option<ReadError>,
}

/// Whether one of some ascending, separate ranges contains all these events.
pub(crate) fn covers(ranges: &[Range<Seq>], events: &Range<Seq>) -> bool {
    let candidate = ranges.get(ranges.partition_point(|range| range.end < events.end));
    candidate.is_some_and(|range| range.start <= events.start && events.end <= range.end)
}

/// Fails if a range contains one of the `reused` numbers. At each of them, the newest events were lost, and new
/// events have taken their numbers.
pub(crate) fn check_reused(reused: impl Iterator<Item = Seq>, range: &Range<Seq>) -> Result<(), ReadError> {
    match reused.filter(|from| range.contains(from)).min() {
        Some(from) => Err(ReadError::Unaccepted { from }),
        None => Ok(()),
    }
}

impl SegmentView {
    /// Returns all events, unless an index shows that none of them is lost. No index file in use has lost events.
    pub(super) fn events_if_lossy(&self) -> Option<Range<Seq>> {
        let has_lost = self.events.as_ref().is_some_and(|events| events.has_lost());
        (has_lost || !self.is_indexed()).then_some(self.first..self.end)
    }
}

impl<F: Framing> View<F> {
    /// Notes that the segment at this position has got another index.
    pub(super) fn update_lossy(&mut self, at: usize) {
        if at + 1 == self.segments.len() {
            return;
        }
        let Some(segment) = self.segments.get(at) else { return };
        let start = self.lossy.partition_point(|events| events.start < segment.first);
        let end = self.lossy.partition_point(|events| events.start <= segment.first);
        self.lossy.splice(start..end, segment.events_if_lossy());
    }

    /// Iterates over the parts of `from..to` that may have lost events.
    pub(super) fn lossy_parts(&self, from: Seq, to: Seq) -> impl Iterator<Item = Range<Seq>> {
        let passed = self.lossy.partition_point(|events| events.end <= from);
        let sealed = self.lossy.iter().skip(passed).cloned();
        let all = sealed.chain(self.last().and_then(SegmentView::events_if_lossy));
        let parts = all.map(move |events| events.start.max(from)..events.end.min(to));
        parts.take_while(|part| !part.is_empty())
    }

    /// Checks a range for lost files that a reader would not notice. New events reuse the numbers of the newest lost
    /// ones, and the oldest lost ones look like trimmed events.
    ///
    /// # Errors
    /// Fails if the range covers such a loss, and no operator has accepted it.
    pub fn check_files(&self, mut range: Range<Seq>, trims: Trims) -> Result<(), ReadError> {
        if trims == Trims::Skipped {
            range.start = range.start.max(self.trimmed);
        }
        check_reused(self.unaccepted.iter().copied(), &range)?;
        if trims == Trims::Skipped && range.start < self.first.min(range.end) {
            return Err(ReadError::Lost { from: self.trimmed, to: self.first.previous() });
        }
        Ok(())
    }

    /// Fails if an event from this number on is trimmed.
    pub(crate) fn check_retained(&self, from: Seq) -> Result<(), ReadError> {
        if from.max(self.origin()) < self.first {
            Err(ReadError::Trimmed { first: self.first })
        } else {
            Ok(())
        }
    }
}

impl View<EventFraming> {
    /// Returns the trimmed or lost events that are nearest to one end of a range. The view needs an index.
    pub(crate) fn absence(&self, range: Range<Seq>, end: SelectionEnd, trims: Trims) -> Option<Absence> {
        let Range { start: from, end: to } = range;
        let trimmed = match self.check_retained(from) {
            Err(error) if from < to => Some(Absence {
                events: from..self.first.min(to),
                error: (trims == Trims::Reported).then_some(error),
            }),
            _ => None,
        };
        let lost = |events: Range<Seq>| {
            let error = ReadError::Lost { from: events.start, to: events.end.previous() };
            Absence { error: (!self.is_accepted(&events)).then_some(error), events }
        };
        match end {
            SelectionEnd::Oldest => trimmed.or_else(|| self.first_lost(from, to).map(lost)),
            SelectionEnd::Newest => self.last_lost(from, to).map(lost).or(trimmed),
        }
    }

    /// Iterates over the events in a range that are gone, and may have matched any query.
    pub(crate) fn unknown(&self, range: Range<Seq>) -> impl Iterator<Item = Range<Seq>> {
        let next = move |from| self.absence(from..range.end, SelectionEnd::Oldest, Trims::Reported);
        let all = core::iter::successors(next(range.start), move |absence| next(absence.events.end));
        all.filter(|absence| absence.error.is_some()).map(|absence| absence.events)
    }

    /// Whether a written event in a range matches or may have matched, or only an index file could rule that out.
    pub(crate) fn may_match(&self, wanted: Wanted<'_>, range: Range<Seq>) -> bool {
        !range.is_empty()
            && (self.needs_index_file(range.start)
                || self.matches(wanted, range.start, range.end).next().is_some()
                || self.unknown(range).next().is_some())
    }

    /// Whether an operator has accepted the loss of these events. They then match no query.
    pub(crate) fn is_accepted(&self, events: &Range<Seq>) -> bool {
        covers(&self.accepted, events)
    }

    /// Returns the error for the oldest retained events that are lost, unless an operator has accepted that.
    #[must_use]
    pub fn unaccepted_loss(&self) -> Option<ReadError> {
        let lost = self.unknown(self.first..self.written_end).next()?;
        Some(ReadError::Lost { from: lost.start, to: lost.end.previous() })
    }

    /// Returns the retained events that a salvage has lost, as ascending and separate ranges.
    #[must_use]
    pub fn all_lost(&self) -> Vec<Range<Seq>> {
        let mut all: Vec<Range<Seq>> = Vec::new();
        let mut from = self.first;
        while let Some(lost) = self.first_lost(from, self.written_end) {
            from = lost.end;
            match all.last_mut() {
                Some(last) if last.end == lost.start => last.end = lost.end,
                _ => all.push(lost),
            }
        }
        all
    }
}
