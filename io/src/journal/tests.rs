//! Tests of a journal with many threads and a failing disk.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use strandline_core::base::{IoOperation, SyncPolicy};
use strandline_core::{Config, Framing, ReadError, ReadUpTo, RecordFraming, Seq};
use strandline_testkit::wait_until;

use crate::disk::test_disk::{EIO, EMFILE, ENOSPC, Fault, TestDisk};
use crate::journal::shared::Parked;
use crate::raw::FlushError;
use crate::{AppendError, Directory, Journal, OpenError, Poisoned, ReadStep, Reader, RecordJournal};

type TestJournal = Journal<RecordFraming>;

impl<F: Framing> Journal<F> {
    /// Whether the housekeeping thread sleeps without a deadline.
    fn is_asleep(&self) -> bool {
        self.shared().lock().parked == Parked::Forever
    }

    /// Whether no thread does the housekeeping.
    pub(crate) fn is_retired(&self) -> bool {
        self.shared().lock().housekeeping.is_retired
    }

    /// Whether the journal is closing and only background work of the housekeeping thread is left.
    fn close_waits_for_background(&self) -> bool {
        let state = self.shared().lock();
        state.closing && !state.leading && !state.has_work()
    }
}

/// Returns settings with small segments, so that tests fill them quickly. An idle journal writes no mark,
/// which could come between any two steps of a test.
fn small() -> Config {
    Config {
        segment_bytes: 16 * 1024,
        preallocate_bytes: 4 * 1024,
        idle_mark_ms: u64::MAX,
        ..Config::default()
    }
}

fn open_with(disk: &TestDisk, config: Config) -> TestJournal {
    let (journal, _) = Journal::open_with(&Directory::on(disk.clone()), "a", config).unwrap();
    journal
}

fn open(disk: &TestDisk) -> TestJournal {
    open_with(disk, small())
}

/// Reads all durable records. The keys are their sequence numbers.
fn read_all(journal: &TestJournal) -> BTreeMap<u64, Vec<u8>> {
    let mut reader = journal.reader(journal.first(), ReadUpTo::Durable);
    let mut records = BTreeMap::new();
    loop {
        match reader.next_batch(Some(Duration::ZERO)).unwrap() {
            ReadStep::Records(batch) => {
                for record in batch.records() {
                    let before = records.insert(record.seq.get(), record.payload.to_vec());
                    assert_eq!(before, None, "record {} was read twice", record.seq);
                }
            }
            ReadStep::TimedOut | ReadStep::Closed => return records,
            other => panic!("{other:?}"),
        }
    }
}

fn next_records(reader: &mut Reader<RecordFraming>) -> Vec<Vec<u8>> {
    match reader.next_batch(None).unwrap() {
        ReadStep::Records(batch) => batch.records().map(|record| record.payload.to_vec()).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn appended_records_survive_a_reopen() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    for n in 0..100u64 {
        assert_eq!(journal.append(&[7; 300]).unwrap(), Seq::new(n));
    }
    assert_eq!(journal.durable_end(), Seq::new(100));
    let before = read_all(&journal);
    journal.close().unwrap();
    assert!(disk.names().len() > 2, "the records fill several segments: {:?}", disk.names());
    assert!(
        disk.names().iter().all(|name| name.ends_with(".seg") || name == "a.manifest"),
        "{:?}",
        disk.names()
    );
    let journal = open(&disk);
    assert_eq!(read_all(&journal), before);
    assert_eq!(before.len(), 100);
    assert_eq!(journal.append(b"next").unwrap(), Seq::new(100));
}

#[test]
fn threads_share_commits_and_each_record_is_stored_once() {
    const THREADS: u64 = 16;
    const EACH: u64 = 200;
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { segment_bytes: 64 * 1024, ..small() });
    let syncs_before = disk.syncs();
    // The threads might never overlap, so the first sync waits until each of them has appended.
    disk.hold_syncs();
    let appended: Vec<(Seq, String)> = thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                let journal = journal.clone();
                scope.spawn(move || {
                    let append = |n| {
                        let payload = format!("{thread}/{n}");
                        let seq = journal.append(payload.as_bytes()).unwrap();
                        assert!(journal.durable_end() > seq, "an acknowledged record is durable");
                        (seq, payload)
                    };
                    (0..EACH).map(append).collect::<Vec<_>>()
                })
            })
            .collect();
        wait_until("each thread has appended", || journal.next_seq() == Seq::new(THREADS));
        disk.release_syncs();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let syncs = disk.syncs() - syncs_before;
    let expected: BTreeMap<u64, Vec<u8>> =
        appended.into_iter().map(|(seq, payload)| (seq.get(), payload.into_bytes())).collect();
    assert_eq!(expected.len() as u64, THREADS * EACH);
    assert_eq!(expected.keys().copied().max(), Some(THREADS * EACH - 1), "no number is missing");
    assert_eq!(read_all(&journal), expected);
    let commits = journal.commit_counts().commits;
    assert!(
        commits <= THREADS * (EACH - 1) + 2,
        "the first records need two commits, but all took {commits}"
    );
    // A new segment needs a few syncs too.
    assert!(syncs as u64 <= commits + 8 * journal.view().segments().len() as u64, "{syncs} syncs");
    journal.close().unwrap();
    assert_eq!(read_all(&open(&disk)), expected);
}

#[test]
fn a_dropped_ticket_still_commits_its_record() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    drop(journal.append_nowait(b"dropped").unwrap());
    assert_eq!(next_records(&mut reader), [b"dropped"]);
}

#[test]
fn records_appended_during_a_commit_share_the_next_one() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    // The first commit stays unfinished until its sync is released, so the records below join the next one.
    disk.hold_syncs();
    let first = journal.append_nowait(b"first").unwrap();
    disk.wait_for_held_sync();
    let syncs = disk.syncs();
    let tickets: Vec<_> = (0..100).map(|_| journal.append_nowait(b"more").unwrap()).collect();
    assert!(tickets.iter().all(|ticket| ticket.try_wait().is_none()));
    disk.release_syncs();
    first.wait().unwrap();
    for (n, ticket) in tickets.into_iter().enumerate() {
        assert_eq!(ticket.wait().unwrap(), Seq::new(n as u64 + 1));
    }
    assert_eq!(disk.syncs(), syncs + 1);
    let counts = journal.commit_counts();
    assert_eq!((counts.commits, counts.records), (2, 101));
    assert_eq!(
        (counts.by_records[0], counts.by_records[7]),
        (1, 1),
        "one commit of 1 record, one of 65 to 128"
    );
}

#[test]
fn a_waiter_gets_the_outcome_of_its_own_commit() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    disk.hold_syncs();
    let first = journal.append_nowait(b"first").unwrap();
    disk.wait_for_held_sync();
    let second = journal.append_nowait(b"second").unwrap();
    disk.inject("write", Fault::Error(ENOSPC), 2);
    disk.release_syncs();
    assert_eq!(first.wait(), Ok(Seq::new(0)));
    assert_eq!(second.wait(), Err(AppendError::NoSpace));
    assert_eq!(journal.append(b"third"), Ok(Seq::new(1)), "the number of the lost record is reused");
    assert_eq!(read_all(&journal).into_values().collect::<Vec<_>>(), [b"first", b"third"]);
}

#[test]
fn lack_of_space_fails_only_waiting_records() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    journal.append(b"before").unwrap();
    // The first append writes twice, because the journal removes its preallocated zeros to make room and
    // tries again. The second append has no zeros to remove, and writes once.
    disk.inject("write", Fault::Error(ENOSPC), 3);
    assert_eq!(journal.append(b"lost"), Err(AppendError::NoSpace));
    assert_eq!(journal.append(b"lost"), Err(AppendError::NoSpace));
    assert_eq!(journal.append(b"after"), Ok(Seq::new(1)));
    assert_eq!(
        (journal.commit_counts().commits, journal.commit_counts().records),
        (2, 2),
        "rolled back commits are not counted"
    );
    assert_eq!(journal.poisoned(), None);
    journal.close().unwrap();
    assert_eq!(read_all(&open(&disk)).into_values().collect::<Vec<_>>(), [&b"before"[..], b"after"]);
}

#[test]
fn too_many_open_files_fail_only_waiting_records() {
    let disk = TestDisk::new();
    // Without preallocation, the journal prepares no spare file.
    let journal = open_with(&disk, Config { preallocate_bytes: 0, ..small() });
    assert_eq!(journal.append(&[1; 16_000]), Ok(Seq::new(0)));
    disk.inject("create", Fault::Error(EMFILE), 2);
    assert_eq!(journal.append(&[2; 16_000]), Err(AppendError::TooManyFiles));
    let refused = journal.append_nowait(&[2; 16_000]).unwrap().wait();
    assert_eq!(refused, Err(AppendError::TooManyFiles));
    let text = AppendError::TooManyFiles.to_string();
    assert!(text.contains("too many open files") && text.contains("ulimit -n"), "{text}");
    assert_eq!(journal.append(&[3; 16_000]), Ok(Seq::new(1)));
    assert_eq!(journal.poisoned(), None);
    journal.close().unwrap();
    let retained: Vec<_> = read_all(&open(&disk)).into_values().map(|payload| payload[0]).collect();
    assert_eq!(retained, [1, 3]);
}

#[test]
fn opening_with_too_many_open_files_fails_without_changes() {
    let disk = TestDisk::new();
    open(&disk).append(b"kept").unwrap();
    disk.inject("open", Fault::Error(EMFILE), 1);
    let refused =
        RecordJournal::open_with(&Directory::on(disk.clone()), "a", small()).map(|_| ()).unwrap_err();
    let text = refused.to_string();
    assert!(text.contains("too many open files") && text.contains("ulimit -n"), "{text}");
    assert_eq!(read_all(&open(&disk))[&0], b"kept");
}

#[test]
fn a_record_that_follows_a_rolled_back_one_is_refused() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    journal.append(b"one").unwrap();
    disk.hold_syncs();
    let first = journal.append_nowait_if_next(Seq::new(1), b"two").unwrap();
    disk.wait_for_held_sync();
    // This record waits until the commit before it is written. Its own commit will then fail.
    let lost = journal.append_nowait_if_next(Seq::new(2), b"three").unwrap();
    disk.inject("write a-", Fault::Error(ENOSPC), 2);
    disk.release_syncs();
    assert_eq!((first.clone().wait(), lost.clone().wait()), (Ok(Seq::new(1)), Err(AppendError::NoSpace)));
    let refused = journal.append_nowait_if_next(Seq::new(3), b"four").err();
    assert_eq!(refused, Some(AppendError::NotNext { expected: Seq::new(3), next: Seq::new(2) }));
    let again = journal.append_nowait_if_next(Seq::new(2), b"three").unwrap();
    assert_eq!(again.wait(), Ok(Seq::new(2)));
    let after_lost = journal.append_nowait_after(&lost, b"dependent").err();
    assert_eq!(after_lost, Some(AppendError::NoSpace), "even if another record has the number now");
    assert_eq!(journal.append_nowait_after(&first, b"four").unwrap().wait(), Ok(Seq::new(3)));
    journal.close().unwrap();
    assert_eq!(journal.append_nowait_if_next(Seq::new(7), b"late").err(), Some(AppendError::Closed));
    let expected = [&b"one"[..], b"two", b"three", b"four"].map(<[u8]>::to_vec);
    assert_eq!(read_all(&journal).into_values().collect::<Vec<_>>(), expected);
}

#[test]
fn a_failed_sync_poisons_the_journal() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    journal.append(b"safe").unwrap();
    disk.inject("sync", Fault::Error(EIO), 1);
    let Err(AppendError::Poisoned(Poisoned::Disk(poison))) = journal.append(b"unknown") else {
        panic!("a failed sync must not acknowledge");
    };
    assert_eq!(poison.failure.operation, IoOperation::Sync);
    let poisoned = Poisoned::Disk(poison);
    disk.take_log();
    assert_eq!(journal.append(b"refused"), Err(AppendError::Poisoned(poisoned)));
    assert_eq!(journal.append_nowait(b"refused").err(), Some(AppendError::Poisoned(poisoned)));
    assert_eq!(journal.flush(), Err(FlushError::Poisoned(poisoned)));
    assert_eq!(journal.trim_to(Seq::new(1)), Err(poisoned));
    assert_eq!(
        read_all(&journal).into_values().collect::<Vec<_>>(),
        [b"safe"],
        "durable records are still readable"
    );
    assert_eq!(journal.close(), Err(poisoned));
    assert_eq!(disk.take_log(), [""; 0], "a poisoned journal writes and syncs nothing");
    assert_eq!(read_all(&open(&disk))[&0], b"safe");
}

#[test]
fn a_panic_during_a_commit_poisons_the_journal() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    journal.append(b"safe").unwrap();
    disk.hold_syncs();
    disk.inject("sync", Fault::Panic, 1);
    let leader = journal.clone();
    let leader = thread::spawn(move || leader.append(b"panics"));
    disk.wait_for_held_sync();
    let follower = journal.append_nowait(b"follows").unwrap();
    let watcher = journal.clone();
    let (started, has_started) = mpsc::channel();
    let watcher = thread::spawn(move || {
        started.send(()).unwrap();
        watcher.append(b"watches")
    });
    has_started.recv().unwrap();
    disk.release_syncs();
    assert!(leader.join().is_err(), "the panic reaches the leader's caller");
    let poisoned = AppendError::Poisoned(Poisoned::Panicked);
    assert_eq!(follower.wait(), Err(poisoned));
    assert_eq!(watcher.join().unwrap(), Err(poisoned));
    assert_eq!(journal.append(b"refused"), Err(poisoned));
    assert_eq!(journal.close(), Err(Poisoned::Panicked));
    assert_eq!(read_all(&open(&disk))[&0], b"safe");
}

#[test]
fn append_nowait_fails_and_append_blocks_while_too_many_bytes_are_pending() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { pending_bytes_max: 1_000, ..small() });
    disk.hold_syncs();
    let first = journal.append_nowait(&[1; 500]).unwrap();
    disk.wait_for_held_sync();
    let second = journal.append_nowait(&[2; 900]).unwrap();
    assert!(matches!(journal.append_nowait(&[3; 900]), Err(AppendError::Full { max: 1_000, .. })));
    let appender = journal.clone();
    let appender = thread::spawn(move || appender.append(&[4; 900]));
    disk.release_syncs();
    assert_eq!(appender.join().unwrap(), Ok(Seq::new(2)));
    assert_eq!((first.wait(), second.wait()), (Ok(Seq::new(0)), Ok(Seq::new(1))));
}

#[test]
fn a_reader_follows_the_writer() {
    const RECORDS: u64 = 500;
    let disk = TestDisk::new();
    let journal = open(&disk);
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    let follower = thread::spawn(move || {
        let mut payloads = Vec::new();
        loop {
            match reader.next_batch(None).unwrap() {
                ReadStep::Records(batch) => payloads.extend(batch.records().map(|r| r.payload.to_vec())),
                ReadStep::Closed => return payloads,
                other => panic!("{other:?}"),
            }
        }
    });
    for n in 0..RECORDS {
        journal.append(&n.to_le_bytes()).unwrap();
    }
    journal.close().unwrap();
    let expected: Vec<_> = (0..RECORDS).map(|n| n.to_le_bytes().to_vec()).collect();
    assert_eq!(follower.join().unwrap(), expected);
}

#[test]
fn a_reader_reports_trimmed_records() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    for _ in 0..100 {
        journal.append(&[7; 1_000]).unwrap();
    }
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    journal.trim_to(Seq::new(60)).unwrap();
    let step = reader.next_batch(Some(Duration::ZERO)).unwrap();
    assert!(matches!(step, ReadStep::Trimmed { first } if first == Seq::new(60)), "{step:?}");
    assert_eq!(read_all(&journal).len(), 40);
    let mut beyond = journal.reader(Seq::new(101), ReadUpTo::Durable);
    let step = beyond.next_batch(None).unwrap();
    assert!(matches!(step, ReadStep::PastEnd { end } if end == Seq::new(100)), "{step:?}");
    journal.close().unwrap();
    assert!(!disk.names().contains(&"a-00000000000000000000.seg".to_string()), "{:?}", disk.names());
    let journal = open(&disk);
    assert_eq!((journal.first(), read_all(&journal).len()), (Seq::new(60), 40));
}

#[test]
fn a_segment_removed_during_a_read_is_reported_as_trimmed() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { tail_bytes_max: 0, ..small() });
    for _ in 0..100 {
        journal.append(&[7; 1_000]).unwrap();
    }
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    let (oldest, trims) = (disk.path().join("a-00000000000000000000.seg"), journal.clone());
    disk.before_next("open a-00000000000000000000.seg", move || {
        trims.trim_to(Seq::new(60)).unwrap();
        // The journal may have removed the file already.
        let _ = std::fs::remove_file(oldest);
    });
    let step = reader.next_batch(Some(Duration::ZERO)).unwrap();
    assert!(matches!(step, ReadStep::Trimmed { first } if first == Seq::new(60)), "{step:?}");
    // A missing segment that was not trimmed is an error.
    let newest = journal.view().segments().next_back().unwrap().id();
    crate::Disk::remove(&disk, &journal.name().segment_file(newest)).unwrap();
    let error = journal.reader(newest.0, ReadUpTo::Durable).next_batch(Some(Duration::ZERO));
    assert!(matches!(error, Err(ReadError::Failed { .. })), "{error:?}");
}

#[test]
fn a_flush_makes_records_durable_under_weaker_policies() {
    for sync in [SyncPolicy::Never, SyncPolicy::Interval { ms: u64::MAX }] {
        let disk = TestDisk::new();
        let journal = open_with(&disk, Config { sync, ..small() });
        let syncs = disk.syncs();
        journal.append(b"one").unwrap();
        journal.append_nowait(b"two").unwrap().wait().unwrap();
        assert_eq!((disk.syncs(), journal.durable_end()), (syncs, Seq::ZERO), "{sync:?}");
        journal.flush().unwrap();
        assert_eq!((disk.syncs(), journal.durable_end()), (syncs + 1, Seq::new(2)), "{sync:?}");
        assert_eq!((journal.commit_counts().commits, journal.commit_counts().records), (2, 2), "{sync:?}");
        journal.flush().unwrap();
        assert_eq!(disk.syncs(), syncs + 1, "{sync:?}: a flush without new records does not sync");
        let ticket = journal.append_nowait(b"three").unwrap();
        journal.flush().unwrap();
        assert_eq!((ticket.try_wait(), journal.durable_end()), (Some(Ok(Seq::new(2))), Seq::new(3)));
    }
}

#[test]
fn housekeeping_syncs_at_intervals_and_writes_idle_marks() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { sync: SyncPolicy::Interval { ms: 5 }, ..small() });
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    journal.append(b"synced by housekeeping").unwrap();
    assert_eq!(next_records(&mut reader), [b"synced by housekeeping"]);

    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { idle_mark_ms: 1, ..small() });
    journal.append(b"proven").unwrap();
    let proven = || {
        let inspection =
            crate::inspect::<RecordFraming>(disk.path(), journal.name(), Default::default()).unwrap();
        inspection.report.proven_end
    };
    wait_until("a mark proves the record", || proven() >= Seq::new(1));
    assert!(journal.durable_end() >= Seq::new(1));
}

#[test]
fn the_last_handle_closes_the_journal() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk.clone());
    let (journal, _) = RecordJournal::open_with(&directory, "a", small()).unwrap();
    assert!(matches!(RecordJournal::open_with(&directory, "a", small()), Err(OpenError::AlreadyOpen(_))));
    assert!(matches!(RecordJournal::open_with(&directory, "A", small()), Err(OpenError::Name(_))));
    let (other, _) = RecordJournal::open_with(&directory, "b", small()).unwrap();
    let clone = journal.clone();
    let ticket = clone.append_nowait(b"accepted").unwrap();
    drop(journal);
    assert!(RecordJournal::open_with(&directory, "a", small()).is_err(), "a clone keeps the journal open");
    drop(clone);
    assert_eq!(ticket.try_wait(), Some(Ok(Seq::ZERO)), "closing commits accepted records");
    let (journal, report) = RecordJournal::open_with(&directory, "a", small()).unwrap();
    assert_eq!((report.end, report.unproven()), (Seq::new(1), 0), "dropping the last handle closes cleanly");
    journal.close().unwrap();
    journal.close().unwrap();
    assert_eq!(journal.append(b"refused"), Err(AppendError::Closed));
    assert_eq!(read_all(&journal).len(), 1);
    assert!(
        RecordJournal::open_with(&directory, "a", small()).is_ok(),
        "a closed journal can be opened again"
    );
    other.append(b"undisturbed").unwrap();
}

#[test]
fn an_idle_journal_sleeps_until_the_next_append() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { idle_mark_ms: 1, ..small() });
    for _ in 0..3 {
        journal.append(b"busy").unwrap();
        wait_until("the thread sleeps", || journal.is_asleep());
    }
    assert!(journal.is_asleep());
    drop(journal.append_nowait(b"wakes it").unwrap());
    wait_until("the record is durable", || journal.durable_end() >= Seq::new(4));
    assert_eq!(journal.durable_end(), Seq::new(4));
}

/// A waker that drops the last handle of a journal.
pub(super) struct DropsTheHandle(
    pub(super) mpsc::Sender<()>,
    pub(super) std::sync::Mutex<Option<TestJournal>>,
);

impl Wake for DropsTheHandle {
    fn wake(self: Arc<Self>) {
        drop(self.1.lock().unwrap().take());
        self.0.send(()).unwrap();
    }
}

#[test]
fn a_waker_can_drop_the_last_journal_handle() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk.clone());
    let (journal, _) = RecordJournal::open_with(&directory, "a", small()).unwrap();
    disk.hold_syncs();
    let mut ticket = pin!(journal.append_nowait(b"from a task").unwrap());
    let (woken, is_woken) = mpsc::channel();
    let waker = Waker::from(Arc::new(DropsTheHandle(woken, std::sync::Mutex::new(Some(journal)))));
    assert!(ticket.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    drop(waker);
    disk.release_syncs();
    is_woken.recv().unwrap();
    assert_eq!(ticket.try_wait(), Some(Ok(Seq::ZERO)));
    wait_until("the journal is closed", || match RecordJournal::open_with(&directory, "a", small()) {
        Err(OpenError::AlreadyOpen(_)) => false,
        reopened => {
            let (_, report) = reopened.unwrap();
            assert_eq!((report.end, report.unproven()), (Seq::new(1), 0));
            true
        }
    });
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[test]
fn tasks_can_wait_for_tickets_and_readers() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
    assert!(reader.poll_batch(&mut context).is_pending());
    let mut ticket = pin!(journal.append_nowait(b"from a task").unwrap());
    let acknowledged = loop {
        match ticket.as_mut().poll(&mut context) {
            Poll::Ready(result) => break result,
            Poll::Pending => thread::park(),
        }
    };
    assert_eq!(acknowledged, Ok(Seq::ZERO));
    match reader.poll_batch(&mut context) {
        Poll::Ready(Ok(ReadStep::Records(batch))) => assert_eq!(batch.len(), 1),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failed_removal_is_retried() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { removal_retry_ms: 1, ..small() });
    for _ in 0..40 {
        journal.append(&[7; 1_000]).unwrap();
    }
    disk.inject("remove a-0", Fault::Error(EIO), 2);
    journal.trim_to(Seq::new(30)).unwrap();
    wait_until("the segment is removed", || {
        !disk.names().contains(&"a-00000000000000000000.seg".to_string())
    });
    assert_eq!(journal.append(b"later"), Ok(Seq::new(40)));
}

/// There is no leader while only background work remains. If that work fails, the waiting threads must still
/// be woken.
#[test]
fn a_background_failure_reaches_waiting_threads() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    while journal.view().segments().len() < 3 {
        journal.append(&[7; 1_000]).unwrap();
    }
    let (watched, failing) = (journal.clone(), disk.clone());
    disk.before_next("remove a-", move || {
        wait_until("the close waits", || watched.close_waits_for_background());
        failing.inject("sync_directory", Fault::Error(EIO), 1);
    });
    journal.trim_to(Seq::new(20)).unwrap();
    assert!(matches!(journal.close(), Err(Poisoned::Disk(_))));
    assert!(matches!(journal.append(b"late"), Err(AppendError::Poisoned(_))));
}

/// The close waits until the housekeeping thread has ended. This thread sleeps when the sync fails, so the
/// failure must wake it.
#[test]
fn a_close_returns_even_if_its_sync_fails() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { idle_mark_ms: 1, ..small() });
    journal.append(b"one").unwrap();
    wait_until("the thread sleeps", || journal.is_asleep());
    disk.inject("sync", Fault::Error(EIO), 1);
    assert!(matches!(journal.close(), Err(Poisoned::Disk(_))));
}

#[test]
fn closing_removes_the_spare_file() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    while !disk.names().iter().any(|name| name.starts_with("a.spare.new-")) {
        journal.append(&[7; 500]).unwrap();
    }
    journal.close().unwrap();
    assert!(
        disk.names().iter().all(|name| name.ends_with(".seg") || name == "a.manifest"),
        "{:?}",
        disk.names()
    );
}

#[test]
fn small_commits_after_large_ones_get_a_whole_spare_file() {
    let config = Config { segment_bytes: 2 << 20, ..Config::default() };
    let (journal, _) = RecordJournal::open_with(&Directory::in_memory(), "a", config).unwrap();
    let spare = || journal.shared().performer.spare_bytes();
    for _ in 0..2 {
        journal.append(&vec![7; 1_200_000]).unwrap();
    }
    assert_eq!(spare(), 0);
    for _ in 0..10 {
        journal.append(b"small").unwrap();
    }
    wait_until("there is a spare", || spare() > 0);
    assert_eq!(spare(), 2 << 20);
}

#[test]
fn a_reopened_journal_gets_a_spare_file_only_after_eight_commits() {
    let directory = Directory::in_memory();
    let config = Config { segment_bytes: 2 << 20, idle_mark_ms: 1, ..Config::default() };
    let open = || RecordJournal::open_with(&directory, "a", config.clone()).unwrap().0;
    open().append(&vec![7; 1_200_000]).unwrap();
    let journal = open();
    let shared = journal.shared();
    for _ in 0..8 {
        journal.append(b"small").unwrap();
    }
    shared.wake_housekeeping(&mut shared.lock());
    wait_until("the thread sleeps", || journal.is_asleep());
    assert_eq!(shared.performer.spare_bytes(), 0);
    journal.append(b"small").unwrap();
    wait_until("there is a spare", || shared.performer.spare_bytes() > 0);
}

#[test]
fn records_of_one_append_all_share_a_sync() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    let syncs = disk.syncs();
    let drafts: Vec<_> = (0..100u8).map(|n| [n]).collect();
    assert_eq!(journal.append_all(drafts.iter().map(|draft| &draft[..])), Ok(Some(Seq::new(99))));
    assert_eq!(disk.syncs(), syncs + 1);
    assert_eq!(journal.append_all([]), Ok(None));
    assert_eq!(read_all(&journal)[&42], [42]);
}

#[test]
fn append_all_accepts_more_bytes_than_may_be_pending() {
    let disk = TestDisk::new();
    let config = Config { pending_bytes_max: 8_000, commit_bytes_max: 2_000, ..small() };
    let journal = open_with(&disk, config);
    assert_eq!(journal.append_all(std::iter::repeat_n(&[7; 300][..], 200)), Ok(Some(Seq::new(199))));
    assert_eq!(read_all(&journal).len(), 200);
}

#[test]
fn append_all_counts_the_records_before_a_failure() {
    let disk = TestDisk::new();
    let journal = open_with(&disk, Config { payload_bytes_max: 10, ..small() });
    let error = journal.append_all([&[1; 5][..], &[2; 5], &[3; 11], &[4; 5]]).unwrap_err();
    assert_eq!(error.appended, 2);
    assert!(matches!(error.source, AppendError::Draft(_)), "{error}");
    disk.inject("write", Fault::Error(ENOSPC), 2);
    let error = journal.append_all([&[5; 5][..], &[6; 5]]).unwrap_err();
    assert_eq!((error.appended, error.source), (0, AppendError::NoSpace));
    assert_eq!(read_all(&journal).into_values().collect::<Vec<_>>(), [[1; 5], [2; 5]]);
}

#[test]
fn a_panic_in_housekeeping_poisons_the_journal() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    disk.inject("zeros a-00000000000000000000.seg.new-0 4096", Fault::Panic, 1);
    let failed = loop {
        match journal.append(&[7; 300]) {
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    assert_eq!(failed, AppendError::Poisoned(Poisoned::Panicked));
    assert_eq!(journal.close(), Err(Poisoned::Panicked));
    assert!(!read_all(&open(&disk)).is_empty());
}

#[test]
fn append_if_next_is_refused_after_a_lost_record() {
    let disk = TestDisk::new();
    let journal = open(&disk);
    assert_eq!(journal.append_if_next(Seq::new(0), b"first"), Ok(Seq::new(0)));
    disk.inject("write", Fault::Error(ENOSPC), 2);
    let lost = journal.append_nowait_if_next(Seq::new(1), b"lost").unwrap();
    assert_eq!(lost.wait(), Err(AppendError::NoSpace));
    let late = journal.append_nowait_if_next(Seq::new(2), b"late").err();
    assert_eq!(late, Some(AppendError::NotNext { expected: Seq::new(2), next: Seq::new(1) }));
    assert_eq!(journal.append_if_next(Seq::new(1), b"again"), Ok(Seq::new(1)));
}

/// Opening refuses an entry that has the name of a segment but is not a file. Otherwise, creating the segment
/// could silently replace a pipe or a socket.
#[test]
fn opening_fails_if_a_directory_has_the_name_of_a_segment() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk.clone());
    let in_the_way = disk.path().join("log-00000000000000000007.seg");
    std::fs::create_dir(&in_the_way).unwrap();
    let refused = RecordJournal::open_with(&directory, "log", Config::default()).map(drop).unwrap_err();
    let listing = OpenError::Listing(crate::disk::ListingError::InTheWay {
        journal: crate::JournalName::parse("log").unwrap(),
        name: "log-00000000000000000007.seg".into(),
    });
    assert_eq!(refused.to_string(), listing.to_string());
    assert_eq!(disk.names(), ["log-00000000000000000007.seg"], "no file was created");
    std::fs::remove_dir(in_the_way).unwrap();
    assert!(RecordJournal::open_with(&directory, "log", Config::default()).is_ok());
}
