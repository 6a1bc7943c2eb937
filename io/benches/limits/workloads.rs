//! Workloads of a plain journal.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use strandline::{Directory, Journal, ReadStep, inspect};
use strandline_core::base::SyncPolicy;
use strandline_core::storage::ScanOptions;
use strandline_core::{Config, JournalName, ReadUpTo, RecordFraming, Seq};

use crate::Figures;
use crate::raw;

const RECORD: [u8; 256] = [0x5a; 256];
pub(crate) const BATCH: usize = 1_000;
pub(crate) const THREADS: usize = 16;
pub(crate) const NAME: &str = "bench";

/// The amount of work in one round.
pub(crate) struct Sizes {
    pub(crate) appends: usize,
    pub(crate) batches: usize,
    journal_bytes: usize,
    pub(crate) seeks: usize,
}

impl Sizes {
    pub(crate) const FULL: Self =
        Self { appends: 8_000, batches: 100, journal_bytes: 1 << 30, seeks: 200_000 };
    pub(crate) const QUICK: Self =
        Self { appends: 1_500, batches: 20, journal_bytes: 128 << 20, seeks: 20_000 };
}

pub(crate) fn open_small(root: &Path, _: &Sizes) -> Figures {
    const OPENS: usize = 20;
    let path = root.join("small");
    done(load(&path, 10 << 20));
    let mut spent = Duration::ZERO;
    for _ in 0..OPENS {
        let start = Instant::now();
        let journal = done(open(&path, Config::default()));
        spent += start.elapsed();
        done(journal.close());
    }
    let (_, raw) = done(raw::read_files(&path));
    done(fs::remove_dir_all(path));
    Figures { ours: per_second(OPENS, spent), raw: per_second(1, raw) }
}

pub(crate) fn read_back(root: &Path, sizes: &Sizes) -> Figures {
    let path = prepared(root, sizes.journal_bytes);
    let name = done(JournalName::parse(NAME));
    let inspection = done(inspect::<RecordFraming>(&path, &name, ScanOptions::default()));
    let (bytes, raw) = done(raw::read_files(&path));
    let start = Instant::now();
    let mut reader = inspection.reader(Seq::ZERO, ReadUpTo::Written);
    let mut records = 0;
    while let ReadStep::Records(batch) = done(reader.next_batch()) {
        records += batch.records().filter(|record| record.payload.len() == RECORD.len()).count() as u64;
    }
    let ours = start.elapsed();
    assert_eq!(records, inspection.report.end.get(), "every record was read");
    let megabytes = megabytes(bytes);
    Figures { ours: per_second(megabytes, ours), raw: per_second(megabytes, raw) }
}

pub(crate) fn append_in_threads(root: &Path, each: usize) -> Result<Duration, Box<dyn Error>> {
    let path = root.join("journal");
    let journal = open(&path, Config::default())?;
    let start = Instant::now();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            let journal = journal.clone();
            scope.spawn(move || {
                for _ in 0..each {
                    done(journal.append(&RECORD));
                }
            });
        }
    });
    let elapsed = start.elapsed();
    journal.close()?;
    fs::remove_dir_all(path)?;
    Ok(elapsed)
}

/// Appends about `bytes` bytes of records, syncs once, and closes the journal.
fn load(path: &Path, bytes: usize) -> Result<(), Box<dyn Error>> {
    let config = Config { sync: SyncPolicy::Never, preallocate_bytes: 0, ..Config::default() };
    let journal = open(path, config)?;
    journal.append_all(std::iter::repeat_n(&RECORD[..], bytes / RECORD.len()))?;
    Ok(journal.close()?)
}

/// Returns the path of a journal for reading, which is created only once.
fn prepared(root: &Path, bytes: usize) -> std::path::PathBuf {
    let path = root.join("prepared");
    if !path.exists() {
        done(load(&path, bytes));
    }
    path
}

fn open(path: &Path, config: Config) -> Result<Journal<RecordFraming>, Box<dyn Error>> {
    let directory = Directory::open(path)?;
    Ok(Journal::open_with(&directory, NAME, config)?.0)
}

#[allow(clippy::cast_precision_loss)] // the counts are so small that a double is exact
pub(crate) fn per_second(count: usize, elapsed: Duration) -> f64 {
    count as f64 / elapsed.as_secs_f64()
}

pub(crate) fn megabytes(bytes: u64) -> usize {
    usize::try_from(bytes / 1_000_000).unwrap_or(usize::MAX)
}

/// Returns the value, or ends the benchmark with the error.
pub(crate) fn done<T, E: std::fmt::Display>(result: Result<T, E>) -> T {
    result.unwrap_or_else(|error| panic!("the workload failed: {error}"))
}
