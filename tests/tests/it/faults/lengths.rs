//! Corrupt lengths. They must not make a reader allocate a huge buffer or skip valid records.

use std::sync::Arc;

use strandline::core::EventFraming;
use strandline::core::storage::{Refusal, ScanOptions, Verdict};
use strandline::core::verdict::Diagnosis;
use strandline::maintenance::Target;
use strandline::tools::inspect_on;

use super::lab::{JOURNAL, Lab, config, file};

fn with_length(lab: &Lab, at: usize, length: u32) {
    lab.edit(&file(0), |bytes| bytes[at..at + 4].copy_from_slice(&length.to_le_bytes()));
}

/// A reader never allocates a buffer for a corrupt length, because it first compares the length with the rest
/// of the file.
#[test]
fn fault_013_an_impossible_length_of_the_last_record_is_a_torn_tail() {
    let lab = Lab::with_commits(config(), &[&[100], &[100]]);
    // The last record follows the header and first mark (56 bytes), a record (116) and a second mark (40). A
    // mark is a frame that states which records were durable.
    let last = 56 + 116 + 40;
    with_length(&lab, last, u32::MAX);
    let Verdict::TornTail(cut) = lab.inspect().report.verdict else { panic!("expected a torn tail") };
    assert_eq!((cut.diagnosis, cut.offset, cut.first_lost.get()), (Diagnosis::Unproven, last as u64, 1));
    with_length(&lab, last, 16 << 20);
    let Verdict::TornTail(cut) = lab.inspect().report.verdict else { panic!("expected a torn tail") };
    assert_eq!(cut.diagnosis, Diagnosis::TornWrite, "the file ends within the frame");
}

#[test]
fn fault_014_a_length_with_its_top_bit_set_in_the_middle_is_refused() {
    let lab = Lab::with_commits(config(), &[&[100], &[100], &[100]]);
    with_length(&lab, 56, 0x8000_0001);
    assert_eq!(lab.corruption(), (Diagnosis::ProvenDurable, 0, 56));
}

#[test]
fn fault_016_a_read_past_the_end_returns_the_end() {
    use strandline::core::{Cursor, CursorStep, ReadUpTo, RecordFraming, Seq};
    let lab = Lab::with_commits(config(), &[&[10, 10]]);
    let view = lab.inspect().view;
    for from in [1_000_001, u64::MAX] {
        let mut cursor = Cursor::<RecordFraming>::new(Seq::new(from), ReadUpTo::Written);
        assert!(matches!(cursor.poll(&view), CursorStep::PastEnd { end } if end.get() == 2));
    }
}

#[test]
fn fault_018_an_event_longer_than_its_file_is_a_torn_tail() {
    let lab = Lab::new();
    let mut event = b"PCPJ\x01\x01\x04\0\x02\0".to_vec();
    event.extend_from_slice(&2u32.to_le_bytes());
    event.extend_from_slice(&0u64.to_le_bytes());
    event.extend_from_slice(&5i64.to_le_bytes());
    event.extend_from_slice(&[0; 4]);
    event.extend_from_slice(b"tick/a{}");
    let longer = u32::try_from(event.len() + 1).unwrap();
    event[10..14].copy_from_slice(&longer.to_le_bytes());
    lab.put(&file(0), &event);
    let target = Target::Journal(strandline::JournalName::parse(JOURNAL).unwrap());
    let found =
        inspect_on::<EventFraming>(Arc::new(lab.disk.clone()), target, ScanOptions::default()).unwrap();
    assert!(
        matches!(found.report.verdict, Verdict::TornTail(cut) if cut.diagnosis == Diagnosis::TornWrite && cut.offset == 0)
    );
}

#[test]
fn fault_019_any_flipped_bit_of_a_segment_header_or_its_name_is_refused() {
    let lab = Lab::with_commits(config(), &[&[10], &[10]]);
    let good = lab.bytes(&file(0));
    for bit in 0..16 * 8 {
        lab.edit(&file(0), |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        let refusal = lab.refusal(config());
        match bit / 8 {
            0..4 => assert!(matches!(refusal, Refusal::Magic { .. }), "bit {bit}: {refusal}"),
            // Version 3 would repeat its number in byte 6.
            4 if bit == 32 => {
                assert!(matches!(refusal, Refusal::HeaderMismatch { offset: 6, .. }), "{refusal}");
            }
            4..6 => assert!(
                matches!(refusal, Refusal::UnsupportedVersion { .. } | Refusal::MarkInVersion1 { .. }),
                "bit {bit}: {refusal}"
            ),
            _ => assert!(matches!(refusal, Refusal::HeaderMismatch { .. }), "bit {bit}: {refusal}"),
        }
        lab.edit(&file(0), |bytes| bytes.clone_from(&good));
    }
    lab.put(&file(1), &good);
    strandline::Disk::remove(&lab.disk, &file(0)).unwrap();
    assert!(matches!(lab.refusal(config()), Refusal::HeaderMismatch { .. }), "a renamed segment");
    assert_eq!(lab.bytes(&file(1)), good);
}
