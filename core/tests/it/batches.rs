//! Atomic batches, and the conditions of appends.

use strandline_core::base::{IoCause, IoFailure, IoOperation, RecoveryPolicy, SyncPolicy, Verify};
use strandline_core::directory::{Intent, Opening, Survey};
use strandline_core::storage::{
    AppendError, Condition, ConditionError, DraftError, EventDraft, Filter, OwnedDraft, ScanOptions, Unmet,
    Verdict,
};
use strandline_core::verdict::Diagnosis;
use strandline_core::{
    Answer, Config, Cursor, CursorStep, EventFraming, Framing, Journal, JournalName, Output, ReadError,
    ReadUpTo, RecordFraming, RecoveryStep, SegmentId, Seq,
};

use crate::disk::{Disk, answer, at, close, drain, open, read_from, scan, scan_all, small, take_one};

fn event(source: &str) -> EventDraft<'_> {
    EventDraft::new("t", source, b"payload")
}

fn versions<F: Framing>(disk: &Disk) -> Vec<u8> {
    scan_all::<F>(disk).1.segments.iter().map(|segment| segment.version).collect()
}

/// Commits two batches of three without closing. Returns where the second one begins and ends.
fn two_batches<F: Framing>(disk: &mut Disk, draft: F::Draft<'_>) -> (usize, usize) {
    let (mut journal, _) = open::<F>(disk, small(2)).unwrap();
    let mut ends = [0; 2];
    for end in &mut ends {
        journal.append_atomic(at(1), [draft; 3].into_iter()).unwrap();
        drain(&mut journal, disk);
        *end = disk.last_file().len();
    }
    (ends[0] + F::MARK_LEN, ends[1])
}

fn a_torn_batch_is_dropped_whole<F: Framing>(draft: F::Draft<'_>) {
    let mut whole = Disk::default();
    let (start, end) = two_batches::<F>(&mut whole, draft);
    for (len, is_preallocated) in (start..end).flat_map(|len| [(len, false), (len, true)]) {
        let mut disk = Disk { files: whole.files.clone(), ..Disk::default() };
        disk.last_file().truncate(len);
        disk.last_file().resize(if is_preallocated { 4_096 } else { len }, 0);
        let written = disk.last_file()[start..].to_vec();
        let strict = Config { recovery: RecoveryPolicy::Strict, ..small(2) };
        let (journal, report) = open::<F>(&mut disk, strict).unwrap();
        assert_eq!(F::FIRST_SEQ.until(journal.next_seq()), 3, "{len} bytes");
        let Verdict::TornTail(tail) = report.verdict else {
            assert_eq!(len, start, "only a batch that has not begun is no torn write");
            continue;
        };
        assert_eq!((tail.offset, tail.first_lost), (start as u64, journal.next_seq()));
        let kept = disk.set_aside.values().next().unwrap();
        assert!(written.starts_with(kept) && written[kept.len()..].iter().all(|byte| *byte == 0));
    }
}

#[test]
fn a_batch_that_ends_at_any_byte_is_dropped_whole() {
    a_torn_batch_is_dropped_whole::<RecordFraming>(b"payload");
    a_torn_batch_is_dropped_whole::<EventFraming>(event("/a"));
}

#[test]
fn a_proven_batch_with_a_corrupt_record_refuses_the_journal() {
    let mut disk = Disk::default();
    let (second, _) = two_batches::<EventFraming>(&mut disk, event("/a"));
    disk.last_file()[second - EventFraming::MARK_LEN - 1] ^= 1;
    let (view, report) = scan_all::<EventFraming>(&disk);
    let Verdict::Refused(refusal) = report.verdict else { panic!("{report:?}") };
    assert_eq!((refusal.diagnosis(), view.written_end()), (Some(Diagnosis::ProvenDurable), Seq::new(1)));
}

#[test]
fn no_flipped_bit_turns_the_beginning_of_version_3_into_another_version() {
    let mut whole = Disk::default();
    two_batches::<RecordFraming>(&mut whole, b"payload");
    for bit in 0..56 * 8 {
        let mut disk = Disk { files: whole.files.clone(), ..Disk::default() };
        disk.last_file()[bit / 8] ^= 1 << (bit % 8);
        assert!(matches!(scan_all::<RecordFraming>(&disk).1.verdict, Verdict::Refused(_)), "bit {bit}");
    }
}

#[test]
fn only_a_batch_of_several_records_changes_the_version_and_it_stays() {
    let disk = &mut Disk::default();
    let (mut journal, _) = open::<EventFraming>(disk, small(2)).unwrap();
    journal.append_atomic(at(1), [event("/a")].into_iter()).unwrap();
    drain(&mut journal, disk);
    assert_eq!(versions::<EventFraming>(disk), [2]);
    journal.append(at(1), event("/a")).unwrap();
    assert_eq!(journal.append_atomic(at(1), [event("/a"); 2].into_iter()).unwrap().seq, Seq::new(4));
    close(journal, disk);
    let (mut journal, _) = open::<EventFraming>(disk, small(2)).unwrap();
    journal.append(at(1), event("/a")).unwrap();
    close(journal, disk);
    assert_eq!(versions::<EventFraming>(disk), [2, 3]);
    assert_eq!(disk.files.keys().last(), Some(&SegmentId(Seq::new(3))));
}

#[test]
fn an_invalid_batch_is_refused_before_a_byte_is_written() {
    let long = [0; 35];
    let cases: [(u8, &[&[u8]], DraftError); 4] = [
        (2, &[], DraftError::EmptyBatch),
        (2, &[&long, &long[1..]], DraftError::BatchTooLong { len: 101, max: 100 }),
        (2, &[b"", &[0; 101]], DraftError::PayloadTooLong { len: 101, max: 100 }),
        (1, &[b"", b""], DraftError::BatchInVersion1),
    ];
    for (version, drafts, error) in cases {
        let disk = &mut Disk::default();
        let (mut journal, _) =
            open::<RecordFraming>(disk, Config { payload_bytes_max: 100, ..small(version) }).unwrap();
        let before = disk.files.clone();
        assert_eq!(journal.append_atomic(at(1), drafts.iter().copied()), Err(AppendError::Draft(error)));
        drain(&mut journal, disk);
        assert_eq!((journal.next_seq(), &disk.files), (Seq::ZERO, &before));
    }
}

#[test]
fn the_longest_batch_of_small_records_is_scanned_in_few_reads_and_is_dropped_whole() {
    let disk = &mut Disk::default();
    let (mut journal, _) = open::<RecordFraming>(disk, small(2)).unwrap();
    journal.append_atomic(at(1), vec![&[7; 1_008][..]; 16 * 1_024].into_iter()).unwrap();
    drain(&mut journal, disk);
    let (view, report) = scan_all::<RecordFraming>(disk);
    assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(16 * 1_024)));
    assert_eq!(read_from(disk, &view, Seq::new(5), ReadUpTo::Written, |_| ()).len(), 16 * 1_024 - 5);
    disk.last_file().truncate(16 << 20);
    assert_eq!(scan_all::<RecordFraming>(disk).1.end, Seq::ZERO);
}

#[test]
fn a_trim_keeps_a_whole_batch_also_in_a_segment_that_was_not_read() {
    let (disk, payload) = (&mut Disk::default(), &[1; 100_000][..]);
    let (mut journal, _) = open::<RecordFraming>(disk, small(2)).unwrap();
    for _ in 0..5 {
        journal.append_atomic(at(1), [payload; 3].into_iter()).unwrap();
        drain(&mut journal, disk);
    }
    let ends = |view: &strandline_core::View<_>, seq| {
        (view.batch_start(Seq::new(seq)).get(), view.batch_end(Seq::new(seq)).get())
    };
    for view in [journal.view(), &scan_all::<RecordFraming>(disk).0] {
        assert_eq!(
            [0, 2, 3, 4, 9, 14, 15].map(|seq| ends(view, seq)),
            [(0, 0), (0, 3), (3, 3), (3, 6), (9, 9), (12, 15), (15, 15)]
        );
    }
    let skipped = scan::<RecordFraming>(
        disk,
        disk.listing(),
        ScanOptions { verify: Verify::Tail, ..ScanOptions::default() },
    )
    .0;
    assert_eq!([0, 4, 10].map(|seq| ends(&skipped, seq)), [(0, 0), (0, 9), (9, 12)]);
    journal.trim_to(Seq::new(5));
    assert_eq!(journal.view().first(), Seq::new(3));
}

#[test]
fn a_batch_can_begin_and_end_anywhere_in_the_words_of_the_index() {
    // A word has the bits of 64 records. The last batch ends with the segment, and often with the last word.
    for first_len in [1, 2, 63, 64, 65, 128] {
        for second_len in [1, 2, 62, 63, 64, 65, 127, 128, 129, 200] {
            let disk = &mut Disk::default();
            let (mut journal, _) = open::<RecordFraming>(disk, small(2)).unwrap();
            let mut batches = Vec::new();
            for len in [first_len, second_len, 1, 63] {
                let start = journal.next_seq();
                journal.append_atomic(at(1), vec![&b"x"[..]; len].into_iter()).unwrap();
                batches.push(start.get()..journal.next_seq().get());
            }
            drain(&mut journal, disk);

            for batch in batches {
                for seq in batch.clone().map(Seq::new) {
                    let found =
                        journal.view().batch_start(seq).get()..journal.view().batch_end(seq.next()).get();
                    assert_eq!(found, batch);
                }
            }
        }
    }
}

fn indexed(disk: &mut Disk, sync: SyncPolicy) -> Box<Journal<EventFraming>> {
    open(disk, Config { index_events: true, sync, ..small(2) }).unwrap().0
}

fn append_if(journal: &mut Journal<EventFraming>, source: &str, after: u64) -> Result<u64, ConditionError> {
    let unchanged = Condition::unchanged(Filter::all().source(source), Seq::new(after));
    journal.append_if(at(1), &unchanged, [event(source)].into_iter()).map(|accepted| accepted.seq.get())
}

#[test]
fn a_condition_sees_an_event_at_each_stage_and_other_sources_share_its_commit() {
    let disk = &mut Disk::default();
    let journal = &mut indexed(disk, SyncPolicy::Always);
    assert_eq!((append_if(journal, "/a", 0), append_if(journal, "/b", 0)), (Ok(1), Ok(2)));
    let pending = Err(ConditionError::Pending { seq: Seq::new(1), commit: journal.last_commit() });
    assert_eq!(journal.last_commit().get(), 1);
    for stage in ["write", "sync"] {
        assert_eq!(append_if(journal, "/a", 0), pending, "before the {stage}");
        let effect = take_one(journal);
        assert_eq!(append_if(journal, "/a", 0), pending, "during the {stage}");
        answer(journal, disk, effect);
    }
    assert_eq!(append_if(journal, "/a", 0), Err(Unmet::Conflict { seq: Seq::new(1) }.into()));
    assert_eq!(append_if(journal, "/a", 1), Ok(3));
}

#[test]
fn a_conflict_makes_its_event_durable_under_any_policy() {
    let disk = &mut Disk::default();
    let journal = &mut indexed(disk, SyncPolicy::Never);
    append_if(journal, "/a", 0).unwrap();
    drain(journal, disk);
    let Err(ConditionError::Pending { commit, .. }) = append_if(journal, "/a", 0) else { panic!() };
    assert_eq!(drain(journal, disk), [Output::Durable { end: Seq::new(2), commit }]);
}

#[test]
fn a_condition_over_unknown_events_is_refused() {
    let disk = &mut Disk::default();
    let journal = &mut indexed(disk, SyncPolicy::Always);
    let unknown = |through| Err(Unmet::Unknown { through: Seq::new(through) }.into());
    journal.append_atomic(at(1), [event("/a")].into_iter()).unwrap();
    journal.append(at(1), event("/b")).unwrap();
    drain(journal, disk);
    assert_eq!(append_if(journal, "/a", 3), Err(Unmet::PastEnd { last: Seq::new(2) }.into()));
    journal.trim_to(Seq::new(2));
    assert_eq!(append_if(journal, "/a", 0), unknown(1));
    journal.append(at(1), EventDraft::lost()).unwrap();
    assert_eq!(append_if(journal, "/a", 1), unknown(3));
    drain(journal, disk);
    assert_eq!((append_if(journal, "/a", 1), append_if(journal, "/a", 3)), (unknown(3), Ok(4)));
    let mut without_index = open::<EventFraming>(disk, small(2)).unwrap().0;
    assert_eq!(append_if(&mut without_index, "/c", 1), unknown(3));
}

#[test]
fn a_cursor_returns_no_part_of_a_batch_that_has_become_corrupt() {
    let mut disk = Disk::default();
    let (_, end) = two_batches::<EventFraming>(&mut disk, event("/a"));
    let view = scan_all::<EventFraming>(&disk).0;
    disk.last_file()[end - 1] ^= 1;
    let (mut cursor, mut returned) = (Cursor::new(Seq::new(1), ReadUpTo::Written), 0);
    let error = loop {
        match cursor.poll(&view) {
            CursorStep::Records(batch) => returned += batch.len(),
            CursorStep::Read(read) => {
                let bytes = disk.slice(read.segment, read.offset, read.len).to_vec();
                if let Err(error) = cursor.handle_read(Ok(bytes.into())) {
                    break error;
                }
            }
            other => panic!("{other:?}"),
        }
    };
    assert!(matches!(error, ReadError::Corrupt { expected, .. } if expected.get() == 6), "{error}");
    assert_eq!(returned, 3);
}

#[test]
fn a_first_batch_without_room_changes_no_version_and_delays_no_sync() {
    let disk = &mut Disk::default();
    let config = Config { sync: SyncPolicy::Never, segments_bytes_max: 500, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    let commit = journal.append(at(1), b"a").unwrap().commit;
    drain(&mut journal, disk);
    journal.append_atomic(at(1), [&[0; 300][..]; 2].into_iter()).unwrap();
    assert!(matches!(drain(&mut journal, disk)[..], [Output::RolledBack { .. }]));
    journal.request_sync();
    assert_eq!(drain(&mut journal, disk), [Output::Durable { end: Seq::new(1), commit }]);
    journal.append(at(1), b"b").unwrap();
    close(journal, disk);
    assert_eq!(versions::<RecordFraming>(disk), [2]);
}

#[test]
fn a_cursor_returns_links_and_tags_up_to_the_requested_end() {
    let disk = &mut Disk::default();
    // The batch has exactly the greatest length.
    let (mut journal, _) =
        open::<EventFraming>(disk, Config { payload_bytes_max: 3 * 38, ..small(2) }).unwrap();
    let drafts = ["a", "b", "c"].map(|tag| OwnedDraft::new("t", "s", "").tag(tag));
    journal.append_atomic(at(1), drafts.iter().map(OwnedDraft::as_draft)).unwrap();
    drain(&mut journal, disk);
    let step = Cursor::new(Seq::new(1), ReadUpTo::Durable).poll_before(journal.view(), Seq::new(3));
    let CursorStep::Records(batch) = step else { panic!("{step:?}") };
    assert!(batch.records().map(|event| event.tags).eq(drafts[..2].iter().map(OwnedDraft::tags)));
    let (frame, first) = batch.records().next_frame().unwrap();
    let links = EventFraming::links(frame);
    assert_eq!((first.seq.get(), links.previous, links.next), (1, false, true));
}

#[test]
fn a_condition_sees_an_event_that_is_written_again_after_a_full_disk() {
    let disk = &mut Disk::default();
    let config = Config { index_events: true, preallocate_bytes: 4_096, ..small(2) };
    let journal = &mut open(disk, config).unwrap().0;
    let mut failure = Some(IoFailure::new(IoOperation::Write, IoCause::NoSpace));
    disk.fault = Some(Box::new(move |_| failure.take()));
    append_if(journal, "/a", 0).unwrap();
    for stage in ["failed write", "truncation", "its sync", "second write", "sync"] {
        assert!(matches!(append_if(journal, "/a", 0), Err(ConditionError::Pending { .. })), "{stage}");
        let effect = take_one(journal);
        answer(journal, disk, effect);
    }
    assert_eq!(append_if(journal, "/a", 0), Err(Unmet::Conflict { seq: Seq::new(1) }.into()));
}

#[test]
fn a_loss_of_the_newest_events_refuses_conditions_until_they_are_refilled() {
    let (disk, config, from) = (Disk::default(), Config { index_events: true, ..small(2) }, Seq::new(1));
    let survey = Survey::new(JournalName::parse("a").unwrap(), disk.listing(), None);
    let mut opening = Opening::plan::<EventFraming>(&survey, &[], &config, Intent::default()).unwrap();
    opening.manifest.unaccepted.push(from..from);
    let (view, report) = scan_all::<EventFraming>(&disk);
    let mut step = opening.recover(config, *view, *report);
    let mut journal = loop {
        match step {
            RecoveryStep::Perform(_, recovery) => step = recovery.resume(Answer::Done).unwrap(),
            RecoveryStep::Done(journal, _) => break journal,
        }
    };
    assert_eq!(append_if(&mut journal, "/a", 0), Err(Unmet::Unaccepted { from }.into()));
    journal.note_refilled();
    assert_eq!(append_if(&mut journal, "/a", 0), Ok(1));
}
