//! Opening a journal for writing: the order of the steps, and the result if a step fails.
//!
//! Recovery writes the records again that no mark proves, because they may be only in the page cache. A mark
//! is a frame that states which records were durable when it was written.

use strandline_core::base::{IoCause, IoFailure, IoOperation, SyncPolicy};
use strandline_core::storage::{Mark, RecoveryError, Refusal, Verdict};
use strandline_core::{
    Answer, Config, Effect, Framing, Output, RecordFraming, Recovery, RecoveryStep, SegmentId, Seq,
};

use crate::disk::{Disk, at, close, drain, effects_of, open, payloads, scan_all, small};

const NO_SPACE: IoFailure = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
const BROKEN: IoFailure = IoFailure::new(IoOperation::Write, IoCause::Other);
/// The length of the header and the first mark.
const HEAD: u64 = 16 + 40;

/// Writes a commit of one record for each payload length. Then drops the journal, as a process kill does.
fn write_and_kill(config: &Config, lens: &[usize]) -> Disk {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
    for len in lens {
        journal.append(at(1), &vec![7; *len]).unwrap();
        drain(&mut journal, &mut disk);
    }
    drop(journal);
    disk.log.clear();
    disk
}

/// Returns a journal whose last frame is torn.
fn torn() -> Disk {
    let mut disk = write_and_kill(&small(2), &[10, 20, 30]);
    disk.last_file().extend_from_slice(b"\x07\0\0\0 torn");
    disk
}

/// Returns a disk with the same files, but without the log and the fault.
fn copy(disk: &Disk) -> Disk {
    Disk { files: disk.files.clone(), ..Disk::default() }
}

/// The effects of opening a sound journal. Recovery writes the last mark again, because no later mark proves
/// it.
const SOUND: [&str; 7] = ["sync directory", "read", "open", "remove temporaries", "read", "write", "sync"];

#[test]
fn opening_a_sound_journal_needs_no_repair() {
    for version in [1, 2] {
        for lens in [&[][..], &[10, 20]] {
            let mut disk = Disk::default();
            let (mut journal, _) = open::<RecordFraming>(&mut disk, small(version)).unwrap();
            for len in lens {
                journal.append(at(1), &vec![7; *len]).unwrap();
            }
            close(journal, &mut disk);
            let before = disk.log.len();
            let (journal, _) = open::<RecordFraming>(&mut disk, small(version)).unwrap();
            assert_eq!(effects_of(&disk, before), SOUND, "version {version}, {lens:?}");
            let before = disk.log.len();
            close(journal, &mut disk);
            assert_eq!(effects_of(&disk, before), [""; 0], "closing causes no effects");
        }
    }
}

#[test]
fn opening_with_another_version_changes_no_file_until_an_append() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"x").unwrap();
    close(journal, &mut disk);
    let (files, before) = (disk.files.clone(), disk.log.len());
    let (journal, _) = open::<RecordFraming>(&mut disk, small(1)).unwrap();
    assert_eq!(effects_of(&disk, before), SOUND);
    close(journal, &mut disk);
    assert_eq!(disk.files, files);
}

/// Opens the journal once for each of its effects, and lets this effect fail. `steps` contains each effect
/// with the expected result: the step that the error names, "refused" for a refusal, or "" if the journal
/// opens anyway.
fn fails_at_every_step(broken: &Disk, steps: &[(&str, &str)]) {
    let mut whole = copy(broken);
    open::<RecordFraming>(&mut whole, small(2)).unwrap();
    assert_eq!(effects_of(&whole, 0), steps.iter().map(|(effect, _)| *effect).collect::<Vec<_>>());
    for (failing, (effect, words)) in steps.iter().enumerate() {
        let mut disk = copy(broken);
        let mut done = 0;
        disk.fault = Some(Box::new(move |_| {
            done += 1;
            (done == failing + 1).then_some(BROKEN)
        }));
        let opened = open::<RecordFraming>(&mut disk, small(2)).map(|_| ());
        match (opened, *words) {
            (Ok(()), "") => continue,
            (Err(RecoveryError::Refused { refusal, .. }), "refused") => {
                assert!(matches!(refusal, Refusal::Unreadable { failure: BROKEN, .. }), "{refusal:?}");
            }
            (Err(RecoveryError::Failed { step, failure: BROKEN, .. }), words) => assert_eq!(step, words),
            (opened, words) => panic!("step {failing}, {effect}: expected {words:?}, not {opened:?}"),
        }
        assert_eq!(disk.log.len(), failing + 1, "no effect follows a failed step: {effect}");
    }
}

#[test]
fn a_failed_step_ends_the_opening_of_a_torn_journal() {
    let steps = [
        ("sync directory", "sync the directory of"),
        ("read", "refused"),
        ("read", "refused"),
        ("open", "open"),
        ("remove temporaries", ""),
        ("set aside", "keep a copy of the torn tail of"),
        ("truncate", "truncate"),
        ("sync", "sync"),
        ("read", "reread the unproven end of"),
        ("write", "rewrite the unproven end of"),
        ("sync", "sync the unproven end of"),
        ("write", "write the mark of"),
        ("sync", "sync the mark of"),
    ];
    fails_at_every_step(&torn(), &steps);
}

#[test]
fn a_failed_step_ends_the_opening_of_a_journal_with_an_unfinished_segment() {
    let mut disk = write_and_kill(&Config { segment_bytes: 150, ..small(2) }, &[40, 40]);
    assert_eq!(disk.files.len(), 2);
    disk.last_file().truncate(20);
    let steps = [
        ("sync directory", "sync the directory of"),
        ("read", "refused"),
        ("read", "refused"),
        ("open", "open"),
        ("remove temporaries", ""),
        ("set aside", "keep a copy of the torn tail of"),
        ("remove", "remove the unfinished"),
        ("read", "reread the unproven end of"),
        ("write", "rewrite the unproven end of"),
        ("sync", "sync the unproven end of"),
        ("write", "write the mark of"),
        ("sync", "sync the mark of"),
    ];
    fails_at_every_step(&disk, &steps);

    disk.last_file().clear();
    // An empty segment is neither read nor copied.
    let mut reads = steps.to_vec();
    reads.retain(|(effect, _)| *effect != "set aside");
    reads.remove(2);
    fails_at_every_step(&disk, &reads);
}

#[test]
fn opening_fails_if_the_first_segment_cannot_be_created() {
    let steps =
        [("sync directory", "sync the directory of"), ("remove temporaries", ""), ("create", "create")];
    fails_at_every_step(&Disk::default(), &steps);
}

#[test]
fn a_failed_opening_names_the_remedy_of_its_cause() {
    for (failure, remedy) in [(BROKEN, "safe; fix the cause and"), (NO_SPACE, "safe; free some space")] {
        let mut disk = torn();
        disk.fault =
            Some(Box::new(move |effect| matches!(effect, Effect::Truncate { .. }).then_some(failure)));
        let error = open::<RecordFraming>(&mut disk, small(2)).map(drop).unwrap_err();
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

#[test]
fn a_torn_tail_is_truncated_even_without_space_for_its_copy() {
    let mut disk = torn();
    disk.fault = Some(Box::new(|effect| matches!(effect, Effect::SetAside { .. }).then_some(NO_SPACE)));
    let (journal, report) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    assert!(report.repair.truncated && !report.repair.set_aside);
    assert!(disk.set_aside.is_empty());
    close(journal, &mut disk);
    assert_eq!(scan_all::<RecordFraming>(&disk).1.verdict, Verdict::Sound);
    assert_eq!(payloads(&disk).len(), 3);

    let (_, report) = open::<RecordFraming>(&mut torn(), small(2)).unwrap();
    assert!(report.repair.truncated && report.repair.set_aside);
}

#[test]
fn a_journal_opens_without_space_for_its_mark() {
    let mut disk = torn();
    let whole = write_and_kill(&small(2), &[10, 20, 30]).last_file().clone();
    let end = whole.len() as u64;
    disk.fault = Some(Box::new(move |effect| match effect {
        Effect::Write { offset, .. } if *offset == end => Some(NO_SPACE),
        _ => None,
    }));
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(effects_of(&disk, disk.log.len() - 3), ["write", "truncate", "sync"]);
    assert_eq!(*disk.last_file(), whole, "the incomplete mark is truncated");
    disk.fault = None;
    journal.append(at(1), b"next").unwrap();
    assert!(
        matches!(drain(&mut journal, &mut disk)[..], [Output::Durable { end, .. }] if end == Seq::new(4))
    );
    let (_, report) = scan_all::<RecordFraming>(&disk);
    assert_eq!((report.verdict, report.proven_end), (Verdict::Sound, Seq::new(3)));
}

#[test]
fn the_first_commit_after_an_opening_needs_no_further_mark() {
    let mut disk = torn();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    let opened = disk.last_file().len();
    journal.append(at(1), b"next").unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(disk.last_file().len(), opened + 20, "the commit needs no further mark");
    let (_, report) = scan_all::<RecordFraming>(&disk);
    assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(4)));
}

/// Returns how many bytes recovery writes again when a copy of the files is opened.
fn rewritten(disk: &Disk) -> u64 {
    let mut disk = copy(disk);
    open::<RecordFraming>(&mut disk, small(2)).unwrap().1.repair.rewritten
}

#[test]
fn only_unproven_bytes_are_written_again() {
    let mut disk = write_and_kill(&small(2), &[10, 20, 30]);
    assert_eq!(rewritten(&disk), 40 + 46, "the last commit is a mark and a record");
    let (view, _) = scan_all::<RecordFraming>(&disk);
    let durable = view.segments().next().unwrap().durable_bytes();
    assert_eq!(durable, disk.last_file().len() as u64 - 86);

    // After a large record, the journal repeats the mark, which proves no more records than before. So
    // recovery must still rewrite only the bytes after record 0, although the sparse index contains only the
    // offset of record 0.
    let disk = write_and_kill(&small(2), &[10, 5_000]);
    assert_eq!(rewritten(&disk), 40 + 5_016 + 40, "the repeated mark proves no more records");

    let disk = write_and_kill(&Config { sync: SyncPolicy::Never, ..small(2) }, &[10, 20]);
    assert_eq!(
        rewritten(&disk),
        HEAD + 26 + 40 + 36,
        "nothing is proven, so the header is written again too"
    );
}

#[test]
fn a_mark_proves_only_the_records_that_it_covers() {
    let mut disk = write_and_kill(&small(2), &[10, 20]);
    let salt = RecordFraming::parse_mark(&disk.last_file()[16..]).unwrap().salt;
    // Write two records without a mark between them, then a mark that covers only the first record.
    disk.last_file().truncate(56 + 26);
    let mut record = bytes::BytesMut::new();
    RecordFraming::encode(RecordFraming::layout(2), Seq::new(1), at(1), &[7; 20], &mut record);
    disk.last_file().extend_from_slice(&record);
    let (offset, mut mark) = (disk.last_file().len() as u64, [0; 40]);
    RecordFraming::encode_mark(
        &Mark { durable_end: Seq::new(1), salt, offset, first: Seq::ZERO },
        at(1),
        &mut mark,
    );
    disk.last_file().extend_from_slice(&mark);
    let (_, report) = scan_all::<RecordFraming>(&disk);
    assert_eq!((&report.verdict, report.end, report.proven_end), (&Verdict::Sound, Seq::new(2), Seq::new(1)));
    assert!(rewritten(&disk) >= 36 + 40, "the second record is written again");
    assert_eq!(
        rewritten(&disk),
        26 + 36 + 40,
        "writing starts at record 0, because the sparse index contains no later offset"
    );
}

#[test]
fn an_unproven_record_larger_than_a_read_is_written_again() {
    for version in [1, 2] {
        let mut disk = write_and_kill(&small(version), &[10, 300_000]);
        let end = disk.last_file().len();
        // In version 2, a mark follows the large record. Remove this mark, so that the record is the last
        // frame.
        disk.last_file().truncate(if version == 1 { end } else { end - 40 });
        let kept = disk.last_file().clone();
        let (journal, report) = open::<RecordFraming>(&mut disk, small(version)).unwrap();
        assert_eq!((&report.verdict, report.end), (&Verdict::Sound, Seq::new(2)));
        assert!(disk.last_file().starts_with(&kept));
        close(journal, &mut disk);
        assert_eq!(payloads(&disk)[1].1, vec![7; 300_000]);
    }
}

/// Opens a journal and changes its last file between the scan and the second read of the unproven bytes.
fn open_unstable(mut disk: Disk, change: impl Fn(&mut Vec<u8>)) -> Result<(), RecoveryError> {
    let mut step = Recovery::<RecordFraming>::start(small(2), disk.listing());
    for _ in 0..100 {
        let RecoveryStep::Perform(effect, recovery) = step else { return Ok(()) };
        disk.perform(&effect).unwrap();
        step = match &effect {
            Effect::RemoveTemporaries => {
                change(disk.last_file());
                recovery.resume(Answer::Done)?
            }
            Effect::Read(read) => {
                recovery.resume(Answer::Bytes(disk.slice(read.segment, read.offset, read.len)))?
            }
            _ => recovery.resume(Answer::Done)?,
        };
    }
    panic!("opening takes too many steps")
}

#[test]
fn bytes_that_change_between_two_reads_are_reported_with_their_offset() {
    let mut disk = write_and_kill(&small(2), &[10]);
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), &[7; 20]).unwrap();
    journal.append(at(1), &[8; 30]).unwrap();
    drain(&mut journal, &mut disk);
    drop(journal);
    let last = disk.last_file().len() - 46;
    let unstable = RecoveryError::Unstable { segment: SegmentId(Seq::ZERO), offset: last as u64 };

    assert_eq!(open_unstable(copy(&disk), |_| {}), Ok(()));
    let flip = |file: &mut Vec<u8>| file[last + 20] ^= 1;
    assert_eq!(open_unstable(copy(&disk), flip), Err(unstable.clone()));
    let longer = |file: &mut Vec<u8>| file[last] += 8;
    assert_eq!(
        open_unstable(copy(&disk), longer),
        Err(unstable.clone()),
        "the record is longer than the file"
    );
    let renumbered = |file: &mut Vec<u8>| {
        file.truncate(last);
        let mut record = bytes::BytesMut::new();
        RecordFraming::encode(RecordFraming::layout(2), Seq::new(7), at(1), &[8; 30], &mut record);
        file.extend_from_slice(&record);
    };
    assert_eq!(open_unstable(disk, renumbered), Err(unstable), "a valid record with another number");
}

/// Returns the unproven bytes that a recovery states when it opens the last segment.
fn unproven_bytes(disk: &Disk, version: u8) -> std::ops::Range<u64> {
    let mut step = Recovery::<RecordFraming>::start(small(version), disk.listing());
    loop {
        let RecoveryStep::Perform(effect, recovery) = step else { panic!("no segment was opened") };
        let answer = match effect {
            Effect::Open { .. } => return recovery.unproven_bytes(),
            Effect::Read(read) => Answer::Bytes(disk.slice(read.segment, read.offset, read.len)),
            _ => Answer::Done,
        };
        assert!(recovery.unproven_bytes().is_empty());
        step = recovery.resume(answer).unwrap();
    }
}

#[test]
fn only_the_bytes_after_the_head_and_the_proven_records_are_unproven() {
    let mark = RecordFraming::MARK_LEN as u64;
    let head = RecordFraming::HEADER_LEN as u64 + mark;
    let mut disk = write_and_kill(&small(2), &[10]);
    let end = disk.last_file().len() as u64;
    assert_eq!(unproven_bytes(&disk, 2), head..end);

    open::<RecordFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(unproven_bytes(&disk, 2), end..end + mark);

    let mut unmarked = write_and_kill(&small(1), &[10]);
    assert_eq!(unproven_bytes(&unmarked, 1), 0..unmarked.last_file().len() as u64);
}

#[test]
fn a_file_that_shrinks_before_the_rewrite_ends_the_recovery() {
    let mut disk = write_and_kill(&small(2), &[10, 10]);
    let mut step = Recovery::<RecordFraming>::start(small(2), disk.listing());
    for _ in 0..20 {
        let RecoveryStep::Perform(effect, recovery) = step else { panic!("the journal has opened") };
        if matches!(effect, Effect::Open { .. }) {
            disk.last_file().pop();
        }
        let answer = match effect {
            Effect::Read(read) => Answer::Bytes(disk.slice(read.segment, read.offset, read.len)),
            _ => Answer::Done,
        };
        step = match recovery.resume(answer) {
            Ok(next) => next,
            Err(RecoveryError::Unstable { offset, .. }) => {
                return assert_eq!(offset, disk.last_file().len() as u64);
            }
            Err(error) => panic!("{error}"),
        };
    }
    panic!("the recovery does not end");
}
