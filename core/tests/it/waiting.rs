//! Records that wait in a journal at its size limit, because a trim can free space for them.
//!
//! Marks need space too. A mark is a frame that states which records were durable when it was written.

use strandline_core::base::Shortage;
use strandline_core::{Config, Effect, Journal, Output, RecordFraming, Seq};

use crate::disk::{Disk, answer, at, drain, idle, open, small, take};

/// Returns a journal that has reached its limit of 1,000 bytes, with one waiting record.
fn full(disk: &mut Disk) -> Box<Journal<RecordFraming>> {
    let config = Config { segment_bytes: 300, segments_bytes_max: 1_000, waits_for_room: true, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    for _ in 0..20 {
        journal.append(at(1), &[7; 60]).unwrap();
        drain(&mut journal, disk);
        if journal.needs_trim() {
            return journal;
        }
    }
    panic!("the journal never reached its limit")
}

#[test]
fn a_waiting_record_is_rolled_back_on_request() {
    let mut disk = Disk::default();
    let mut journal = full(&mut disk);
    let end = journal.view().written_end();
    assert_eq!(drain(&mut journal, &mut disk), [], "the record waits");
    let (head, record, marks) = (16 + 40, 16 + 60, 3 * 40);
    assert_eq!(journal.bytes_needed(), head + record + marks, "the record needs a new segment");
    journal.refuse_waiting();
    let commit = journal.last_commit();
    assert_eq!(
        drain(&mut journal, &mut disk),
        [Output::RolledBack { from: end, commit, shortage: Shortage::Space }]
    );
    assert!(!journal.needs_trim());
    assert_eq!(journal.bytes_needed(), 0);
    journal.refuse_waiting();
    assert_eq!(drain(&mut journal, &mut disk), [], "no record is waiting");
}

#[test]
fn a_waiting_record_is_kept_while_a_removal_is_pending() {
    let mut disk = Disk::default();
    let mut journal = full(&mut disk);
    let end = journal.view().written_end();
    let second = journal.view().segments().nth(1).unwrap().first();
    journal.trim_to(second);
    assert!(!journal.needs_trim(), "a removal is due");
    journal.refuse_waiting();
    let (mut effects, outputs) = take(&mut journal);
    assert_eq!(outputs, [Output::Trimmed { first: second }]);
    assert!(matches!(effects[..], [(_, Effect::Remove { .. })]), "{effects:?}");
    assert!(!journal.needs_trim(), "the removal is outstanding");
    journal.refuse_waiting();
    answer(&mut journal, &mut disk, effects.remove(0));
    let outputs = drain(&mut journal, &mut disk);
    assert!(matches!(outputs[..], [Output::Durable { end: now, .. }] if now == end.next()), "{outputs:?}");
}

#[test]
fn a_poisoned_journal_does_not_wait_for_space() {
    let mut disk = Disk::default();
    let mut journal = full(&mut disk);
    let failure = strandline_core::base::IoFailure::new(
        strandline_core::base::IoOperation::Write,
        strandline_core::base::IoCause::Other,
    );
    journal.poison_now(failure);
    assert!(!journal.needs_trim());
    assert_eq!(journal.view().first(), Seq::ZERO);
}

/// Appends a record of this many bytes. Returns whether there was space for it.
fn fits(journal: &mut Journal<RecordFraming>, disk: &mut Disk, len: usize) -> bool {
    let end = journal.append(at(1), &vec![7; len]).unwrap().seq.next();
    match drain(journal, disk).last() {
        Some(Output::Durable { end: durable, .. }) if *durable == end => true,
        Some(Output::RolledBack { .. }) => false,
        output => panic!("{output:?}"),
    }
}

/// The length of the header, the first mark and a record of 100 bytes.
const FIRST: usize = 16 + 40 + 116;

#[test]
fn a_journal_may_fill_its_limit_exactly() {
    // A commit that crosses a page has a mark at each end, and the closing mark follows it.
    let fills = 8_192 - FIRST - 40 - 16 - 40 - 40;
    for (len, fits_limit) in [(fills, true), (fills + 1, false)] {
        let mut disk = Disk::default();
        let config = Config { segments_bytes_max: 8_192, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        assert!(fits(&mut journal, &mut disk, 100));
        assert_eq!(fits(&mut journal, &mut disk, len), fits_limit, "{len}");
        crate::disk::close(journal, &mut disk);
        assert_eq!(disk.last_file().len() == 8_192, fits_limit);
    }
}

/// Returns a journal at its limit of 8,192 bytes. It contains two records, and the mark that it wrote when it
/// was idle.
fn filled(disk: &mut Disk) -> Box<Journal<RecordFraming>> {
    let config = Config { segments_bytes_max: 8_192, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(disk, config).unwrap();
    assert!(fits(&mut journal, disk, 100));
    assert!(fits(&mut journal, disk, 8_192 - FIRST - 40 - 16 - 40 - 40));
    idle(&mut journal, disk);
    assert_eq!(disk.last_file().len(), 8_192);
    journal
}

#[test]
fn idle_and_closing_marks_without_space_are_omitted() {
    let mut disk = Disk::default();
    let mut journal = filled(&mut disk);
    // A mark also states where the journal starts. With more space, the journal would write a mark with this
    // new start.
    journal.trim_to(Seq::new(1));
    idle(&mut journal, &mut disk);
    assert_eq!(disk.last_file().len(), 8_192);
    assert_eq!(journal.next_deadline(), None, "the omitted mark is not retried");
    crate::disk::close(journal, &mut disk);
    assert_eq!(disk.last_file().len(), 8_192);
}

#[test]
fn an_opening_mark_without_space_is_omitted() {
    for (limit, marks) in [(8_191, 0), (8_192, 1)] {
        let mut disk = Disk::default();
        filled(&mut disk);
        disk.last_file().truncate(8_192 - 40);
        let config = Config { segments_bytes_max: limit, ..small(2) };
        let (journal, report) = open::<RecordFraming>(&mut disk, config).unwrap();
        assert_eq!((report.end, journal.view().durable_end()), (Seq::new(2), Seq::new(2)));
        assert_eq!(disk.last_file().len(), 8_192 - 40 + 40 * marks, "{limit}");
    }
}

#[test]
fn a_segment_is_created_only_if_its_marks_fit_too() {
    // The length of the first segment, and the space that the journal needs to create the second. Both
    // include marks of 40 bytes.
    let first = 56 + 8_016 + 40;
    let second = 56 + 40 + 1_016 + 40 + 40;
    for (short, fits_limit) in [(0, true), (1, false)] {
        let mut disk = Disk::default();
        let config = Config { segment_bytes: 8_192, segments_bytes_max: first + second - short, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        assert!(fits(&mut journal, &mut disk, 8_000));
        assert_eq!(fits(&mut journal, &mut disk, 1_000), fits_limit);
        assert_eq!(disk.files.len(), 1 + usize::from(fits_limit), "a segment without space is not created");
    }
}

#[test]
fn the_first_segment_is_created_within_the_limit() {
    let mut disk = Disk::default();
    let config = Config { preallocate_bytes: 4_096, segments_bytes_max: 1_000, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    assert_eq!(disk.last_file().len(), 1_000);
    assert!(!fits(&mut journal, &mut disk, 1_000));
    assert!(fits(&mut journal, &mut disk, 800));
}

#[test]
fn records_are_not_refused_while_a_commit_is_outstanding() {
    let mut disk = Disk::default();
    let config = Config { segments_bytes_max: 1_000, waits_for_room: true, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    journal.append(at(1), &[7; 100]).unwrap();
    let (mut effects, _) = take(&mut journal);
    journal.append(at(1), &[7; 900]).unwrap();
    assert!(!journal.needs_trim(), "a commit is outstanding");
    journal.refuse_waiting();
    answer(&mut journal, &mut disk, effects.remove(0));
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Durable { .. }]));
    assert!(journal.needs_trim());
}

/// Returns a reopened journal with this limit. Its only segment contains two records of 100 bytes and the
/// mark that the close wrote.
fn reopened(disk: &mut Disk, limit: u64) -> Box<Journal<RecordFraming>> {
    let (mut journal, _) = open::<RecordFraming>(disk, small(2)).unwrap();
    for _ in 0..2 {
        journal.append(at(1), &[7; 100]).unwrap();
    }
    crate::disk::close(journal, disk);
    assert_eq!(disk.last_file().len(), FIRST + 116 + 40);
    open::<RecordFraming>(disk, Config { segments_bytes_max: limit, ..small(2) }).unwrap().0
}

#[test]
fn a_segment_larger_than_the_limit_is_replaced_after_its_trim() {
    let mut disk = Disk::default();
    let mut journal = reopened(&mut disk, 300);
    assert!(!fits(&mut journal, &mut disk, 10));
    assert_eq!(disk.files.len(), 1, "the segment contains retained records");
    journal.trim_to(Seq::new(2));
    drain(&mut journal, &mut disk);
    assert_eq!(disk.files.keys().map(|id| id.0).collect::<Vec<_>>(), [Seq::new(2)]);
    assert!(fits(&mut journal, &mut disk, 10));
}

#[test]
fn an_append_replaces_a_trimmed_segment_that_is_larger_than_the_limit() {
    let mut disk = Disk::default();
    let mut journal = reopened(&mut disk, 300);
    journal.trim_to(Seq::new(2));
    assert!(fits(&mut journal, &mut disk, 10), "the record waits for the removal");
    assert_eq!(disk.files.keys().map(|id| id.0).collect::<Vec<_>>(), [Seq::new(2)]);
}

#[test]
fn a_trimmed_segment_is_replaced_although_the_next_header_exceeds_the_limit() {
    let mut disk = Disk::default();
    let limit = u64::try_from(FIRST + 116 + 40).unwrap();
    let mut journal = reopened(&mut disk, limit);
    journal.trim_to(Seq::new(2));
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Trimmed { .. }]));
    assert_eq!(disk.files.keys().map(|id| id.0).collect::<Vec<_>>(), [Seq::new(2)]);
    assert!(fits(&mut journal, &mut disk, 10));
}

#[test]
fn a_close_rolls_back_a_waiting_record() {
    let mut disk = Disk::default();
    let mut journal = full(&mut disk);
    journal.close();
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::RolledBack { .. }, Output::Closed]));
}
