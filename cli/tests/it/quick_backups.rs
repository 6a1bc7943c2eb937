//! `backup --verify quick`: the bytes that it reads, and the faults that it still finds.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use strandline::bus::{BusSettings, EventBus, SubscribeRequest};
use strandline::disk::{DiskFile, DiskLayer};
use strandline::session::{Session, SessionSettings};
use strandline::tools::{CopyKind, CopyRequest};
use strandline::{Config, Directory, Disk, EventDraft, EventJournal, RecordJournal, Seq};
use strandline_core::base::Verify;

use crate::echo::Echo;
use crate::program::{Place, Ran};

static PAYLOAD: [u8; 10_000] = [b'7'; 10_000];
/// An offset that is far from both ends of a segment.
const MIDDLE: usize = 300_000;

struct Counting {
    disk: Arc<dyn Disk>,
    bytes: Arc<AtomicU64>,
}

impl DiskLayer for Counting {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.disk.read_at(file, offset, buffer)?;
        self.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

fn config() -> Config {
    Config { segment_bytes: 1 << 20, preallocate_bytes: 0, ..Config::default() }
}

fn append(directory: &Directory, name: &str, config: Config, count: usize) -> EventJournal {
    let (journal, _) = EventJournal::open_with(directory, name, config).unwrap();
    for _ in 0..count {
        journal.append_atomic(&[EventDraft::new("t", "/s", &PAYLOAD[..5_000]); 2]).unwrap();
    }
    journal
}

fn files(place: &Place, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(&place.journal).unwrap().map(|entry| entry.unwrap().path());
    let mut paths = Vec::from_iter(all.filter(|path| path.extension().is_some_and(|it| it == extension)));
    paths.sort();
    paths
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

struct Sides {
    live: Place,
    copy: Place,
}

impl Sides {
    /// A journal of six segments, and a backup that ends inside the fourth.
    fn grown() -> Self {
        let sides = Self { live: Place::new(), copy: Place::new() };
        append(&sides.open(), "event-journal", config(), 370);
        sides.backup("quick").succeeds();
        append(&sides.open(), "event-journal", config(), 210);
        assert_eq!(files(&sides.live, "seg").len(), 6);
        sides
    }

    fn open(&self) -> Directory {
        Directory::open(&self.live.journal).unwrap()
    }

    fn backup(&self, verify: &str) -> Ran {
        self.live.run("backup", &["--to", self.copy.journal.to_str().unwrap(), "--verify", verify])
    }

    /// Returns the number of bytes that a quick update has read on both sides.
    fn count_update(&self) -> u64 {
        let bytes = Arc::new(AtomicU64::new(0));
        let layer = |disk| Arc::new(Counting { disk, bytes: Arc::clone(&bytes) }) as Arc<dyn Disk>;
        let mut request = CopyRequest::new(CopyKind::Backup);
        request.verify = Verify::Quick;
        let outcome = request.run_between(&self.live.journal, &self.copy.journal, &layer).unwrap();
        assert!(outcome.faults.is_empty() && outcome.notes.is_empty(), "{outcome:?}");
        bytes.load(Ordering::Relaxed)
    }

    /// Checks the cost of an update, and that a full update finds nothing more to copy.
    fn assert_cheap_update(&self) {
        let earlier = self.copy.files();
        let mut limit = 0;
        for (name, bytes) in self.live.files() {
            if Path::new(&name).extension().is_some_and(|it| it == "seg" || it == "old") {
                // The newest segment differs too, because its copy ends with another mark.
                limit += if earlier.get(&name) == Some(&bytes) { 100_000 } else { 5 * bytes.len() as u64 };
            }
        }
        let read = self.count_update();
        println!("read {read} of {limit}");
        assert!(read <= limit, "read {read} bytes, more than {limit}");
        for line in self.backup("all").succeeds().json() {
            assert_eq!(line["copied_bytes"], 0, "{line}");
        }
    }
}

/// Updates a backup after `write` has added nothing, one record, and a segment.
fn assert_cheap_updates(write: impl Fn(&Directory, usize)) -> Sides {
    let sides = Sides { live: Place::new(), copy: Place::new() };
    write(&sides.open(), 700);
    sides.backup("quick").succeeds();
    for count in [0, 1, 100] {
        write(&sides.open(), count);
        sides.assert_cheap_update();
    }
    sides
}

#[test]
fn an_update_of_a_journal_reads_little_even_if_the_backup_has_lost_a_file() {
    let sides = assert_cheap_updates(|directory, count| drop(append(directory, "a", config(), count)));
    fs::remove_file(&files(&sides.copy, "seg")[1]).unwrap();
    sides.assert_cheap_update();
}

#[test]
fn an_update_of_several_journals_reads_little_with_and_without_side_files() {
    let sides = assert_cheap_updates(|directory, count| {
        for name in ["a", "b"] {
            let indexed = Config { index_events: true, verify: Verify::Quick, ..config() };
            append(directory, name, indexed, count).close().unwrap();
        }
        let (opaque, _) = RecordJournal::open_with(directory, "c", config()).unwrap();
        for _ in 0..count {
            opaque.append(&PAYLOAD).unwrap();
        }
    });
    let side_files = files(&sides.live, "index");
    assert!(!side_files.is_empty());
    for path in side_files {
        fs::remove_file(path).unwrap();
    }
    sides.assert_cheap_update();
}

#[test]
fn an_update_of_several_journals_with_small_commits_reads_little() {
    assert_cheap_updates(|directory, count| {
        for name in ["a", "b"] {
            let journal = append(directory, name, config(), count);
            for _ in 0..count.min(200) {
                journal.append(EventDraft::new("t", "/s", b"1")).unwrap();
            }
        }
    });
}

#[test]
fn an_update_of_a_bus_reads_little() {
    assert_cheap_updates(|directory, count| {
        let settings = BusSettings { events: config(), ..BusSettings::default() };
        let (bus, _) = EventBus::open_with(directory, settings).unwrap();
        drop(bus.subscribe(SubscribeRequest::durable("a")).unwrap());
        for _ in 0..count {
            bus.publish(EventDraft::new("t", "/s", &PAYLOAD)).unwrap();
        }
        bus.close().unwrap();
    });
}

#[test]
fn an_update_of_a_session_reads_little() {
    assert_cheap_updates(|directory, count| {
        let settings = || SessionSettings { input: config(), events: config(), ..SessionSettings::default() };
        let session = Session::<Echo>::create_new(directory, b"", settings())
            .unwrap_or_else(|_| Session::open(directory, settings()).unwrap().0);
        for _ in 0..count {
            session.submit(&PAYLOAD).unwrap().wait().unwrap();
        }
        session.close().unwrap();
    });
}

#[test]
fn an_update_reads_little_of_trimmed_segments_that_were_kept() {
    let sides = assert_cheap_updates(|directory, count| {
        let journal = append(directory, "a", Config { keeps_old: true, ..config() }, count);
        journal.trim_to(Seq::new(1_001)).unwrap();
        journal.close().unwrap();
    });
    assert_eq!(files(&sides.copy, "old").len(), 4);
}

#[test]
fn corruption_in_a_segment_to_copy_is_reported_as_by_a_full_update() {
    let sides = Sides::grown();
    fs::remove_file(&files(&sides.copy, "seg")[2]).unwrap();
    let before = sides.copy.files();
    for path in &files(&sides.live, "seg")[2..] {
        flip(path, MIDDLE);
        let quick = sides.backup("quick");
        quick.fails(1, &["corrupt"]);
        assert_eq!(quick.err, sides.backup("all").err);
        assert!(sides.copy.files() == before, "{path:?}");
        flip(path, MIDDLE);
    }
}

#[test]
fn corruption_inside_a_copied_segment_never_replaces_its_copy() {
    let sides = Sides::grown();
    flip(&files(&sides.live, "seg")[1], MIDDLE);
    for verify in ["quick", "tail"] {
        sides.backup(verify).succeeds();
    }
    sides.copy.run("verify", &[]).succeeds();
    sides.backup("all").fails(1, &["corrupt"]);
    flip(&files(&sides.copy, "seg")[1], 200);
    let before = sides.copy.files();
    sides.backup("quick").fails(1, &["corrupt"]);
    assert!(sides.copy.files() == before);
}

#[test]
fn a_quick_update_repairs_the_ends_of_a_copy_and_a_full_one_repairs_the_rest() {
    let sides = Sides::grown();
    let path = &files(&sides.copy, "seg")[1];
    let sound = fs::read(path).unwrap();
    for offset in [30, 200, sound.len() - 200, MIDDLE] {
        flip(path, offset);
        sides.backup("quick").succeeds();
        assert_eq!(fs::read(path).unwrap() == sound, offset != MIDDLE, "{offset}");
    }
    sides.backup("all").succeeds();
    assert!(fs::read(path).unwrap() == sound);
}

#[test]
fn a_lost_file_of_the_original_is_reported_and_the_backup_stays_sound() {
    for lost in [0, 1, 5] {
        let sides = Sides::grown();
        let before = files(&sides.copy, "seg");
        fs::remove_file(&files(&sides.live, "seg")[lost]).unwrap();
        let quick = sides.backup("quick");
        assert_eq!(quick.code, 1, "{}", quick.err);
        assert!(files(&sides.copy, "seg").starts_with(&before));
        sides.copy.run("verify", &[]).succeeds();
    }
}

#[test]
fn another_history_with_files_of_the_same_lengths_is_refused() {
    let sides = Sides { live: Sides::grown().live, copy: Sides::grown().copy };
    let before = sides.copy.files();
    sides.backup("quick").fails(2, &[]);
    assert!(sides.copy.files() == before);
}
