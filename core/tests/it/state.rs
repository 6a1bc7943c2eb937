//! The state of a journal while effects are outstanding. An effect is a disk operation that the journal
//! requests.

use strandline_core::base::{IoCause, IoFailure, IoOperation, SyncPolicy};
use strandline_core::storage::{AppendError, Poison, Proof, Verdict};
use strandline_core::{Config, Effect, Framing, Journal, Output, RecordFraming, SegmentId, Seq};

use crate::disk::{Disk, answer, at, close, drain, open, payloads, scan_all, small, take, take_one};

const LOST: IoFailure = IoFailure::new(IoOperation::Write, IoCause::Other);

fn with_records(disk: &mut Disk, config: Config, records: usize) -> Box<Journal<RecordFraming>> {
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    for _ in 0..records {
        journal.append(at(1), b"payload").unwrap();
        drain(&mut journal, disk);
    }
    journal
}

#[test]
fn records_are_pending_until_their_write_ends() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, small(2), 0);
    assert_eq!(journal.pending_bytes(), 0, "the journal was just opened");
    journal.append(at(1), &[1; 60]).unwrap();
    journal.append(at(1), &[1; 4]).unwrap();
    assert_eq!(journal.pending_bytes(), 76 + 20);
    let write = take_one(&mut journal);
    assert_eq!(journal.pending_bytes(), 76 + 20, "the bytes are pending until the write ends");
    answer(&mut journal, &mut disk, write);
    assert_eq!(journal.pending_bytes(), 0);
    let sync = take_one(&mut journal);
    answer(&mut journal, &mut disk, sync);
    assert!(matches!(journal.poll_output(), Some(Output::Durable { .. })));
}

#[test]
fn a_commit_does_not_wait_for_a_preallocation() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, Config { preallocate_bytes: 4_096, ..small(2) }, 0);
    journal.append(at(1), &[1; 3_000]).unwrap();
    let (mut effects, _) = take(&mut journal);
    assert!(
        matches!(effects[..], [(_, Effect::Preallocate { .. }), (_, Effect::Write { .. })]),
        "{effects:?}"
    );
    answer(&mut journal, &mut disk, effects.remove(1));
    let sync = take_one(&mut journal);
    answer(&mut journal, &mut disk, sync);
    assert!(matches!(take(&mut journal).1[..], [Output::Durable { .. }]));
    answer(&mut journal, &mut disk, effects.remove(0));
    assert_eq!(journal.poll_output(), None);
}

#[test]
fn pending_records_may_fill_their_limit_exactly() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, Config { pending_bytes_max: 100, ..small(2) }, 0);
    journal.append(at(1), &[1; 34]).unwrap();
    journal.append(at(1), &[1; 34]).unwrap();
    assert_eq!(journal.append(at(1), b""), Err(AppendError::Full { pending: 100, max: 100 }));
}

/// A poisoned journal has stopped, because the outcome of an effect is unknown.
#[test]
fn poisoning_withdraws_only_effects_that_were_not_polled() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, Config { preallocate_bytes: 4_096, ..small(2) }, 1);
    assert_eq!(journal.poison(), None);
    journal.append(at(1), &[1; 3_000]).unwrap();
    assert!(matches!(journal.poll_output(), Some(Output::Effect { effect: Effect::Preallocate { .. }, .. })));
    journal.trim_to(Seq::new(1));
    journal.poison_now(LOST);
    let poison = Poison { segment: SegmentId(Seq::ZERO), failure: LOST };
    assert_eq!(journal.poison(), Some(&poison));
    let (effects, outputs) = take(&mut journal);
    assert_eq!(effects, [], "the write that was not polled is withdrawn");
    assert_eq!(outputs, [Output::Trimmed { first: Seq::new(1) }, Output::Poisoned(poison)]);
    assert_eq!(journal.append(at(1), b"x"), Err(AppendError::Poisoned(poison)));
    journal.poison_now(IoFailure::new(IoOperation::Sync, IoCause::Other));
    assert_eq!(journal.poison(), Some(&poison), "the journal keeps the first failure");
    assert_eq!(take(&mut journal), (vec![], vec![]), "the failure is reported once");
}

#[test]
fn a_poisoned_or_closing_journal_is_not_trimmed() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, small(2), 4);
    journal.poison_now(LOST);
    journal.trim_to(Seq::new(3));
    assert_eq!(journal.view().first(), Seq::ZERO);
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Poisoned(_)]));

    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, small(2), 4);
    journal.close();
    journal.trim_to(Seq::new(3));
    assert_eq!(journal.view().first(), Seq::ZERO);
    assert_eq!(drain(&mut journal, &mut disk), [Output::Closed]);
}

#[test]
fn there_is_no_deadline_during_a_commit_or_after_poison_or_close() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, small(2), 1);
    assert!(
        journal.next_deadline().is_some(),
        "the idle journal has to write a mark, which states its durable end"
    );
    journal.append(at(1), b"x").unwrap();
    let write = take_one(&mut journal);
    assert_eq!(journal.next_deadline(), None, "the mark waits for the commit");
    answer(&mut journal, &mut disk, write);
    drain(&mut journal, &mut disk);
    assert!(journal.next_deadline().is_some());

    let interval = Config { sync: SyncPolicy::Interval { ms: 20 }, ..small(2) };
    let mut journal = with_records(&mut Disk::default(), interval, 1);
    assert!(journal.next_deadline().is_some(), "a sync is due");
    journal.poison_now(LOST);
    assert_eq!(journal.next_deadline(), None);

    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, Config { segment_bytes: 150, ..small(2) }, 6);
    let failure = IoFailure::new(IoOperation::Remove, IoCause::Denied);
    disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Remove { .. }).then_some(failure)));
    journal.trim_to(Seq::new(3));
    drain(&mut journal, &mut disk);
    assert!(journal.next_deadline().is_some(), "a failed removal is retried");
    journal.close();
    assert_eq!(drain(&mut journal, &mut disk), [Output::Closed]);
    assert_eq!(journal.next_deadline(), None);
}

#[test]
fn a_backup_ends_at_the_durable_end_with_a_valid_mark() {
    let mut disk = Disk::default();
    let mut journal = with_records(&mut disk, Config { sync: SyncPolicy::Never, ..small(2) }, 3);
    journal.request_sync();
    drain(&mut journal, &mut disk);
    journal.append(at(1), b"not durable").unwrap();
    drain(&mut journal, &mut disk);

    let plan = journal.backup_plan();
    let (offset, mark) = plan.mark.clone().unwrap();
    assert_eq!(plan.segments, [(SegmentId(Seq::ZERO), offset)]);
    let durable = usize::try_from(offset).unwrap();
    assert!(durable < disk.last_file().len());
    let mut copy = Disk::default();
    copy.files.insert(SegmentId(Seq::ZERO), [&disk.last_file()[..durable], &mark].concat());
    let (_, report) = scan_all::<RecordFraming>(&copy);
    assert_eq!((&report.verdict, report.end, report.unproven()), (&Verdict::Sound, Seq::new(3), 0));
    assert_eq!(report.segments[0].proof, Proof::Mark { offset, durable_end: plan.end });
}

/// All marks of a segment contain its salt, a random number, so that no payload can look like a mark.
#[test]
fn every_segment_has_its_own_salt() {
    let mut disk = Disk::default();
    let journal = with_records(&mut disk, Config { segment_bytes: 150, ..small(2) }, 6);
    drop(journal);
    let mark = |file: &Vec<u8>| RecordFraming::parse_mark(&file[RecordFraming::HEADER_LEN..]).unwrap();
    let salts: std::collections::BTreeSet<u64> = disk.files.values().map(|file| mark(file).salt).collect();
    assert!(salts.len() > 3 && salts.len() == disk.files.len(), "{salts:?}");
}

#[test]
fn a_commit_contains_only_records_that_fit_in_one_segment() {
    let mut disk = Disk::default();
    // The header, the first mark and the two marks around a commit take 136 of the 1,000 bytes. Four records
    // with payloads of 200 bytes fill the other 864.
    let mut journal = with_records(&mut disk, Config { segment_bytes: 1_000, ..small(2) }, 0);
    let mut append = |len| journal.append(at(1), &vec![7; len]).unwrap().commit.get();
    assert_eq!([200, 200, 200, 200, 0].map(&mut append), [1, 1, 1, 1, 2]);
    close(journal, &mut disk);
    assert!(disk.files.values().all(|file| file.len() <= 1_000));
    assert_eq!(payloads(&disk).len(), 5);
}
