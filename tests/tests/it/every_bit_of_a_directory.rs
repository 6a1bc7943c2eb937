//! Flips every bit of a directory with several segments, one at a time. Every flipped bit must be detected.
//!
//! It takes minutes to test all bits of a directory of 64 KiB. So the ordinary tests flip every bit of a
//! small directory, but only some bits of the large directory. `tests/deep/run.sh bits` flips one in each byte.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;

use strandline::Performer;
use strandline::core::storage::{EventDraft, FramingKind};
use strandline::core::{
    Completion, Config, EventFraming, FileKind, Framing, JournalName, Listing, Output, RecordFraming,
    Timestamp,
};
use strandline::disk::recover;
use strandline_sim::disk::SimDisk;
use strandline_tests::fuzzing::{CheckSettings, Owned, check_agreement};

/// The segments of a sound journal, and its records.
struct Whole {
    kind: FramingKind,
    files: BTreeMap<u64, Vec<u8>>,
    records: Vec<Owned>,
    /// The end of the records that are proven to be durable, by a later segment or by a mark. A mark is a
    /// frame that states which records were durable when it was written.
    proven_end: u64,
    /// The offset in the last segment after which nothing is proven. The mark that states `proven_end` starts
    /// there.
    window: usize,
    /// The number of records after each append. A journal must not end anywhere else.
    ends: Vec<usize>,
}

/// The number of flips with each result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Verdicts {
    flips: usize,
    refused: usize,
    /// Only bytes after the last record were removed.
    cut_without_loss: usize,
    /// Records that no mark proves were removed, and the report mentions it.
    cut_with_loss: usize,
}

/// Creates a directory of at least `bytes` bytes. The journal is then closed, or left as a killed process
/// would leave it. With `atomic`, each commit is an atomic batch, so the journal changes to version 3.
fn directory<F: Framing>(
    kind: FramingKind,
    (bytes, segment_bytes): (usize, u64),
    draft: impl for<'a> Fn(&'a Vec<u8>) -> F::Draft<'a>,
    closes: bool,
    atomic: bool,
) -> Whole {
    let disk = SimDisk::new(512);
    let name = JournalName::parse("bits").unwrap();
    let performer = Performer::new(Arc::new(disk.clone()), name);
    let now = Timestamp::from_millis(1_000);
    let config = Config { segment_bytes, preallocate_bytes: 0, ..Config::new(42, now) };
    let (mut journal, _) = recover::<F>(&performer, config, Listing::Segments(vec![])).unwrap();
    let drain = |journal: &mut strandline::core::Journal<F>| {
        while let Some(output) = journal.poll_output() {
            if let Output::Effect { id, effect } = output {
                let result = performer.perform(&effect);
                journal.handle_completion(Completion { id, result });
            }
        }
    };
    let (mut filled, mut n, mut ends) = (0, 0u8, vec![0]);
    while filled < bytes {
        // Commits of one to three records of up to 240 bytes. Those of batches are shorter.
        let mut payloads = Vec::new();
        for _ in 0..=if atomic { (ends.len() - 1).min(2) } else { usize::from(n % 3) } {
            payloads.push(vec![n | 1; usize::from(n.wrapping_mul(67)) % if atomic { 23 } else { 241 }]);
            n = n.wrapping_add(1);
        }
        for batch in payloads.chunks(if atomic { 3 } else { 1 }) {
            journal.append_atomic(now, batch.iter().map(&draft)).unwrap();
            ends.push(ends[ends.len() - 1] + batch.len());
        }
        drain(&mut journal);
        filled = files_on(&disk).values().map(Vec::len).sum();
    }
    if closes {
        journal.close();
        drain(&mut journal);
    }
    Whole::of(kind, files_on(&disk), ends)
}

fn records(size: (usize, u64), closes: bool) -> Whole {
    directory::<RecordFraming>(FramingKind::Record, size, |payload| payload, closes, false)
}

fn events(size: (usize, u64), closes: bool) -> Whole {
    directory::<EventFraming>(FramingKind::Event, size, |payload| event(payload), closes, false)
}

fn batches(closes: bool) -> [Whole; 2] {
    [
        directory::<RecordFraming>(FramingKind::Record, (600, 300), |payload| payload, closes, true),
        directory::<EventFraming>(FramingKind::Event, (900, 520), |payload| event(payload), closes, true),
    ]
}

fn event(payload: &[u8]) -> EventDraft<'_> {
    EventDraft { domain: 3, ..EventDraft::new("tick", "/a", payload) }
}

fn files_on(disk: &SimDisk) -> BTreeMap<u64, Vec<u8>> {
    let mut files = BTreeMap::new();
    for (name, bytes) in disk.state().files() {
        if let FileKind::Segment { segment, .. } = FileKind::of(name) {
            files.insert(segment.0.get(), bytes.to_vec());
        }
    }
    files
}

impl Whole {
    fn of(kind: FramingKind, files: BTreeMap<u64, Vec<u8>>, ends: Vec<usize>) -> Self {
        let found = check_agreement(kind, &files, CheckSettings::default());
        assert!(!found.refused && found.diagnosis.is_none(), "{found:?}");
        assert!(files.len() >= 3, "the directory needs at least three segments");
        let (last, bytes) = files.last_key_value().unwrap();
        let window = match kind {
            FramingKind::Record => window_of::<RecordFraming>(bytes, found.proven_end),
            FramingKind::Event => window_of::<EventFraming>(bytes, found.proven_end),
        };
        assert!(found.end > *last, "the last segment must contain a record");
        Self { kind, records: found.records, proven_end: found.proven_end, window, files, ends }
    }

    fn bits(&self) -> usize {
        self.files.values().map(|bytes| bytes.len() * 8).sum()
    }

    /// Flips these bits, one at a time.
    fn flip(&self, bits: impl Iterator<Item = usize> + Clone + Send) -> Verdicts {
        let workers = thread::available_parallelism().map_or(2, usize::from);
        thread::scope(|scope| {
            let workers: Vec<_> = (0..workers)
                .map(|worker| {
                    let bits = bits.clone().skip(worker).step_by(workers);
                    scope.spawn(move || {
                        bits.fold(Verdicts::default(), |sum, bit| sum.plus(self.flip_one(bit)))
                    })
                })
                .collect();
            workers.into_iter().fold(Verdicts::default(), |sum, worker| sum.plus(worker.join().unwrap()))
        })
    }

    /// Flips one bit, reads the journal in every way, and compares the result with the promises of the
    /// format.
    fn flip_one(&self, bit: usize) -> Verdicts {
        let (file, at) = self.place(bit);
        let mut files = self.files.clone();
        files.get_mut(&file).unwrap()[at] ^= 1 << (bit % 8);
        let found = check_agreement(self.kind, &files, CheckSettings::default());
        let what = format!("bit {} of byte {at} of segment {file}", bit % 8);
        // Marks state where a trimmed journal starts, so a corrupt mark can bring back trimmed records. But
        // this journal was never trimmed.
        assert_eq!(found.records, self.records[..found.records.len()], "{what}: the records changed");
        assert!(self.ends.contains(&found.records.len()), "{what}: the journal ends inside a batch");
        assert!(found.refused || found.diagnosis.is_some(), "{what} was not detected");
        let in_window = Some(&file) == self.files.keys().last() && at >= self.window;
        assert_eq!(found.refused, !in_window, "{what}: {:?}", found.diagnosis);
        let kept = found.records.len() as u64 + self.records.first().map_or(0, |record| record.seq);
        assert!(
            found.refused || kept >= self.proven_end,
            "{what}: the journal ends at {kept}, but all records before {} are proven",
            self.proven_end
        );
        let whole = found.records.len() == self.records.len();
        Verdicts {
            flips: 1,
            refused: usize::from(found.refused),
            cut_without_loss: usize::from(!found.refused && whole),
            cut_with_loss: usize::from(!found.refused && !whole),
        }
    }

    fn place(&self, bit: usize) -> (u64, usize) {
        let mut at = bit / 8;
        for (first, bytes) in &self.files {
            match at.checked_sub(bytes.len()) {
                Some(rest) => at = rest,
                None => return (*first, at),
            }
        }
        panic!("there is no bit {bit}")
    }
}

impl Verdicts {
    fn plus(self, other: Self) -> Self {
        Self {
            flips: self.flips + other.flips,
            refused: self.refused + other.refused,
            cut_without_loss: self.cut_without_loss + other.cut_without_loss,
            cut_with_loss: self.cut_with_loss + other.cut_with_loss,
        }
    }
}

/// Returns the offset of the first mark that states `end`. The mark at the start of the file does not count,
/// because a file without it is refused.
fn window_of<F: Framing>(bytes: &[u8], end: u64) -> usize {
    let head = F::HEADER_LEN + F::MARK_LEN;
    let windows = bytes.windows(F::MARK_LEN).enumerate();
    let mut marks = windows.filter_map(|(at, window)| F::parse_mark(window).map(|mark| (at, mark)));
    let (at, _) =
        marks.find(|(at, mark)| mark.offset == *at as u64 && mark.durable_end.get() == end).unwrap();
    at.max(head)
}

/// The minimum size of a directory and the size of its segments, in bytes.
const SMALL: (usize, u64) = (1_200, 400);
/// The same sizes for the large directory.
const LARGE: (usize, u64) = (64 * 1_024, 12 * 1_024);

/// A closed journal ends with a mark that proves its last record. If a flipped bit destroys this mark, no
/// record is lost.
#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_flipped_bit_in_a_closed_directory_loses_no_record() {
    for whole in [records(SMALL, true), events(SMALL, true)] {
        let verdicts = whole.flip(0..whole.bits());
        let window = (whole.files.last_key_value().unwrap().1.len() - whole.window) * 8;
        assert_eq!((verdicts.flips, verdicts.cut_without_loss), (whole.bits(), window), "{verdicts:?}");
        assert_eq!(verdicts.cut_with_loss, 0, "{verdicts:?}");
    }
}

/// After a kill, there might be no mark yet that proves the last commit. A flipped bit can then remove its
/// records.
#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_flipped_bit_after_a_kill_loses_only_unproven_records() {
    for whole in [records(SMALL, false), events(SMALL, false)] {
        let verdicts = whole.flip(0..whole.bits());
        assert_eq!(verdicts.flips, whole.bits());
        assert!(verdicts.cut_with_loss > 0 && verdicts.refused > verdicts.cut_with_loss, "{verdicts:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_flipped_bit_never_leaves_part_of_an_atomic_batch() {
    for closes in [true, false] {
        for whole in batches(closes) {
            let versions: Vec<_> = whole.files.values().map(|bytes| bytes[4]).collect();
            assert_eq!(versions[..3], [2, 3, 3]);
            let verdicts = whole.flip(0..whole.bits());
            assert_eq!((verdicts.flips, verdicts.cut_with_loss == 0), (whole.bits(), closes), "{verdicts:?}");
        }
    }
}

#[test]
fn sampled_flips_in_64_kib_are_detected() {
    for whole in [records(LARGE, true), events(LARGE, false)] {
        // The step is a prime number, so that the sample contains every bit of a byte and every field.
        let verdicts = whole.flip((0..whole.bits()).step_by(1_013));
        assert!(verdicts.flips > 500 && verdicts.refused > 500, "{verdicts:?}");
    }
}

#[test]
#[ignore = "takes minutes: tests/deep/run.sh bits"]
fn every_byte_of_64_kib() {
    for whole in [records(LARGE, true), events(LARGE, false)] {
        // The tests of small directories flip all bits. Here, the bits of neighbouring bytes take turns.
        let verdicts = whole.flip((0..whole.bits() / 8).map(|byte| 8 * byte + byte % 8));
        assert_eq!(verdicts.flips, whole.bits() / 8);
        println!("{}, {} segments: {verdicts:?}", whole.kind.label(), whole.files.len());
    }
}
