//! Tests that the oracle accepts correct results and reports wrong ones.

use strandline_core::storage::OpaqueRecord;
use strandline_core::{RecordFraming, Timestamp};

use super::*;
use crate::disk::Survivors;

const POWER: Loss = Loss::Power(Survivors::None);

/// Creates an oracle with five records, numbered from 10, each in its own commit. Three are durable, and four
/// are written.
fn oracle() -> Oracle {
    let mut oracle = Oracle::new(Seq::new(10), true);
    for id in 0..5 {
        let record = Rc::new(Submitted::new(id, Timestamp::from_millis(0), 8, b""));
        oracle.accepted(Seq::new(10 + id), CommitId::new(id + 1), record).unwrap();
    }
    oracle.durable(Seq::new(13), CommitId::new(3)).unwrap();
    oracle.written(Seq::new(14), CommitId::new(4)).unwrap();
    oracle
}

fn found(first: u64, end: u64) -> Recovered {
    Recovered { first: Seq::new(first), end: Seq::new(end) }
}

fn check(result: Result<(), Broken>) -> Option<Check> {
    result.err().map(|broken| broken.check)
}

/// Checks the content of submission `id` as if a reader had returned it as record `seq`.
fn read(oracle: &Oracle, seq: u64, id: u64) -> Option<Check> {
    let submitted = Submitted::new(id, Timestamp::from_millis(0), 8, b"");
    let record = OpaqueRecord { seq: Seq::new(seq), payload: &submitted.payload };
    check(oracle.check_record::<RecordFraming>(record))
}

#[test]
fn lost_acknowledged_records_and_unsubmitted_records_are_reported() {
    let oracle = oracle();
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 13))), None);
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 15))), None);
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 12))), Some(Check::AcknowledgedIsRecovered));
    assert_eq!(check(oracle.check_recovered(Loss::Kill, found(10, 14))), None);
    let lost = oracle.check_recovered(Loss::Kill, found(10, 13));
    assert_eq!(check(lost), Some(Check::AcknowledgedIsRecovered), "written records survive a kill");
    let more = oracle.check_recovered(POWER, found(10, 16));
    assert_eq!(check(more), Some(Check::RecoveredIsSubmittedPrefix));
}

#[test]
fn a_power_loss_cancels_the_promise_for_written_records() {
    let mut oracle = oracle();
    oracle.lost(Loss::Kill);
    assert!(oracle.check_recovered(Loss::Kill, found(10, 13)).is_err());
    oracle.lost(POWER);
    assert_eq!(oracle.check_recovered(Loss::Kill, found(10, 13)), Ok(()));
}

#[test]
fn a_record_that_a_reader_received_must_survive() {
    let mut oracle = oracle();
    oracle.shown(Seq::new(14));
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 13))), Some(Check::ReadersSeeOnlyDurable));
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 14))), None);
}

#[test]
fn a_record_must_equal_the_submission_with_its_number() {
    let oracle = oracle();
    assert_eq!(read(&oracle, 12, 2), None);
    assert_eq!(read(&oracle, 12, 3), Some(Check::RecoveredIsSubmittedPrefix));
    assert_eq!(read(&oracle, 15, 5), Some(Check::RecoveredIsSubmittedPrefix), "never submitted");
    assert_eq!(read(&oracle, 9, 0), Some(Check::RecoveredIsSubmittedPrefix), "before the first");
}

#[test]
fn a_rolled_back_or_lost_record_must_not_reappear() {
    let mut oracle = oracle();
    oracle.rolled_back(Seq::new(14), CommitId::new(5)).unwrap();
    assert_eq!(read(&oracle, 14, 4), Some(Check::NothingUndead));
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 15))), Some(Check::NothingUndead));
    oracle.settle(found(10, 13), true);
    assert_eq!(read(&oracle, 13, 3), Some(Check::NothingUndead));
    assert_eq!(oracle.next(), 13);
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 12))), Some(Check::AcknowledgedIsRecovered));
}

#[test]
fn a_rollback_must_not_discard_acknowledged_records_or_later_commits() {
    let covers = Some(Check::WatermarkCoversCommit);
    assert_eq!(
        check(oracle().rolled_back(Seq::new(13), CommitId::new(5))),
        covers,
        "13 was announced as written"
    );
    assert_eq!(check(oracle().rolled_back(Seq::new(14), CommitId::new(4))), covers, "14 belongs to commit 5");
    assert_eq!(
        check(oracle().rolled_back(Seq::new(16), CommitId::new(5))),
        covers,
        "this number does not exist"
    );
}

#[test]
fn a_watermark_must_cover_its_commit_and_never_move_back() {
    let covers = Some(Check::WatermarkCoversCommit);
    assert_eq!(check(oracle().durable(Seq::new(14), CommitId::new(5))), covers, "commit 5 needs 15");
    assert_eq!(check(oracle().durable(Seq::new(16), CommitId::new(5))), covers, "15 was not submitted");
    assert_eq!(check(oracle().durable(Seq::new(12), CommitId::new(2))), covers, "the watermark was 13");
    assert_eq!(check(oracle().durable(Seq::new(15), CommitId::new(5))), None);
}

/// The logical start is the number of the oldest record that was not trimmed.
#[test]
fn the_logical_start_must_not_move_back() {
    let restart = Some(Check::NumbersNeverRestart);
    let mut oracle = oracle();
    oracle.trimmed(Seq::new(12)).unwrap();
    assert_eq!(check(oracle.trimmed(Seq::new(11))), restart);
    assert_eq!(check(oracle.check_recovered(POWER, found(10, 13))), None, "no mark states the new start yet");
    assert_eq!(check(oracle.check_recovered(POWER, found(13, 13))), restart, "no trim requested this start");
    oracle.removed_before(Seq::new(11));
    assert_eq!(
        check(oracle.check_recovered(POWER, found(10, 13))),
        restart,
        "the files before 11 were removed"
    );
    oracle.settle(found(12, 14), true);
    assert_eq!(
        check(oracle.check_recovered(POWER, found(11, 14))),
        restart,
        "the mark of the last opening states 12"
    );
}

#[test]
fn sequence_numbers_must_be_consecutive() {
    let record = Rc::new(Submitted::new(9, Timestamp::from_millis(0), 8, b""));
    let again = oracle().accepted(Seq::new(14), CommitId::new(6), Rc::clone(&record));
    assert_eq!(check(again), Some(Check::NumbersNeverRestart));
    assert_eq!(check(oracle().accepted(Seq::new(15), CommitId::new(6), record)), None);
}

#[test]
fn records_durable_before_the_newest_commit_must_be_proven() {
    let proven = |oracle: &Oracle, end| check(oracle.check_proven(Seq::new(end)));
    let mut oracle = oracle();
    assert_eq!(proven(&oracle, 10), None, "nothing was durable before the first sync");
    oracle.durable(Seq::new(15), CommitId::new(5)).unwrap();
    assert_eq!(proven(&oracle, 12), Some(Check::DurableIsProven));
    assert_eq!(proven(&oracle, 13), None);
    oracle.closed(false).unwrap();
    assert_eq!(proven(&oracle, 13), None, "there was no space for the mark");
    oracle.closed(true).unwrap();
    assert_eq!(proven(&oracle, 14), Some(Check::DurableIsProven));
    oracle.check_remains(found(10, 15)).unwrap();
    oracle.settle(found(10, 15), false);
    assert_eq!(proven(&oracle, 10), None, "the disk lost the marks, and there was no space for a new one");
    oracle.check_remains(found(10, 15)).unwrap();
    oracle.settle(found(10, 15), true);
    assert_eq!(proven(&oracle, 10), Some(Check::DurableIsProven), "there was space for a new mark");
}
