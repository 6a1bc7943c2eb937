//! Trimming drops the oldest records. The start of the journal never moves back, and the oldest segments are
//! removed first.

use bytes::Bytes;
use strandline_core::base::{IoCause, IoFailure, IoOperation, Monotonic};
use strandline_core::{Config, Cursor, CursorStep, Effect, Journal, Output, ReadUpTo, RecordFraming, Seq};

use crate::disk::{Disk, answer, at, close, drain, effects_of, idle, open, read_from, scan_all, small, take};

fn filled(disk: &mut Disk, records: u64) -> Box<Journal<RecordFraming>> {
    let (mut journal, _) = open::<RecordFraming>(disk, Config { segment_bytes: 300, ..small(2) }).unwrap();
    for n in 0..records {
        journal.append(at(1), &n.to_le_bytes()).unwrap();
        drain(&mut journal, disk);
    }
    journal
}

fn seqs(disk: &Disk, journal: &Journal<RecordFraming>, from: u64) -> Vec<u64> {
    read_from(disk, journal.view(), Seq::new(from), ReadUpTo::Durable, |r| r.seq.get())
}

#[test]
fn a_start_inside_a_segment_is_kept_after_reopening() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    journal.trim_to(Seq::new(35));
    assert_eq!(drain(&mut journal, &mut disk)[0], Output::Trimmed { first: Seq::new(35) });
    let trimmed = |journal: &Journal<RecordFraming>| {
        Cursor::<RecordFraming>::new(Seq::new(30), ReadUpTo::Durable).poll(journal.view())
    };
    assert!(matches!(trimmed(&journal), CursorStep::Trimmed { first } if first == Seq::new(35)));
    close(journal, &mut disk);
    let (journal, report) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(report.first, Seq::new(35));
    assert!(matches!(trimmed(&journal), CursorStep::Trimmed { first } if first == Seq::new(35)));
    assert_eq!(seqs(&disk, &journal, 30), (35..40).collect::<Vec<_>>());
}

#[test]
fn a_failed_removal_is_retried_before_later_segments_are_removed() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    let before: Vec<_> = disk.files.keys().copied().collect();
    assert!(before.len() > 6);
    let stubborn = before[1];
    disk.fault = Some(Box::new(move |effect| {
        let fits = matches!(effect, Effect::Remove { segment, .. } if *segment == stubborn);
        fits.then_some(IoFailure::new(IoOperation::Remove, IoCause::Other))
    }));
    journal.trim_to(before[4].0);
    drain(&mut journal, &mut disk);
    assert_eq!(
        disk.files.keys().copied().collect::<Vec<_>>(),
        before[1..],
        "no later segment is removed after the failure"
    );
    disk.fault = None;
    let retry = journal.next_deadline().unwrap();
    journal.tick(Monotonic::from_millis(retry.as_millis() + 1_000));
    drain(&mut journal, &mut disk);
    journal.tick(Monotonic::from_millis(retry.as_millis() + 2_000));
    drain(&mut journal, &mut disk);
    assert_eq!(disk.files.keys().copied().collect::<Vec<_>>(), before[4..]);
}

#[test]
fn numbering_continues_after_trimming_everything_and_a_crash() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 10);
    journal.trim_to(Seq::new(10));
    idle(&mut journal, &mut disk);
    drop(journal);
    assert_eq!(disk.files.len(), 1, "the last segment was replaced to free its space");
    let (mut journal, report) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    assert_eq!((report.first, report.end), (Seq::new(10), Seq::new(10)));
    assert_eq!(journal.append(at(1), b"x").unwrap().seq, Seq::new(10));
}

#[test]
fn trimming_needs_no_free_space() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    disk.fault = Some(Box::new(|effect| {
        let needs_space =
            matches!(effect, Effect::Write { .. } | Effect::Create { .. } | Effect::Preallocate { .. });
        needs_space.then_some(IoFailure::new(IoOperation::Write, IoCause::NoSpace))
    }));
    journal.trim_to(Seq::new(40));
    idle(&mut journal, &mut disk);
    assert_eq!(disk.files.len(), 1);
    close(journal, &mut disk);
    assert_eq!(scan_all::<RecordFraming>(&disk).1.end, Seq::new(40));
}

#[test]
fn the_start_never_moves_back_or_past_the_durable_end() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 5);
    journal.append(at(1), b"not yet durable").unwrap();
    journal.trim_to(Seq::new(100));
    assert_eq!(journal.view().first(), Seq::new(5));
    journal.trim_to(Seq::new(2));
    assert_eq!(journal.view().first(), Seq::new(5));
    drain(&mut journal, &mut disk);
    assert_eq!(seqs(&disk, &journal, 0), [5]);
}

#[test]
fn a_reader_continues_after_a_removed_segment() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    close(journal, &mut disk);
    (journal, _) = open::<RecordFraming>(&mut disk, Config { segment_bytes: 300, ..small(2) }).unwrap();
    let mut cursor = Cursor::<RecordFraming>::new(Seq::ZERO, ReadUpTo::Durable);
    let CursorStep::Read(_) = cursor.poll(journal.view()) else {
        panic!("expected a read, because no records are in memory after reopening")
    };
    journal.trim_to(Seq::new(20));
    drain(&mut journal, &mut disk);
    let gone = IoFailure::new(IoOperation::Open, IoCause::NotFound);
    cursor.handle_read(Err(gone)).unwrap_err();
    assert!(matches!(cursor.poll(journal.view()), CursorStep::Trimmed { first } if first == Seq::new(20)));
    let CursorStep::Read(read) = cursor.poll(journal.view()) else {
        panic!("expected a read of the next record")
    };
    let bytes = Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len));
    cursor.handle_read(Ok(bytes)).unwrap();
    assert!(
        matches!(cursor.poll(journal.view()), CursorStep::Records(batch) if batch.first() == Seq::new(20))
    );
}

#[test]
fn a_removal_whose_directory_sync_fails_poisons_the_journal() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    let failure = IoFailure::new(IoOperation::SyncDirectory, IoCause::Other);
    disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Remove { .. }).then_some(failure)));
    journal.trim_to(Seq::new(20));
    assert!(drain(&mut journal, &mut disk).iter().any(|output| matches!(output, Output::Poisoned(_))));
}

#[test]
fn a_journal_without_free_sequence_numbers_can_be_trimmed_and_reopened() {
    let mut disk = Disk::default();
    let config = Config { first_seq: Some(Seq::new(u64::MAX - 2)), ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
    journal.append(at(1), b"a").unwrap();
    journal.append(at(1), b"b").unwrap();
    drain(&mut journal, &mut disk);
    journal.trim_to(Seq::new(u64::MAX));
    idle(&mut journal, &mut disk);
    close(journal, &mut disk);
    assert_eq!(disk.files.len(), 1, "no segment can start after the last sequence number");
    let (_, report) = open::<RecordFraming>(&mut disk, config).unwrap();
    assert_eq!((report.first, report.end), (Seq::new(u64::MAX), Seq::new(u64::MAX)));
}

#[test]
fn segments_are_removed_one_at_a_time() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    let before: Vec<_> = disk.files.keys().copied().collect();
    journal.trim_to(before[3].0);
    let (mut effects, _) = take(&mut journal);
    for oldest in &before[..3] {
        assert!(
            matches!(effects[..], [(_, Effect::Remove { segment, .. })] if segment == *oldest),
            "{effects:?}"
        );
        assert_eq!(take(&mut journal), (vec![], vec![]), "the next removal waits for this one");
        answer(&mut journal, &mut disk, effects.remove(0));
        effects = take(&mut journal).0;
    }
    assert_eq!(effects, []);
}

#[test]
fn a_fully_trimmed_segment_is_replaced_and_removed() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 3);
    assert_eq!(disk.files.len(), 1);
    let before = disk.log.len();
    journal.trim_to(Seq::new(3));
    drain(&mut journal, &mut disk);
    assert_eq!(effects_of(&disk, before), ["sync", "create", "remove"]);
    assert_eq!(disk.files.keys().map(|id| id.0).collect::<Vec<_>>(), [Seq::new(3)]);
}

/// The last segment is never removed. So a trim of all records needs a new segment, and space for it.
#[test]
fn a_new_segment_without_space_is_retried_only_after_a_successful_commit() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 3);
    let before = disk.log.len();
    let no_space = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
    disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Create { .. }).then_some(no_space)));
    journal.trim_to(Seq::new(3));
    drain(&mut journal, &mut disk);
    drain(&mut journal, &mut disk);
    assert_eq!(effects_of(&disk, before), ["sync", "create"]);
    disk.fault = None;
    journal.append(at(1), b"x").unwrap();
    drain(&mut journal, &mut disk);
    journal.trim_to(Seq::new(4));
    drain(&mut journal, &mut disk);
    assert_eq!(
        disk.files.keys().map(|id| id.0).collect::<Vec<_>>(),
        [Seq::new(4)],
        "the new segment is created after a commit found space"
    );
}

#[test]
fn a_close_waits_for_pending_removals() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk, 40);
    let before: Vec<_> = disk.files.keys().copied().collect();
    journal.trim_to(before[2].0);
    let (mut effects, _) = take(&mut journal);
    journal.close();
    for _ in 0..2 {
        assert!(matches!(effects[..], [(_, Effect::Remove { .. })]), "{effects:?}");
        assert_eq!(take(&mut journal), (vec![], vec![]), "the close waits for the removals");
        answer(&mut journal, &mut disk, effects.remove(0));
        effects = take(&mut journal).0;
    }
    answer(&mut journal, &mut disk, effects.remove(0));
    assert_eq!(drain(&mut journal, &mut disk), [Output::Closed]);
    assert_eq!(disk.files.keys().copied().collect::<Vec<_>>(), before[2..]);
}

#[test]
fn a_trim_up_to_the_last_number_rotates_and_is_reported_once() {
    let (disk, config) = (&mut Disk::default(), Config { first_seq: Some(Seq::LAST.previous()), ..small(2) });
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    journal.append(at(1), b"a").unwrap();
    drain(&mut journal, disk);
    for is_reported in [true, false] {
        journal.trim_to(Seq::LAST);
        assert_eq!(drain(&mut journal, disk).contains(&Output::Trimmed { first: Seq::LAST }), is_reported);
        assert!(disk.files.keys().map(|id| id.0).eq([Seq::LAST]));
    }
}

#[test]
fn a_failed_removal_is_retried_exactly_at_its_deadline() {
    let (disk, config) = (&mut Disk::default(), Config { removal_retry_ms: 50, ..small(2) });
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    journal.append(at(1), b"a").unwrap();
    drain(&mut journal, disk);
    let mut failure = Some(IoFailure::new(IoOperation::Remove, IoCause::NoSpace));
    disk.fault = Some(Box::new(move |effect| failure.take_if(|_| matches!(effect, Effect::Remove { .. }))));
    journal.trim_to(Seq::new(1));
    for (now, files) in [(0, 2), (49, 2), (50, 1)] {
        journal.tick(Monotonic::from_millis(now));
        drain(&mut journal, disk);
        assert_eq!(disk.files.len(), files, "at {now}");
    }
}
