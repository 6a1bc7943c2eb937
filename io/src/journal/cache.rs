//! The memory of a journal that searches its index in files. The index comes first, and events get the rest.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock};

use bytes::Bytes;
use strandline_core::storage::side::{EventCache, IndexHome, SummaryRead, TierLoad};
use strandline_core::storage::{SelectionCursor, SelectionEnd};
use strandline_core::{EventFraming, ReadRequest};

use crate::journal::EventJournal;
use crate::journal::shared::Shared;
use crate::journal::side_files::{ask, load_tier};

/// The default of [`EventJournal::set_index_cache_bytes`].
const CACHE_BYTES: usize = 24 << 20;
/// One read of a summary stands for this many reads of the indexes that it covers. If it counted as one, a large cache
/// would be full only after about a hundred thousand loads.
const READS_OF_A_SUMMARY: u64 = 16;

/// The budget, and the cached events. The cached parts of the index are in the journal's view.
#[derive(Default)]
pub(crate) struct IndexMemory {
    bytes_max: AtomicUsize,
    index_reads: ReadCounter,
    event_reads: ReadCounter,
    /// The limit of `events`, which changes only under their lock.
    event_bytes_max: AtomicUsize,
    /// Only a change of the limit waits for this lock. A selection reads the file instead.
    events: RwLock<EventCache>,
}

impl IndexMemory {
    pub(crate) fn of(home: IndexHome) -> Option<Self> {
        (home != IndexHome::Memory).then(|| Self { bytes_max: CACHE_BYTES.into(), ..Self::default() })
    }

    /// Whether the whole index has fitted into the budget when that was last divided.
    fn has_room_for_index(&self) -> bool {
        self.event_bytes_max.load(Ordering::Relaxed) > 0
    }

    /// Returns the cache of events, unless it has no budget.
    fn events(&self) -> Option<&RwLock<EventCache>> {
        self.has_room_for_index().then_some(&self.events)
    }
}

/// Lets the cache grow only after many reads, so that a short program caches nothing.
#[derive(Default)]
struct ReadCounter(AtomicU64);

impl ReadCounter {
    /// Counts some reads, and returns whether it is time to plan the memory again.
    fn count(&self, reads: u64) -> bool {
        let earlier = self.0.fetch_add(reads, Ordering::Relaxed);
        earlier % TierLoad::AFTER_READS + reads >= TierLoad::AFTER_READS
    }
}

impl EventJournal {
    /// Sets how many bytes of its index files the journal may keep in memory. If the files are smaller, the rest
    /// holds events that are likely to be loaded again. The default is 24 MiB. A larger cache makes the loads of a large
    /// store faster.
    ///
    /// This has an effect only in a bus, or with [`Verify::Quick`](crate::Verify::Quick). Otherwise, the whole index is in
    /// memory, and loads read the files.
    pub fn set_index_cache_bytes(&self, bytes: usize) {
        let shared = self.shared();
        if let Some(memory) = &shared.index_memory {
            memory.bytes_max.store(bytes, Ordering::Relaxed);
            ask(&**shared, |core| core.plan_index_memory(bytes));
            shared.limit_cached_events(memory);
        }
    }
}

impl Shared<EventFraming> {
    /// Reads bytes of an index file. Now and then, it also loads more of the index into memory.
    pub(super) fn read_index_blocks(&self, request: ReadRequest) -> Bytes {
        let bytes = self.performer.read_index_blocks(request);
        if let Some(memory) = &self.index_memory {
            self.count_index_reads(memory, 1);
        }
        bytes
    }

    /// Reads bytes of a summary. Only a whole index in memory saves most of these reads, so they count only if it fits.
    pub(super) fn read_summary(&self, read: SummaryRead) -> Bytes {
        let bytes = self.performer.read_summary(read);
        if let Some(memory) = &self.index_memory
            && memory.has_room_for_index()
        {
            self.count_index_reads(memory, READS_OF_A_SUMMARY);
        }
        bytes
    }

    fn count_index_reads(&self, memory: &IndexMemory, reads: u64) {
        if !memory.index_reads.count(reads) {
            return;
        }
        self.limit_cached_events(memory);

        let bytes_max = memory.bytes_max.load(Ordering::Relaxed);
        let ReadCounter(reads) = &memory.index_reads;
        let next = ask(self, |core| core.plan_index_memory(bytes_max));
        if !next.is_some_and(|load| load.is_due_after(reads.load(Ordering::Relaxed))) {
            return;
        }
        reads.store(0, Ordering::Relaxed);
        if let Err(rebuild) = load_tier(self, bytes_max) {
            // Only a search that needs the bad blocks has to fail.
            _ = self.serve_index(rebuild);
        }
    }

    fn memory_for(&self, selection: &SelectionCursor) -> Option<&IndexMemory> {
        if selection.uses_cache() { self.index_memory.as_ref() } else { None }
    }

    /// Offers the cache to a selection that asks for a read. Returns whether that read is outdated now.
    pub(super) fn take_cached(&self, selection: &mut SelectionCursor, end: SelectionEnd) -> bool {
        let Some(events) = self.memory_for(selection).and_then(IndexMemory::events) else { return false };
        let Ok(cache) = events.try_read() else { return false };
        selection.take_cached(end, &cache)
    }

    /// Offers the cache the events that a selection has just read from a file.
    pub(super) fn offer_read(&self, selection: &mut SelectionCursor, end: SelectionEnd) {
        let Some(memory) = self.memory_for(selection) else { return };
        if memory.event_reads.count(1) {
            self.limit_cached_events(memory);
        }
        if let Some(events) = memory.events()
            && selection.has_missed(end)
            && let Ok(mut cache) = events.try_write()
        {
            selection.offer_read(end, &mut cache);
        }
    }

    /// Gives events the part of the budget that the index cannot need.
    fn limit_cached_events(&self, memory: &IndexMemory) {
        // A thread of the original process may have held the lock at the fork.
        if self.is_forked() {
            return;
        }
        let index_bytes = self.lock().view().index_file_bytes();
        let rest = memory.bytes_max.load(Ordering::Relaxed).saturating_sub(index_bytes);
        if rest != memory.event_bytes_max.load(Ordering::Relaxed) {
            let mut cache = memory.events.write().unwrap_or_else(PoisonError::into_inner);
            cache.set_bytes_max(rest);
            memory.event_bytes_max.store(rest, Ordering::Relaxed);
        }
    }
}
