//! Group commit, and the acknowledgement of appended records.

use strandline_core::base::{CommitId, Monotonic, SyncPolicy};
use strandline_core::directory::Admits;
use strandline_core::storage::{AppendError, DraftError, EventDraft, OwnedDraft};
use strandline_core::{Completion, Config, Effect, EventFraming, Output, RecordFraming, Seq};

use crate::disk::{Disk, at, drain, effects_of, open, small};

#[test]
fn records_appended_together_form_one_commit() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    let before = disk.log.len();
    for n in 0..100u64 {
        let accepted = journal.append(at(1), &n.to_le_bytes()).unwrap();
        assert_eq!((accepted.seq, accepted.commit), (Seq::new(n), CommitId::new(1)));
    }
    let outputs = drain(&mut journal, &mut disk);
    assert_eq!(outputs, [Output::Durable { end: Seq::new(100), commit: CommitId::new(1) }]);
    assert_eq!(effects_of(&disk, before), ["write", "sync"]);
}

#[test]
fn a_record_appended_during_a_sync_waits_for_the_next_sync() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"first").unwrap();
    let Some(Output::Effect { id, effect }) = journal.poll_output() else { panic!("expected a write") };
    disk.perform(&effect).unwrap();
    journal.handle_completion(Completion { id, result: Ok(()) });
    let Some(Output::Effect { id, effect: Effect::Sync { .. } }) = journal.poll_output() else {
        panic!("expected a sync")
    };
    let late = journal.append(at(1), b"late").unwrap();
    assert_eq!(late.commit, CommitId::new(2));
    assert_eq!(journal.poll_output(), None, "only one commit is in flight");
    journal.handle_completion(Completion { id, result: Ok(()) });
    assert_eq!(
        journal.poll_output(),
        Some(Output::Durable { end: Seq::new(1), commit: CommitId::new(1) }),
        "the sync covers only records that were written before it began"
    );
    assert_eq!(
        drain(&mut journal, &mut disk),
        [Output::Durable { end: Seq::new(2), commit: CommitId::new(2) }]
    );
}

#[test]
fn weaker_sync_policies_acknowledge_written_records_and_sync_later() {
    for sync in [SyncPolicy::Never, SyncPolicy::Interval { ms: 20 }] {
        let mut disk = Disk::default();
        let (mut journal, _) = open::<RecordFraming>(&mut disk, Config { sync, ..small(2) }).unwrap();
        journal.tick(Monotonic::from_millis(100));
        journal.request_sync();
        drain(&mut journal, &mut disk);
        let before = disk.log.len();
        journal.append(at(1), b"x").unwrap();
        let written = Output::Written { end: Seq::new(1), commit: CommitId::new(1) };
        assert_eq!(drain(&mut journal, &mut disk), [written]);
        assert_eq!(effects_of(&disk, before), ["write"]);
        assert_eq!(journal.view().durable_end(), Seq::new(0));
        assert_eq!(journal.view().written_end(), Seq::new(1));
        match sync {
            SyncPolicy::Interval { .. } => {
                assert_eq!(journal.next_deadline(), Some(Monotonic::from_millis(120)));
                journal.tick(Monotonic::from_millis(119));
                assert_eq!(drain(&mut journal, &mut disk), []);
                journal.tick(Monotonic::from_millis(120));
            }
            _ => {
                assert_eq!(journal.next_deadline(), None);
                journal.request_sync();
            }
        }
        let durable = Output::Durable { end: Seq::new(1), commit: CommitId::new(1) };
        assert_eq!(drain(&mut journal, &mut disk), [durable]);
    }
}

#[test]
fn a_requested_sync_covers_all_accepted_records() {
    let mut disk = Disk::default();
    let config = Config { sync: SyncPolicy::Never, commit_bytes_max: 1, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    for _ in 0..3 {
        journal.append(at(1), b"x").unwrap();
    }
    journal.request_sync();
    let outputs = drain(&mut journal, &mut disk);
    assert_eq!(outputs.last(), Some(&Output::Durable { end: Seq::new(3), commit: CommitId::new(3) }));
}

#[test]
fn an_append_past_the_pending_limit_is_refused() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { pending_bytes_max: 100, ..small(2) }).unwrap();
    journal.append(at(1), &[1; 70]).unwrap();
    assert_eq!(journal.append(at(1), &[2; 70]), Err(AppendError::Full { pending: 86, max: 100 }));
    assert_eq!(journal.next_seq(), Seq::new(1));
    drain(&mut journal, &mut disk);
    journal
        .append(at(1), &[3; 500])
        .expect("a record larger than the limit is accepted if no other record is pending");
}

#[test]
fn invalid_events_are_refused_with_a_reason() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    let good = EventDraft::new("t", "s", b"{}");
    let long = "x".repeat(1_025);
    let big = vec![b' '; 16 * 1024 * 1024 + 1];
    let refused = [
        (EventDraft { domain: 0, ..good }, DraftError::DomainReserved),
        (
            EventDraft { event_type: "", ..good },
            DraftError::LabelLength { field: "type", len: 0, max: 1_024 },
        ),
        (
            EventDraft { source: &long, ..good },
            DraftError::LabelLength { field: "source", len: 1_025, max: 1_024 },
        ),
        (EventDraft { event_type: "strandline.gap", ..good }, DraftError::TypeReserved),
        (EventDraft { event_type: "a\ndata: x", ..good }, DraftError::LabelControl { field: "type", at: 1 }),
        (EventDraft { source: "a\0", ..good }, DraftError::LabelControl { field: "source", at: 1 }),
        (
            EventDraft { payload: &big, ..good },
            DraftError::PayloadTooLong { len: 16_777_217, max: 16_777_216 },
        ),
    ];
    for (draft, error) in refused {
        assert_eq!(journal.append(at(1), draft), Err(AppendError::Draft(error)));
    }
    assert_eq!(journal.append(at(1), good).unwrap().seq, Seq::new(1));
}

#[test]
fn a_default_limit_refuses_tagged_events_and_a_backup_refuses_all() {
    let plain = OwnedDraft::new("t", "s", "");
    let drafts = [plain.clone(), plain.tag("x")];
    for (admits, refusals) in [
        (Admits::Everything, [None, None]),
        (Admits::Plain, [None, Some(DraftError::DefaultLimit)]),
        (Admits::Nothing, [Some(DraftError::Backup); 2]),
    ] {
        let (mut journal, _) = open::<EventFraming>(&mut Disk::default(), small(2)).unwrap();
        journal.restrict(admits);
        let found = drafts.each_ref().map(|draft| journal.append(at(1), draft.as_draft()).err());
        assert_eq!(found, refusals.map(|refusal| refusal.map(AppendError::Draft)), "{admits:?}");
    }
}

#[test]
fn appends_after_the_last_sequence_number_are_refused() {
    let mut disk = Disk::default();
    let config = Config { first_seq: Some(Seq::new(u64::MAX - 2)), ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
    assert_eq!(journal.append(at(1), b"a").unwrap().seq, Seq::new(u64::MAX - 2));
    assert_eq!(journal.append(at(1), b"b").unwrap().seq, Seq::LAST);
    assert_eq!(journal.append(at(1), b"c"), Err(AppendError::SequenceExhausted));
    drain(&mut journal, &mut disk);
    assert_eq!(journal.append(at(1), b"c"), Err(AppendError::SequenceExhausted));
    crate::disk::close(journal, &mut disk);
    let (mut journal, report) = open::<RecordFraming>(&mut disk, config).unwrap();
    assert_eq!(report.end, Seq::new(u64::MAX));
    assert_eq!(journal.append(at(1), b"c"), Err(AppendError::SequenceExhausted));
}

#[test]
#[should_panic(expected = "must answer an outstanding effect")]
fn completing_an_effect_twice_panics() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"x").unwrap();
    let Some(Output::Effect { id, .. }) = journal.poll_output() else { panic!("expected a write") };
    journal.handle_completion(Completion { id, result: Ok(()) });
    journal.handle_completion(Completion { id, result: Ok(()) });
}

#[test]
fn an_interval_sets_no_deadline_while_all_records_are_durable() {
    let config = Config { sync: SyncPolicy::Interval { ms: 10 }, ..small(2) };
    assert_eq!(open::<RecordFraming>(&mut Disk::default(), config).unwrap().0.next_deadline(), None);
}

#[test]
fn a_default_limit_a_backup_and_a_node_refuse_decisions() {
    let (mut journal, _) = open::<EventFraming>(&mut Disk::default(), small(2)).unwrap();
    for (admits, expected) in [
        (Admits::Plain, Err(DraftError::DefaultLimit)),
        (Admits::Nothing, Err(DraftError::Backup)),
        (Admits::Everything, Ok(())),
    ] {
        journal.restrict(admits);
        assert_eq!(journal.check_decision(), expected);
    }
    journal.attach_node();
    assert_eq!(journal.check_decision(), Err(DraftError::LocalWrite));
}
