//! The housekeeping thread retires while other threads append, close or stop the journal.

use std::sync::Arc;

use shuttle::rand::{Rng, thread_rng};
use shuttle::thread::yield_now;
use strandline_core::{Config, ReadUpTo, Seq};

use super::memory_disk::MemoryDisk;
use super::{Ledger, TestJournal, explore, payload, small, spawn};
use crate::directory::files::manifest::manifest_of;
use crate::sync::THREADLESS;
use crate::{Directory, Journal, Poisoned, ReadStep};

/// Opens a journal whose thread soon has no deadline. Half of the journals rarely get a thread.
fn open(disk: &MemoryDisk) -> TestJournal {
    let name = if thread_rng().gen_bool(0.5) { "a" } else { THREADLESS };
    Journal::open_with(&Directory::on(disk.clone()), name, Config { idle_mark_ms: 1, ..small() }).unwrap().0
}

/// Lets the other threads run for a while, at most until the housekeeping thread has retired.
fn pause(journal: &TestJournal) {
    for _ in 0..thread_rng().gen_range(0..60) {
        if journal.is_retired() {
            return;
        }
        yield_now();
    }
}

#[test]
fn no_record_stays_unwritten_and_a_close_waits_for_every_thread() {
    explore("retiring", 2_000, || {
        let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
        let journal = open(&disk);
        let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
        let other = journal.clone();
        let writer = spawn(move || {
            pause(&other);
            other.append(&payload(2, 0)).unwrap()
        });
        for n in 0..2 {
            pause(&journal);
            let ticket = journal.append_nowait(&payload(1, n)).unwrap();
            // A reader never leads, so only the housekeeping can end this wait.
            while reader.next_seq() <= ticket.seq() {
                assert!(matches!(reader.next_batch(None), Ok(ReadStep::Records(_))));
            }
            ledger.note_acknowledged(&disk, ticket.seq(), &payload(1, n));
        }
        ledger.note_acknowledged(&disk, writer.join().unwrap().unwrap(), &payload(2, 0));
        drop(reader);
        pause(&journal);
        journal.close().unwrap();
        assert_eq!(Arc::strong_count(journal.shared()), 1, "a thread still keeps the directory locked");
        assert_eq!(manifest_of(&disk, journal.name()).unwrap().end, Seq::new(3));
    });
}

#[test]
fn the_close_of_a_stopped_journal_waits_for_its_leader() {
    explore("stopping a retired journal", 2_000, || {
        let disk = MemoryDisk::default();
        let journal = open(&disk);
        let other = journal.clone();
        let writer = spawn(move || other.append(&payload(1, 0)));
        pause(&journal);
        yield_now();
        journal.shared().stop(Poisoned::Panicked);
        assert_eq!(journal.close(), Err(Poisoned::Panicked));
        assert!(!journal.shared().lock().leading, "the journal can be opened while a leader writes it");
        writer.join().unwrap();
    });
}
