//! Chooses the next summary, and merges the hashes of its parts. The memory for that does not grow with the level.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::Cell;
use core::ops::Range;

use bytes::Bytes;

use super::format::{Location, PartSet, SummaryEntry, SummaryHead};
use super::postings::{PLACES_MAX, Posting, SegmentPostings};
use super::{LEVELS, Summary, SummaryFileId, SummaryId, SummaryRead, digest_of_all};
use crate::storage::index::blocks::BLOCK_LEN;
use crate::storage::index::memory::REBUILDS_MAX;
use crate::storage::index::{EventIndex, SegmentView, SideFile, StoredIndex, View};
use crate::{Framing, SegmentId};

/// The blocks of a lower summary that are read at once.
const READ_BLOCKS: usize = 128;
/// The newest summary of segments is written this many times while it grows to all its parts.
const GROWTH_STEPS: usize = 4;

/// Makes the file of one summary. It needs no access to the journal.
#[derive(Debug)]
pub struct SummaryBuilder {
    id: SummaryId,
    key: u64,
    digest: u64,
    /// The segments that are still to become parts, newest first.
    unread: Vec<SegmentView>,
    parts: Vec<PartHashes>,
    bad_part: Cell<Option<SummaryFileId>>,
}

/// The ascending hashes of a part.
#[derive(Debug)]
enum PartHashes {
    OfSegment(SegmentPostings),
    InFile(Arc<Summary>),
}

impl<F: Framing> View<F> {
    /// Returns the builder of the oldest summary that is due on the lowest level. `seed` is the key of a first summary.
    pub(crate) fn summary_builder(&self, parts: usize, seed: u64) -> Option<SummaryBuilder> {
        assert!((2..=SummaryBuilder::PARTS).contains(&parts), "an entry has a bit for each part");
        let retained = self.segments.partition_point(|segment| segment.end <= self.first);
        for level in 1..=LEVELS {
            let count = parts.pow(level.into());
            // The next trim would remove a summary of the oldest segments, and make another one due.
            let is_at_risk = self.first > self.origin() && self.summaries.of_level(level).is_empty();
            let mut start = if is_at_risk { retained + count / 2 } else { retained };
            while let Some(events) = self.sealed_events(start..start + count) {
                if self.segments.get(start)?.gets_no_summary(level) {
                    start += count;
                } else if self.summaries.has_room(level, &events)
                    && let Some(builder) = self.builder_for(start..start + count, level, parts, seed)
                {
                    return Some(builder);
                } else {
                    start += 1;
                }
            }
        }
        self.growing_builder(parts, seed)
    }

    /// Returns the builder of a summary for the newest segments, which are too few for all parts. Without it, a search
    /// would spend most of its time on them.
    fn growing_builder(&self, parts: usize, seed: u64) -> Option<SummaryBuilder> {
        let start = match self.summaries.of_level(1).last() {
            Some(newest) if newest.head.parts < parts => self.position_of(newest.id().segment)?,
            Some(newest) => self.position_of(SegmentId(newest.events.end))?,
            // The next trim would remove it.
            None if self.first > self.origin() => return None,
            None => 0,
        };
        let sealed = self.segments.len().checked_sub(start + 1)?;
        let count = sealed - sealed % (parts / GROWTH_STEPS).max(2);
        let events = self.sealed_events(start..start + count)?;
        let oldest = self.segments.get(start)?;
        // An index that is only in memory is faster than any summary.
        let is_useful = oldest.file.is_some() && (2..parts).contains(&count);
        let is_due = is_useful && self.summaries.has_room(1, &events) && !oldest.gets_no_summary(1);
        is_due.then(|| self.builder_for(start..start + count, 1, count, seed))?
    }

    /// Returns `None` unless each part of the segments at these positions has an index or a summary.
    fn builder_for(
        &self,
        positions: Range<usize>,
        level: u8,
        parts: usize,
        seed: u64,
    ) -> Option<SummaryBuilder> {
        let segments = self.segments.range(positions.clone());
        let mut unread = Vec::new();
        let mut lower = Vec::new();
        if level == 1 {
            unread.extend(segments.clone().rev().cloned());
        } else {
            let part_len = positions.len() / parts;
            for at in positions.clone().step_by(part_len) {
                let events = self.sealed_events(at..at + part_len)?;
                let summary = self.summaries.find(level - 1, events.start).ok();
                let summary = summary.filter(|summary| summary.events == events)?;
                lower.push(PartHashes::InFile(Arc::clone(summary)));
            }
        }
        Some(SummaryBuilder {
            id: SummaryId { segment: self.segments.get(positions.start)?.id, level },
            key: self.summaries.key().unwrap_or(seed),
            digest: digest_of_all(segments)?,
            unread,
            parts: lower,
            bad_part: Cell::new(None),
        })
    }
}

impl SegmentView {
    /// Whether a summary that begins here could not be written, or has become invalid again and again.
    fn gets_no_summary(&self, level: u8) -> bool {
        self.side_file(SideFile::Summary(level)) == Some(0) || self.side.bad_summaries > LEVELS * REBUILDS_MAX
    }
}

impl SummaryBuilder {
    /// The number of parts of a summary. Only tests use fewer.
    pub const PARTS: usize = PartSet::BITS as usize;

    /// Names the file.
    #[must_use]
    pub const fn id(&self) -> SummaryId {
        self.id
    }

    /// Hashes the texts of the segments. `read` returns an index that is not completely in memory. Returns `None` if
    /// that fails, or if the index has other events than the summary will name.
    pub fn with_indexes(mut self, mut read: impl FnMut(&SegmentView) -> Option<StoredIndex>) -> Option<Self> {
        while let Some(segment) = self.unread.pop() {
            let postings = match segment.events() {
                Some(events) => self.postings_of(&segment, events),
                None => self.postings_of(&segment, &read(&segment)?.body.events),
            };
            self.parts.push(PartHashes::OfSegment(postings?));
        }
        Some(self)
    }

    fn postings_of(&self, segment: &SegmentView, events: &EventIndex) -> Option<SegmentPostings> {
        let is_own = Some(events.fingerprint(segment.first)) == segment.fingerprint();
        is_own
            .then(|| SegmentPostings::new(events, segment.first, segment.bytes, self.key, self.id.segment.0))
    }

    /// Returns the length of the file, and its blocks. They end early if an entry would be missing, so that no view
    /// takes the file. The parts are read twice, because the place of an entry depends on the number of all.
    pub fn encode<'a>(
        &'a self,
        read: &'a dyn Fn(SummaryRead) -> Bytes,
    ) -> (u64, impl Iterator<Item = Vec<u8>> + 'a) {
        assert!(self.unread.is_empty(), "a summary has all its segments");
        let count = self.merge(read).count();
        let head = SummaryHead::new(self.id.level, self.parts.len(), self.key, self.digest, count);

        let mut entries = self.merge(read).peekable();
        let blocks = (1..head.block_count()).map_while(move |number| {
            let block = head.encode_block(number, &mut entries);
            let has_room = number + 1 < head.block_count() || entries.peek().is_none();
            (has_room && self.bad_part.get().is_none()).then_some(block)
        });
        (head.file_len(), core::iter::once(head.encode()).chain(blocks))
    }

    /// Returns the lower summary whose invalid bytes have ended the blocks.
    #[must_use]
    pub fn bad_part(&self) -> Option<SummaryFileId> {
        self.bad_part.get()
    }

    fn merge<'a>(
        &'a self,
        read: &'a dyn Fn(SummaryRead) -> Bytes,
    ) -> impl Iterator<Item = SummaryEntry> + 'a {
        let postings_of = move |part: &'a PartHashes| {
            let chunks = (0..).map_while(move |chunk| match part {
                PartHashes::OfSegment(postings) => postings.chunk(chunk),
                PartHashes::InFile(summary) => self.read_chunk(summary, chunk, read),
            });
            chunks.flatten()
        };
        let mut later: Vec<_> = self.parts.iter().map(postings_of).collect();
        let mut lowest: Vec<_> =
            later.iter_mut().map(|postings| postings.next().unwrap_or(Posting::ENDED)).collect();
        // The entries of one hash.
        let mut due = VecDeque::new();

        core::iter::from_fn(move || {
            if let Some(entry) = due.pop_front() {
                return Some(entry);
            }
            let hash = lowest.iter().min()?.hash()?;
            let mut parts = 0;
            let mut is_listed = true;
            for (at, ((lowest, later), part)) in
                lowest.iter_mut().zip(&mut later).zip(&self.parts).enumerate()
            {
                while lowest.hash() == Some(hash) {
                    parts |= 1 << at;
                    let place = match part {
                        PartHashes::OfSegment(postings) if is_listed && due.len() < PLACES_MAX => {
                            postings.place(*lowest)
                        }
                        _ => None,
                    };
                    is_listed = place.is_some();
                    due.extend(place.map(|place| SummaryEntry { hash, location: Location::Event(place) }));
                    *lowest = later.next().unwrap_or(Posting::ENDED);
                }
            }
            if is_listed {
                return due.pop_front();
            }
            due.clear();
            Some(SummaryEntry { hash, location: Location::Parts(parts) })
        })
    }

    /// Returns the hashes in some blocks of a lower summary. `None` after its end, or if a block is invalid.
    fn read_chunk(
        &self,
        summary: &Summary,
        chunk: usize,
        read: &dyn Fn(SummaryRead) -> Bytes,
    ) -> Option<Vec<Posting>> {
        let start = 1 + chunk * READ_BLOCKS;
        let numbers = start..summary.head.block_count().min(start + READ_BLOCKS);
        if numbers.is_empty() {
            return None;
        }
        let bytes = read(summary.id().read(numbers.clone()));
        let mut blocks = bytes.chunks(BLOCK_LEN);
        let mut hashes = Vec::new();
        for number in numbers {
            let Some(block) = blocks.next().and_then(|block| summary.head.decode_block(number, block)) else {
                self.bad_part.set(Some(summary.file()));
                return None;
            };
            hashes.extend(block.entries().map(|entry| Posting::unlisted(entry.hash)));
        }
        Some(hashes)
    }
}
