//! A recorded close makes the boundary certain, and only while the journals end where they were closed.

use strandline::session::Doubt;

use super::boundaries::add_unanswered;
use super::copies::{remove_events, salvaged, strandline};
use super::*;

fn is_closed(place: &Place) -> bool {
    place.plan::<CORRECTED>(None).unwrap().is_closed
}

#[test]
fn after_a_clean_close_the_ends_are_the_boundary_without_a_doubt() {
    let place = Place::with(&["sell", "settle", "settle", "report"]);
    // An opening that fails leaves the record valid.
    place.open::<FAULTY>(settings(None)).unwrap_err();
    let plan = place.plan::<WITH_FEE>(None).unwrap();
    assert_eq!((plan.boundary, plan.is_closed, plan.doubt), (at(4, 4), true, None));
    place.hand_over::<WITH_FEE>(plan.boundary).unwrap();
    assert_eq!(place.events::<WITH_FEE>().len(), 4);
}

#[test]
fn a_boundary_before_the_close_is_doubted() {
    let place = Place::with(&["sell", "settle"]);
    let refused = refusal(place.hand_over::<WITH_FEE>(at(1, 1)));
    assert_eq!(refused, HandoverRefusal::Doubtful(Doubt::BeforeClose));
}

#[test]
fn empty_and_trimmed_sessions_record_their_close() {
    assert!(is_closed(&Place::with(&[])));
    assert!(is_closed(&Place::with_snapshot(true)));
}

#[test]
fn a_close_after_a_panic_is_recorded_only_once_the_command_is_skipped() {
    let place = Place::with(&["sell"]);
    place.open::<FAULTY>(settings(None)).unwrap().submit(b"crash").unwrap().wait().unwrap_err();
    assert!(!is_closed(&place));
    drop(place.open::<FAULTY>(SessionSettings { skip: Some(Seq::new(2)), ..settings(None) }).unwrap());
    assert!(is_closed(&place));
}

#[test]
fn a_later_command_outdates_the_close() {
    let place = Place::with(&["ping"]);
    add_unanswered(&place, &["ping"]);
    assert!(!is_closed(&place));
}

#[test]
fn rebuilt_events_outdate_the_close() {
    let place = Place::with(&["ping", "ping"]);
    let record = fs::read(place.close_file()).unwrap();
    remove_events(&place);
    drop(place.open::<FAULTY>(SessionSettings { rebuild_events: true, ..settings(None) }).unwrap());
    fs::write(place.close_file(), record).unwrap();
    assert!(!is_closed(&place));
}

#[test]
fn files_that_were_put_back_and_have_grown_to_the_same_ends_outdate_the_close() {
    let place = Place::with(&["sell"]);
    let earlier = place.files();
    submit(&place.open::<FAULTY>(settings(None)).unwrap(), &["sell"]);
    let record = fs::read(place.close_file()).unwrap();
    for (path, contents) in earlier {
        fs::write(path, contents).unwrap();
    }
    submit(&place.open::<FAULTY>(settings(None)).unwrap(), &["settle"]);
    fs::write(place.close_file(), record).unwrap();
    assert!(!is_closed(&place));
}

#[test]
fn no_copy_has_the_close() {
    let place = Place::with(&["sell", "sell"]);
    let backup = Place::new();
    assert!(strandline("backup", &place.path, Some(&backup.path), &[]).status.success());
    backup.open::<FAULTY>(settings(None)).unwrap_err();
    let restored = Place::new();
    assert!(strandline("restore", &backup.path, Some(&restored.path), &[]).status.success());
    for copy in [backup, restored, salvaged(&place)] {
        assert!(!copy.close_file().exists() && !is_closed(&copy));
    }
}

#[test]
fn a_damaged_record_of_a_close_does_not_count() {
    let place = Place::with(&["sell"]);
    let record = fs::read(place.close_file()).unwrap();
    for damaged in [Vec::new(), record[..20].to_vec(), [&record[..], &[0]].concat()] {
        fs::write(place.close_file(), damaged).unwrap();
        assert!(!is_closed(&place));
    }
}
