//! Writers that append in a loop, so that commits wait for them. The last one to come back leads, unless the time is over.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use super::memory_disk::MemoryDisk;
use super::tasks::block_on;
use super::{Ledger, TestJournal, explore, open, payload, small, spawn};

/// The writers stop after different numbers of appends, so that some waits are in vain.
const APPENDS: [u32; 3] = [5, 4, 3];

#[derive(Clone, Copy)]
enum Kind {
    Thread,
    Task,
}

fn append_in_a_loop(journal: &TestJournal, disk: &MemoryDisk, ledger: &Ledger, writer: u32, kind: Kind) {
    let payloads = (0..APPENDS[writer as usize]).map(|n| payload(writer, n));
    match kind {
        Kind::Thread => {
            for payload in payloads {
                ledger.note_acknowledged(disk, journal.append(&payload).unwrap(), &payload);
            }
        }
        Kind::Task => {
            let mut task = pin!(async {
                for payload in payloads {
                    ledger.note_acknowledged(disk, journal.append_async(&payload).await.unwrap(), &payload);
                }
            });
            block_on(|context| task.as_mut().poll(context));
        }
    }
}

/// Returns the number of commits that have waited.
fn run_writers(kinds: [Kind; 3]) -> u64 {
    let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
    let journal = open(&disk, small());
    let writers = (0..).zip(kinds).map(|(writer, kind)| {
        let (journal, disk, ledger) = (journal.clone(), disk.clone(), ledger.clone());
        spawn(move || append_in_a_loop(&journal, &disk, &ledger, writer, kind))
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.join().unwrap();
    }
    let waits = journal.shared().lock().gathering.waits;
    journal.close().unwrap();
    assert_eq!(ledger.check_recovery(&disk).len(), APPENDS.iter().sum::<u32>() as usize);
    waits
}

fn explore_writers(name: &str, kinds: [Kind; 3], waits: &'static AtomicU64) {
    explore(name, 2_000, move || _ = waits.fetch_add(run_writers(kinds), Ordering::Relaxed));
    assert!(waits.load(Ordering::Relaxed) > 0, "no commit has waited");
}

#[test]
fn a_commit_that_waits_for_threads_starts() {
    static WAITS: AtomicU64 = AtomicU64::new(0);
    explore_writers("gathered threads", [Kind::Thread; 3], &WAITS);
}

#[test]
fn a_commit_that_waits_for_tasks_starts() {
    static WAITS: AtomicU64 = AtomicU64::new(0);
    explore_writers("gathered tasks", [Kind::Task; 3], &WAITS);
}

#[test]
fn a_commit_that_waits_for_threads_and_tasks_starts() {
    static WAITS: AtomicU64 = AtomicU64::new(0);
    explore_writers("gathered threads and tasks", [Kind::Thread, Kind::Task, Kind::Thread], &WAITS);
}
