//! All readers of the same files agree. A copy of a live directory opens with the first records of the
//! journal, or is refused.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use strandline::core::storage::{Refusal, Verdict};
use strandline::core::verdict::Diagnosis;
use strandline::core::{Config, RecordFraming};
use strandline::{Directory, JournalName, ReadUpTo, RecordJournal, ScanOptions, Seq, inspect};
use strandline_sim::disk::Survivors;
use strandline_testkit::wait_until;

use super::lab::{JOURNAL, Lab, config, file};

fn inspect_journal(path: &Path) -> strandline::maintenance::Inspection<RecordFraming> {
    inspect(path, &JournalName::parse(JOURNAL).unwrap(), ScanOptions::default()).unwrap()
}

#[test]
fn fault_168_a_copy_of_a_live_directory_opens_to_a_prefix_or_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let live = root.path().join("live");
    let directory = Directory::open(&live).unwrap();
    let settings = Config { segment_bytes: 20_000, preallocate_bytes: 4_096, ..Config::default() };
    let (journal, _) = RecordJournal::open_with(&directory, JOURNAL, settings).unwrap();
    std::thread::scope(|scope| {
        let writer = journal.clone();
        scope.spawn(move || {
            for n in 0..2_000u64 {
                writer.append(&n.to_le_bytes().repeat(20)).unwrap();
            }
        });
        for round in 0..=10 {
            wait_until("the writer has appended more", || journal.durable_end() >= Seq::new(round * 200));
            let copy = root.path().join(format!("copy-{round}"));
            fs::create_dir(&copy).unwrap();
            for entry in fs::read_dir(&live).unwrap() {
                let entry = entry.unwrap();
                // The writer may rename a file between the listing and the copy.
                let _ = fs::copy(entry.path(), copy.join(entry.file_name()));
            }
            let Ok(directory) = Directory::open(&copy) else { panic!("cannot open the copy") };
            match RecordJournal::open_with(&directory, JOURNAL, Config::default()) {
                Ok((copied, report)) => {
                    assert_prefix(copied.reader(Seq::ZERO, ReadUpTo::Durable), report.end);
                }
                Err(error) => assert!(round < 10, "the copy after the last append must open: {error}"),
            }
        }
    });
    journal.close().unwrap();
}

fn assert_prefix(mut reader: strandline::Reader<RecordFraming>, end: Seq) {
    let mut next = 0u64;
    while Seq::new(next) < end {
        let strandline::ReadStep::Records(batch) = reader.next_batch(None).unwrap() else {
            panic!("records are missing")
        };
        for record in batch.records() {
            assert_eq!(record.payload, next.to_le_bytes().repeat(20));
            next += 1;
        }
    }
}

#[test]
fn fault_170_inspect_and_open_return_the_same_verdict_after_a_trim() {
    let lab = Lab::new();
    let settings = Config { segment_bytes: 400, ..config() };
    let mut open = lab.open(settings.clone());
    for _ in 0..30 {
        open.commit(&[40]);
    }
    open.core.trim_to(Seq::new(17));
    open.drain();
    drop(open);
    for survivors in [Survivors::None, Survivors::All, Survivors::Random(3)] {
        let after = lab.power_loss(survivors);
        let seen = after.inspect().report;
        let opened = after.open(settings.clone()).report;
        assert_eq!((seen.first, seen.end, &seen.verdict), (opened.first, opened.end, &opened.verdict));
    }
    lab.flip(&lab.files().keys().next().unwrap().clone(), 60);
    lab.refusal(settings);
}

#[test]
fn fault_172_a_seek_and_a_scan_stop_at_the_same_broken_frame() {
    let lab = Lab::with_commits(config(), &[&[1_000; 300], &[10]]);
    let view = lab.inspect().view;
    let broken = 56 + 200 * 1_016;
    lab.flip(&file(0), broken + 500);
    assert_eq!(lab.corruption(), (Diagnosis::ProvenDurable, 0, broken as u64));
    assert_eq!(lab.seqs().len(), 200);
    // The index in `view` is older than the corruption. A reader that uses it must not skip the broken frame
    // either.
    for from in [0, 150, 200] {
        let mut cursor = strandline::core::Cursor::<RecordFraming>::new(Seq::new(from), ReadUpTo::Written);
        let mut error = None;
        for _ in 0..20 {
            let strandline::core::CursorStep::Read(read) = cursor.poll(&view) else { continue };
            let bytes = lab.bytes(&file(0));
            let start = usize::try_from(read.offset).unwrap();
            let piece = bytes::Bytes::copy_from_slice(&bytes[start..start + read.len]);
            if let Err(damaged) = cursor.handle_read(Ok(piece)) {
                error = Some(damaged.to_string());
                break;
            }
        }
        let error = error.expect("the reader reports the broken frame");
        assert!(error.contains(&format!("offset {broken}")), "{error}");
    }
}

/// A raw copy can contain an old block before a newer one. The newer block can contain a mark, which states
/// that earlier records were durable. If the old block lacks these records, the copy is refused.
#[test]
fn fault_173_an_inconsistent_raw_copy_is_refused_and_a_backup_is_sound() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    open.commit(&[3_000; 2]);
    let early = lab.bytes(&file(0));
    for _ in 0..4 {
        open.commit(&[3_000]);
    }
    let late = lab.bytes(&file(0));
    let mut copy = late.clone();
    copy[4_096..early.len()].copy_from_slice(&early[4_096..]);
    copy[early.len()..8_192].fill(0);
    let raw = Lab::new();
    raw.put(&file(0), &copy);
    let refusal = raw.refusal(config());
    assert!(matches!(refusal, Refusal::Corrupt { diagnosis: Diagnosis::ProvenDurable, .. }), "{refusal}");
    assert!(refusal.to_string().contains("raw copy"), "{refusal}");

    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path().join("live")).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, JOURNAL, Config::default()).unwrap();
    std::thread::scope(|scope| {
        let writer = journal.clone();
        scope.spawn(move || {
            for _ in 0..300 {
                writer.append(&[7; 3_000]).unwrap();
            }
        });
        for round in 0..5 {
            let destination = root.path().join(format!("backup-{round}"));
            journal.backup(&destination).unwrap();
            let report = inspect_journal(&destination).report;
            assert_eq!((&report.verdict, report.unproven()), (&Verdict::Sound, 0));
        }
    });
}

#[test]
fn readers_change_no_file() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, JOURNAL, Config::default()).unwrap();
    journal.append(b"x").unwrap();
    journal.close().unwrap();
    let snapshot = || -> BTreeMap<_, _> {
        let entries = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().path());
        entries.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    };
    let before = snapshot();
    assert_eq!(inspect_journal(root.path()).report.end, Seq::new(1));
    assert_eq!(snapshot(), before);
}
