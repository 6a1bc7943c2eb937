//! Tests of a bus whose disk, files or process fail.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::time::Duration;

use strandline_testkit::{PATIENCE, wait_until};

use super::tests::{draft, open, open_with, receive};
use super::*;
use crate::AppendError;
use crate::directory::files::directory::Directory;
use crate::disk::test_disk::{EIO, ENOSPC, Fault, TestDisk};

#[test]
fn a_bus_stops_if_its_subscriptions_cannot_be_recorded() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    bus.publish(draft(b"x")).unwrap();
    let mut waiting = bus.subscribe(SubscribeRequest::default()).unwrap();
    disk.inject("sync subscriptions", Fault::Error(EIO), 1);
    assert!(bus.subscribe(SubscribeRequest::durable("context")).is_err());
    assert!(matches!(waiting.recv(Some(PATIENCE)).unwrap(), Received::Closed));
    let stopped = bus.stopped().unwrap();
    assert!(stopped.to_string().contains("its journal `subscriptions` stopped"), "{stopped}");
    assert!(matches!(bus.publish(draft(b"y")), Err(AppendError::Poisoned(Poisoned::Subscriptions(_)))));
    drop(bus);
    let bus = open(&disk);
    assert_eq!(bus.publish(draft(b"y")).unwrap(), Seq::new(2), "the bus works after it is reopened");
}

#[test]
fn a_backup_of_a_bus_includes_its_subscriptions() {
    let (disk, root) = (TestDisk::new(), tempfile::tempdir().unwrap());
    let bus = open(&disk);
    drop(bus.subscribe(SubscribeRequest::durable("billing")).unwrap());
    bus.publish_all([draft(b"x"); 10]).unwrap();
    let copied = bus.backup(root.path()).unwrap();
    assert_eq!(copied.events.end, Seq::new(11));
    bus.publish(draft(b"x")).unwrap();
    assert_eq!(bus.backup(root.path()).unwrap().events.end, Seq::new(12));
    let restored = tempfile::tempdir().unwrap();
    crate::maintenance::restore_directory(root.path(), restored.path(), None).unwrap();
    let copy = EventBus::open(restored.path()).unwrap();
    let mut billing = copy.subscribe(SubscribeRequest::durable("billing")).unwrap();
    let Received::Events(batch) = billing.recv(Some(Duration::ZERO)).unwrap() else {
        panic!("expected events")
    };
    assert_eq!(batch.events().count(), 11);
}

#[test]
fn a_bus_without_its_event_files_reuses_no_number() {
    for emptied in [true, false] {
        let disk = TestDisk::new();
        let bus = open(&disk);
        let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
        bus.publish_all([draft(b"x"); 600]).unwrap();
        receive(&mut context);
        context.acknowledge(Seq::new(590)).unwrap();
        drop(context);
        bus.close().unwrap();
        for name in disk.names().into_iter().filter(|name| name.starts_with("event-journal-")) {
            if emptied {
                disk.put(&name, "");
            } else {
                std::fs::remove_file(disk.path().join(name)).unwrap();
            }
        }
        let bus = open(&disk);
        let next = bus.publish(draft(b"y")).unwrap();
        assert_eq!(next, Seq::new(601), "the close has recorded the end of the events");
        let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
        let (events, received) = receive(&mut context);
        let Received::Gap(gap) = received else { panic!("expected a gap, not {received:?}") };
        assert!(events.is_empty() && gap.from == Seq::new(591), "ten events are gone: {gap}");
        drop((bus, context));
        assert_eq!(open(&disk).events().first(), Seq::new(601), "it opens again");
    }
}

#[test]
fn a_bus_with_emptied_subscription_files_does_not_open() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    drop(bus.subscribe(SubscribeRequest::durable("context")).unwrap());
    bus.publish(draft(b"x")).unwrap();
    bus.close().unwrap();
    drop(bus);
    let names = disk
        .names()
        .into_iter()
        .filter(|name| name.starts_with(&format!("{SUBSCRIPTIONS}-")))
        .collect::<Vec<_>>();
    let whole = disk.read(&names[0]);
    let refused = || EventBus::open_with(&Directory::on(disk.clone()), BusSettings::default()).unwrap_err();

    names.iter().for_each(|name| disk.put(name, ""));
    assert!(matches!(refused(), BusOpenError::Emptied));
    disk.put(&names[0], [&whole[..64], &[0xff; 64], &whole[128..]].concat());
    let message = refused().to_string();
    assert!(message.contains("without its durable subscriptions"), "{message}");
    disk.put(&names[0], &whole);
    assert!(open(&disk).find("context").is_some());
}

#[test]
fn preallocated_zeros_do_not_count_as_events() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk.clone());
    let journal = EventJournal::open_with(&directory, EVENT_JOURNAL, crate::Config::default()).unwrap().0;
    journal.append(draft(b"x")).unwrap();
    journal.close().unwrap();
    drop(journal);
    // A killed process leaves preallocated zeros at the end of the file.
    let file = std::fs::OpenOptions::new().write(true).open(disk.path().join(&disk.names()[0])).unwrap();
    file.set_len(64 << 20).unwrap();
    assert_eq!(open(&disk).events().durable_end(), Seq::new(2));
}

#[test]
fn a_size_error_names_the_events_that_would_be_dropped() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    bus.publish_all([draft(&[b'x'; 100_000]); 30]).unwrap();
    bus.close().unwrap();
    drop(bus);
    let retention = Retention { bytes_max: 1 << 20, compact_above: 1 << 20, age_ms_max: None };
    let settings = BusSettings::with_retention(retention);
    let refused = EventBus::open_with(&Directory::on(disk.clone()), settings).unwrap_err();
    let BusOpenError::WouldDrop { first, last, .. } = refused else { panic!("{refused}") };
    assert!(first == Seq::new(1) && last > Seq::new(20) && last <= Seq::new(30), "{first} to {last}");
    assert_eq!(open(&disk).events().first(), Seq::new(1), "nothing was dropped");
}

#[test]
fn acknowledged_events_are_dropped_without_another_publish() {
    let disk = TestDisk::new();
    let retention = Retention { compact_above: 1 << 20, ..Retention::default() };
    let bus = open_with(&disk, BusSettings::with_retention(retention));
    let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    bus.publish_all([draft(&[b'x'; 10_000]); 500]).unwrap();
    receive(&mut context);
    assert_eq!(bus.events().first(), Seq::new(1));
    context.acknowledge(Seq::new(500)).unwrap();
    wait_until("the events are dropped", || bus.events().view().bytes() <= 1 << 20);
    // After the close, no further trim can come between the two numbers.
    bus.close().unwrap();
    assert_eq!(bus.dropped_events(TrimReason::Unneeded), bus.events().first().get() - 1);
}

#[test]
fn a_corrupt_event_becomes_a_gap() {
    let disk = TestDisk::new();
    let mut settings = BusSettings::default();
    settings.bus.replay_events_max = 5_000;
    let bus = open_with(&disk, settings.clone());
    bus.publish_all(vec![draft(&[b'x'; 1_000]); 3_000]).unwrap();
    bus.close().unwrap();
    let bus = open_with(&disk, settings);
    let place = bus.events().view().first_match(&Filter::all(), Seq::new(500), Seq::new(501)).unwrap();
    let name = bus.events().name().segment_file(place.segment);
    let mut bytes = disk.read(&name);
    bytes[usize::try_from(place.offset).unwrap() + 500] ^= 1;
    disk.put(&name, &bytes);
    let mut context = bus.subscribe(SubscribeRequest::durable("context").after(0)).unwrap();
    let (before, received) = receive(&mut context);
    assert_eq!(before, (1..=499).collect::<Vec<_>>());
    let Received::Gap(gap) = received else { panic!("expected a gap, not {received:?}") };
    assert_eq!((gap.from, gap.to, gap.reason), (Seq::new(500), Seq::new(500), GapReason::Corrupt));
    context.acknowledge(gap.resume_after).unwrap();
    let (after, end) = receive(&mut context);
    assert_eq!(after, (501..=3_000).collect::<Vec<_>>());
    assert!(matches!(end, Received::AwaitingAck { sequence } if sequence == Seq::new(3_000)));
}

#[test]
fn a_forked_process_cannot_use_the_bus() {
    let disk = TestDisk::new();
    let bus = open_with(&disk, BusSettings::keep_all());
    bus.publish(draft(b"x")).unwrap();
    // A forked process has none of the threads of its parent.
    wait_until("the threads retire", || {
        let state = bus.events().shared().lock();
        state.housekeeping.is_retired && state.retention.resume.is_some()
    });
    let process = &bus.events().shared().process.id;
    let ours = process.swap(1, std::sync::atomic::Ordering::Relaxed);
    let refused = bus.publish(draft(b"y")).unwrap_err();
    assert!(matches!(refused, AppendError::Poisoned(Poisoned::Forked)), "{refused}");
    assert!(bus.close().is_err());
    process.store(ours, std::sync::atomic::Ordering::Relaxed);
    bus.close().unwrap();
}

#[test]
fn a_requested_trim_needs_no_space_for_its_gaps() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    drop(bus.subscribe(SubscribeRequest::durable("billing")).unwrap());
    bus.publish_all([draft(b"x"); 10]).unwrap();
    disk.inject("write subscriptions", Fault::Error(ENOSPC), usize::MAX);
    bus.trim_to(Seq::new(6)).unwrap();
    assert_eq!(bus.events().first(), Seq::new(6));
    drop(bus);

    let (bus, _) =
        EventBus::open_with(&Directory::open(disk.path()).unwrap(), BusSettings::default()).unwrap();
    let mut billing = bus.subscribe(SubscribeRequest::durable("billing")).unwrap();
    let Received::Gap(gap) = billing.recv(None).unwrap() else { panic!("no gap") };
    assert_eq!((gap.from, gap.reason), (Seq::new(1), GapReason::Expired));
}

#[test]
fn manifests_that_a_full_disk_has_delayed_still_belong_together() {
    let disk = TestDisk::new();
    drop(open(&disk).subscribe(SubscribeRequest::durable("billing")).unwrap());
    for name in disk.names().iter().filter(|name| name.ends_with(".manifest")) {
        std::fs::remove_file(disk.path().join(name)).unwrap();
    }
    disk.inject("create", Fault::Error(ENOSPC), 2);
    open(&disk).close().unwrap();
    assert_eq!(disk.names().iter().filter(|name| name.ends_with(".manifest")).count(), 2);
    assert_eq!(
        crate::tools::faults_of(&crate::directory::inspect::as_opened::open_to_read(disk.path()).unwrap())
            .unwrap(),
        []
    );
}
