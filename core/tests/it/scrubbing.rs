//! The steps of the scrubber.

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::storage::scrub::{ScrubStep, Scrubber};
use strandline_core::{Config, EventFraming, ReadError, SegmentId, Seq};

use crate::store::{EVENT_BYTES, Store, uncached};

type Scrub = Scrubber<EventFraming>;

const HOUR_MS: u64 = 3_600_000;

/// What the scrubber has done until it rests.
#[derive(Default)]
struct Pass {
    /// The first event of each segment that it has read.
    segments: Vec<u64>,
    bytes: u64,
    waited_ms: u64,
    /// All steps but the reads and the waits.
    steps: Vec<ScrubStep>,
}

/// Returns a store with one segment for each word.
fn store(events: &str) -> Store {
    Store::with(Config { segment_bytes: 1, ..uncached() }, events)
}

const fn segment(first: u64) -> SegmentId {
    SegmentId(Seq::new(first))
}

fn pass(scrubber: &mut Scrub, store: &Store) -> Pass {
    let mut pass = Pass::default();
    for _ in 0..1_000 {
        match scrubber.poll(store.view()) {
            ScrubStep::Wait(HOUR_MS) => {
                pass.segments.dedup();
                return pass;
            }
            ScrubStep::Wait(ms) => pass.waited_ms += ms,
            ScrubStep::Read(read) => {
                pass.segments.push(read.segment.0.get());
                pass.bytes += read.len as u64;
                scrubber.handle_read(Ok(&store.read(read)));
            }
            other => pass.steps.push(other),
        }
    }
    panic!("the pass does not end");
}

fn fresh() -> Scrub {
    Scrub::new(None, Scrub::STORE_BYTES)
}

fn places(pass: Pass) -> Vec<Vec<u8>> {
    let stored = |step| if let ScrubStep::Store(bytes) = step { Some(bytes) } else { None };
    pass.steps.into_iter().filter_map(stored).collect()
}

#[test]
fn a_pass_reads_each_segment_at_a_limited_rate_and_then_rests() {
    let store = store(&format!("a {} c", "b".repeat(20_000)));
    let mut scrubber = fresh();
    for _ in 0..2 {
        let pass = pass(&mut scrubber, &store);
        assert_eq!((pass.segments, pass.steps), (vec![1, 2, 20_002], vec![]));
        assert!(pass.bytes > 700_000);
        assert!(pass.bytes <= pass.waited_ms * 8 * 1_024, "{} bytes in {} ms", pass.bytes, pass.waited_ms);
    }
}

#[test]
fn each_corrupt_byte_is_reported_with_its_segment() {
    let mut store = store("a bb c");
    for offset in 0..store.disk.files[&segment(2)].len() {
        store.disk.files.get_mut(&segment(2)).unwrap()[offset] ^= 0x10;
        let steps = pass(&mut fresh(), &store).steps;
        let [ScrubStep::Corrupt(ReadError::Corrupt { segment: found, expected, .. })] = steps[..] else {
            panic!("byte {offset}: {steps:?}");
        };
        assert_eq!(found, segment(2));
        assert!((2..=3).contains(&expected.get()));
        store.disk.files.get_mut(&segment(2)).unwrap()[offset] ^= 0x10;
    }
}

#[test]
fn a_segment_that_is_shorter_than_a_mark_is_sound() {
    let store = Store::with(Config { version: 1, ..uncached() }, "a");
    let pass = pass(&mut fresh(), &store);
    assert_eq!((pass.bytes, pass.steps), (EVENT_BYTES as u64, vec![]));
}

#[test]
fn a_segment_from_another_copy_contradicts_the_index() {
    let mut ours = store("a bb c");
    ours.disk = store("a xb c").disk;
    assert_eq!(pass(&mut fresh(), &ours).steps, [ScrubStep::WrongIndex(segment(2), None)]);
}

#[test]
fn a_restart_continues_at_the_stored_place_and_then_begins_again() {
    let store = store("a b c d");
    let places = places(pass(&mut Scrub::new(None, 1), &store));
    assert_eq!(places.len(), 3);
    assert_eq!(places[1][..16], *b"SLSP\x01\0\0\0\x03\0\0\0\0\0\0\0");
    assert_eq!(places[1][16..], crc32c::crc32c(&places[1][..16]).to_le_bytes());

    let resumed = pass(&mut Scrub::new(Some(&places[1]), Scrub::STORE_BYTES), &store);
    assert_eq!((resumed.segments, resumed.steps), (vec![3, 4, 1, 2, 3, 4], vec![ScrubStep::Forget]));
    for at in 0..places[1].len() {
        let mut changed = places[1].clone();
        changed[at] ^= 1;
        assert_eq!(pass(&mut Scrub::new(Some(&changed), Scrub::STORE_BYTES), &store).segments, [1, 2, 3, 4]);
    }
}

#[test]
fn the_stored_place_stays_at_a_corrupt_segment() {
    let mut store = store("a b c d");
    *store.disk.files.get_mut(&segment(2)).unwrap().last_mut().unwrap() ^= 1;
    let pass = pass(&mut Scrub::new(None, 1), &store);
    assert_eq!(pass.segments, [1, 2, 3, 4]);
    assert!(matches!(pass.steps[..], [ScrubStep::Store(_), ScrubStep::Corrupt(_)]), "{:?}", pass.steps);
}

#[test]
fn a_failed_read_is_reported_unless_its_segment_was_trimmed() {
    for is_trimmed in [false, true] {
        let mut store = store("a b");
        let mut scrubber = fresh();
        assert!(matches!(scrubber.poll(store.view()), ScrubStep::Read(_)));
        scrubber.handle_read(Err(IoFailure::new(IoOperation::Read, IoCause::NotFound)));
        if is_trimmed {
            store.journal.trim_to(Seq::new(2));
            store.run();
        }
        let steps = pass(&mut scrubber, &store).steps;
        let is_reported = matches!(steps[..], [ScrubStep::Corrupt(ReadError::Failed { .. })]);
        assert!(if is_trimmed { steps.is_empty() } else { is_reported }, "{steps:?}");
    }
}
