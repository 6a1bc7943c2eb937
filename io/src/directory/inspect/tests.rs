//! Tests of inspections and backups.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use strandline_core::storage::{EventDraft, FramingKind, Refusal, ScanOptions, Verdict};
use strandline_core::{Config, EventFraming, Framing, JournalName, ReadUpTo, RecordFraming, Seq};

use crate::directory::inspect::{detect, detect_file, inspect_at_rest, inspect_on};
use crate::disk::{Disk, DiskLayer, Entry, StdDisk};
use crate::maintenance::{BackupError, Inspection, Target};
use crate::{Directory, EventJournal, InspectError, Journal, ReadStep, RecordJournal, inspect};

fn small() -> Config {
    Config {
        segment_bytes: 16 * 1024,
        preallocate_bytes: 4 * 1024,
        idle_mark_ms: u64::MAX,
        ..Config::default()
    }
}

fn name() -> JournalName {
    JournalName::parse("a").unwrap()
}

fn open(path: &Path) -> Journal<RecordFraming> {
    Journal::open_with(&Directory::open(path).unwrap(), "a", small()).unwrap().0
}

/// Creates a closed journal with 100 records in several segments.
fn closed_journal(path: &Path) {
    let journal = open(path);
    for n in 0..100u64 {
        journal.append(&[&n.to_le_bytes()[..], &[7; 300]].concat()).unwrap();
    }
    journal.close().unwrap();
}

fn look<F: Framing>(path: &Path) -> Inspection<F> {
    inspect(path, &name(), ScanOptions::default()).unwrap()
}

fn inspect_file<F: Framing>(path: &Path) -> Result<Inspection<F>, InspectError> {
    let disk = StdDisk::open(path.parent().unwrap()).unwrap();
    let name = path.file_name().unwrap().to_str().unwrap();
    inspect_on(Arc::new(disk), Target::File(name.into()), ScanOptions::default())
}

fn count(inspection: &Inspection<RecordFraming>, from: u64) -> u64 {
    let mut reader = inspection.reader(Seq::new(from), ReadUpTo::Written);
    let mut records = 0;
    loop {
        match reader.next_batch().unwrap() {
            ReadStep::Records(batch) => records += batch.records().count() as u64,
            ReadStep::Trimmed { .. } => {}
            ReadStep::Closed => return records,
            step => panic!("an offline reader returned {step:?}"),
        }
    }
}

fn files(path: &Path) -> Vec<(String, Vec<u8>)> {
    let mut files: Vec<_> = fs::read_dir(path)
        .unwrap()
        .map(|entry| {
            let entry = entry.unwrap();
            (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())
        })
        .collect();
    files.retain(|(name, _)| name != ".lock");
    files.sort();
    files
}

#[test]
fn a_closed_journal_is_sound_and_readable() {
    let root = tempfile::tempdir().unwrap();
    closed_journal(root.path());
    let before = files(root.path());
    let inspection = look::<RecordFraming>(root.path());
    assert_eq!(inspection.report.verdict, Verdict::Sound);
    assert_eq!((inspection.report.end, inspection.report.unproven()), (Seq::new(100), 0));
    assert_eq!((count(&inspection, 0), count(&inspection, 42), count(&inspection, 100)), (100, 58, 0));
    assert_eq!(files(root.path()), before, "an inspection changes no file");
    assert_eq!(detect(root.path(), &name()), Ok(Some(FramingKind::Record)));
}

#[test]
fn an_open_journal_can_be_inspected() {
    let root = tempfile::tempdir().unwrap();
    let journal = open(root.path());
    for _ in 0..100 {
        journal.append(&[7; 300]).unwrap();
        let inspection = look::<RecordFraming>(root.path());
        assert!(inspection.is_sound(), "{:?}", inspection.report.verdict);
        assert!(inspection.report.end >= journal.durable_end());
    }
    let inspection = look::<RecordFraming>(root.path());
    assert_eq!(
        (count(&inspection, 0), inspection.report.unproven()),
        (100, 1),
        "no mark proves yet that the last record is durable"
    );
}

#[test]
fn missing_and_corrupt_journals_are_distinguished() {
    let root = tempfile::tempdir().unwrap();
    let missing = inspect::<RecordFraming>(root.path(), &name(), ScanOptions::default()).err();
    assert_eq!(missing, Some(InspectError::NoJournal(name())));
    let nowhere = inspect::<RecordFraming>(root.path().join("none"), &name(), ScanOptions::default()).err();
    assert!(matches!(nowhere, Some(InspectError::Io { .. })), "{nowhere:?}");

    closed_journal(root.path());
    let first = root.path().join("a-00000000000000000000.seg");
    let mut bytes = fs::read(&first).unwrap();
    bytes[1_000] ^= 1;
    fs::write(&first, &bytes).unwrap();
    let inspection = look::<RecordFraming>(root.path());
    assert!(matches!(inspection.report.verdict, Verdict::Refused(_)), "{:?}", inspection.report.verdict);
    assert!(!inspection.is_sound());
    assert_eq!(
        count(&inspection, 0),
        inspection.report.end.get(),
        "records before the corruption are readable"
    );
    assert!(
        matches!(look::<EventFraming>(root.path()).report.verdict, Verdict::Refused(_)),
        "a scan for events refuses a journal of opaque records"
    );
}

#[test]
fn single_files_can_be_inspected() {
    let root = tempfile::tempdir().unwrap();
    closed_journal(root.path());
    let mut names: Vec<_> = files(root.path()).into_iter().map(|(name, _)| name).collect();
    names.retain(|name| name.ends_with(".seg"));
    let last = root.path().join(names.pop().unwrap());
    let inspection = inspect_file::<RecordFraming>(&last).unwrap();
    assert!(inspection.is_sound());
    assert_eq!(inspection.report.end, Seq::new(100));
    assert!(count(&inspection, 0) > 0);
    let error = detect_file(root.path()).err();
    assert!(matches!(error, Some(InspectError::NotAFile { .. })), "{error:?}");

    let (journal, _) =
        EventJournal::open_with(&Directory::open(root.path()).unwrap(), "events", small()).unwrap();
    let draft = EventDraft::new("created", "desk", b"{}");
    journal.append(draft).unwrap();
    journal.append(draft).unwrap();
    journal.close().unwrap();
    let bare = root.path().join("event-journal.bin");
    fs::copy(root.path().join("events-00000000000000000001.seg"), &bare).unwrap();
    assert_eq!(detect_file(&bare), Ok(Some(FramingKind::Event)));
    let inspection = inspect_file::<EventFraming>(&bare).unwrap();
    assert_eq!((inspection.is_sound(), inspection.report.end), (true, Seq::new(3)));
    let mut reader = inspection.reader(Seq::ZERO, ReadUpTo::Written);
    let Ok(ReadStep::Records(batch)) = reader.next_batch() else { panic!("no records in the file") };
    assert_eq!(batch.records().map(|event| event.event_type).collect::<Vec<_>>(), ["created", "created"]);
}

#[test]
fn a_backup_is_a_sound_journal_with_all_durable_records() {
    let root = tempfile::tempdir().unwrap();
    let journal = open(&root.path().join("live"));
    for n in 0..100u64 {
        journal.append(&[&n.to_le_bytes()[..], &[7; 300]].concat()).unwrap();
    }
    let copy = root.path().join("copy");
    let report = journal.backup(&copy).unwrap();
    journal.append(b"after the copy").unwrap();
    assert_eq!(report.end, Seq::new(100));
    let inspection = look::<RecordFraming>(&copy);
    assert_eq!(inspection.report.verdict, Verdict::Sound);
    assert_eq!((inspection.report.unproven(), count(&inspection, 0)), (0, 100));
    let segments = files(&copy).into_iter().filter(|(name, _)| name.ends_with(".seg"));
    assert_eq!(report.bytes, segments.map(|(_, bytes)| bytes.len() as u64).sum::<u64>());
    assert!((report.copied_bytes, report.removed) == (report.bytes, 0) && report.segments == 3, "{report:?}");
    let again = journal.backup(&copy).unwrap();
    assert_eq!((again.end, again.removed), (Seq::new(101), 0));
    assert!(again.copied_bytes < report.bytes / 3, "only the last segment has changed: {again:?}");
    let other = open(&root.path().join("other"));
    other.append(b"of another journal").unwrap();
    let mixed = other.backup(&copy);
    assert!(matches!(mixed, Err(BackupError::Occupied { .. })), "{mixed:?}");
    assert_eq!(count(&look::<RecordFraming>(&copy), 0), 101);
    let (reader, _) = RecordJournal::open_with(&Directory::open(&copy).unwrap(), "a", small()).unwrap();
    assert_eq!(reader.append(b"refused"), Err(strandline_core::storage::DraftError::Backup.into()));
    assert_eq!(reader.trim_to(Seq::new(50)), Err(crate::Poisoned::Backup));
    drop(reader);
    // Without this file, the copy opens for writing, as it did in earlier releases.
    fs::remove_file(copy.join("backup-source")).unwrap();
    let (copy, report) = RecordJournal::open_with(&Directory::open(&copy).unwrap(), "a", small()).unwrap();
    assert_eq!((report.verdict, copy.append(b"only in the copy")), (Verdict::Sound, Ok(Seq::new(101))));
    copy.close().unwrap();
    let diverged = journal.backup(root.path().join("copy"));
    assert!(
        matches!(diverged, Err(BackupError::Occupied { .. })),
        "the copy has its own record: {diverged:?}"
    );
}

#[test]
fn a_backup_of_a_corrupt_segment_fails_and_leaves_no_file() {
    let root = tempfile::tempdir().unwrap();
    let (live, copy) = (root.path().join("live"), root.path().join("copy"));
    let journal = open(&live);
    for _ in 0..100 {
        journal.append(&[7; 200]).unwrap();
    }
    // The directory may also contain a spare file.
    let segments: Vec<_> = files(&live).into_iter().filter(|(name, _)| name.ends_with(".seg")).collect();
    let corrupt = |name: &String, offset: usize, by: u8| {
        let mut bytes = fs::read(live.join(name)).unwrap();
        bytes[offset] ^= by;
        fs::write(live.join(name), bytes).unwrap();
    };
    let last = journal.view().segments().next_back().unwrap().durable_bytes();
    // Corrupt the first and the last segment, near the start and at the end.
    for (index, offset) in [(0, 4000), (0, 3), (segments.len() - 1, usize::try_from(last).unwrap() - 1)] {
        let (file, _) = &segments[index];
        corrupt(file, offset, 1);
        let failed = journal.backup(&copy).unwrap_err();
        let BackupError::Corrupt { segment, offset: at } = failed else { panic!("{failed}") };
        assert_eq!(name().segment_file(segment), *file);
        assert!(at <= offset as u64 && offset as u64 - at < 300, "{at} for {offset}");
        assert_eq!(files(&copy), []);
        corrupt(file, offset, 1);
    }
    assert_eq!(journal.backup(&copy).unwrap().end, Seq::new(100));
}

/// Without the lock, the shorter of two copies could replace segments of the longer one.
#[test]
fn two_backups_into_one_directory_do_not_mix() {
    let root = tempfile::tempdir().unwrap();
    let journal = open(&root.path().join("live"));
    journal.append(b"one").unwrap();
    let copy = root.path().join("copy");
    let held = Directory::open(&copy).unwrap();
    let locked = journal.backup(&copy);
    assert!(matches!(locked, Err(BackupError::Locked { .. })), "{locked:?}");
    drop(held);
    let successes = std::thread::scope(|scope| {
        let copies: Vec<_> = (0..8).map(|_| scope.spawn(|| journal.backup(&copy).is_ok())).collect();
        copies.into_iter().map(|copy| copy.join().unwrap()).filter(|done| *done).count()
    });
    assert!(successes >= 1);
    assert_eq!(count(&look::<RecordFraming>(&copy), 0), 1);
    let own = journal.backup(root.path().join("live"));
    assert!(matches!(own, Err(BackupError::Itself { .. })), "{own:?}");
}

#[test]
fn an_interrupted_backup_cannot_be_opened_until_it_is_repeated() {
    let root = tempfile::tempdir().unwrap();
    let (live, copy) = (root.path().join("live"), root.path().join("copy"));
    let journal = open(&live);
    journal.append_all([&[7; 300][..]; 300]).unwrap();
    journal.backup(&copy).unwrap();
    fs::write(copy.join("backup-incomplete"), b"").unwrap();
    let refused = inspect::<RecordFraming>(&copy, &name(), ScanOptions::default()).err().unwrap().to_string();
    assert!(refused.contains("incomplete") && refused.contains("strandline backup"), "{refused}");
    // Corrupt a segment of the copy. The next backup must notice this and copy the segment again.
    let (first, mut bytes) = files(&copy).into_iter().find(|(name, _)| name.starts_with("a-")).unwrap();
    bytes[6_000] ^= 1;
    fs::write(copy.join(&first), bytes).unwrap();
    let repaired = journal.backup(&copy).unwrap();
    assert!(repaired.copied_bytes < repaired.bytes, "{repaired:?}");
    assert_eq!(
        (look::<RecordFraming>(&copy).is_sound(), count(&look::<RecordFraming>(&copy), 0)),
        (true, 300)
    );
}

#[test]
#[cfg_attr(strandline_wine, ignore = "Wine creates no symbolic links")]
fn a_dangling_link_in_place_of_a_segment_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("live");
    open(&path).append(b"one").unwrap();
    crate::disk::test_disk::symlink("unmounted", path.join("a-00000000000000000001.seg")).unwrap();
    for _ in 0..2 {
        let verdict = look::<RecordFraming>(&path).report.verdict;
        assert!(matches!(verdict, Verdict::Refused(Refusal::Unreadable { .. })), "{verdict:?}");
        let opened = RecordJournal::open_with(&Directory::open(&path).unwrap(), "a", small());
        assert!(opened.is_err(), "the link was replaced with a new segment");
    }
}

/// Appends records, closes and reopens the journal, appends more records and reads all of them.
fn check_reopen<F: Framing>(version: u8, draft: F::Draft<'_>) {
    let root = tempfile::tempdir().unwrap();
    let config = || Config { version, ..small() };
    for end in [60, 120] {
        let directory = Directory::open(root.path()).unwrap();
        let (journal, report) = Journal::<F>::open_with(&directory, "a", config()).unwrap();
        assert_eq!(report.verdict, Verdict::Sound, "{} {version}", F::LABEL);
        while journal.durable_end() < Seq::new(end) {
            journal.append(draft).unwrap();
        }
        journal.close().unwrap();
    }
    let inspection = look::<F>(root.path());
    assert_eq!(
        (inspection.is_sound(), inspection.report.end),
        (true, Seq::new(120)),
        "{} {version}",
        F::LABEL
    );
    let mut reader = inspection.reader(Seq::ZERO, ReadUpTo::Written);
    let mut expected = F::FIRST_SEQ.get();
    while let ReadStep::Records(batch) = reader.next_batch().unwrap() {
        for record in batch.records() {
            assert_eq!(F::seq(record), Seq::new(expected), "{} {version}", F::LABEL);
            expected += 1;
        }
    }
    assert_eq!(expected, 120, "{} {version}", F::LABEL);
}

#[test]
fn every_framing_and_version_can_be_reopened() {
    let payload = [b' '; 400];
    let event = EventDraft::new("filled", "desk", &payload);
    for version in [1, 2] {
        check_reopen::<RecordFraming>(version, &payload);
        check_reopen::<EventFraming>(version, event);
    }
}

/// A disk whose listings show the last segment with a different length each time, as if a writer were active.
struct Busy {
    inner: StdDisk,
    listings: AtomicU32,
    /// The number of listings with a wrong length.
    busy_listings: u32,
}

impl DiskLayer for Busy {
    fn below(&self) -> &dyn Disk {
        &self.inner
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let n = self.listings.fetch_add(1, Ordering::Relaxed);
        let mut entries = self.inner.list()?;
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(last) =
            entries.iter_mut().rfind(|entry| entry.name.ends_with(".seg")).filter(|_| n < self.busy_listings)
        {
            last.len -= u64::from(600 - n * 50);
        }
        Ok(entries)
    }
}

#[test]
fn a_torn_tail_that_changes_between_scans_is_an_unfinished_commit() {
    let root = tempfile::tempdir().unwrap();
    closed_journal(root.path());
    let inspect_busy = |busy_listings| {
        let inner = StdDisk::open(root.path()).unwrap();
        let disk = Arc::new(Busy { inner, listings: AtomicU32::new(0), busy_listings });
        let target = Target::Journal(name());
        let inspection = inspect_on::<RecordFraming>(disk.clone(), target, ScanOptions::default()).unwrap();
        (
            inspection.report.verdict == Verdict::Sound,
            inspection.in_flight,
            disk.listings.load(Ordering::Relaxed),
        )
    };
    assert_eq!(inspect_busy(0), (true, false, 1));
    assert_eq!(inspect_busy(1), (true, false, 2), "the second scan finds a sound journal");
    assert_eq!(inspect_busy(u32::MAX), (false, true, 3), "three scans find three different ends");

    let names = files(root.path());
    let (last, bytes) = names.iter().rfind(|(name, _)| name.ends_with(".seg")).unwrap();
    fs::write(root.path().join(last), &bytes[..bytes.len() - 100]).unwrap();
    let inspection = look::<RecordFraming>(root.path());
    assert!(matches!(inspection.report.verdict, Verdict::TornTail(_)), "{:?}", inspection.report.verdict);
    assert!(!inspection.is_sound(), "two scans found the same torn tail");
}

#[test]
fn inspect_at_rest_gives_the_same_result_as_repeated_scans() {
    let root = tempfile::tempdir().unwrap();
    closed_journal(root.path());
    let last = files(root.path()).into_iter().rfind(|(name, _)| name.ends_with(".seg")).unwrap().0;
    let mut bytes = fs::read(root.path().join(&last)).unwrap();
    bytes.extend_from_slice(b"torn");
    fs::write(root.path().join(&last), bytes).unwrap();
    let repeated = look::<RecordFraming>(root.path());
    let disk = Arc::new(StdDisk::open(root.path()).unwrap());
    let rest =
        inspect_at_rest::<RecordFraming>(disk, Target::Journal(name()), ScanOptions::default()).unwrap();
    assert!(matches!(rest.report.verdict, Verdict::TornTail(_)), "{:?}", rest.report);
    assert_eq!((&rest.report, rest.in_flight), (&repeated.report, repeated.in_flight));
    assert_eq!(count(&rest, 0), 100);
}

#[test]
fn a_salvage_finds_a_journal_whose_only_segment_is_replaced_after_the_listing() {
    let disk = crate::disk::test_disk::TestDisk::new();
    let [old, new] = [0, 7].map(|first| disk.path().join(format!("a-{first:020}.seg")));
    fs::write(&old, "").unwrap();
    disk.before_next("open", move || fs::rename(old, new).unwrap());
    let salvage =
        crate::maintenance::JournalSalvage::new(Arc::new(disk), &JournalName::parse("a").unwrap()).unwrap();
    assert_eq!(salvage.files().iter().map(|file| file.first().get()).collect::<Vec<_>>(), [7]);
}
