//! Recovery never removes or skips acknowledged records that are corrupt. After a torn write, it removes only
//! the bytes that it must.

use strandline::core::base::RecoveryPolicy;
use strandline::core::storage::{Refusal, Verdict};
use strandline::core::verdict::Diagnosis;
use strandline::core::{Config, SegmentId, Seq};

use super::lab::{Lab, config, file};

/// Creates a journal with one record per segment. The segments start at 0, 1, 2 and so on.
fn segments(count: usize) -> Lab {
    let one = Config { segment_bytes: 200, ..config() };
    let lab = Lab::with_commits(one, &vec![&[60usize][..]; count]);
    let files = lab.files();
    assert_eq!(files.len(), count, "{:?}", files.keys());
    lab
}

#[test]
fn fault_020_a_flipped_bit_in_an_earlier_segment_is_refused() {
    let lab = segments(5);
    lab.flip(&file(1), 56 + 20);
    assert_eq!(lab.corruption(), (Diagnosis::SealedSegment, 1, 56));
    assert_eq!(lab.seqs(), [0]);
}

#[test]
fn fault_021_a_flipped_bit_does_not_remove_later_records() {
    let lab = Lab::with_commits(config(), &vec![&[60usize; 10][..]; 100]);
    let (commit, record) = (10 * 76 + 40, 76);
    let tenth = 56 + 10 * record - record;
    lab.flip(&file(0), tenth + 30);
    assert_eq!(lab.corruption(), (Diagnosis::ProvenDurable, 0, tenth as u64));
    assert!(lab.bytes(&file(0)).len() > 99 * commit, "the later records must remain");
}

#[test]
fn fault_022_segments_after_a_corrupt_one_are_left_alone() {
    let lab = segments(6);
    lab.flip(&file(2), 56 + 20);
    let before = lab.files();
    assert_eq!(lab.corruption(), (Diagnosis::SealedSegment, 2, 56));
    assert_eq!(lab.files(), before);
}

#[test]
fn fault_025_a_truncated_earlier_segment_is_refused() {
    let lab = Lab::with_commits(Config { segment_bytes: 700, ..config() }, &[&[500], &[500]]);
    let len = lab.bytes(&file(0)).len();
    lab.edit(&file(0), |bytes| bytes.truncate(len - 300));
    assert_eq!(lab.corruption(), (Diagnosis::SealedSegment, 0, 56));
}

#[test]
fn fault_026_a_torn_tail_is_reported_with_its_position_and_loss() {
    let lab = Lab::with_commits(config(), &[&[60, 60], &[60]]);
    let len = lab.bytes(&file(0)).len();
    lab.edit(&file(0), |bytes| bytes[len - 10] ^= 1);
    let open = lab.open(config());
    let Verdict::TornTail(cut) = open.report.verdict else { panic!("{:?}", open.report) };
    let start = 56 + 2 * 76 + 40u64;
    assert_eq!((cut.segment, cut.offset), (SegmentId(Seq::ZERO), start));
    assert_eq!((cut.bytes, cut.first_lost.get(), cut.diagnosis), (76, 2, Diagnosis::Unproven));
    let message = cut.to_string();
    for part in ["76 bytes", &format!("offset {start}"), "no mark proves", "first lost sequence number is 2"]
    {
        assert!(message.contains(part), "{message}");
    }
}

/// Marks in the journal itself prove which records were durable. They are not in a separate file that could
/// be lost. So a torn tail costs only its own records.
#[test]
fn fault_027_a_torn_tail_loses_only_its_own_records() {
    let lab = Lab::with_commits(config(), &[&[1_000; 20], &[1_000; 3]]);
    let len = lab.bytes(&file(0)).len();
    lab.edit(&file(0), |bytes| bytes.truncate(len - 3 * 1_024));
    let open = lab.open(config());
    let Verdict::TornTail(cut) = open.report.verdict else { panic!("{:?}", open.report) };
    assert_eq!(cut.first_lost.get(), 20);
    assert_eq!(lab.seqs(), (0..20).collect::<Vec<_>>());
}

#[test]
fn fault_028_only_the_torn_record_of_a_large_segment_is_removed() {
    let lab = Lab::with_commits(config(), &[&[4_000usize; 5_000][..], &[4_000; 5_000], &[4_000]]);
    let len = lab.bytes(&file(0)).len();
    assert!(len > 40_000_000);
    lab.edit(&file(0), |bytes| bytes.truncate(len - 60));
    let open = lab.open(config());
    let Verdict::TornTail(cut) = open.report.verdict else { panic!("{:?}", open.report.verdict) };
    assert_eq!((cut.first_lost.get(), open.report.end.get()), (10_000, 10_000));
    assert!(cut.bytes <= 4_016 + 40);
}

#[test]
fn fault_029_a_segment_with_a_corrupt_header_is_refused() {
    let lab = segments(3);
    lab.flip(&file(1), 0);
    assert!(matches!(lab.refusal(config()), Refusal::Magic { segment, .. } if segment.0.get() == 1));
    assert!(lab.files().contains_key(&file(1)));
    assert_eq!(lab.seqs(), [0], "the records after the corrupt segment must not be read");
}

/// If no mark proves an invalid record, its cause may be a torn write or corruption. The strict policy then
/// refuses the journal.
#[test]
fn the_strict_policy_refuses_an_invalid_record_that_no_mark_proves() {
    let lab = Lab::with_commits(config(), &[&[60], &[60]]);
    let len = lab.bytes(&file(0)).len();
    lab.flip(&file(0), len - 10);
    let before = lab.files();
    let strict = Config { recovery: RecoveryPolicy::Strict, ..config() };
    let error = lab.try_open(strict).err().unwrap().to_string();
    assert!(error.contains("no mark proves"), "{error}");
    assert_eq!(lab.files(), before);
}
