//! Moves, replaces, links, copies and deletes the directory of an open journal, in a random order. Every
//! acknowledged record has to be in the directory that was opened, and no other directory may change.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use strandline::{
    AppendError, Config, Directory, Journal, JournalName, OpenError, Poisoned, ReadStep, ReadUpTo, Reader,
    RecordFraming, ScanOptions, Seq, inspect,
};
use strandline_testkit::wait_until;
use tempfile::TempDir;

const RUNS: u64 = 12;
const STEPS: u32 = 40;

type Files = BTreeMap<String, Vec<u8>>;

/// One run: a journal, and where its directory is now.
struct Run {
    random: StdRng,
    root: TempDir,
    /// The path at which the journal was opened. Another directory may be there now.
    path: PathBuf,
    /// The current path of the journal's directory.
    held: PathBuf,
    journal: Journal<RecordFraming>,
    reader: Reader<RecordFraming>,
    /// The payloads of all acknowledged records.
    acknowledged: Vec<Vec<u8>>,
    /// The number of the next record for `reader`.
    read: usize,
    /// Directories that the journal must not change, with their files.
    strangers: Vec<(PathBuf, Files)>,
    names: u32,
}

fn open(path: &Path, seed: u64) -> Result<Journal<RecordFraming>, OpenError> {
    let preallocate_bytes = if seed.is_multiple_of(2) { 0 } else { 2048 };
    let config =
        Config { segment_bytes: 4096, preallocate_bytes, idle_mark_ms: seed % 5, ..Config::default() };
    Ok(Journal::open_with(&Directory::open(path).unwrap(), "a", config)?.0)
}

fn files(path: &Path) -> Files {
    let entries = fs::read_dir(path).unwrap().map(Result::unwrap);
    // The journal's housekeeping thread may remove a file before this thread reads it.
    let file =
        |entry: fs::DirEntry| Some((entry.file_name().into_string().unwrap(), fs::read(entry.path()).ok()?));
    entries.filter_map(file).collect()
}

impl Run {
    fn new(seed: u64) -> Self {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("journal");
        let journal = open(&path, seed).unwrap();
        Self {
            random: StdRng::seed_from_u64(seed),
            held: path.clone(),
            path,
            reader: journal.reader(Seq::ZERO, ReadUpTo::Durable),
            journal,
            acknowledged: Vec::new(),
            read: 0,
            strangers: Vec::new(),
            names: 0,
            root,
        }
    }

    fn step(&mut self) {
        match self.random.random_range(0..10) {
            0..=3 => self.append(),
            4 => self.read(),
            5 => self.trim(),
            6 => self.move_away(),
            7 => self.link(),
            8 => self.reopen(),
            _ => self.check(),
        }
    }

    fn append(&mut self) {
        for _ in 0..self.random.random_range(1..20) {
            let payload = vec![self.random.random(); self.random.random_range(0..600)];
            let seq = self.journal.append(&payload).unwrap();
            assert_eq!(seq.get(), self.acknowledged.len() as u64);
            self.acknowledged.push(payload);
        }
    }

    fn read(&mut self) {
        loop {
            match self.reader.next_batch(Some(Duration::ZERO)).unwrap() {
                ReadStep::Records(batch) => {
                    for record in batch.records() {
                        assert_eq!(record.seq.get(), self.read as u64);
                        assert_eq!(record.payload, self.acknowledged[self.read]);
                        self.read += 1;
                    }
                }
                ReadStep::Trimmed { first } => self.read = usize::try_from(first.get()).unwrap(),
                ReadStep::TimedOut => break,
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(self.read, self.acknowledged.len());
    }

    fn trim(&mut self) {
        let (first, end) = (self.journal.first().get(), self.journal.next_seq().get());
        self.journal.trim_to(Seq::new(self.random.random_range(first..=end))).unwrap();
    }

    /// Waits until the trimmed segments are gone. A copy or a scan could otherwise find only some of them.
    fn wait_for_removals(&self) {
        let first = self.journal.first();
        wait_until("the trimmed segments are removed", || {
            self.journal.view().segments().all(|segment| segment.end() > first || segment.id().0 == first)
        });
    }

    fn new_name(&mut self) -> PathBuf {
        self.names += 1;
        self.root.path().join(format!("directory-{}", self.names))
    }

    /// Moves the directory, and puts an empty one or a copy in its place.
    fn move_away(&mut self) {
        let moved = self.new_name();
        fs::rename(&self.held, &moved).unwrap();
        self.held = moved;
        if self.path.exists() {
            return;
        }
        fs::create_dir(&self.path).unwrap();
        if self.random.random() {
            for (name, bytes) in files(&self.held) {
                fs::write(self.path.join(name), bytes).unwrap();
            }
        }
        self.strangers.push((self.path.clone(), files(&self.path)));
    }

    /// Copies the directory with hard links, and appends to the copy. The original must not change.
    fn link(&mut self) {
        self.wait_for_removals();
        let copy = self.new_name();
        fs::create_dir(&copy).unwrap();
        for name in files(&self.held).into_keys() {
            // The housekeeping thread may have removed the file already.
            let _ = fs::hard_link(self.held.join(&name), copy.join(&name));
        }
        let other = open(&copy, 0).unwrap();
        assert_eq!(other.next_seq().get(), self.acknowledged.len() as u64);
        (0..5).for_each(|_| assert!(other.append(&[9; 500]).is_ok()));
        other.close().unwrap();
        self.check();
        fs::remove_dir_all(copy).unwrap();
    }

    fn reopen(&mut self) {
        self.journal.close().unwrap();
        self.journal = open(&self.held, self.random.random()).unwrap();
        self.reader = self.journal.reader(Seq::new(self.read as u64), ReadUpTo::Durable);
    }

    /// Compares the directory with the acknowledged records, and checks that no other directory has changed.
    fn check(&self) {
        self.wait_for_removals();
        let name = JournalName::parse("a").unwrap();
        let found = inspect::<RecordFraming>(&self.held, &name, ScanOptions::default()).unwrap();
        assert_eq!(found.report.end.get(), self.acknowledged.len() as u64, "{}", found.report.verdict);
        let mut reader = found.reader(self.journal.first(), ReadUpTo::Written);
        while let ReadStep::Records(batch) = reader.next_batch().unwrap() {
            for record in batch.records() {
                assert_eq!(record.payload, self.acknowledged[usize::try_from(record.seq.get()).unwrap()]);
            }
        }
        for (path, before) in &self.strangers {
            assert_eq!(files(path), *before, "{} was written to", path.display());
        }
    }

    /// Deletes the directory, and checks that no further append is acknowledged.
    fn delete(self) {
        // The housekeeping thread may create a file during the removal.
        while self.held.exists() {
            let _ = fs::remove_dir_all(&self.held);
        }
        for _ in 0..3 {
            let lost = self.journal.append(b"nowhere");
            let Err(AppendError::Poisoned(Poisoned::Disk(poison))) = lost else { panic!("{lost:?}") };
            assert!(poison.failure.is_removed(), "{poison}");
        }
        for (path, before) in &self.strangers {
            assert_eq!(files(path), *before, "{} was written to", path.display());
        }
    }
}

#[test]
fn a_journal_stays_in_the_directory_that_was_opened() {
    for seed in 0..RUNS {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        run.append();
        for _ in 0..STEPS {
            run.step();
        }
        run.check();
        run.delete();
    }
}
