//! How a scan diagnoses an invalid frame. A later mark, which states the end of the durable records, can
//! prove corruption. A block of zeros in the frame shows a torn write: a crash left the frame incomplete.
//! Without such evidence, the diagnosis is `Unproven`.

use strandline_core::storage::{EventDraft, Mark, Refusal, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{EventFraming, Framing, RecordFraming, SegmentId, Seq};

use crate::disk::{Disk, at, drain, open, scan_all, small};

const SEGMENT: SegmentId = SegmentId(Seq::ZERO);

/// Returns a file with one commit for each record, as a killed process leaves it.
fn write_and_kill(version: u8, payloads: &[&[u8]]) -> Vec<u8> {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(version)).unwrap();
    for payload in payloads {
        journal.append(at(1), payload).unwrap();
        drain(&mut journal, &mut disk);
    }
    disk.last_file().clone()
}

fn judge<F: Framing>(id: SegmentId, file: Vec<u8>) -> (Seq, Verdict) {
    let disk = Disk { files: [(id, file)].into(), ..Disk::default() };
    let (_, report) = scan_all::<F>(&disk);
    (report.end, report.verdict)
}

/// Scans a version 1 file and returns the diagnosis. The file contains a valid record, a record with a wrong
/// checksum that ends at `end`, and the bytes `rest`. Before `rest` is added, `fill` can change the file.
fn diagnose_bad_frame(end: usize, fill: impl Fn(&mut [u8]), rest: &[u8]) -> Option<Diagnosis> {
    let mut file = write_and_kill(1, &[&[7; 84], &vec![7; end - 116 - 16]]);
    assert_eq!(file.len(), end);
    file[200] ^= 1;
    fill(&mut file);
    file.extend_from_slice(rest);
    match judge::<RecordFraming>(SEGMENT, file) {
        (end, Verdict::TornTail(tail)) if end == Seq::new(1) => Some(tail.diagnosis),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_block_of_zeros_is_a_torn_write_only_inside_a_frame() {
    let zeros_and_more = [&[0; 512][..], b"more"].concat();
    let untouched = |_: &mut [u8]| {};
    assert_eq!(
        diagnose_bad_frame(1_024, untouched, &zeros_and_more),
        Some(Diagnosis::Unproven),
        "the frame ends before the zeros"
    );
    assert_eq!(diagnose_bad_frame(1_024, untouched, b"more"), Some(Diagnosis::Unproven));
    let block = |file: &mut [u8]| file[1_024..1_536].fill(0);
    assert_eq!(diagnose_bad_frame(2_000, block, b"more"), Some(Diagnosis::TornWrite));
    let off_by_one = |file: &mut [u8]| file[1_025..1_537].fill(0);
    assert_eq!(
        diagnose_bad_frame(2_000, off_by_one, b"more"),
        Some(Diagnosis::Unproven),
        "the zeros do not fill an aligned block of 512 bytes"
    );
}

#[test]
fn zeros_across_two_reads_are_a_torn_write_only_if_they_fill_a_block() {
    // The search starts at the invalid frame, at byte 116, and reads 256 KiB at a time. So the first read
    // ends inside an aligned block of 512 bytes.
    let meet = 116 + 256 * 1_024;
    let block = meet / 512 * 512;
    let around = |file: &mut [u8]| file[block + 1..block + 512].fill(0);
    assert_eq!(diagnose_bad_frame(300_000, around, b""), Some(Diagnosis::Unproven));
    let before = |file: &mut [u8]| file[block..meet].fill(0);
    assert_eq!(diagnose_bad_frame(300_000, before, b""), Some(Diagnosis::Unproven));
    let whole = |file: &mut [u8]| file[block..block + 512].fill(0);
    assert_eq!(diagnose_bad_frame(300_000, whole, b""), Some(Diagnosis::TornWrite));
}

#[test]
fn a_mark_proves_corruption_even_if_a_large_record_follows() {
    let mut file = write_and_kill(2, &[b"first", b"second", b"third", &vec![7; 900_000]]);
    // Remove the mark at the end of the large commit.
    file.truncate(file.len() - 40);
    // Corrupt the payload of record 1, which follows the header, record 0 and two marks.
    file[56 + 21 + 40 + 12] ^= 1;
    let (end, verdict) = judge::<RecordFraming>(SEGMENT, file);
    let Verdict::Refused(Refusal::Corrupt {
        diagnosis: Diagnosis::ProvenDurable,
        proof: Some(proof),
        expected,
        ..
    }) = verdict
    else {
        panic!("{verdict:?}")
    };
    assert_eq!((end, expected, proof.durable_end), (Seq::new(1), Seq::new(1), Seq::new(2)));
    assert_eq!(proof.offset, 56 + 21 + 40 + 22, "the first mark that proves record 1 is reported");
}

#[test]
fn a_mark_that_covers_only_earlier_records_proves_no_corruption() {
    let mut file = write_and_kill(2, &[b"first", &[7; 5_000]]);
    assert!(
        RecordFraming::parse_mark(&file[file.len() - 40..])
            .is_some_and(|mark| mark.durable_end == Seq::new(1))
    );
    file[3_000] ^= 1;
    assert!(
        matches!(judge::<RecordFraming>(SEGMENT, file), (_, Verdict::TornTail(tail)) if tail.diagnosis == Diagnosis::Unproven)
    );

    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    for payload in [&b"{}"[..], &[b' '; 5_000]] {
        let draft = EventDraft::new("t", "s", payload);
        journal.append(at(1), draft).unwrap();
        drain(&mut journal, &mut disk);
    }
    let (id, mut file) = disk.files.pop_last().unwrap();
    assert!(
        EventFraming::parse_mark(&file[file.len() - 58..])
            .is_some_and(|mark| mark.durable_end == Seq::new(2))
    );
    file[3_000] ^= 1;
    assert!(
        matches!(judge::<EventFraming>(id, file), (_, Verdict::TornTail(tail)) if tail.diagnosis == Diagnosis::Unproven)
    );
}

#[test]
fn a_mark_after_corruption_in_a_version_1_file_is_reported() {
    let mut file = write_and_kill(1, &[b"first", b"second"]);
    let (offset, mut mark) = (file.len() as u64, [0; RecordFraming::MARK_LEN]);
    let stated = Mark { durable_end: Seq::new(2), salt: 5, offset, first: Seq::ZERO };
    RecordFraming::encode_mark(&stated, at(1), &mut mark);
    file.extend_from_slice(&mark);
    let found = Verdict::Refused(Refusal::MarkInVersion1 { segment: SEGMENT, offset });
    assert_eq!(judge::<RecordFraming>(SEGMENT, file.clone()), (Seq::new(2), found.clone()));
    file[16 + 21 + 12] ^= 1;
    assert_eq!(judge::<RecordFraming>(SEGMENT, file), (Seq::new(1), found));
}
