//! Tests of the threads of journals, buses and sessions under a model checker. Each scenario runs in
//! thousands of interleavings, and its assertions must hold in all of them. A thread that waits forever is
//! reported as a deadlock.
//!
//! `io/threads.sh` runs these tests. `STRANDLINE_THREADS_SEED` selects other interleavings, and
//! `STRANDLINE_THREADS_TIMES` multiplies their number. A failure prints a schedule for `shuttle::replay`.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod bus;
mod commits;
mod conditions;
mod failures;
mod feeds;
mod followers;
mod gathering;
mod memory_disk;
mod retiring;
mod session;
mod tasks;
mod turns;
mod waiters;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use shuttle::scheduler::{PctScheduler, RandomScheduler, Scheduler};
use shuttle::thread::JoinHandle;
use strandline_core::{Config, RecordFraming, Seq, Timestamp};

use crate::sync::thread::Injected;
use crate::{Directory, Journal, ReadStep, ReadUpTo, Reader};
use memory_disk::MemoryDisk;

type TestJournal = Journal<RecordFraming>;

/// A prioritised interleaving always runs the thread with the highest priority, and changes the priorities
/// this many times. A few changes are enough to find most threading bugs.
const PRIORITY_CHANGES: usize = 4;

/// Runs the scenario in `times` random interleavings, and in as many prioritised ones, which are nearly
/// sequential.
fn explore(name: &str, times: usize, scenario: impl Fn() + Copy + Send + Sync + 'static) {
    let seed = std::env::var("STRANDLINE_THREADS_SEED").map_or(0x5eed, |it| it.parse().unwrap());
    let factor: f64 = std::env::var("STRANDLINE_THREADS_TIMES").map_or(1.0, |it| it.parse().unwrap());
    let times = (times as f64 * factor).ceil() as usize;
    run(RandomScheduler::new_from_seed(seed, times), scenario);
    run(PctScheduler::new_from_seed(seed, PRIORITY_CHANGES, times), scenario);
    println!("{name}: {times} random and {times} prioritised interleavings, seed {seed}");
}

/// Runs the scenario and returns the number of interleavings.
fn run(scheduler: impl Scheduler + 'static, scenario: impl Fn() + Send + Sync + 'static) -> usize {
    let mut settings = shuttle::Config::new();
    settings.stack_size = 256 * 1024;
    // Silences a warning about relaxed atomics. Here they are only hints, or are changed under a lock.
    settings.silence_warnings = true;
    shuttle::Runner::new(scheduler, settings).run(scenario)
}

/// Returns settings with segments of a few records. The delay before an idle journal writes a mark is longer
/// than any test.
fn small() -> Config {
    Config {
        segment_bytes: 1_024,
        preallocate_bytes: 512,
        idle_mark_ms: 60_000,
        ..Config::new(7, Timestamp::from_millis(1))
    }
}

fn open(disk: &MemoryDisk, config: Config) -> TestJournal {
    let (journal, _) = Journal::open_with(&Directory::on(disk.clone()), "a", config).unwrap();
    journal
}

/// Returns a payload that is unique in a run and not part of another payload.
fn payload(thread: u32, n: u32) -> Vec<u8> {
    format!("<{thread}.{n}>").into_bytes()
}

/// Starts a thread. The result is `None` if an injected panic ended the thread.
fn spawn<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> JoinHandle<Option<T>> {
    shuttle::thread::spawn(move || match catch_unwind(AssertUnwindSafe(run)) {
        Ok(result) => Some(result),
        Err(panic) if panic.is::<Injected>() => None,
        Err(panic) => resume_unwind(panic),
    })
}

/// The records that were acknowledged to any thread, by number.
#[derive(Clone, Default)]
struct Ledger {
    acknowledged: Arc<std::sync::Mutex<BTreeMap<u64, Vec<u8>>>>,
}

impl Ledger {
    /// Notes an acknowledgement. The record must already be durable.
    fn note_acknowledged(&self, disk: &MemoryDisk, seq: Seq, payload: &[u8]) {
        assert!(disk.is_durable(payload), "record {seq} was acknowledged before it was durable");
        let before = self.acknowledged.lock().unwrap().insert(seq.get(), payload.to_vec());
        assert_eq!(before, None, "two records were acknowledged as number {seq}");
    }

    fn len(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// Checks that all acknowledged records survive a power loss with their numbers. Returns all surviving
    /// records.
    fn check_recovery(&self, disk: &MemoryDisk) -> BTreeMap<u64, Vec<u8>> {
        let found = read_all(&open(&disk.after_power_loss(), small()));
        for (seq, payload) in &*self.acknowledged.lock().unwrap() {
            assert_eq!(found.get(seq), Some(payload), "record {seq} was acknowledged but did not survive");
        }
        found
    }
}

/// Closes a journal and returns its records by number.
fn read_all(journal: &TestJournal) -> BTreeMap<u64, Vec<u8>> {
    let mut reader = journal.reader(journal.first(), ReadUpTo::Durable);
    journal.close().unwrap();
    rest_of(&mut reader)
}

/// Returns the remaining records of a closed journal by number.
fn rest_of(reader: &mut Reader<RecordFraming>) -> BTreeMap<u64, Vec<u8>> {
    let mut found = BTreeMap::new();
    loop {
        match reader.next_batch(None).unwrap() {
            ReadStep::Records(batch) => {
                found.extend(batch.records().map(|record| (record.seq.get(), record.payload.to_vec())));
            }
            ReadStep::Closed => return found,
            other => panic!("{other:?}"),
        }
    }
}
