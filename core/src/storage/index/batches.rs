//! The boundaries of atomic batches. Trims and restores cut a journal only there.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::numbers::{Packed, blocks};
use super::sections::{Parts, Tier, UndecodedFields};
use super::{SegmentView, View};
use crate::{Framing, Seq};

/// The records of a segment that belong to the same batch as the record before them.
#[derive(Clone, Debug, Default)]
pub(super) struct Batches {
    /// One bit for each record, up to the last one that is set. Clones of a view share them.
    linked: Option<Arc<Vec<u64>>>,
    /// The number of records at the beginning that were not read. They count as one batch.
    unread: u64,
}

impl Batches {
    /// Returns the bit of this record as the lowest one, followed by the rest of its word.
    fn bits_from(&self, at: u64) -> u64 {
        let word = self.linked.as_ref().and_then(|words| words.get(usize::try_from(at / 64).ok()?));
        word.map_or(0, |word| word >> (at % 64))
    }

    fn is_linked(&self, at: u64) -> bool {
        self.bits_from(at) & 1 == 1
    }

    /// Returns the first record at or after `at` that is not linked. Each step passes up to a whole word, because a
    /// batch can have thousands of records, and a reader holds the journal's lock meanwhile.
    fn next_unlinked(&self, mut at: u64) -> u64 {
        while self.is_linked(at) {
            at += u64::from(self.bits_from(at).trailing_ones());
        }
        at
    }

    pub(super) fn encode(&self, out: &mut Parts) {
        let words = self.linked.iter().flat_map(|words| words.iter().copied());
        Packed::new(words).encode(Tier::Batches, out);
    }

    /// Reads the bits of a segment with this many records.
    pub(super) fn decode(fields: &mut UndecodedFields, records: u64) -> Option<Self> {
        let words = Packed::decode(Tier::Batches, fields)?;
        if words.len() as u64 > records.div_ceil(64) {
            return None;
        }

        let mut unpacked = Vec::with_capacity(words.len());
        for block in blocks(0..words.len()) {
            unpacked.extend(words.part(block));
        }
        let linked = (words.len() > 0).then(|| Arc::new(unpacked));
        Some(Self { linked, unread: 0 })
    }

    fn link(&mut self, at: u64) {
        let words = Arc::make_mut(self.linked.get_or_insert_default());
        let Ok(word) = usize::try_from(at / 64) else { return };
        words.resize(words.len().max(word + 1), 0);
        if let Some(word) = words.get_mut(word) {
            *word |= 1 << (at % 64);
        }
    }
}

impl SegmentView {
    /// Notes that the record `seq` belongs to the same batch as the one before it.
    pub(crate) fn note_linked(&mut self, seq: Seq) {
        debug_assert!(seq > self.first, "no batch continues from another segment");
        self.batches.link(self.first.until(seq));
    }

    /// Notes that the records before `end` were not read.
    pub(crate) fn note_unread(&mut self, end: Seq) {
        if self.layout.has_batches() {
            self.batches.unread = self.first.until(end);
        }
    }

    /// Whether exactly one more record of the same batch follows `seq`.
    #[inline]
    pub(super) fn is_last_but_one(&self, seq: Seq) -> bool {
        let next = self.first.until(seq).saturating_add(1);
        self.batches.is_linked(next) && !self.batches.is_linked(next.saturating_add(1))
    }

    /// Returns the first record of the batch that contains `seq`.
    pub(crate) fn batch_start(&self, seq: Seq) -> Seq {
        let at = self.first.until(seq);
        let start = (self.batches.unread..=at).rfind(|at| !self.batches.is_linked(*at));
        Seq::new(self.first.get() + start.unwrap_or(0))
    }

    /// Returns the first end at or after `end` that does not divide a batch.
    pub(crate) fn batch_end(&self, end: Seq) -> Seq {
        let from = self.first.until(end);
        let from = if from == 0 { 0 } else { from.max(self.batches.unread) };
        let found = self.batches.next_unlinked(from).min(self.first.until(self.end));
        Seq::new(self.first.get() + found)
    }
}

impl<F: Framing> View<F> {
    /// Returns the first record of the atomic batch that contains `seq`. Outside of a batch, returns `seq`.
    ///
    /// From version 3 on, a segment that [`Verify::Tail`](crate::base::Verify::Tail) has skipped counts as one batch, unless
    /// a side file has its index.
    #[must_use]
    pub fn batch_start(&self, seq: Seq) -> Seq {
        self.segment_of(seq).map_or(seq, |segment| segment.batch_start(seq))
    }

    /// Returns the first exclusive end at or after `end` that does not divide an atomic batch.
    ///
    /// From version 3 on, a segment that [`Verify::Tail`](crate::base::Verify::Tail) has skipped counts as one batch, unless
    /// a side file has its index.
    #[must_use]
    pub fn batch_end(&self, end: Seq) -> Seq {
        self.segment_of(end).map_or(end, |segment| segment.batch_end(end))
    }
}
