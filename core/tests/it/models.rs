//! The rules for the runner of a read model.

use strandline_core::base::Monotonic;
use strandline_core::storage::Position;
use strandline_core::store::{Cause, ModelRun};

fn at(seq: u64) -> Position {
    format!("{seq}@0123456789abcdef").parse().unwrap()
}

fn minutes(count: u64) -> Monotonic {
    Monotonic::from_millis(count * 60_000)
}

#[test]
fn a_feed_continues_only_where_the_saved_position_is() {
    let mut run = ModelRun::default();
    assert_eq!(run.note_saved(at(1)), Ok(true));
    assert!(!run.offers(at(1)));
    assert_eq!(run.note_saved(at(1)), Ok(false));
    assert!(run.offers(at(5)));
    assert_eq!(run.note_saved(at(5)), Ok(false));
    assert!(run.offers(at(9)));
    assert_eq!(run.note_saved(at(7)), Ok(true), "another instance has applied a shorter batch");
    assert_eq!(run.note_saved(Position::START), Ok(true), "the model is reset");
}

#[test]
fn a_position_that_a_batch_has_not_changed_is_an_error() {
    let mut run = ModelRun::default();
    run.note_saved(at(1)).unwrap();
    assert!(run.offers(at(2)));
    assert_eq!(run.note_saved(at(1)).unwrap_err().cause, Cause::Invalid);
}

#[test]
fn a_wrong_server_is_outlasted_only_after_an_answer_and_for_15_minutes() {
    let mut run = ModelRun::default();
    assert!(run.outlasts(Cause::Temporary, minutes(0)));
    assert!(!run.outlasts(Cause::StalePosition, minutes(0)));
    assert!(!run.outlasts(Cause::Foreign, minutes(0)));
    run.offers(at(1));
    assert!(run.outlasts(Cause::Foreign, minutes(20)));
    assert!(run.outlasts(Cause::Untrusted, minutes(34)));
    assert!(!run.outlasts(Cause::Foreign, minutes(35)));
}

#[test]
fn an_outage_is_logged_once_a_minute() {
    let mut run = ModelRun::default();
    assert_eq!([1, 1, 2].map(|now| run.warning("down", minutes(now)).is_some()), [true, false, true]);
}

#[test]
fn a_reader_pauses_longer_as_it_waits_but_not_past_its_timeout() {
    let pauses = [0, 40, 900, 995, 1_000].map(|waited_ms| ModelRun::reader_pause_ms(waited_ms, 1_000));
    assert_eq!(pauses, [Some(1), Some(10), Some(100), Some(5), None]);
}
