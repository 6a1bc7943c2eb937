//! Keeps verified events in memory, so that loading an entity again needs no system call for each of them.
//!
//! The index still decides which events a selection returns, and whether some are missing. The cache only supplies
//! their bytes. A written event never changes while its journal is open, so no entry can become outdated.
//!
//! Those system calls are more than half of a load. Mapping the files into memory would need unsafe code.

use alloc::vec::Vec;
use core::ops::Range;

use hashbrown::HashTable;

use super::large;
use crate::Seq;

/// Longer events are not cached, because the system call is only a small part of reading them.
const FRAME_BYTES_MAX: usize = 4096;
/// The memory that the table needs for each event, just after it has doubled.
const ENTRY_BYTES: usize = 40;
/// A full cache starts again when it has refused this many times its size.
const REFUSED_FACTOR: usize = 4;

/// Some written events of one open journal.
///
/// A full cache refuses new events instead of replacing old ones. So a miss costs almost nothing in a store that is
/// much larger than the cache. After many refusals, the cache empties itself, because other entities may be busy now.
#[derive(Debug, Default)]
pub struct EventCache {
    frames: Vec<u8>,
    table: HashTable<CachedEvent>,
    bytes_max: usize,
    refused_bytes: usize,
}

#[derive(Debug)]
struct CachedEvent {
    seq: Seq,
    /// Its place in `frames`.
    bytes: Range<u32>,
}

impl EventCache {
    /// Sets the limit, which is 0 at first. Empties the cache if it is larger.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        if self.bytes() > bytes_max {
            *self = Self::default();
        }
        self.bytes_max = bytes_max;
    }

    fn bytes(&self) -> usize {
        // An emptied table keeps its memory.
        let entries = self.table.len().max(self.table.capacity() / 2);
        self.frames.len() + entries * ENTRY_BYTES
    }

    pub(crate) fn get(&self, seq: Seq) -> Option<&[u8]> {
        let event = self.table.find(hash(seq), |event| event.seq == seq)?;
        self.frames.get(event.bytes.start as usize..event.bytes.end as usize)
    }

    /// Offers the verified frame of a written event.
    pub(crate) fn offer(&mut self, seq: Seq, frame: &[u8]) {
        if frame.len() > FRAME_BYTES_MAX {
            return;
        }
        let Some(bytes) = self.room_for(frame) else { return self.refuse(frame) };
        // Another reader may have missed the same event.
        if self.get(seq).is_some() {
            return;
        }

        large::reserve(&mut self.frames, frame.len());
        self.frames.shrink_to(self.bytes_max);
        self.frames.extend_from_slice(frame);
        self.table.insert_unique(hash(seq), CachedEvent { seq, bytes }, |event| hash(event.seq));
    }

    fn room_for(&self, frame: &[u8]) -> Option<Range<u32>> {
        if self.bytes() + frame.len() + ENTRY_BYTES > self.bytes_max {
            return None;
        }
        let start = u32::try_from(self.frames.len()).ok()?;
        let end = u32::try_from(self.frames.len() + frame.len()).ok()?;
        Some(start..end)
    }

    fn refuse(&mut self, frame: &[u8]) {
        self.refused_bytes = self.refused_bytes.saturating_add(frame.len());
        if self.refused_bytes / REFUSED_FACTOR >= self.bytes() {
            self.refused_bytes = 0;
            self.frames = Vec::new();
            // With a new table each time, the allocator would end up keeping one for each thread.
            self.table.clear();
        }
    }
}

/// The journal assigns the numbers, so this hash needs no key.
const fn hash(seq: Seq) -> u64 {
    let mixed = seq.get().wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed ^ (mixed >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME_BYTES: usize = 60;

    fn cache_of(events: usize) -> EventCache {
        let mut cache = EventCache::default();
        cache.set_bytes_max(events * (FRAME_BYTES + ENTRY_BYTES));
        cache
    }

    fn offer(cache: &mut EventCache, numbers: Range<u8>) {
        for number in numbers {
            cache.offer(Seq::new(number.into()), &[number; FRAME_BYTES]);
        }
    }

    fn contents(cache: &EventCache) -> Vec<u8> {
        let mut numbers = Vec::new();
        for number in 0..=u8::MAX {
            if let Some(frame) = cache.get(Seq::new(number.into())) {
                assert_eq!(frame, [number; FRAME_BYTES]);
                numbers.push(number);
            }
        }
        numbers
    }

    #[test]
    fn a_full_cache_keeps_its_events_until_it_has_refused_four_times_its_size() {
        let mut cache = cache_of(3);
        offer(&mut cache, 0..22);
        assert_eq!(contents(&cache), [0, 1, 2]);
        offer(&mut cache, 22..30);
        assert_eq!(contents(&cache), [23, 24, 25]);
    }

    #[test]
    fn an_event_that_is_offered_twice_takes_its_room_once() {
        let mut cache = cache_of(3);
        offer(&mut cache, 0..2);
        offer(&mut cache, 0..4);
        assert_eq!(contents(&cache), [0, 1, 2]);
    }

    #[test]
    fn a_limit_below_the_size_frees_the_memory() {
        let mut cache = cache_of(9);
        offer(&mut cache, 0..2);
        cache.set_bytes_max(200);
        assert_eq!(contents(&cache), [0, 1]);
        cache.set_bytes_max(199);
        assert_eq!(cache.frames.capacity(), 0);
        offer(&mut cache, 5..8);
        assert_eq!(contents(&cache), [5]);
    }

    #[test]
    fn long_events_are_not_cached() {
        let mut cache = cache_of(1_000);
        for len in [4096, 4097] {
            cache.offer(Seq::new(len as u64), &alloc::vec![7; len]);
        }
        assert!(cache.get(Seq::new(4096)).is_some());
        assert!(cache.get(Seq::new(4097)).is_none());
    }
}
