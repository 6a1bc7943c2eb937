//! Chooses the next summary, and merges the hashes of its parts. The memory for that does not grow with the level.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::Cell;
use core::ops::Range;

use bytes::Bytes;

use super::format::{Field, PartSet, SummaryEntry, SummaryHead};
use super::{LEVELS, Summary, SummaryId, SummaryRead, digest_of_all};
use crate::Framing;
use crate::storage::index::blocks::BLOCK_LEN;
use crate::storage::index::memory::REBUILDS_MAX;
use crate::storage::index::numbers::{BLOCK, Packed};
use crate::storage::index::{EventIndex, Fingerprint, SegmentView, SideFile, StoredIndex, View, large};

/// The blocks of a lower summary that are read at once.
const READ_BLOCKS: usize = 128;
/// Follows the last hash of a part, and exceeds every hash.
const ENDED: u64 = u64::MAX;

/// Makes the file of one summary. It needs no access to the journal.
#[derive(Debug)]
pub struct SummaryBuilder {
    id: SummaryId,
    key: u64,
    digest: u64,
    /// The segments that are still to become parts, newest first.
    unread: Vec<SegmentView>,
    parts: Vec<PartHashes>,
    bad_part: Cell<Option<SummaryId>>,
}

/// The ascending hashes of a part.
#[derive(Debug)]
enum PartHashes {
    OfSegment(Packed),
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
                } else if self.summaries.is_free(level, &events)
                    && let Some(builder) = self.builder_for(start..start + count, level, parts, seed)
                {
                    return Some(builder);
                } else {
                    start += 1;
                }
            }
        }
        None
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
            let expected = segment.fingerprint()?;
            let hashes = match segment.events() {
                Some(events) => self.hashes_of(events, expected),
                None => self.hashes_of(&read(&segment)?.body.events, expected),
            };
            self.parts.push(PartHashes::OfSegment(hashes?));
        }
        Some(self)
    }

    fn hashes_of(&self, events: &EventIndex, expected: Fingerprint) -> Option<Packed> {
        if events.fingerprint(expected.first) != expected {
            return None;
        }
        let mut hashes = Vec::new();
        for field in Field::ALL {
            events.for_each_text(field, |text| {
                large::reserve(&mut hashes, 1);
                hashes.push(field.hash(self.key, text));
            });
        }
        hashes.sort_unstable();
        hashes.dedup();
        Some(Packed::new(hashes.into_iter()))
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
    pub fn bad_part(&self) -> Option<SummaryId> {
        self.bad_part.get()
    }

    fn merge<'a>(
        &'a self,
        read: &'a dyn Fn(SummaryRead) -> Bytes,
    ) -> impl Iterator<Item = SummaryEntry> + 'a {
        let hashes_of = move |part: &'a PartHashes| {
            let chunks = (0..).map_while(move |chunk| match part {
                PartHashes::OfSegment(hashes) => {
                    let start = chunk * BLOCK;
                    (start < hashes.len()).then(|| hashes.part(start..start + BLOCK).collect())
                }
                PartHashes::InFile(summary) => self.read_chunk(summary, chunk, read),
            });
            chunks.flatten()
        };
        let mut later: Vec<_> = self.parts.iter().map(hashes_of).collect();
        let mut lowest: Vec<_> = later.iter_mut().map(|hashes| hashes.next().unwrap_or(ENDED)).collect();

        core::iter::from_fn(move || {
            let hash = lowest.iter().copied().min().filter(|hash| *hash != ENDED)?;
            let mut parts = 0;
            for (part, (lowest, later)) in lowest.iter_mut().zip(&mut later).enumerate() {
                if *lowest == hash {
                    parts |= 1 << part;
                    *lowest = later.next().unwrap_or(ENDED);
                }
            }
            Some(SummaryEntry { hash, parts })
        })
    }

    /// Returns the hashes in some blocks of a lower summary. `None` after its end, or if a block is invalid.
    fn read_chunk(
        &self,
        summary: &Summary,
        chunk: usize,
        read: &dyn Fn(SummaryRead) -> Bytes,
    ) -> Option<Vec<u64>> {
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
                self.bad_part.set(Some(summary.id()));
                return None;
            };
            hashes.extend(block.entries().map(|entry| entry.hash));
        }
        Some(hashes)
    }
}
