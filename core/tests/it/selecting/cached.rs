//! Selections that share a cache of events.

use strandline_core::storage::SelectionEnd::{self, Newest, Oldest};
use strandline_core::storage::side::EventCache;
use strandline_core::storage::{Filter, SelectionStep};
use strandline_core::{EventFraming, Framing as _, ReadError, Seq};

use super::{EVENT_BYTES, World, indexed};

fn cache() -> EventCache {
    let mut cache = EventCache::default();
    cache.set_bytes_max(1 << 20);
    cache
}

/// Selects the events 1 to `last`. Returns the number of events in each read.
fn reads(
    world: &World,
    cache: &mut EventCache,
    last: u64,
    end: SelectionEnd,
) -> Result<Vec<usize>, ReadError> {
    let mut cursor = world.source("a");
    cursor.before(Seq::new(last + 1));
    let mut expected = 1..=last;
    let mut reads = Vec::new();
    for _ in 0..1_000 {
        match cursor.poll(end) {
            SelectionStep::Event(frame) => {
                let next = if end == Oldest { expected.next() } else { expected.next_back() };
                assert_eq!(EventFraming::decode(&frame).map(|event| event.seq.get()), next);
            }
            SelectionStep::Plan => cursor.plan(end, world.journal.view())?,
            SelectionStep::Read(request) => {
                if !cursor.take_cached(end, cache) {
                    reads.push(request.len / EVENT_BYTES);
                    cursor.handle_read(end, world.read(request));
                    cursor.offer_read(end, cache);
                }
            }
            SelectionStep::Index(_) => panic!("the index is in memory"),
            SelectionStep::End => {
                assert_eq!(expected.next(), None);
                return Ok(reads);
            }
        }
    }
    panic!("the selection makes no progress");
}

#[test]
fn a_selection_reads_only_the_events_that_the_cache_lacks() {
    let world = indexed(80);
    let mut cache = cache();
    assert_eq!(reads(&world, &mut cache, 7, Oldest), Ok(vec![1, 2, 4]));
    assert_eq!(reads(&world, &mut cache, 9, Oldest), Ok(vec![2]));
    assert_eq!(reads(&world, &mut cache, 9, Newest), Ok(vec![]));
}

#[test]
fn a_read_of_more_than_sixteen_events_bypasses_the_cache() {
    let world = indexed(80);
    for (last, second_reads) in [(32, vec![]), (33, vec![17])] {
        let mut cache = cache();
        reads(&world, &mut cache, last, Oldest).unwrap();
        assert_eq!(reads(&world, &mut cache, last, Oldest), Ok(second_reads));
    }
}

#[test]
fn a_corrupt_event_never_enters_the_cache() {
    let mut world = indexed(7);
    let place = world.journal.view().last_match(&Filter::all(), Seq::ZERO, Seq::new(6)).unwrap();
    let file = world.disk.files.get_mut(&place.segment).unwrap();
    file[usize::try_from(place.offset).unwrap() + EVENT_BYTES - 1] ^= 1;

    let mut cache = cache();
    for end in [Oldest, Oldest, Newest] {
        let error = reads(&world, &mut cache, 7, end).unwrap_err();
        assert!(matches!(error, ReadError::Corrupt { expected, .. } if expected == place.seq), "{error}");
    }
}

/// Loads one event, and offers it to the cache after a miss. Returns whether the cache had it.
fn load(world: &World, cache: &mut EventCache, seq: u64) -> bool {
    let mut cursor = world.source("a");
    cursor.after(Seq::new(seq - 1));
    cursor.before(Seq::new(seq + 1));
    cursor.plan(Oldest, world.journal.view()).unwrap();
    let SelectionStep::Read(request) = cursor.poll(Oldest) else { panic!("no read") };
    let is_cached = cursor.take_cached(Oldest, cache);
    if cursor.has_missed(Oldest) {
        cursor.handle_read(Oldest, world.read(request));
        cursor.offer_read(Oldest, cache);
    }
    is_cached
}

#[test]
fn the_table_of_an_emptied_cache_still_counts_towards_the_limit() {
    for (short_events, long_bytes, fits) in [(0, 3_500, true), (40, 3_500, false), (40, 2_000, true)] {
        let mut world = indexed(40);
        world.append(&[(0, 0)], long_bytes, false);
        let mut cache = EventCache::default();
        cache.set_bytes_max(4_000);
        for seq in 1..=short_events {
            load(&world, &mut cache, seq);
        }
        // This many refusals empty the cache.
        for _ in 0..10 {
            load(&world, &mut cache, 41);
        }
        assert_eq!(load(&world, &mut cache, 41), fits, "{long_bytes} bytes after {short_events} events");
    }
}

#[test]
fn a_selection_uses_the_cache_until_its_caller_bypasses_it() {
    let mut cursor = indexed(1).source("a");
    assert!(cursor.uses_cache());
    cursor.bypass_cache();
    assert!(!cursor.uses_cache());
}
