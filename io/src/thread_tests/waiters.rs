//! Threads that wait for records, for room or for a close.

use strandline_core::base::SyncPolicy;
use strandline_core::{Config, ReadUpTo, Seq};

use super::memory_disk::MemoryDisk;
use super::{Ledger, TestJournal, explore, open, payload, small, spawn};
use crate::{AppendError, ReadStep, RecordJournal};

/// One thread appends single records, one waits for tickets, and one appends many records at once.
fn append_in_three_ways(disk: &MemoryDisk, journal: &TestJournal, ledger: &Ledger) {
    let (disk_handle, handle, ledger_handle) = (disk.clone(), journal.clone(), ledger.clone());
    let one = spawn(move || {
        for n in 0..3 {
            let seq = handle.append(&payload(1, n)).unwrap();
            assert!(handle.durable_end() > seq);
            ledger_handle.note_acknowledged(&disk_handle, seq, &payload(1, n));
        }
    });
    let (disk_handle, handle, ledger_handle) = (disk.clone(), journal.clone(), ledger.clone());
    let two = spawn(move || {
        let tickets = [0, 1, 2].map(|n| handle.append_nowait(&payload(2, n)).unwrap());
        for (n, ticket) in (0..3).zip(tickets).rev() {
            let seq = ticket.wait().unwrap();
            ledger_handle.note_acknowledged(&disk_handle, seq, &payload(2, n));
        }
    });
    let drafts = [0, 1, 2].map(|n| payload(3, n));
    journal.append_all(drafts.iter().map(|draft| &draft[..])).unwrap();
    for draft in &drafts {
        assert!(disk.is_durable(draft));
    }
    one.join().unwrap();
    two.join().unwrap();
}

#[test]
fn no_waiter_is_released_before_its_record_is_durable() {
    explore("waiters", 6_000, || {
        let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
        let journal = open(&disk, small());
        append_in_three_ways(&disk, &journal, &ledger);
        assert_eq!(journal.durable_end(), Seq::new(9));
        journal.close().unwrap();
        assert_eq!(ledger.check_recovery(&disk).len(), 9);
    });
}

#[test]
fn an_append_that_waits_for_room_succeeds() {
    explore("a full queue", 4_000, || {
        let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
        let config = Config { pending_bytes_max: 100, commit_bytes_max: 60, ..small() };
        let journal = open(&disk, config);
        let handle = journal.clone();
        let bulk = spawn(move || {
            let drafts = (0..6).map(|n| payload(4, n)).collect::<Vec<_>>();
            handle.append_all(drafts.iter().map(|draft| &draft[..])).unwrap()
        });
        let (disk_handle, handle, ledger_handle) = (disk.clone(), journal.clone(), ledger.clone());
        let single = spawn(move || {
            for n in 0..4 {
                let seq = handle.append(&payload(5, n)).unwrap();
                ledger_handle.note_acknowledged(&disk_handle, seq, &payload(5, n));
            }
        });
        let refused = (0..4).map(|n| journal.append_nowait(&payload(6, n)).err());
        let refused = refused.flatten().filter(|error| matches!(error, AppendError::Full { .. })).count();
        bulk.join().unwrap();
        single.join().unwrap();
        drop(journal);
        assert_eq!(ledger.check_recovery(&disk).len(), 6 + 4 + 4 - refused);
    });
}

#[test]
fn a_ticket_completes_without_a_waiting_thread() {
    explore("tickets", 6_000, || {
        let disk = MemoryDisk::default();
        let journal = open(&disk, small());
        let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
        let disk_handle = disk.clone();
        let reader = spawn(move || {
            while reader.next_seq() < Seq::new(4) {
                let step = reader.next_batch(None).unwrap();
                let ReadStep::Records(batch) = step else { panic!("{step:?}") };
                for record in batch.records() {
                    assert!(disk_handle.is_durable(record.payload));
                }
            }
        });
        let handle = journal.clone();
        let other = spawn(move || {
            drop(handle.append_nowait(&payload(1, 0)).unwrap());
            let kept = handle.append_nowait(&payload(1, 1)).unwrap();
            drop(handle);
            kept
        });
        drop(journal.append_nowait(&payload(2, 0)).unwrap());
        drop(journal.append_nowait(&payload(2, 1)).unwrap());
        reader.join().unwrap();
        let kept = other.join().unwrap().unwrap();
        assert!(kept.try_wait().is_some_and(|result| result.is_ok()));
        drop(journal);
        assert_eq!(Ledger::default().check_recovery(&disk).len(), 4);
    });
}

#[test]
fn a_close_releases_all_waiting_threads() {
    explore("closing", 6_000, || {
        let (disk, ledger) = (MemoryDisk::default(), Ledger::default());
        let journal = open(&disk, small());
        let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
        let reader = spawn(move || {
            let mut records = 0_usize;
            loop {
                match reader.next_batch(None).unwrap() {
                    ReadStep::Records(batch) => records += batch.records().count(),
                    ReadStep::Closed => return records,
                    other => panic!("{other:?}"),
                }
            }
        });
        let writers = [1, 2].map(|thread| {
            let (disk_handle, handle, ledger_handle) = (disk.clone(), journal.clone(), ledger.clone());
            spawn(move || {
                for n in 0..3 {
                    match handle.append(&payload(thread, n)) {
                        Ok(seq) => ledger_handle.note_acknowledged(&disk_handle, seq, &payload(thread, n)),
                        Err(AppendError::Closed) => break,
                        Err(other) => panic!("{other}"),
                    }
                }
            })
        });
        let handle = journal.clone();
        let closer = spawn(move || handle.close());
        let flushed = journal.flush();
        assert!(flushed.is_ok(), "{flushed:?}");
        journal.close().unwrap();
        assert!(
            disk.names().iter().all(|name| name.ends_with(".seg") || name.ends_with(".manifest")),
            "{:?}",
            disk.names()
        );
        assert_eq!(closer.join().unwrap(), Some(Ok(())), "both closes succeed");
        for writer in writers {
            writer.join().unwrap();
        }
        let read = reader.join().unwrap();
        let found = ledger.check_recovery(&disk);
        assert_eq!((found.len(), read), (ledger.len(), Some(ledger.len())));
    });
}

#[test]
fn a_closed_journal_can_be_opened_again() {
    explore("reopening", 2_000, || {
        let disk = MemoryDisk::default();
        let directory = crate::Directory::on(disk.clone());
        let (journal, _) = RecordJournal::open_with(&directory, "a", small()).unwrap();
        let other = journal.clone();
        let other = spawn(move || {
            let ticket = other.append_nowait(&payload(1, 0)).unwrap();
            drop(other);
            ticket
        });
        drop(journal);
        let ticket = other.join().unwrap().unwrap();
        assert_eq!(
            ticket.try_wait(),
            Some(Ok(Seq::ZERO)),
            "dropping the last handle commits accepted records"
        );
        let (journal, report) = RecordJournal::open_with(&directory, "a", small()).unwrap();
        assert_eq!((report.end, report.unproven()), (Seq::new(1), 0));
        journal.close().unwrap();
    });
}

/// The thread that has the lead writes and syncs for all threads. The housekeeping thread often needs the
/// lead here, because marks and syncs are due every millisecond. It must hand the lead over to waiting
/// threads.
#[test]
fn housekeeping_and_appending_threads_take_turns_in_the_lead() {
    explore("housekeeping", 4_000, || {
        let disk = MemoryDisk::default();
        let config =
            Config { sync: SyncPolicy::Interval { ms: 1 }, idle_mark_ms: 1, removal_retry_ms: 1, ..small() };
        let journal = open(&disk, config);
        let writers = [1, 2].map(|thread| {
            let handle = journal.clone();
            spawn(move || {
                for n in 0..2 {
                    handle.append(&payload(thread, n)).unwrap();
                    drop(handle.append_nowait(&payload(thread, n + 2)).unwrap());
                }
            })
        });
        let first = journal.append(&payload(3, 0)).unwrap();
        journal.flush().unwrap();
        assert!(disk.is_durable(&payload(3, 0)), "a flushed record is durable");
        let mut reader = journal.reader(first, ReadUpTo::Durable);
        assert!(matches!(reader.next_batch(None).unwrap(), ReadStep::Records(_)));
        for writer in writers {
            writer.join().unwrap();
        }
        journal.flush().unwrap();
        assert_eq!(journal.durable_end(), Seq::new(9));
        for n in 0..4 {
            assert!(disk.is_durable(&payload(1, n)) && disk.is_durable(&payload(2, n)));
        }
        drop(journal);
        assert_eq!(Ledger::default().check_recovery(&disk).len(), 9);
    });
}
