//! Recovery of files with arbitrary bytes. Recovery must end without a panic and reach the same verdict as a
//! scan. After a successful opening, the next opening must find a sound journal.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use strandline_core::storage::{EventDraft, RecoveryError, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{Config, EventFraming, Framing, RecordFraming, SegmentId, Seq};

use crate::disk::{Disk, at, drain, open, scan_all, small};

/// A change to one file of a sound journal. Each `Index` selects a byte of the file.
#[derive(Clone, Debug)]
enum Corruption {
    /// Flips one bit of the byte. The number of the bit is 0 to 7.
    Flip(prop::sample::Index, u8),
    Truncate(prop::sample::Index),
    /// Overwrites this many bytes with zeros.
    Zero(prop::sample::Index, usize),
    Append(Vec<u8>),
    /// Copies this many bytes from the first position to the second.
    Repeat(prop::sample::Index, prop::sample::Index, usize),
    /// Removes this many bytes. Later bytes take their place.
    Remove(prop::sample::Index, usize),
    Overwrite(prop::sample::Index, Vec<u8>),
}

fn any_corruption() -> impl Strategy<Value = Corruption> {
    use Corruption::{Append, Flip, Overwrite, Remove, Repeat, Truncate, Zero};
    let place = any::<prop::sample::Index>;
    prop_oneof![
        (place(), 0u8..8).prop_map(|(at, bit)| Flip(at, bit)),
        place().prop_map(Truncate),
        (place(), 1usize..600).prop_map(|(at, len)| Zero(at, len)),
        prop::collection::vec(any::<u8>(), 1..100).prop_map(Append),
        (place(), place(), 1usize..200).prop_map(|(from, to, len)| Repeat(from, to, len)),
        (place(), 1usize..100).prop_map(|(at, len)| Remove(at, len)),
        (place(), prop::collection::vec(any::<u8>(), 1..60)).prop_map(|(at, bytes)| Overwrite(at, bytes)),
    ]
}

fn corrupt(file: &mut Vec<u8>, corruption: &Corruption) {
    if file.is_empty() {
        return;
    }
    let clip = |file: &[u8], at: usize, len: usize| at..file.len().min(at + len);
    match corruption {
        Corruption::Flip(at, bit) => {
            let at = at.index(file.len());
            file[at] ^= 1 << bit;
        }
        Corruption::Truncate(at) => file.truncate(at.index(file.len())),
        Corruption::Zero(at, len) => {
            let range = clip(file, at.index(file.len()), *len);
            file[range].fill(0);
        }
        Corruption::Append(bytes) => file.extend_from_slice(bytes),
        Corruption::Repeat(from, to, len) => {
            let bytes = file[clip(file, from.index(file.len()), *len)].to_vec();
            let range = clip(file, to.index(file.len()), bytes.len());
            file.splice(range, bytes);
        }
        Corruption::Remove(at, len) => {
            file.drain(clip(file, at.index(file.len()), *len));
        }
        Corruption::Overwrite(at, bytes) => {
            let range = clip(file, at.index(file.len()), bytes.len());
            file.splice(range, bytes.iter().copied());
        }
    }
}

/// Scans the files and opens them twice. Returns the verdict of the scan.
fn open_twice<F: Framing>(disk: &mut Disk, config: &Config) -> Verdict {
    let (view, report) = scan_all::<F>(disk);
    assert!(view.first() <= view.durable_end() && view.durable_end() <= view.written_end());
    let before = disk.files.clone();
    match open::<F>(disk, config.clone()) {
        Ok((journal, opened)) => {
            assert!(!matches!(report.verdict, Verdict::Refused(_)), "{report:?}");
            assert_eq!((&opened.verdict, opened.end), (&report.verdict, report.end));
            assert_eq!(journal.next_seq(), report.end);
            drop(journal);
            let (_, again) = open::<F>(disk, config.clone()).unwrap();
            assert_eq!((&again.verdict, again.end), (&Verdict::Sound, report.end));
        }
        Err(RecoveryError::Refused { refusal, .. }) => {
            assert_eq!(report.verdict, Verdict::Refused(refusal));
            assert_eq!(disk.files, before, "a refusal changes no file");
        }
        Err(other) => panic!("{other}"),
    }
    report.verdict
}

fn journal<F: Framing>(config: &Config, draft: F::Draft<'_>, commits: usize) -> Disk {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<F>(&mut disk, config.clone()).unwrap();
    for commit in 0..commits {
        for _ in 0..=commit % 3 {
            journal.append(at(1), draft).unwrap();
        }
        drain(&mut journal, &mut disk);
    }
    disk
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn scan_and_recovery_agree_on_corrupt_records(
        version in 1u8..=2, segment_bytes in 300u64..3_000, commits in 1usize..12,
        which: prop::sample::Index, kinds in prop::collection::vec(any_corruption(), 1..4),
    ) {
        let config = Config { segment_bytes, ..small(version) };
        let mut disk = journal::<RecordFraming>(&config, b"some payload", commits);
        let id = *disk.files.keys().nth(which.index(disk.files.len())).unwrap();
        kinds.iter().for_each(|kind| corrupt(disk.files.get_mut(&id).unwrap(), kind));
        let last = disk.files.last_key_value().is_some_and(|(last, _)| *last == id);
        let verdict = open_twice::<RecordFraming>(&mut disk, &config);
        if let (Verdict::TornTail(tail), false) = (&verdict, last) {
            prop_assert_eq!(tail.segment, *disk.files.last_key_value().unwrap().0, "only the last segment has a torn tail");
        }
    }

    #[test]
    fn scan_and_recovery_agree_on_corrupt_events(
        version in 1u8..=2, segment_bytes in 300u64..3_000, commits in 1usize..12,
        which: prop::sample::Index, kinds in prop::collection::vec(any_corruption(), 1..4),
    ) {
        let config = Config { segment_bytes, ..small(version) };
        let draft = EventDraft::new("type", "source", b"{\"n\":1}");
        let mut disk = journal::<EventFraming>(&config, draft, commits);
        let id = *disk.files.keys().nth(which.index(disk.files.len())).unwrap();
        kinds.iter().for_each(|kind| corrupt(disk.files.get_mut(&id).unwrap(), kind));
        open_twice::<EventFraming>(&mut disk, &config);
    }

    #[test]
    fn foreign_bytes_are_refused_or_truncated(
        files in prop::collection::btree_map(0u64..4, prop::collection::vec(any::<u8>(), 0..200), 1..4),
        magic: bool,
    ) {
        let mut disk = Disk::default();
        for (first, mut bytes) in files {
            if magic {
                bytes.splice(..bytes.len().min(6), *b"PRYJ\x01\0");
            }
            disk.files.insert(SegmentId(Seq::new(first)), bytes);
        }
        let as_records = open_twice::<RecordFraming>(&mut Disk { files: disk.files.clone(), ..Disk::default() }, &small(2));
        let as_events = open_twice::<EventFraming>(&mut disk, &small(2));
        prop_assert!(as_records != Verdict::Sound || as_events != Verdict::Sound || !magic);
        if let Verdict::TornTail(tail) = as_events {
            prop_assert!(matches!(tail.diagnosis, Diagnosis::UnfinishedCreate | Diagnosis::TornWrite | Diagnosis::Unproven));
        }
    }
}
