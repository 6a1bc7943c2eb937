//! Counts the bytes that a repeated backup reads, and checks that it still notices every changed byte.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use strandline_core::storage::EventDraft;
use strandline_core::{Config, EventFraming, Framing as _};
use strandline_testkit::wait_until;

use crate::bus::{BusSettings, EventBus, Retention, SubscribeRequest};
use crate::directory::copy::alongside::Alongside;
use crate::directory::copy::backup::{CopyKind, CopyRequest};
use crate::directory::copy::destination::Destination;
use crate::disk::whole_file::read_whole;
use crate::disk::{DiskFile, DiskLayer, StdDisk};
use crate::maintenance::{BackupError, restore_directory};
use crate::{Directory, Disk, RecordJournal};

/// A bound for the reads of manifests, and of the first and last mark of each file.
const SMALL_READS: u64 = 4_096;

struct Counting(StdDisk, AtomicU64);

impl DiskLayer for Counting {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0
            .read_at(file, offset, buffer)
            .inspect(|read| _ = self.1.fetch_add(*read as u64, Ordering::Relaxed))
    }
}

/// A disk that changes a bit in the middle of each long write.
struct Flipping(StdDisk);

impl DiskLayer for Flipping {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let mut changed = data.to_vec();
        changed[data.len() / 2] ^= u8::from(data.len() > 10_000);
        self.0.write_at(file, offset, &changed)
    }
}

/// The bytes that a backup has read on each side, and written.
#[derive(Debug)]
struct Cost {
    original: u64,
    backup: u64,
    copied: u64,
}

struct Sides {
    live: PathBuf,
    copy: PathBuf,
    _root: tempfile::TempDir,
}

fn config() -> Config {
    Config { segment_bytes: 1 << 20, preallocate_bytes: 0, ..Config::default() }
}

fn segments(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let mut paths: Vec<_> = entries
        .filter(|entry| entry.file_name().to_str().unwrap().starts_with(prefix))
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|suffix| suffix == "seg"))
        .collect();
    paths.sort();
    paths
}

fn size(directory: &Path, prefix: &str) -> u64 {
    segments(directory, prefix).iter().map(|path| path.metadata().unwrap().len()).sum()
}

fn size_of_manifests(directory: &Path) -> u64 {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let manifests = paths.filter(|path| path.extension().is_some_and(|suffix| suffix == "manifest"));
    manifests.map(|path| path.metadata().unwrap().len()).sum()
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

impl Sides {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Self { live: root.path().join("live"), copy: root.path().join("copy"), _root: root }
    }

    /// A journal with `count` records of 50 kB, which reads often cut, and its backup.
    fn with_records(count: usize) -> Self {
        let sides = Self::new();
        sides.append(count);
        sides.backup().unwrap();
        sides
    }

    fn append(&self, count: usize) {
        let directory = Directory::open(&self.live).unwrap();
        let (journal, _) = RecordJournal::open_with(&directory, "a", config()).unwrap();
        for _ in 0..count {
            journal.append(&vec![7; 50_000]).unwrap();
        }
    }

    fn backup(&self) -> Result<Cost, BackupError> {
        let [from, to] = [&self.live, &self.copy]
            .map(|path| Arc::new(Counting(StdDisk::create(path).unwrap(), AtomicU64::new(0))));
        let outcome = CopyRequest::new(CopyKind::Backup)
            .run(&(from.clone() as Arc<dyn Disk>), &Destination::on(to.clone(), "live"))?;
        let [original, backup] = [from, to].map(|disk| disk.1.load(Ordering::Relaxed));
        let copied = outcome.journals.iter().map(|journal| journal.report.copied_bytes).sum();
        Ok(Cost { original, backup, copied })
    }

    /// Repeats the backup. Each side is read once, and then the bytes that are copied and `again`.
    #[track_caller]
    fn assert_read_once(&self, again: u64) -> Cost {
        let (original, backup) = (size(&self.live, ""), size(&self.copy, ""));
        let cost = self.backup().unwrap();
        println!("{original} bytes in the original, {backup} in the backup: {cost:?}");
        let more = cost.copied + again + SMALL_READS;
        // The erasure ids of the original are read before and after the attempt.
        let ids = 2 * size_of_manifests(&self.live);
        assert!((original..=original + more + ids).contains(&cost.original), "{cost:?} for {original}");
        assert!((backup..=backup + more).contains(&cost.backup), "{cost:?} for {backup}");
        cost
    }
}

#[test]
fn an_unchanged_journal_is_read_once_on_each_side() {
    for count in [10, 70] {
        assert_eq!(Sides::with_records(count).assert_read_once(0).copied, 0);
    }
}

#[test]
fn only_the_changed_segments_of_a_grown_journal_are_read_again() {
    for (count, segments) in [(1, 1), (30, 2)] {
        let sides = Sides::with_records(70);
        sides.append(count);
        // Reading back asks again for the record at the end of each read.
        let cost = sides.assert_read_once(segments * 4 * 50_000);
        assert!(cost.copied > 0 && cost.copied < segments << 20, "{cost:?}");
        assert_eq!(sides.assert_read_once(0).copied, 0);
    }
}

#[test]
fn the_events_of_a_bus_are_read_once_on_each_side() {
    let sides = Sides::new();
    let settings = BusSettings { events: config(), ..BusSettings::default() };
    let (bus, _) = EventBus::open_with(&Directory::open(&sides.live).unwrap(), settings).unwrap();
    let subscriber = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
    for _ in 0..70 {
        bus.publish(EventDraft::new("type", "source", &vec![7; 50_000])).unwrap();
    }
    drop(subscriber);
    bus.close().unwrap();
    sides.backup().unwrap();
    assert_eq!(sides.assert_read_once(size(&sides.live, "subscriptions")).copied, 0);
}

/// Returns offsets in the header, the first mark, the records and the last marks of a file.
fn places(path: &Path) -> [usize; 6] {
    let len = fs::read(path).unwrap().len();
    [5, 30, 270_000, len - 20_000, len - 70, len - 1]
}

#[test]
fn a_changed_bit_of_the_backup_is_repaired() {
    let sides = Sides::with_records(30);
    for path in segments(&sides.copy, "") {
        let sound = fs::read(&path).unwrap();
        for offset in places(&path) {
            flip(&path, offset);
            assert_eq!(sides.backup().unwrap().copied, sound.len() as u64, "{path:?} at {offset}");
            assert!(fs::read(&path).unwrap() == sound, "{path:?} at {offset}");
        }
        fs::write(&path, [&sound[..], &sound[sound.len() - 100..]].concat()).unwrap();
        sides.backup().unwrap();
        assert!(fs::read(&path).unwrap() == sound, "{path:?} stays too long");
    }
}

#[test]
fn a_changed_bit_of_the_original_is_refused_even_if_the_backup_has_it_too() {
    let sides = Sides::with_records(30);
    for (original, copy) in segments(&sides.live, "").iter().zip(segments(&sides.copy, "")) {
        for path in [original, &copy] {
            flip(path, 270_000);
            assert!(matches!(sides.backup(), Err(BackupError::Corrupt { .. })), "{path:?}");
        }
        flip(original, 270_000);
        flip(&copy, 270_000);
    }
}

#[test]
fn another_continuation_of_the_same_files_is_refused() {
    let sides = Sides::with_records(30);
    let other = Sides::new();
    fs::create_dir(&other.live).unwrap();
    for entry in fs::read_dir(&sides.live).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), other.live.join(entry.file_name())).unwrap();
    }
    let (journal, _) =
        RecordJournal::open_with(&Directory::open(&other.live).unwrap(), "a", config()).unwrap();
    journal.append(b"only in the other one").unwrap();
    drop(journal);
    Sides { copy: sides.copy.clone(), ..other }.backup().unwrap();
    sides.append(2);
    assert!(matches!(sides.backup(), Err(BackupError::Occupied { .. })));
}

#[test]
fn new_files_after_unchanged_ones_are_read_back() {
    let sides = Sides::with_records(30);
    sides.append(1);
    let from: Arc<dyn Disk> = Arc::new(StdDisk::open(&sides.live).unwrap());
    let to = Destination::on(Arc::new(Flipping(StdDisk::open(&sides.copy).unwrap())), "live");
    let failed = CopyRequest::new(CopyKind::Backup).run(&from, &to);
    assert!(matches!(failed, Err(BackupError::Unsound { .. })), "{failed:?}");
}

#[test]
fn bytes_that_change_between_two_scans_are_not_equal() {
    let sides = Sides::with_records(1);
    let [from, to] = [&sides.live, &sides.copy].map(|path| Arc::new(StdDisk::open(path).unwrap()));
    let (disk, name) = (Alongside::new(from, to), "a-00000000000000000000.seg");
    read_whole(&disk, name, 1_000).unwrap();
    assert_eq!(disk.equal_bytes(name), 1_000);
    flip(&sides.live.join(name), 600);
    read_whole(&disk, name, 1_000).unwrap();
    assert_eq!(disk.equal_bytes(name), 600);
}

/// A disk on which a writer adds a segment and trims the others, whenever the oldest one is opened.
struct Overtaking(StdDisk, RecordJournal);

impl DiskLayer for Overtaking {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn open(&self, name: &str, access: crate::Access) -> io::Result<DiskFile> {
        let oldest = segments(&self.0.location().unwrap(), "a").remove(0);
        if oldest.ends_with(name) {
            while oldest.exists() {
                self.1.trim_to(self.1.append(&[7; 3_000]).unwrap()).unwrap();
            }
        }
        self.0.open(name, access)
    }
}

#[test]
fn a_backup_that_the_trims_always_overtake_names_this_cause_and_changes_nothing() {
    let sides = Sides::with_records(1);
    let before = fs::read(&segments(&sides.copy, "a")[0]).unwrap();
    let config = Config { segment_bytes: 4_096, ..config() };
    let (journal, _) = RecordJournal::open_with(&Directory::open(&sides.live).unwrap(), "a", config).unwrap();
    let from: Arc<dyn Disk> = Arc::new(Overtaking(StdDisk::open(&sides.live).unwrap(), journal));
    let to = Destination::on(Arc::new(StdDisk::open(&sides.copy).unwrap()), "live");
    let failed = CopyRequest::new(CopyKind::Backup).run(&from, &to);
    assert!(matches!(failed, Err(BackupError::Overtaken { .. })), "{failed:?}");
    assert_eq!(
        Vec::from_iter(segments(&sides.copy, "a").iter().map(|path| fs::read(path).unwrap())),
        [before]
    );
}

/// A disk on which a bus replaces all its events during each read of an event segment's beginning.
struct Busy(StdDisk, EventBus);

impl DiskLayer for Busy {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read_at(file, offset, buffer)?;
        if offset == 0 && buffer[..read].starts_with(&EventFraming::MAGIC) {
            let listed = segments(&self.0.location().unwrap(), "event");
            let end = self.1.events().durable_end();
            for _ in 0..4 {
                self.1.publish(EventDraft::new("type", "source", &vec![7; 70_000])).unwrap();
            }
            self.1.events().trim_to(end).unwrap();
            wait_until("the segments are removed", || listed.iter().all(|path| !path.exists()));
        }
        Ok(read)
    }
}

#[test]
fn a_backup_finishes_although_all_segments_are_trimmed_during_each_read() {
    let sides = Sides::new();
    // This limit gives each event its own segment, and drops nothing.
    let settings = BusSettings::with_retention(Retention {
        bytes_max: 2 << 20,
        compact_above: 2 << 20,
        age_ms_max: None,
    });
    let (bus, _) = EventBus::open_with(&Directory::open(&sides.live).unwrap(), settings).unwrap();
    drop(bus.subscribe(SubscribeRequest::durable("a")).unwrap());
    bus.publish(EventDraft::new("type", "source", &vec![7; 70_000])).unwrap();
    let from: Arc<dyn Disk> = Arc::new(Busy(StdDisk::open(&sides.live).unwrap(), bus.clone()));
    // The second backup updates the first.
    for _ in 0..2 {
        let published = bus.events().durable_end();
        let to = Destination::on(Arc::new(StdDisk::create(&sides.copy).unwrap()), "live");
        let outcome = CopyRequest::new(CopyKind::Backup).run(&from, &to).unwrap();
        assert_eq!(outcome.faults, []);
        let restored = Sides::new();
        restore_directory(&sides.copy, &restored.live, None).unwrap();
        let copy = EventBus::open(&restored.live).unwrap();
        assert!(copy.events().durable_end() >= published);
        assert!(copy.events().durable_end() <= bus.events().first(), "the original has trimmed all of them");
        assert_eq!(copy.events().events(..).map(Result::unwrap).count(), 4);
    }
}
