//! Tests of reads and decisions while the appends of other writers fail.

use std::pin::pin;

use super::{Counts, add, complete, complete_after, config, event, open, poll, stall};
use crate::disk::test_disk::{ENOSPC, Fault, TestDisk};
use crate::raw::DecideError;
use crate::{AppendError, Config, EventJournal, SyncPolicy};

/// Polls a call while an event with the tag `a` is unwritten, and completes it after the rollback of that event.
fn during_failing_append<T>(disk: &TestDisk, journal: &EventJournal, call: impl Future<Output = T>) -> T {
    let drafts = event("a").unwrap();
    let mut append = pin!(journal.append_tagged_async(None, &drafts));
    let mut call = pin!(call);
    disk.inject("write j-0", Fault::Error(ENOSPC), 1);
    disk.hold_syncs();
    _ = poll(append.as_mut());
    disk.wait_for_held_sync();
    let early = poll(call.as_mut());
    disk.release_syncs();
    assert_eq!(complete(append), Err(AppendError::NoSpace));
    complete_after(early, call)
}

#[test]
fn a_read_on_a_full_disk_folds_each_acknowledged_event_once_and_no_other() {
    for sync in [SyncPolicy::Always, SyncPolicy::Never] {
        let (disk, journal) = open(Config { sync, ..config() });
        let counts = Counts::new(9);
        for expected in 2..5 {
            add(&journal, "a");
            let read = during_failing_append(&disk, &journal, journal.read_state_async(counts.of("a")));
            let (count, position) = read.unwrap();
            assert_eq!(count, expected);
            assert_eq!(journal.resume(position), Ok(position.seq()), "the events are durable");
        }
        assert_eq!(counts.take_folds(), 4);
    }
}

#[test]
fn a_read_contains_the_events_that_were_accepted_before_it() {
    let (disk, journal) = open(config());
    let counts = Counts::new(9);
    stall(&disk, &journal);
    drop(
        journal.append_if_nowait(None, event("a").unwrap().iter().map(crate::OwnedDraft::as_draft)).unwrap(),
    );
    let mut read = pin!(journal.read_state_async(counts.of("a")));
    let early = poll(read.as_mut());
    disk.release_syncs();
    assert_eq!(complete_after(early, read).unwrap().0, 2);
}

#[test]
fn a_read_does_not_return_a_discarded_event_that_a_decision_has_folded() {
    let (disk, journal) = open(config());
    let counts = Counts::new(9);
    stall(&disk, &journal);
    let mut decisions = [(); 2].map(|()| Box::pin(journal.decide_on_async(counts.of("a"), |_| event("a"))));
    for decision in &mut decisions {
        _ = poll(decision.as_mut());
    }
    let mut read = pin!(journal.read_state_async(counts.of("a")));
    _ = poll(read.as_mut());
    disk.inject("write j-0", Fault::Error(ENOSPC), 1);
    disk.release_syncs();
    assert_eq!(complete(read).unwrap().0, 1);
}

#[test]
fn decisions_on_a_full_disk_refuse_or_report_it_and_keep_their_state() {
    let (disk, journal) = open(config());
    let counts = Counts::new(9);
    during_failing_append(&disk, &journal, async {});
    for _ in 0..3 {
        let refusal = journal.decide_on_async(counts.of("a"), |_| Ok::<_, DecideError>(vec![]));
        assert!(during_failing_append(&disk, &journal, refusal).unwrap().is_empty());
        let decision = journal.decide_on_async(counts.of("a"), |_| event("a"));
        let failed = during_failing_append(&disk, &journal, decision);
        assert!(matches!(failed, Err(DecideError::Append(AppendError::NoSpace))), "{failed:?}");
    }
    assert_eq!(counts.take_folds(), 1);
    assert_eq!(journal.decide_on(counts.of("a"), |_| event("a")).unwrap().start.get(), 2);
}
