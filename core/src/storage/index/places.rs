//! Where the bytes of events are, in files and in memory, and which of them one read should cover.

use core::ops::Range;

use bytes::Bytes;

use super::search::IndexPiece;
use super::{EventPlace, SegmentView, TailCommit, View};
use crate::storage::query::Wanted;
use crate::storage::{Bounds, Query};
use crate::{EventFraming, Framing, ReadRequest, Seq};

/// A read has at most this many bytes for each byte that is needed.
const WASTE_MAX: u64 = 8;
const PAGE_BYTES: u64 = 4096;
/// The most steps of a search for which a reader keeps the journal's lock.
const STEPS_MAX: u64 = 4096;

/// The bytes of an event in its file, including the marks between it and the next event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent<'a> {
    pub(crate) seq: Seq,
    pub(crate) segment: &'a SegmentView,
    pub(crate) offset: u64,
}

impl Extent<'_> {
    pub(crate) const fn place(&self) -> EventPlace {
        EventPlace { seq: self.seq, segment: self.segment.id, offset: self.offset }
    }

    /// The offset after these bytes.
    pub(crate) fn end(&self) -> u64 {
        self.segment.end_before(self.seq.next()).max(self.offset)
    }
}

/// The limits of a read that covers several events, and the unneeded bytes between them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadSpan {
    /// The maximum length in bytes.
    bytes_max: u64,
    /// The bytes that each event may cost, even if it is much shorter.
    event_bytes: u64,
}

impl ReadSpan {
    /// The first read of a caller that may need only a few events.
    pub(crate) const QUERY: Self = Self { bytes_max: PAGE_BYTES, event_bytes: 0 };
    /// Each read of a subscriber is a separate delivery, which costs more than a page of unneeded bytes.
    pub(crate) const REPLAY: Self = Self { bytes_max: ReadRequest::LEN_MAX as u64, event_bytes: PAGE_BYTES };

    /// Doubles the length, because the caller has used the last read and wants more.
    pub(crate) fn grow(&mut self) {
        self.bytes_max = (2 * self.bytes_max).min(ReadRequest::LEN_MAX as u64);
    }

    /// Returns the last of `events` that a read of the first one should cover too. Each event has its offset
    /// and its end in the same file. They can ascend or descend.
    pub(crate) fn last_of<T>(self, mut events: impl Iterator<Item = (T, u64, u64)>) -> Option<T> {
        let cost = |offset: u64, end: u64| (WASTE_MAX * end.saturating_sub(offset)).max(self.event_bytes);
        let (mut last, start, end) = events.next()?;
        let mut allowed = cost(start, end);
        for (event, offset, event_end) in events {
            allowed += cost(offset, event_end);
            let read_len = end.max(event_end) - start.min(offset);
            if read_len > allowed.min(self.bytes_max) {
                break;
            }
            last = event;
        }
        Some(last)
    }
}

impl SegmentView {
    /// Returns the lowest known offset at which all records before `seq` have ended.
    pub(crate) fn end_before(&self, seq: Seq) -> u64 {
        let mut indexes = self.events.as_deref().into_iter().chain(self.pinned());
        if let Some(offset) = indexes.find_map(|events| events.end_before(seq)) {
            return offset;
        }
        let points = &self.index.points;
        let next = points.partition_point(|(at, _)| *at < seq);
        points.get(next).map_or(self.bytes, |(_, offset)| *offset)
    }
}

impl<F: Framing> View<F> {
    /// Returns the frames of a commit. If events are indexed, they begin with the event `seq`.
    pub(crate) fn tail_frames(&self, commit: &TailCommit, seq: Seq) -> Bytes {
        let start = if seq > commit.first { self.position_in(commit, seq) } else { None };
        commit.frames.slice(start.unwrap_or(0)..)
    }

    /// Returns the position of an event in the frames of its commit.
    fn position_in(&self, commit: &TailCommit, seq: Seq) -> Option<usize> {
        let segment = self.segment_of(seq)?;
        let distance = segment.event_at(seq)?.checked_sub(segment.event_at(commit.first)?)?;
        let Bounds::Len(len) = F::bounds(&commit.frames) else { return None };
        // A commit can begin with one mark.
        let mark = if F::decode(commit.frames.get(..len)?).is_some() { 0 } else { len };
        let position = mark + usize::try_from(distance).ok()?;
        (position < commit.frames.len()).then_some(position)
    }
}

impl View<EventFraming> {
    /// Iterates over the numbers of the retained, written events in `from..to` that match a query.
    ///
    /// # Panics
    /// Panics if the view has no index of events, or if the tags of the query are indexed only in a file.
    pub fn matching(&self, query: &Query, from: Seq, to: Seq) -> impl DoubleEndedIterator<Item = Seq> {
        self.matches(query.into(), from, to).map(|found| found.seq)
    }

    /// Returns the part of a range that a short search covers: its end if `is_back`, and otherwise its start.
    pub(crate) fn short_search(&self, wanted: Wanted<'_>, range: Range<Seq>, is_back: bool) -> Range<Seq> {
        let Range { start: from, end: to } = range;
        let steps = |piece: IndexPiece<'_>| piece.index.steps_max(wanted, from, to) as u64;
        // A journal with a lock searches its index files only in a copy of the view.
        if from.until(to) <= STEPS_MAX
            || self.needs_index_file(from)
            || self.indexes(from, to).map(steps).sum::<u64>() <= STEPS_MAX
        {
            return range;
        }
        if is_back { Seq::new(to.get() - STEPS_MAX)..to } else { from..Seq::new(from.get() + STEPS_MAX) }
    }

    /// Iterates over the retained, written events in `from..to` that match.
    pub(crate) fn matches<'a>(
        &'a self,
        wanted: Wanted<'_>,
        from: Seq,
        to: Seq,
    ) -> impl DoubleEndedIterator<Item = Extent<'a>> {
        let from = from.max(self.first);
        let to = to.min(self.written_end);
        self.indexes(from, to).flat_map(move |IndexPiece { segment, index, file, .. }| {
            assert!(file.is_none() || from >= to || !wanted.has_tags(), "only a search finds tags in a file");
            let matches = index.matches(wanted, from, to);
            matches.map(move |place| {
                debug_assert!(from <= place.seq && place.seq < to, "a match is in the range");
                debug_assert!(
                    segment.first <= place.seq && place.seq < segment.end,
                    "a match is in its segment"
                );
                Extent { seq: place.seq, segment, offset: place.offset }
            })
        })
    }

    /// Returns the frame of an event, if it is in memory.
    pub(crate) fn frame_in_memory(&self, seq: Seq) -> Option<Bytes> {
        let commit = self.tail.find(seq)?;
        let start = self.position_in(commit, seq)?;
        let rest = commit.frames.get(start..)?;
        let Bounds::Len(len) = EventFraming::bounds(rest) else { return None };
        rest.get(..len).map(|frame| commit.frames.slice_ref(frame))
    }

    /// Returns the exclusive end of a read that begins with the matching event `first`. The read covers the
    /// later matches before `limit` that are close, and all matches of their atomic batches.
    pub(crate) fn read_end(&self, wanted: Wanted<'_>, first: Seq, limit: Seq, span: ReadSpan) -> Seq {
        let limit = self.segment_of(first).map_or(limit, |segment| segment.end.min(limit));
        let matches = self.matches(wanted, first, limit).map(|found| (found.seq, found.offset, found.end()));
        let end = span.last_of(matches).unwrap_or(first).next();

        let batch_end = self.batch_end(end).min(limit);
        let last_in_batch = self.matches(wanted, end, batch_end).next_back();
        last_in_batch.map_or(end, |last| last.seq.next())
    }
}
