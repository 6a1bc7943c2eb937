//! A mark is a frame that states which records were durable when it was written. These tests check when the
//! journal writes marks, and which records a mark covers.

use strandline_core::base::{IoCause, IoFailure, IoOperation, Monotonic, SyncPolicy};
use strandline_core::storage::{Mark, Proof};
use strandline_core::{Config, Effect, EventFraming, Framing, Output, RecordFraming, Seq};

use crate::disk::{Disk, at, close, drain, idle, open, scan_all, small};

/// Returns the marks of the last file as (offset, end of the durable records, first retained record).
fn marks<F: Framing>(disk: &Disk) -> Vec<(u64, u64, u64)> {
    let (_, file) = disk.files.last_key_value().unwrap();
    let found = file.windows(F::MARK_LEN).enumerate();
    let parsed = found.filter_map(|(at, window)| F::parse_mark(window).map(|mark| (at as u64, mark)));
    parsed
        .filter(|(at, mark)| mark.offset == *at)
        .map(|(at, Mark { durable_end, first, .. })| (at, durable_end.get(), first.get()))
        .collect()
}

#[test]
fn a_commit_omits_a_mark_that_equals_the_last_frame() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    for payload in [&b"aaaa"[..], b"bbbb", b"cccc"] {
        journal.append(at(1), payload).unwrap();
        drain(&mut journal, &mut disk);
    }
    // The header has 16 bytes, each mark 40 and each record 20.
    assert_eq!(marks::<RecordFraming>(&disk), [(16, 0, 0), (76, 1, 0), (136, 2, 0)]);
}

/// If the mark were not repeated, one lost page could contain both some records and the only mark that proves
/// them.
#[test]
fn a_commit_that_crosses_a_page_repeats_its_mark() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), &[1; 4_024]).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(
        marks::<RecordFraming>(&disk),
        [(16, 0, 0)],
        "56 + 4040 = 4096: the commit ends on the last byte of the page"
    );
    journal.append(at(1), &[2; 4_096]).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(marks::<RecordFraming>(&disk), [(16, 0, 0), (4_096, 1, 0), (8_248, 1, 0)]);
    journal.append(at(1), &[3; 10]).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(marks::<RecordFraming>(&disk).last(), Some(&(8_288, 2, 0)));
}

#[test]
fn an_idle_journal_writes_one_mark() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    let draft = strandline_core::storage::EventDraft::new("t", "s", b"{}");
    journal.append(at(1), draft).unwrap();
    drain(&mut journal, &mut disk);
    journal.tick(Monotonic::from_millis(10));
    assert_eq!(journal.next_deadline(), Some(Monotonic::from_millis(60)));
    journal.tick(Monotonic::from_millis(59));
    drain(&mut journal, &mut disk);
    assert_eq!(marks::<EventFraming>(&disk).len(), 1);
    journal.tick(Monotonic::from_millis(60));
    let before = disk.log.len();
    drain(&mut journal, &mut disk);
    assert!(matches!(disk.log[before..], [Effect::Write { .. }]), "no sync follows the mark");
    assert_eq!(marks::<EventFraming>(&disk).last(), Some(&(96, 2, 1)));
    assert_eq!(journal.next_deadline(), None);
    let before = disk.log.len();
    for hour in 1..25 {
        journal.tick(Monotonic::from_millis(hour * 3_600_000));
        drain(&mut journal, &mut disk);
    }
    assert_eq!(disk.log.len(), before, "an idle day writes nothing");
}

#[test]
fn a_mark_covers_only_records_of_finished_syncs() {
    let mut disk = Disk::default();
    let config = Config { sync: SyncPolicy::Never, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    for _ in 0..3 {
        journal.append(at(1), b"x").unwrap();
        idle(&mut journal, &mut disk);
    }
    assert!(marks::<RecordFraming>(&disk).iter().all(|(_, durable_end, _)| *durable_end == 0));
    journal.request_sync();
    journal.append(at(1), b"y").unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(
        scan_all::<RecordFraming>(&disk).1.proven_end,
        Seq::new(3),
        "the sync covers records that were written before it began"
    );
    journal.append(at(1), b"z").unwrap();
    drain(&mut journal, &mut disk);
    let (_, report) = scan_all::<RecordFraming>(&disk);
    assert_eq!((report.proven_end, report.end), (Seq::new(3), Seq::new(5)));
}

#[test]
fn a_close_proves_all_records_if_the_format_version_has_marks() {
    for version in [1, 2] {
        let mut disk = Disk::default();
        let (mut journal, _) =
            open::<RecordFraming>(&mut disk, Config { preallocate_bytes: 4_096, ..small(version) }).unwrap();
        journal.append(at(1), b"x").unwrap();
        drain(&mut journal, &mut disk);
        assert!(disk.last_file().len() >= 4_096, "the file is preallocated");
        close(journal, &mut disk);
        let (_, report) = scan_all::<RecordFraming>(&disk);
        let segment = report.segments[0].clone();
        assert_eq!(
            (segment.file_bytes, segment.diagnosis),
            (segment.bytes, None),
            "the file has its exact length"
        );
        match version {
            1 => assert_eq!((segment.proof, report.unproven(), segment.file_bytes), (Proof::Nothing, 1, 33)),
            _ => assert_eq!(
                (segment.proof, report.unproven()),
                (Proof::Mark { offset: 73, durable_end: Seq::new(1) }, 0)
            ),
        }
    }
}

#[test]
fn the_next_commit_overwrites_an_incomplete_mark() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"x").unwrap();
    drain(&mut journal, &mut disk);
    // The idle journal writes a mark, but the disk has space for only five of its bytes.
    disk.last_file().extend_from_slice(&[0x18, 0, 0, 0x80, 1]);
    let no_space = IoFailure::new(IoOperation::Write, IoCause::NoSpace);
    disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Write { .. }).then_some(no_space)));
    assert_eq!(idle(&mut journal, &mut disk), []);
    assert_eq!(journal.poison(), None);
    disk.fault = None;
    journal.append(at(1), b"y").unwrap();
    assert!(matches!(drain(&mut journal, &mut disk)[..], [Output::Durable { .. }]));
    close(journal, &mut disk);
    assert_eq!(marks::<RecordFraming>(&disk), [(16, 0, 0), (73, 1, 0), (130, 2, 0)]);
}

#[test]
fn a_failed_mark_poisons_the_journal_unless_space_is_missing() {
    for closes in [true, false] {
        let mut disk = Disk::default();
        let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        journal.append(at(1), b"x").unwrap();
        drain(&mut journal, &mut disk);
        let failure = IoFailure::new(IoOperation::Write, IoCause::Other);
        disk.fault = Some(Box::new(move |effect| matches!(effect, Effect::Write { .. }).then_some(failure)));
        if closes {
            journal.close();
        }
        let outputs = idle(&mut journal, &mut disk);
        assert!(
            matches!(outputs[..], [Output::Poisoned(poison)] if poison.failure == failure),
            "{outputs:?}"
        );
    }
}
