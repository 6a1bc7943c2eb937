//! Tests of delivery under each sync policy, and of the warning about policies that hold events back.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use strandline_testkit::PATIENCE;

use super::tests::{draft, open_with, receive};
use super::{BusSettings, EventBus, Received, SubscribeRequest};
use crate::SyncPolicy;
use crate::disk::test_disk::TestDisk;
use crate::test_util::warnings_of;

fn open(disk: &TestDisk, sync: SyncPolicy) -> EventBus {
    let mut settings = BusSettings::default();
    settings.events.sync = sync;
    open_with(disk, settings)
}

#[test]
fn a_bus_without_regular_syncs_warns_once_for_each_opening_and_delivers_after_a_flush() {
    for sync in [SyncPolicy::Never, SyncPolicy::Interval { ms: u64::MAX }] {
        let disk = TestDisk::new();
        let warnings = warnings_of(|| {
            let bus = open(&disk, sync);
            let mut subscriber = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
            bus.publish(draft(b"one")).unwrap();
            bus.publish(draft(b"two")).unwrap();
            let (before_flush, _) = receive(&mut subscriber);
            assert!(before_flush.is_empty(), "{sync:?}: {before_flush:?}");

            bus.events().flush().unwrap();
            let (after_flush, _) = receive(&mut subscriber);
            assert_eq!(after_flush, [1, 2], "{sync:?}");
        });
        let [warning] = warnings.as_slice() else { panic!("{sync:?}: {warnings:?}") };
        assert!(warning.contains("delivers events only after a sync"), "{warning}");
        assert!(warning.contains("call `bus.events().flush()`"), "{warning}");

        let after_reopening = warnings_of(|| drop(open(&disk, sync)));
        assert_eq!(after_reopening, warnings);
    }
}

#[test]
fn a_bus_with_regular_syncs_delivers_without_a_flush_and_does_not_warn() {
    for sync in [SyncPolicy::default(), SyncPolicy::Interval { ms: 5 }] {
        let warnings = warnings_of(|| {
            let bus = open(&TestDisk::new(), sync);
            let mut subscriber = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
            bus.publish(draft(b"one")).unwrap();
            let received = subscriber.recv(Some(PATIENCE)).unwrap();
            assert!(matches!(received, Received::Events(_)), "{sync:?}: {received:?}");
        });
        assert!(warnings.is_empty(), "{sync:?}: {warnings:?}");
    }
}
