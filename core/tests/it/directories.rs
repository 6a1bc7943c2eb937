//! The conclusions that a scan allows about a directory.

use bytes::BytesMut;
use strandline_core::base::Verify;
use strandline_core::directory::copy::{ComparedFile, CopyPlan, Salvage};
use strandline_core::directory::{Intent, Opening, Survey, judge};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{EventDraft, Mark, OpaqueRecord};
use strandline_core::{Config, EventFraming, Framing, JournalName, RecordFraming, SegmentId, Seq};

use crate::disk::{Disk, at, drain, open, scan_all, small};

const MARK: usize = EventFraming::MARK_LEN;

fn survey<F: Framing>(disk: &Disk, name: &str, manifest: Option<Manifest>) -> Survey {
    let mut survey = Survey::new(JournalName::parse(name).unwrap(), disk.listing(), manifest.map(Ok));
    let (mut view, mut report) = scan_all::<F>(disk);
    survey.add_scan(&mut view, &mut report, Verify::All);
    survey
}

/// Returns a journal with one event of the time 70, which no mark follows.
fn one_event() -> Disk {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<EventFraming>(&mut disk, Config { preallocate_bytes: 0, ..small(2) }).unwrap();
    journal.append(at(70), EventDraft::new("t", "s", b"payload")).unwrap();
    drain(&mut journal, &mut disk);
    disk
}

fn understated(disk: &Disk) -> Option<i64> {
    let opening = Opening::plan::<EventFraming>(
        &survey::<EventFraming>(disk, "a", None),
        &[],
        &small(2),
        Intent::default(),
    );
    opening.unwrap().manifest.understated.map(|time| time.as_millis())
}

#[test]
fn opening_notes_the_events_that_a_mark_understates() {
    for (stated, expected) in [(69, Some(70)), (70, None), (71, None)] {
        for is_head in [false, true] {
            let mut disk = one_event();
            let first = EventFraming::parse_mark(disk.last_file()).unwrap();
            if is_head {
                disk.files.insert(SegmentId(Seq::new(2)), Vec::new());
            }
            let (mark, mut bytes) = (
                Mark { durable_end: Seq::new(2), offset: disk.last_file().len() as u64, ..first },
                [0; MARK],
            );
            EventFraming::encode_mark(&mark, at(stated), &mut bytes);
            disk.last_file().extend(bytes);
            assert_eq!(understated(&disk), expected);
        }
    }
    let mut disk = one_event();
    open::<EventFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(understated(&disk), None, "the mark of a recovery");
}

#[test]
fn durable_records_are_truncated_only_if_none_of_them_can_be_valid() {
    let mut frame = BytesMut::new();
    EventFraming::encode(
        EventFraming::layout(2),
        Seq::new(2),
        at(1),
        EventDraft::new("t", "s", &[7; 200]),
        &mut frame,
    );
    frame[100] = 8;
    for (len, label) in
        [(200, "shortened"), (frame.len() + MARK, "shortened"), (frame.len() + MARK + 1, "corrupt_end")]
    {
        let (mut disk, mut manifest) = (one_event(), Manifest::default());
        (manifest.trimmed, manifest.end) = (Seq::new(1), Seq::new(9));
        disk.last_file().extend(frame.iter().chain([&9; 100]).take(len));
        assert_eq!(judge(&[&survey::<EventFraming>(&disk, "a", Some(manifest))])[0].kind.label(), label);
    }
}

#[test]
fn a_salvage_ends_the_events_of_a_session_before_an_earlier_placeholder_that_it_would_reach() {
    let (mut input, mut manifest) = (Disk::default(), Manifest::default());
    open::<RecordFraming>(&mut input, small(2)).unwrap();
    let input = survey::<RecordFraming>(&input, "input", Some(manifest.clone()));
    manifest.lost.push(Seq::new(2)..Seq::new(3));
    let mut salvage = Salvage::new(Some(manifest), &[], &[&input]);
    salvage.begin_file(Seq::new(1), None, None);
    let copied = [1, 2, 3].map(|seq| {
        salvage.take::<RecordFraming>(OpaqueRecord { seq: Seq::new(seq), payload: b"" }).unwrap().is_copied
    });
    assert_eq!((copied, salvage.summary().rebuilt_from), ([true, false, false], Some(Seq::new(2))));
}

#[test]
fn a_backup_whose_last_mark_has_an_impossible_offset_is_not_recognised() {
    let mut disk = one_event();
    let (view, report) = scan_all::<EventFraming>(&disk);
    let plan = CopyPlan::new((&survey::<EventFraming>(&disk, "a", None), &view, &report), &[], None).unwrap();
    let (mark, mut tail) = (EventFraming::parse_mark(disk.last_file()).unwrap(), [0; MARK]);
    EventFraming::encode_mark(&Mark { offset: u64::MAX, ..mark }, at(70), &mut tail);
    let file = disk.listing().files()[0];
    let compared = ComparedFile { file, equal: 0, salt: Some(mark.salt), tail: &tail };
    assert!(plan.recognise::<EventFraming>(compared).is_none());
}
