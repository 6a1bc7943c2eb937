//! Commits on a disk that fails, fills up or panics.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use shuttle::rand::{Rng, thread_rng};
use strandline_core::{ReadUpTo, Seq};

use super::memory_disk::{Fault, MemoryDisk};
use super::{Ledger, TestJournal, explore, open, payload, small, spawn};
use crate::disk::test_disk::{EIO, ENOSPC};
use crate::sync::thread::Injected;
use crate::{AppendError, Poisoned, ReadStep};

/// Appends four records. Once any thread has received the error of the poisoned journal, no append may
/// succeed.
fn append_until_poisoned(
    (disk, journal, ledger): &(MemoryDisk, TestJournal, Ledger),
    thread: u32,
    reported: &AtomicBool,
) {
    for n in 0..4 {
        // Read the flag before the append, because an append that began before the report may still succeed.
        let was_reported = reported.load(Ordering::SeqCst);
        let result = match n % 2 {
            0 => journal.append(&payload(thread, n)),
            _ => journal.append_nowait(&payload(thread, n)).and_then(crate::raw::Ticket::wait),
        };
        match result {
            Ok(seq) => {
                assert!(!was_reported, "an append succeeded after the error was reported");
                ledger.note_acknowledged(disk, seq, &payload(thread, n));
            }
            Err(AppendError::Poisoned(poisoned)) => {
                reported.store(true, Ordering::SeqCst);
                assert_eq!(journal.poisoned(), Some(poisoned));
            }
            Err(other) => panic!("{other}"),
        }
    }
}

/// Runs two writers, a waiting reader and a ticket that no thread waits for. The fault occurs at one of the
/// first four calls of the disk's method `call`.
fn run_with_fault(call: &'static str, fault: Fault) {
    let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
    let journal = open(&disk, small());
    let reported = Arc::new(AtomicBool::new(false));
    disk.inject(call, thread_rng().gen_range(0..4), fault);
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    let disk_handle = disk.clone();
    let reader = spawn(move || {
        loop {
            match reader.next_batch(None).unwrap() {
                ReadStep::Records(batch) => {
                    batch.records().for_each(|record| assert!(disk_handle.is_durable(record.payload)));
                }
                ReadStep::Closed => return,
                other => panic!("{other:?}"),
            }
        }
    });
    let writers = [1, 2].map(|thread| {
        let (all, reported) = ((disk.clone(), journal.clone(), ledger.clone()), Arc::clone(&reported));
        spawn(move || append_until_poisoned(&all, thread, &reported))
    });
    let ticket = journal.append_nowait(&payload(3, 0));
    for writer in writers {
        writer.join().unwrap();
    }
    let closed = catch_unwind(AssertUnwindSafe(|| journal.close()));
    match closed {
        Ok(closed) => assert!(closed.is_ok() || journal.poisoned() == closed.err()),
        Err(panic) => assert!(panic.is::<Injected>(), "unexpected panic"),
    }
    reader.join().unwrap();
    if let Ok(ticket) = ticket {
        let outcome = ticket.try_wait();
        assert!(matches!(outcome, Some(Ok(_) | Err(AppendError::Poisoned(_)))), "{outcome:?}");
    }
    if fault == Fault::Panic {
        assert!(matches!(journal.poisoned(), None | Some(Poisoned::Panicked)));
    }
    // All later calls return the same error.
    let late = journal.append(&payload(9, 9));
    match journal.poisoned() {
        Some(poisoned) => {
            assert_eq!(late, Err(AppendError::Poisoned(poisoned)));
            assert_eq!(journal.trim_to(Seq::new(1)), Err(poisoned));
            assert_eq!(journal.flush(), Err(poisoned.into()));
        }
        None => assert_eq!(late, Err(AppendError::Closed)),
    }
    ledger.check_recovery(&disk);
}

#[test]
fn no_append_succeeds_after_a_reported_failure() {
    explore("a sync that fails", 6_000, || run_with_fault("sync", Fault::Error(EIO)));
    explore("a write that fails", 2_000, || run_with_fault("write", Fault::Error(EIO)));
    explore("a directory sync that fails", 1_200, || run_with_fault("sync_directory", Fault::Error(EIO)));
}

#[test]
fn a_panicking_disk_poisons_the_journal_and_releases_all_threads() {
    explore("a sync that panics", 4_000, || run_with_fault("sync", Fault::Panic));
    explore("a write that panics", 4_000, || run_with_fault("write", Fault::Panic));
}

/// A record that was rolled back for lack of space is not in the journal. Every acknowledged record is in the
/// journal, with its own number. Appends succeed again once there is space.
#[test]
fn a_rollback_fails_only_its_own_records() {
    explore("no space", 6_000, || {
        let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
        let journal = open(&disk, small());
        for _ in 0..2 {
            disk.inject("write", thread_rng().gen_range(0..5), Fault::Error(ENOSPC));
        }
        let writers = [1, 2, 3].map(|thread| {
            let (disk, journal, ledger) = (disk.clone(), journal.clone(), ledger.clone());
            spawn(move || {
                let mut rolled_back = Vec::new();
                for n in 0..3 {
                    let payload = payload(thread, n);
                    let ticket = match thread {
                        3 => journal.append_nowait(&payload).map(|ticket| {
                            shuttle::thread::yield_now();
                            ticket.wait()
                        }),
                        _ => Ok(journal.append(&payload)),
                    };
                    match ticket.unwrap() {
                        Ok(seq) => ledger.note_acknowledged(&disk, seq, &payload),
                        Err(AppendError::NoSpace) => rolled_back.push(payload),
                        Err(other) => panic!("{other}"),
                    }
                }
                rolled_back
            })
        });
        let rolled_back: Vec<_> =
            writers.into_iter().flat_map(|writer| writer.join().unwrap().unwrap()).collect();
        assert_eq!(journal.poisoned(), None);
        while journal.append(&payload(4, 0)).is_err() {}
        journal.close().unwrap();
        let found = ledger.check_recovery(&disk);
        assert_eq!(found.len() + rolled_back.len(), 10, "each record is either acknowledged or rolled back");
        for payload in rolled_back {
            assert!(!found.values().any(|kept| *kept == payload), "a rolled-back record is in the journal");
        }
    });
}
