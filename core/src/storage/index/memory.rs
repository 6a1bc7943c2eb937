//! Decides which parts of the index files are in memory. No result depends on it.
//!
//! The cache holds whole *tiers*, which are the four sections of such a file. Those that save the most reads come first.
//! Unlike a cache of blocks, it needs no lock and no bookkeeping during a search.

use alloc::sync::{Arc, Weak};
use core::ops::Range;

use bytes::Bytes;

use super::file::{IndexFile, IndexFileId};
use super::sections::{Section, Tier};
use super::{EventIndex, STRIDE, SegmentView, View};
use crate::base::Verify;
use crate::{Framing, ReadRequest, Seq};

/// The place where a journal keeps the index of a segment that has an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexHome {
    /// All of it is in memory.
    Memory,
    /// It is in the file, and a cache has some parts.
    Files,
    /// Only the tags are in the file, and the rest is *pinned* in memory. A bus counts gaps, lag and retention under its
    /// lock, where no read may fail. It needs no tags for that, because a subscription has none.
    TagsInFiles,
}

impl IndexHome {
    /// Returns the place for a journal that is not part of a bus.
    #[must_use]
    pub const fn of_journal(verify: Verify) -> Self {
        if matches!(verify, Verify::Quick) { Self::Files } else { Self::Memory }
    }
}

/// An index stays in memory after this many rebuilds. Otherwise, a search on a failing disk would never end.
pub(super) const REBUILDS_MAX: u8 = 2;

/// The tiers that can leave the memory.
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
    /// A journal considers one more tier each time its searches have made this many reads of index files, or an
    /// equivalent number of reads of summaries.
    pub const AFTER_READS: u64 = 512;
    /// Loading this much of a tier takes about as long as one read of a search.
    const BYTES_PER_READ: u64 = 1024;

    /// Whether the reads since the last load are worth as much time as this one will take. So a short program loads
    /// little, and a long one soon fills the memory that it may use.
    #[must_use]
    pub fn is_due_after(&self, reads: u64) -> bool {
        reads.saturating_mul(Self::BYTES_PER_READ) >= self.range.len() as u64
    }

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

impl SegmentView {
    /// Returns the index in the file, if everything except its tags is in memory.
    pub(super) fn pinned(&self) -> Option<&EventIndex> {
        let file = self.file.as_deref()?;
        file.is_pinned().then_some(&file.body.events)
    }

    /// Whether this segment can rule out a text without a read.
    pub(super) fn has_filters_in_memory(&self) -> bool {
        self.file_in_use().is_none_or(|file| file.has_in_memory(Tier::Filters))
    }

    /// Whether this segment can find the events of a text without a read.
    pub(super) fn has_lists_in_memory(&self) -> bool {
        self.file_in_use().is_none_or(|file| TIERS.into_iter().all(|tier| file.has_in_memory(tier)))
    }

    fn set_file(&mut self, file: IndexFile) {
        if file.is_pinned() {
            // The file has the offset of every event.
            self.index.points.truncate(1);
            self.index.points.shrink_to_fit();
        }
        self.file = Some(Arc::new(file));
    }
}

impl<F: Framing> View<F> {
    /// Takes the index file of a segment that a scan has [left unindexed](crate::Scan::leave_unindexed). Ignores the
    /// file unless it was made from exactly the events that the scan has read.
    pub fn add_verified_file(&mut self, file: IndexFile, seed: u64) {
        let Some(at) = self.position_of(file.id().segment) else { return };
        let Some(segment) = self.segments.get_mut(at) else { return };
        let has_same_events = segment.scanned == Some(file.body.fingerprint());
        if has_same_events && segment.described() == Some(file.body.segment) {
            segment.set_file(file);
            // The segment grows again if recovery removes an unfinished successor.
            segment.events = Some(Arc::new(EventIndex::new(seed)));
            segment.side.indexed_bytes = Some(segment.bytes);
            self.update_lossy(at);
        }
    }

    /// Drops the tiers for which `bytes_max` has no room, and returns the most useful one that is still to be loaded.
    /// Newer segments come before older ones.
    pub fn plan_index_memory(&mut self, bytes_max: usize) -> Option<TierLoad> {
        self.release_indexes();
        let mut room = bytes_max;
        let mut next = None;
        let summarised = self.summaries.end();
        let all = Seq::ZERO..self.written_end;
        // Every search needs the indexes of segments without a summary. For each match, the offsets save two reads.
        let by_use = [
            (Tier::Filters, summarised..all.end),
            (Tier::Offsets, summarised..all.end),
            (Tier::Lists, summarised..all.end),
            (Tier::Offsets, all.start..summarised),
            (Tier::Filters, all.start..summarised),
            (Tier::Lists, all.start..summarised),
        ];
        for (tier, events) in by_use {
            let segments = self.segments.iter_mut().rev().filter(|segment| events.contains(&segment.first));
            for file in segments.filter_map(|segment| segment.file.as_mut()) {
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

    /// Returns the load that a reader needs to begin near `seq`, instead of at the start of its segment.
    #[must_use]
    pub fn plan_seek(&self, seq: Seq) -> Option<TierLoad> {
        let segment = self.segment_of(seq).filter(|segment| !segment.side.has_seek_points)?;
        let file = segment.file_in_use()?;
        let (known, _) = segment.seek(seq)?;
        let is_far = known < seq && known == segment.first && !self.tail.has(seq);
        let tier = Tier::Offsets;
        is_far.then(|| TierLoad { file: file.id(), tier, range: file.range(tier), bytes: None })
    }

    /// Takes the result of [`plan_seek`](Self::plan_seek), and keeps only the few offsets that a scan would have noted.
    pub(crate) fn add_seek_points(&mut self, load: TierLoad) {
        let Some(segment) = self.segment_mut(load.file.segment) else { return };
        let file = segment.file.as_deref().filter(|file| file.id() == load.file);
        let Some((file, bytes)) = file.zip(load.bytes) else { return };
        let mut file = file.clone();
        file.set_tier(load.tier, Section::Memory(bytes));

        let events = &file.body.events;
        let strides = file.body.segment.bytes / STRIDE + 1;
        let step = usize::try_from(events.len() / strides).unwrap_or(usize::MAX).max(1);
        let numbers =
            (segment.first.get()..events.fingerprint(segment.first).end.get()).step_by(step).map(Seq::new);
        let points = &mut segment.index.points;
        points.extend(numbers.filter_map(|seq| Some((seq, events.offset(seq)?))));
        points.sort_unstable();
        points.dedup_by_key(|(seq, _)| *seq);
        segment.side.has_seek_points = true;
    }

    /// Lets a file that was just written replace the index of a sealed segment in memory.
    pub(crate) fn use_index_file(&mut self, file: IndexFile) {
        let Some(segment) = self.sealed_mut(file.id().segment) else { return };
        if segment.side.rebuilds < REBUILDS_MAX && file.body.describes_all_of(segment) {
            segment.set_file(file);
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
