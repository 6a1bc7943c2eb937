//! Tests of journals and buses whose thread has retired, or that get no thread.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Waker};

use strandline_core::base::SyncPolicy;
use strandline_core::storage::{EventDraft, ScanOptions};
use strandline_core::{Config, RecordFraming, Seq};
use strandline_testkit::wait_until;

use crate::bus::{BusSettings, EventBus, Retention, SubscribeRequest};
use crate::disk::test_disk::{EIO, Fault, TestDisk};
use crate::journal::tests::DropsTheHandle;
use crate::sync::THREADLESS;
use crate::{Directory, Poisoned, RecordJournal, inspect};

/// The name of a journal that gets threads, and of one that gets none.
const NAMES: [&str; 2] = ["a", THREADLESS];

fn small() -> Config {
    Config { segment_bytes: 16 * 1024, preallocate_bytes: 4 * 1024, idle_mark_ms: 1, ..Config::default() }
}

fn open_retired(disk: &TestDisk, name: &str, config: Config) -> RecordJournal {
    let (journal, _) = RecordJournal::open_with(&Directory::on(disk.clone()), name, config).unwrap();
    wait_until("the thread retires", || journal.is_retired());
    journal
}

#[test]
fn a_retired_journal_commits_syncs_and_marks() {
    for name in NAMES {
        let disk = TestDisk::new();
        let journal = open_retired(&disk, name, Config { sync: SyncPolicy::Interval { ms: 300 }, ..small() });
        for end in [1, 2] {
            drop(journal.append_nowait(b"wakes it").unwrap());
            wait_until("the thread retires", || journal.is_retired());
            assert_eq!(journal.durable_end(), Seq::new(end));
            let found =
                inspect::<RecordFraming>(disk.path(), journal.name(), ScanOptions::default()).unwrap();
            assert_eq!((found.report.records(), found.report.unproven()), (end, 0));
        }
    }
}

#[test]
fn a_journal_retires_only_after_a_failed_removal_was_retried() {
    for name in NAMES {
        let disk = TestDisk::new();
        let journal = open_retired(&disk, name, Config { removal_retry_ms: 300, ..small() });
        for _ in 0..40 {
            journal.append(&[7; 1_000]).unwrap();
        }
        wait_until("the thread retires", || journal.is_retired());
        disk.inject(&format!("remove {name}-0"), Fault::Error(EIO), 1);
        journal.trim_to(Seq::new(30)).unwrap();
        wait_until("the thread retires", || journal.is_retired());
        assert!(!disk.names().contains(&format!("{name}-00000000000000000000.seg")));
    }
}

#[test]
fn closing_a_retired_journal_writes_the_manifest_and_releases_everything() {
    for name in NAMES {
        let disk = TestDisk::new();
        let journal = open_retired(&disk, name, small());
        journal.append(b"one").unwrap();
        wait_until("the thread retires", || journal.is_retired());
        journal.close().unwrap();
        assert_eq!(Arc::strong_count(journal.shared()), 1);
        let manifest = crate::directory::files::manifest::manifest_of(&disk, journal.name()).unwrap();
        assert_eq!(manifest.end, Seq::new(1));
    }
}

#[test]
fn a_slow_disk_delays_no_other_journal() {
    let disks = [(); 9].map(|()| TestDisk::new());
    let journals = disks.each_ref().map(|disk| open_retired(disk, "a", small()));
    for (disk, journal) in disks.iter().zip(&journals).skip(1) {
        disk.hold_syncs();
        drop(journal.append_nowait(b"held").unwrap());
        disk.wait_for_held_sync();
    }
    drop(journals[0].append_nowait(b"passes").unwrap());
    wait_until("the record is durable", || journals[0].durable_end() == Seq::new(1));
    disks.iter().for_each(TestDisk::release_syncs);
}

#[test]
fn a_forked_process_starts_no_thread_for_a_retired_journal() {
    let disk = TestDisk::new();
    let journal = open_retired(&disk, "a", small());
    let process = &journal.shared().process.id;
    disk.hold_syncs();
    process.fetch_add(1, Ordering::Relaxed);
    drop(journal.append_nowait(b"of the child"));
    process.fetch_sub(1, Ordering::Relaxed);
    let is_retired = journal.is_retired();
    disk.release_syncs();
    assert!(is_retired);
}

#[test]
fn the_standby_thread_survives_the_panic_of_a_disk() {
    let disks = [(); 2].map(|()| TestDisk::new());
    let [failing, other] = disks.each_ref().map(|disk| open_retired(disk, THREADLESS, small()));
    disks[0].inject("sync", Fault::Panic, 1);
    drop(failing.append_nowait(b"lost").unwrap());
    wait_until("the journal stops", || failing.poisoned().is_some());
    assert_eq!(failing.close(), Err(Poisoned::Panicked));
    drop(other.append_nowait(b"stored").unwrap());
    wait_until("the record is durable", || other.durable_end() == Seq::new(1));
}

#[test]
fn a_waker_on_the_standby_thread_can_close_another_journal() {
    let disks = [(); 2].map(|()| TestDisk::new());
    let [waking, closed] = disks.each_ref().map(|disk| open_retired(disk, THREADLESS, small()));
    let (shared, (woken, is_woken)) = (Arc::clone(closed.shared()), mpsc::channel());
    let waker = Waker::from(Arc::new(DropsTheHandle(woken, Mutex::new(Some(closed)))));
    disks[0].hold_syncs();
    let ticket = pin!(waking.append_nowait(b"from a task").unwrap());
    assert!(ticket.poll(&mut Context::from_waker(&waker)).is_pending());
    disks[0].release_syncs();
    is_woken.recv().unwrap();
    wait_until("the journal is closed", || shared.lock().closed);
}

#[test]
fn a_retired_bus_makes_room_and_closes() {
    for name in NAMES {
        let root = tempfile::tempdir().unwrap();
        let mut settings = BusSettings { events: small(), ..BusSettings::default() };
        settings.bus.retention = Retention { age_ms_max: None, compact_above: 600 << 10, bytes_max: 1 << 20 };
        let (bus, _) =
            EventBus::open_with(&Directory::open(root.path().join(name)).unwrap(), settings).unwrap();
        let _subscriber = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let is_retired = || bus.events().shared().lock().retention.resume.is_some();
        wait_until("the thread retires", is_retired);
        for _ in 0..40 {
            bus.publish(EventDraft::new("type", "source", &vec![7; 60_000])).unwrap();
        }
        assert!(bus.events().first() > Seq::new(1));
        wait_until("the thread retires", is_retired);
        bus.close().unwrap();
    }
}
