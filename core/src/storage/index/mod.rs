//! The state of a journal that readers need: its segments, where their records are, and the newest commits.

mod batches;
mod blocks;
mod build;
mod column;
mod compare;
mod event_cache;
mod events;
mod file;
pub(crate) mod identities;
pub mod large;
mod memory;
pub(crate) mod missing;
mod numbers;
mod packed_column;
mod places;
mod positions;
mod prefix;
mod search;
mod sections;
mod stored;
mod summary;
mod tail;

use alloc::collections::VecDeque;
use alloc::sync::{Arc, Weak};
use alloc::vec::Vec;
use core::marker::PhantomData;
use core::ops::Range;

use crate::storage::Layout;
use crate::storage::framing::records_in;
use crate::{Framing, SegmentId, Seq};

use batches::Batches;
pub use build::IndexBuilder;
pub use compare::{IndexComparison, ScannedSegment};
pub use event_cache::EventCache;
pub use events::EventPlace;
pub(crate) use events::{EventIndex, Location, digest_of};
pub use file::{IndexFile, IndexFileId};
pub use memory::{IndexHome, TierLoad};
pub(crate) use places::ReadSpan;
pub use prefix::IndexedPrefix;
pub(crate) use prefix::PrefixEnd;
pub use search::IndexNeed;
pub(crate) use search::{Hit, Search};
use stored::SideBytes;
pub use stored::{Fingerprint, SideFile, StoredIndex};
pub(crate) use summary::Summaries;
pub use summary::{SummaryBuilder, SummaryFileId, SummaryId, SummaryRead};
pub(crate) use tail::{Tail, TailCommit};

/// The segments of a journal, and the ends of its written and durable records. The writer updates its view,
/// and a scan creates one. A view is cheap to clone, so each reader can have its own.
///
/// Invariant I1: `first <= durable_end <= written_end`. All three only increase, with one exception: after a
/// power loss, a reopened journal may have a lower `written_end`.
#[derive(Clone, Debug, Default)]
pub struct View<F: Framing> {
    segments: VecDeque<SegmentView>,
    first: Seq,
    durable_end: Seq,
    written_end: Seq,
    pub(crate) tail: Tail,
    /// The start that marks state. It is before `first` if the oldest files are missing.
    trimmed: Seq,
    /// The number with which the journal has begun, as far as that is certain.
    origin: Seq,
    /// The numbers at which events were lost and new ones took their numbers, until an operator accepts that.
    pub(crate) unaccepted: Vec<Seq>,
    /// The events that a salvage has lost, as far as an operator has accepted that.
    pub(crate) accepted: Arc<[Range<Seq>]>,
    /// The id of the newest erasure.
    pub(crate) erasure: Option<u64>,
    /// The size of the side files of all segments, in bytes.
    side_bytes: u64,
    /// The size of all segments except the last, in bytes.
    sealed_bytes: u64,
    /// The events of each segment before the last one that may have lost some, ascending.
    lossy: Vec<Range<Seq>>,
    pub(crate) summaries: Summaries,
    /// Alive while an [`IndexBuilder`] works for this view.
    builder: Weak<()>,
    /// A copy of the sealed segments, which a selection searches without the journal's lock. It also has the
    /// events of the last segment whose index is in a file. `None` after they have changed.
    sealed: Option<Arc<Self>>,
    /// All such copies that may still be in use.
    copies: Vec<Weak<Self>>,
    framing: PhantomData<fn() -> F>,
}

impl<F: Framing> View<F> {
    /// Creates the view of a journal without segments. Its next record is `first`.
    pub(crate) fn empty(first: Seq) -> Self {
        let origin = F::FIRST_SEQ;
        Self { first, durable_end: first, written_end: first, trimmed: first, origin, ..Self::default() }
    }

    /// The start of the journal: the oldest retained sequence number.
    #[must_use]
    pub const fn first(&self) -> Seq {
        self.first
    }

    /// The exclusive end of the durable records. After a scan, the end of the records that are proven
    /// durable.
    #[must_use]
    pub const fn durable_end(&self) -> Seq {
        self.durable_end
    }

    /// The exclusive end of the written records.
    #[must_use]
    pub const fn written_end(&self) -> Seq {
        self.written_end
    }

    /// Returns the view that opening the journal for writing would create. In this view, all valid records
    /// are durable, because recovery syncs them.
    #[must_use]
    pub const fn as_recovered(mut self) -> Self {
        self.durable_end = self.written_end;
        self
    }

    /// Returns a view that also has the trimmed records that are still in the first segment.
    #[must_use]
    pub fn with_trimmed(mut self) -> Self {
        self.first = self.segments.front().map_or(self.first, SegmentView::first);
        self
    }

    /// Iterates over the segments, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &SegmentView> + ExactSizeIterator {
        self.segments.iter()
    }

    /// Returns the size of all segments in bytes, without preallocated zeros.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.sealed_bytes + self.last().map_or(0, SegmentView::bytes)
    }

    /// Returns the segment that contains the record `seq`.
    pub(crate) fn segment_of(&self, seq: Seq) -> Option<&SegmentView> {
        let behind = self.segments.partition_point(|segment| segment.first() <= seq);
        self.segments.get(behind.checked_sub(1)?).filter(|segment| seq < segment.end())
    }

    pub(crate) fn last(&self) -> Option<&SegmentView> {
        self.segments.back()
    }

    pub(crate) fn last_mut(&mut self) -> Option<&mut SegmentView> {
        self.segments.back_mut()
    }

    /// Returns the oldest segment, unless it is the only one.
    pub(crate) fn oldest_sealed(&self) -> Option<&SegmentView> {
        if self.segments.len() > 1 { self.segments.front() } else { None }
    }

    pub(crate) fn push(&mut self, segment: SegmentView) {
        assert!(self.last().is_none_or(|last| last.end == segment.first), "segments have no gap or overlap");
        self.sealed = None;
        self.sealed_bytes = self.bytes();
        self.lossy.extend(self.last().and_then(SegmentView::events_if_lossy));
        self.segments.push_back(segment);
    }

    pub(crate) fn pop_oldest(&mut self) {
        debug_assert!(
            self.oldest_sealed().is_some_and(|oldest| oldest.end <= self.first),
            "retained records stay in the view"
        );
        self.sealed = None;
        let Some(oldest) = self.segments.pop_front() else { return };
        self.sealed_bytes -= oldest.bytes;
        self.side_bytes = self.side_bytes.saturating_sub(oldest.side_bytes());
        self.lossy.retain(|events| events.start >= oldest.end);
        self.summaries.forget_before(oldest.end);
    }

    pub(crate) fn pop_newest(&mut self) {
        debug_assert!(self.last().is_some_and(SegmentView::is_empty), "only an empty segment is replaced");
        self.sealed = None;
        self.segments.pop_back();
        let Some(last) = self.segments.back() else { return };
        self.sealed_bytes -= last.bytes;
        self.lossy.retain(|events| events.end <= last.first);
    }

    /// Makes the copy of the sealed segments, if there is none.
    pub(crate) fn share_sealed(&mut self) {
        if self.sealed.is_some() {
            return;
        }
        let Some(last) = self.last() else { return };
        let mut segments: VecDeque<_> = self.segments.range(..self.segments.len() - 1).cloned().collect();
        let mut end = last.first;
        if last.file_in_use().is_some() {
            end = last.unindexed().end;
            segments.push_back(SegmentView { end, events: None, ..last.clone() });
        }

        let summaries = self.summaries.clone();
        let copy = Arc::new(Self { segments, summaries, ..Self::empty(end) }.with_trimmed());
        self.copies.retain(|copy| copy.strong_count() > 0);
        self.copies.push(Arc::downgrade(&copy));
        self.sealed = Some(copy);
    }

    /// Returns the copy of the sealed segments, which is only for searches. It also has their trimmed events.
    #[must_use]
    pub const fn shared_sealed(&self) -> Option<&Arc<Self>> {
        self.sealed.as_ref()
    }

    pub(crate) fn set_first(&mut self, first: Seq) {
        assert!(first >= self.first, "the start of the journal never moves back");
        self.first = first;
        self.trimmed = first;
    }

    /// The number before which all records were trimmed. Those from it to [`first`](Self::first) are missing.
    #[must_use]
    pub const fn trimmed(&self) -> Seq {
        self.trimmed
    }

    /// The number before which the journal never had a record. Those from it to [`first`](Self::first) are gone.
    pub(crate) fn origin(&self) -> Seq {
        self.origin.min(self.first)
    }

    pub(crate) fn set_origin(&mut self, origin: Seq) {
        self.origin = origin;
    }

    /// Sets the number before which all records were trimmed. Only durable records can have been trimmed.
    pub(crate) fn set_trimmed(&mut self, trimmed: Seq) {
        assert!(trimmed <= self.written_end, "only existing records are trimmed");
        let oldest = self.segments.front().map_or(self.first, SegmentView::first);
        self.trimmed = trimmed;
        self.first = oldest.max(trimmed);
        self.durable_end = self.durable_end.max(trimmed);
    }

    /// Returns the size in bytes of the records from `seq` on. Without an index, it counts whole segments.
    #[must_use]
    pub fn bytes_since(&self, seq: Seq) -> u64 {
        let mut bytes = 0;
        for segment in self.segments.iter().filter(|segment| segment.end > seq) {
            let start = if seq > segment.first { segment.event_at(seq).unwrap_or(0) } else { 0 };
            bytes += segment.bytes - start;
        }
        bytes
    }

    /// Returns the oldest retained record that fits into `bytes` together with all later ones.
    pub(crate) fn first_within(&self, bytes: u64) -> Seq {
        self.first_that(|seq| self.bytes_since(seq) <= bytes)
    }

    /// Returns the oldest retained record that `fits`. All later ones must fit too.
    pub(crate) fn first_that(&self, fits: impl Fn(Seq) -> bool) -> Seq {
        let mut low = self.first.get();
        let mut high = self.written_end.get();
        while low < high {
            let middle = low + (high - low) / 2;
            if fits(Seq::new(middle)) { high = middle } else { low = middle + 1 }
        }
        Seq::new(low)
    }

    pub(crate) fn set_written_end(&mut self, end: Seq) {
        debug_assert!(end >= self.written_end, "the written end never moves back");
        debug_assert!(self.last().is_none_or(|last| last.end == end), "the last segment has the written end");
        self.written_end = end;
    }

    pub(crate) fn set_durable_end(&mut self, end: Seq) {
        debug_assert!(
            end >= self.durable_end && end <= self.written_end,
            "the durable end never moves back or passes the written end"
        );
        self.durable_end = end;
    }
}

/// One segment of a [`View`].
#[derive(Clone, Debug)]
pub struct SegmentView {
    id: SegmentId,
    pub(crate) layout: Layout,
    first: Seq,
    end: Seq,
    bytes: u64,
    durable_bytes: u64,
    index: SparseIndex,
    batches: Batches,
    /// The index of the last events, or of all. Clones of a view share it, so that cloning stays cheap.
    events: Option<Arc<EventIndex>>,
    /// The index of the events before those.
    file: Option<Arc<IndexFile>>,
    has_stored_index: bool,
    /// The events that the scan has found, unless it has skipped any.
    scanned: Option<Fingerprint>,
    side: SideBytes,
    /// The salt of the marks. `None` if there are none.
    pub(crate) salt: Option<u64>,
    /// The time that the first mark of a scanned segment states for all earlier events.
    pub(crate) latest_before: Option<crate::Timestamp>,
}

impl SegmentView {
    /// Creates an empty segment whose first record will be `first`. `bytes` is the length of its header and
    /// first mark. A mark is a frame that states which records are durable.
    pub(crate) fn new(id: SegmentId, layout: Layout, first: Seq, bytes: u64) -> Self {
        Self {
            id,
            layout,
            first,
            end: first,
            bytes,
            durable_bytes: bytes,
            index: SparseIndex::default(),
            batches: Batches::default(),
            events: None,
            file: None,
            has_stored_index: false,
            scanned: None,
            side: SideBytes::default(),
            salt: None,
            latest_before: None,
        }
    }

    /// Whether the segment is much larger than those of a bus whose segments have `segment_bytes`.
    pub(crate) const fn is_larger_than(&self, segment_bytes: u64) -> bool {
        self.bytes > segment_bytes.saturating_mul(2)
    }

    /// Adds an index of the events.
    pub(crate) fn with_events(mut self, events: Option<EventIndex>) -> Self {
        self.events = events.map(Arc::new);
        self
    }

    /// The id of the segment.
    #[must_use]
    pub const fn id(&self) -> SegmentId {
        self.id
    }

    /// The layout of the records and marks.
    #[must_use]
    pub const fn layout(&self) -> Layout {
        self.layout
    }

    /// The sequence number of the first record. In an empty segment, the next record gets this number.
    #[must_use]
    pub const fn first(&self) -> Seq {
        self.first
    }

    /// The exclusive end of the records.
    #[must_use]
    pub const fn end(&self) -> Seq {
        self.end
    }

    /// The size in bytes of the header and of all complete records and marks.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The offset where the last durable record or mark ends.
    #[must_use]
    pub const fn durable_bytes(&self) -> u64 {
        self.durable_bytes
    }

    /// Whether the segment has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.first == self.end
    }

    /// Returns the number and offset of the last record at or before `seq` whose offset is known.
    pub(crate) fn seek(&self, seq: Seq) -> Option<(Seq, u64)> {
        match self.event_at(seq) {
            Some(offset) => Some((seq, offset)),
            None => self.index.seek(seq),
        }
    }

    /// Returns the offset of an event. `None` if events are not indexed.
    #[must_use]
    pub fn event_at(&self, seq: Seq) -> Option<u64> {
        let in_memory = self.events.as_ref().and_then(|events| events.offset(seq));
        in_memory.or_else(|| self.pinned()?.offset(seq))
    }

    /// The index of the events, if there is a complete one in memory.
    pub(crate) fn events(&self) -> Option<&EventIndex> {
        if self.unindexed().is_empty() { self.events.as_deref() } else { None }
    }

    /// Adds the events in `frames` to the index, if there is one. `frames` contains verified records and
    /// marks, which begin at `offset` in the file.
    pub(crate) fn note_events<F: Framing>(&mut self, frames: &[u8], offset: u64) {
        assert!(
            self.events.is_some() || self.file.is_none(),
            "the events after an index file are indexed too"
        );
        let Some(events) = self.events.as_mut().map(Arc::make_mut) else { return };
        for (at, frame, record) in records_in::<F>(frames) {
            if let Some(event) = F::as_event(&record) {
                events.note(event, frame, offset + at as u64);
            }
        }
    }

    /// Adds the offset of record `seq` to the sparse index.
    pub(crate) fn note_record(&mut self, seq: Seq, offset: u64) {
        self.index.note(seq, offset);
    }

    /// Sets the exclusive end of the records, and the size of the segment in bytes.
    pub(crate) fn extend(&mut self, end: Seq, bytes: u64) {
        debug_assert!(end >= self.end && bytes >= self.bytes, "a segment only grows");
        if let Some(events) = &self.events {
            events.assert_continues_with(end);
        }
        self.end = end;
        self.bytes = bytes;
    }

    /// Marks everything written so far as durable.
    pub(crate) fn mark_durable(&mut self) {
        self.durable_bytes = self.bytes;
    }

    /// Sets the end of the bytes that are known to be durable.
    pub(crate) fn set_durable_bytes(&mut self, bytes: u64) {
        debug_assert!(bytes <= self.bytes, "only written bytes are durable");
        self.durable_bytes = bytes;
    }
}

/// Minimum distance in bytes between two points of a [`SparseIndex`].
const STRIDE: u64 = 64 * 1024;

/// The positions of some records in a segment, at least 64 KiB apart. A reader can start near any record.
/// Each position takes 16 bytes of memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SparseIndex {
    /// The number and the offset of each record.
    points: Vec<(Seq, u64)>,
}

impl SparseIndex {
    /// Adds the offset of record `seq`, if the last point is at least [`STRIDE`] bytes before it.
    pub(crate) fn note(&mut self, seq: Seq, offset: u64) {
        let far_enough = self.points.last().is_none_or(|(_, last)| offset.saturating_sub(*last) >= STRIDE);
        if far_enough {
            debug_assert!(self.points.last().is_none_or(|(last, _)| *last <= seq), "the points ascend");
            self.points.push((seq, offset));
        }
    }

    /// Returns the last point at or before `seq`.
    pub(crate) fn seek(&self, seq: Seq) -> Option<(Seq, u64)> {
        let next = self.points.partition_point(|(at, _)| *at <= seq);
        self.points.get(next.checked_sub(1)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seek_finds_the_last_point_at_or_before_the_record() {
        let mut index = SparseIndex::default();
        for seq in 0..1_000u64 {
            index.note(Seq::new(seq), 16 + seq * 1_024);
        }
        assert_eq!(index.points.len(), 16, "1,000 KiB need 16 points");
        assert_eq!(index.seek(Seq::new(0)), Some((Seq::new(0), 16)));
        assert_eq!(index.seek(Seq::new(63)), Some((Seq::new(0), 16)));
        assert_eq!(index.seek(Seq::new(64)), Some((Seq::new(64), 16 + 64 * 1_024)));
        assert_eq!(index.seek(Seq::new(5_000)), Some((Seq::new(960), 16 + 960 * 1_024)));
        assert_eq!(SparseIndex::default().seek(Seq::new(1)), None);
    }
}
