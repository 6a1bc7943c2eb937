//! The journal never retries a failed sync, because the second sync could succeed without the lost data.
//! Recovery does not trust the page cache, which may contain bytes that are not on disk.

use strandline::core::base::{IoOperation, SyncPolicy};
use strandline::core::storage::AppendError;
use strandline::core::{Config, Output};
use strandline_sim::disk::{Call, Fault, Survivors};

use super::lab::{Lab, config};

#[test]
fn fault_041_a_failed_sync_stops_acknowledgements_until_the_journal_reopens() {
    let lab = Lab::new();
    let mut open = lab.open(config());
    open.commit(&[100]);
    lab.disk.plan_fault(Call::Sync, 0, false, Fault::Error(Survivors::None));
    let outputs = open.commit(&[100]);
    assert!(
        matches!(outputs[..], [Output::Poisoned(poison)] if poison.failure.operation == IoOperation::Sync)
    );
    assert!(matches!(open.append(b"more"), Err(AppendError::Poisoned(_))), "the journal must stay poisoned");
    assert_eq!(open.drain(), []);
    assert_eq!(open.durable_end(), 1);
    drop(open);
    let mut open = lab.open(config());
    assert_eq!(open.commit(&[10]).len(), 1);
    // After the failed sync, reads returned bytes that were not on disk. Recovery wrote them again.
    let end = open.durable_end();
    assert_eq!(lab.power_loss(Survivors::None).seqs(), (0..end).collect::<Vec<_>>());
}

#[test]
fn fault_042_a_failed_directory_sync_acknowledges_nothing_in_the_new_segment() {
    let lab = Lab::new();
    let mut open = lab.open(Config { segment_bytes: 200, ..config() });
    open.commit(&[60]);
    lab.disk.plan_fault(Call::SyncDirectory, 0, false, Fault::Error(Survivors::None));
    let outputs = open.commit(&[60]);
    assert!(
        matches!(outputs[..], [Output::Poisoned(poison)] if poison.failure.operation == IoOperation::SyncDirectory),
        "{outputs:?}"
    );
    assert_eq!(open.durable_end(), 1);
    drop(open);
    for survivors in [Survivors::None, Survivors::All] {
        let after = lab.power_loss(survivors);
        let mut open = after.open(config());
        assert_eq!(open.append(b"x").unwrap().seq.get(), 1);
    }
}

/// A reader of the reopened journal can read record 10, so a later power loss must not remove it.
#[test]
fn fault_045_records_are_synced_after_a_kill_before_they_can_be_read() {
    for sync in [SyncPolicy::Never, SyncPolicy::Always] {
        let lab = Lab::new();
        let mut open = lab.open(Config { sync, ..config() });
        open.commit(&[100; 10]);
        open.commit(&[100]);
        drop(open);
        let killed = lab.kill();
        let open = killed.open(config());
        assert_eq!(open.durable_end(), 11, "record 10 must be readable");
        drop(open);
        assert_eq!(killed.power_loss(Survivors::None).seqs(), (0..11).collect::<Vec<_>>());
    }
}
