//! Failed disk operations. Some of them roll back a commit: its records are discarded, and their numbers are
//! reused. Others poison the journal, which then stops until it is reopened.

use strandline_core::base::{CommitId, IoCause, IoFailure, IoOperation, Shortage, SyncPolicy};
use strandline_core::storage::{AppendError, Poison};
use strandline_core::{Config, Effect, Output, RecordFraming, Seq};

use crate::disk::{Disk, at, close, drain, effects_of, open, payloads, scan_all, small};

const NO_SPACE: IoFailure = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
const NO_FILE: IoFailure = IoFailure::new(IoOperation::Open, IoCause::TooManyFiles);

fn failing(operation: IoOperation, cause: IoCause, fits: fn(&Effect) -> bool) -> Option<crate::disk::Fault> {
    let failure = IoFailure::new(operation, cause);
    Some(Box::new(move |effect| fits(effect).then_some(failure)))
}

#[test]
fn a_failed_sync_poisons_the_journal_and_is_not_retried() {
    for cause in [IoCause::Other, IoCause::NoSpace] {
        let mut disk = Disk::default();
        let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        disk.fault = failing(IoOperation::Sync, cause, |e| matches!(e, Effect::Sync { .. }));
        journal.append(at(1), b"x").unwrap();
        journal.append(at(1), b"y").unwrap();
        let outputs = drain(&mut journal, &mut disk);
        let poison = Poison {
            segment: strandline_core::SegmentId(Seq::ZERO),
            failure: IoFailure::new(IoOperation::Sync, cause),
        };
        assert_eq!(outputs, [Output::Poisoned(poison)], "the failure is reported once");
        disk.fault = None;
        let before = disk.log.len();
        assert_eq!(journal.append(at(1), b"z"), Err(AppendError::Poisoned(poison)));
        journal.close();
        journal.request_sync();
        journal.trim_to(Seq::new(1));
        assert_eq!(drain(&mut journal, &mut disk), []);
        assert_eq!(disk.log.len(), before, "a poisoned journal requests no effects");
        assert_eq!(journal.view().durable_end(), Seq::ZERO);
    }
}

#[test]
fn a_write_that_fails_for_an_unknown_reason_poisons_the_journal() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    disk.fault = failing(IoOperation::Write, IoCause::Other, |e| matches!(e, Effect::Write { .. }));
    journal.append(at(1), b"x").unwrap();
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Poisoned(_)]));
}

#[test]
fn a_write_without_space_is_truncated_before_its_rollback_is_reported() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { commit_bytes_max: 30, ..small(2) }).unwrap();
    journal.append(at(1), b"kept").unwrap();
    drain(&mut journal, &mut disk);
    let good = disk.last_file().clone();
    for payload in [b"lost 1", b"lost 2", b"lost 3"] {
        journal.append(at(1), payload).unwrap();
    }
    let last = journal.last_commit();
    disk.fault = Some(Box::new(|effect| matches!(effect, Effect::Write { .. }).then_some(NO_SPACE)));
    disk.last_file().extend_from_slice(b"the start of a short write");
    let before = disk.log.len();
    assert_eq!(
        drain(&mut journal, &mut disk),
        [Output::RolledBack { from: Seq::new(1), commit: last, shortage: Shortage::Space }]
    );
    assert_eq!(effects_of(&disk, before), ["write", "truncate", "sync"]);
    assert_eq!(*disk.last_file(), good);
    assert_eq!(journal.view().bytes(), good.len() as u64, "the view has the size of the file");

    disk.fault = None;
    let again = journal.append(at(1), b"again").unwrap();
    assert_eq!(again.seq, Seq::new(1), "the sequence number is reused");
    assert!(again.commit > last, "the commit number is not reused");
    assert_eq!(drain(&mut journal, &mut disk), [Output::Durable { end: Seq::new(2), commit: again.commit }]);
    assert_eq!(payloads(&disk), [(0, b"kept".to_vec()), (1, b"again".to_vec())]);
}

#[test]
fn a_rollback_whose_truncation_or_sync_fails_poisons_the_journal() {
    for failing_step in [0, 1] {
        let mut disk = Disk::default();
        let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        journal.append(at(1), b"x").unwrap();
        disk.fault = Some(Box::new(move |effect| match effect {
            Effect::Write { .. } => Some(NO_SPACE),
            Effect::Truncate { .. } if failing_step == 0 => {
                Some(IoFailure::new(IoOperation::Truncate, IoCause::Other))
            }
            Effect::Sync { .. } if failing_step == 1 => {
                Some(IoFailure::new(IoOperation::Sync, IoCause::NoSpace))
            }
            _ => None,
        }));
        assert!(
            matches!(drain(&mut journal, &mut disk)[..], [Output::Poisoned(_)]),
            "no rollback is reported"
        );
    }
}

#[test]
fn a_new_segment_without_space_rolls_back_pending_records_and_is_retried() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { segment_bytes: 200, ..small(2) }).unwrap();
    journal.append(at(1), &[1; 60]).unwrap();
    drain(&mut journal, &mut disk);
    disk.fault = Some(Box::new(|effect| matches!(effect, Effect::Create { .. }).then_some(NO_SPACE)));
    journal.append(at(1), &[2; 60]).unwrap();
    assert_eq!(
        drain(&mut journal, &mut disk),
        [Output::RolledBack { from: Seq::new(1), commit: CommitId::new(2), shortage: Shortage::Space }]
    );
    disk.fault = None;
    assert_eq!(journal.append(at(1), &[3; 60]).unwrap().seq, Seq::new(1));
    drain(&mut journal, &mut disk);
    assert_eq!(disk.files.len(), 2);
    assert_eq!(payloads(&disk), [(0, vec![1; 60]), (1, vec![3; 60])]);
}

/// After the journal was reopened, its next disk operation has to open a file. The three cases are the sync
/// of a full segment, the creation of the next segment, and a write.
#[test]
fn a_commit_without_a_free_file_descriptor_is_rolled_back_without_truncation() {
    type Fits = fn(&Effect) -> bool;
    let steps: [(u64, Fits); 3] = [
        (200, |effect| matches!(effect, Effect::Sync { .. })),
        (200, |effect| matches!(effect, Effect::Create { .. })),
        (1 << 20, |effect| matches!(effect, Effect::Write { .. })),
    ];
    for (segment_bytes, fits) in steps {
        let mut disk = Disk::default();
        let config = Config { segment_bytes, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
        journal.append(at(1), &[1; 60]).unwrap();
        drain(&mut journal, &mut disk);
        close(journal, &mut disk);
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        let before = disk.last_file().clone();
        disk.fault = Some(Box::new(move |effect| fits(effect).then_some(NO_FILE)));
        for _ in 0..2 {
            let commit = journal.append(at(1), &[2; 60]).unwrap().commit;
            let rollback = Output::RolledBack { from: Seq::new(1), commit, shortage: Shortage::Files };
            assert_eq!(drain(&mut journal, &mut disk), [rollback]);
        }
        assert_eq!((disk.files.len(), disk.last_file().clone()), (1, before), "nothing was written");
        disk.fault = None;
        assert_eq!(journal.append(at(1), &[3; 60]).unwrap().seq, Seq::new(1));
        drain(&mut journal, &mut disk);
        close(journal, &mut disk);
        assert_eq!(payloads(&disk), [(0, vec![1; 60]), (1, vec![3; 60])]);
    }
}

#[test]
fn a_close_without_a_free_file_descriptor_omits_its_mark() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), &[1; 60]).unwrap();
    drain(&mut journal, &mut disk);
    close(journal, &mut disk);
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    // A mark also states where the journal starts. With a free file descriptor, the close would write a mark
    // with this new start.
    journal.trim_to(Seq::new(1));
    let before = disk.last_file().clone();
    disk.fault = Some(Box::new(|effect| {
        matches!(effect, Effect::Write { .. } | Effect::Sync { .. } | Effect::Create { .. })
            .then_some(NO_FILE)
    }));
    close(journal, &mut disk);
    assert_eq!(*disk.last_file(), before);
}

#[test]
fn a_sync_without_a_free_file_descriptor_poisons_the_journal() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    disk.fault = failing(IoOperation::Open, IoCause::TooManyFiles, |e| matches!(e, Effect::Sync { .. }));
    journal.append(at(1), b"x").unwrap();
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Poisoned(_)]));
}

#[test]
fn a_seal_poisons_the_journal_if_its_sync_fails_or_cannot_reach_unsynced_records() {
    let failed_sync = IoFailure::new(IoOperation::Sync, IoCause::Other);
    for (sync, failure) in [(SyncPolicy::Always, failed_sync), (SyncPolicy::Never, NO_FILE)] {
        let mut disk = Disk::default();
        let config = Config { sync, segment_bytes: 200, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        journal.append(at(1), &[1; 60]).unwrap();
        drain(&mut journal, &mut disk);
        disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Sync { .. }).then_some(failure)));
        let before = disk.log.len();
        journal.append(at(1), &[2; 60]).unwrap();
        let poison = Poison { segment: strandline_core::SegmentId(Seq::ZERO), failure };
        assert_eq!(drain(&mut journal, &mut disk), [Output::Poisoned(poison)], "{sync:?}");
        assert_eq!(effects_of(&disk, before), ["sync"]);
    }
}

#[test]
fn a_failed_directory_sync_during_rotation_poisons_the_journal() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { segment_bytes: 200, ..small(2) }).unwrap();
    journal.append(at(1), &[1; 60]).unwrap();
    drain(&mut journal, &mut disk);
    disk.fault = failing(IoOperation::SyncDirectory, IoCause::Other, |e| matches!(e, Effect::Create { .. }));
    journal.append(at(1), &[2; 60]).unwrap();
    let outputs = drain(&mut journal, &mut disk);
    assert!(
        matches!(outputs[..], [Output::Poisoned(_)]),
        "nothing is acknowledged in the new segment: {outputs:?}"
    );
    assert_eq!(journal.view().durable_end(), Seq::new(1));
}

#[test]
fn a_failed_preallocation_does_not_affect_commits() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { preallocate_bytes: 4_096, ..small(2) }).unwrap();
    disk.fault = Some(Box::new(|effect| matches!(effect, Effect::Preallocate { .. }).then_some(NO_SPACE)));
    for _ in 0..100 {
        journal.append(at(1), &[7; 100]).unwrap();
        assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Durable { .. }]));
    }
    assert_eq!(payloads(&disk).len(), 100);
}

#[test]
fn a_requested_sync_completes_after_a_rollback() {
    for kept in [0, 1] {
        let mut disk = Disk::default();
        let config = Config { sync: SyncPolicy::Never, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        for _ in 0..kept {
            journal.append(at(1), b"kept").unwrap();
            drain(&mut journal, &mut disk);
        }
        disk.fault = Some(Box::new(|effect| matches!(effect, Effect::Write { .. }).then_some(NO_SPACE)));
        journal.append(at(1), b"lost").unwrap();
        journal.request_sync();
        let outputs = drain(&mut journal, &mut disk);
        let (end, lost) = (Seq::new(kept), CommitId::new(kept + 1));
        let rollback = outputs.iter().position(|output| {
            *output == Output::RolledBack { from: end, commit: lost, shortage: Shortage::Space }
        });
        let later = &outputs[rollback.expect("expected a rollback") + 1..];
        assert_eq!(later, [Output::Durable { end, commit: CommitId::new(kept) }], "{outputs:?}");
        assert_eq!((journal.pending_bytes(), journal.poll_output()), (0, None), "no commit is pending");
    }
}

#[test]
fn a_removal_in_a_deleted_directory_stops_the_journal_and_names_the_loss() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"trimmed").unwrap();
    drain(&mut journal, &mut disk);
    disk.fault = failing(IoOperation::Remove, IoCause::DirectoryRemoved, |effect| {
        matches!(effect, Effect::Remove { .. })
    });
    journal.trim_to(Seq::new(1));
    drain(&mut journal, &mut disk);
    assert!(journal.poison().unwrap().to_string().contains("Acknowledged records may be missing"));
}

#[test]
fn a_commit_without_space_gets_that_of_the_zeros_and_no_new_zeros_follow_a_shortage() {
    for failure in [NO_SPACE, NO_FILE] {
        let mut disk = Disk::default();
        let config = Config { segment_bytes: 100_000, preallocate_bytes: 1_000, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        let mut once = Some(failure);
        disk.fault = Some(Box::new(move |effect| once.take_if(|_| matches!(effect, Effect::Write { .. }))));
        for _ in 0..20 {
            journal.append(at(1), &[7; 50]).unwrap();
            drain(&mut journal, &mut disk);
        }
        assert_eq!(payloads(&disk).len(), if failure == NO_SPACE { 20 } else { 19 });
        assert!(!disk.log.iter().any(|effect| matches!(effect, Effect::Preallocate { .. })));
    }
}

#[test]
fn a_commit_that_is_repeated_on_a_full_disk_equals_one_after_a_sync() {
    // A long commit ends with a mark, so the next one begins with none unless there was a sync between them.
    for sync in [SyncPolicy::Never, SyncPolicy::Always] {
        for lengths in [&[9][..], &[9, 9], &[9, 5_000], &[5_000, 9], &[5_000, 5_000]] {
            let [repeated, plain] = [true, false].map(|is_full| {
                let mut disk = Disk::default();
                let config = Config { sync, segment_bytes: 1 << 16, preallocate_bytes: 1 << 15, ..small(2) };
                let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
                let (last, earlier) = lengths.split_last().unwrap();
                for len in earlier {
                    journal.append(at(1), &vec![1; *len]).unwrap();
                    drain(&mut journal, &mut disk);
                }
                if is_full {
                    let mut failure = Some(NO_SPACE);
                    disk.fault =
                        Some(Box::new(move |it| failure.take_if(|_| matches!(it, Effect::Write { .. }))));
                } else {
                    journal.request_sync();
                    drain(&mut journal, &mut disk);
                }
                journal.append(at(2), &vec![2; *last]).unwrap();
                drain(&mut journal, &mut disk);
                let (_, report) = scan_all::<RecordFraming>(&disk);
                assert_eq!(report.proven_end.get(), earlier.len() as u64, "{sync:?} {lengths:?}");
                format!("{:?}", journal.view())
            });
            assert_eq!(repeated, plain, "{sync:?} {lengths:?}");
        }
    }
}
