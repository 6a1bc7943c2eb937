//! Decides which parts of the index files are in memory. No result depends on it.

use alloc::sync::{Arc, Weak};
use core::ops::Range;

use bytes::Bytes;

use super::View;
use super::file::{IndexFile, IndexFileId};
use super::sections::{Section, Tier};
use crate::{Framing, ReadRequest};

/// An index stays in memory after this many rebuilds. Otherwise, a search on a failing disk would never end.
const REBUILDS_MAX: u8 = 2;

/// The most useful tier is first.
const TIERS: [Tier; 3] = [Tier::Filters, Tier::Offsets, Tier::Lists];

/// Reads one tier of an index file into memory. It needs no access to the journal.
#[derive(Debug)]
pub struct TierLoad {
    file: IndexFileId,
    tier: Tier,
    range: Range<usize>,
    /// `None` until valid bytes were read.
    bytes: Option<Bytes>,
}

impl TierLoad {
    /// A journal loads one more tier each time its searches have made this many reads. These reads take about as
    /// long as the load. So a short program loads nothing, and a long one soon fills the memory that it may use.
    pub const AFTER_READS: u64 = 512;

    /// Returns the bytes of the index file to pass to [`handle_read`](Self::handle_read).
    #[must_use]
    pub fn request(&self) -> ReadRequest {
        self.file.request(&self.range)
    }

    /// Verifies the bytes.
    ///
    /// # Errors
    /// Returns the file to rebuild if they are incomplete or invalid.
    pub fn handle_read(&mut self, answer: &[u8]) -> Result<(), IndexFileId> {
        let bytes = self.file.blocks.verify(&self.range, answer).ok_or(self.file)?;
        self.bytes = Some(bytes);
        Ok(())
    }
}

#[doc(hidden)]
impl<F: Framing> View<F> {
    /// Drops the tiers for which `bytes_max` has no room, and returns the most useful one that is still to be loaded.
    /// The filters of all segments come first, and newer segments come before older ones.
    pub fn plan_index_memory(&mut self, bytes_max: usize) -> Option<TierLoad> {
        self.release_indexes();
        let mut room = bytes_max;
        let mut next = None;
        for tier in TIERS {
            for file in self.segments.iter_mut().rev().filter_map(|segment| segment.file.as_mut()) {
                let range = file.range(tier);
                if range.len() <= room {
                    room -= range.len();
                    if next.is_none() && !file.has_in_memory(tier) {
                        next = Some(TierLoad { file: file.id(), tier, range, bytes: None });
                    }
                } else if file.has_in_memory(tier) {
                    Arc::make_mut(file).set_tier(tier, Section::File(range));
                    self.sealed = None;
                }
            }
        }
        next
    }

    /// Returns the memory that the tiers of all index files need.
    #[must_use]
    pub fn index_file_bytes(&self) -> usize {
        let files = self.segments.iter().filter_map(|segment| segment.file.as_ref());
        files.flat_map(|file| TIERS.map(|tier| file.range(tier).len())).fold(0, usize::saturating_add)
    }

    /// Returns a clone that a program can keep without keeping the indexes of later segments in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self { sealed: None, ..self.clone() }
    }

    /// Takes a loaded tier, unless its file is no longer in use.
    pub fn add_tier(&mut self, load: TierLoad) {
        let file = self.segment_mut(load.file.segment).and_then(|segment| segment.file.as_mut());
        if let Some(file) = file
            && file.id() == load.file
            && let Some(bytes) = load.bytes
        {
            Arc::make_mut(file).set_tier(load.tier, Section::Memory(bytes));
        }
    }

    /// Lets a file that was just written replace the index of a sealed segment in memory.
    pub(crate) fn use_index_file(&mut self, file: IndexFile) {
        let Some(segment) = self.sealed_mut(file.id().segment) else { return };
        if segment.side.rebuilds < REBUILDS_MAX && file.body.describes_all_of(segment) {
            segment.file = Some(Arc::new(file));
        }
        self.release_indexes();
    }

    /// Drops the indexes in memory that a file can replace.
    ///
    /// The index of a segment stays while a copy of the sealed segments lacks some of its events:
    ///
    /// 1. A condition is searched in that copy, without the journal's lock.
    /// 2. Meanwhile, a newer segment is sealed and gets its index file.
    /// 3. The condition is checked against the newer events under the lock, where no file can be read.
    fn release_indexes(&mut self) {
        let copies = self.copies.iter().filter_map(Weak::upgrade);
        let needed_from = copies.map(|copy| copy.written_end).min().unwrap_or(self.written_end);
        for segment in self.segments.iter_mut().take_while(|segment| segment.end <= needed_from) {
            if segment.file.is_some() && segment.events().is_some() {
                segment.events = None;
                self.sealed = None;
            }
        }
    }
}
