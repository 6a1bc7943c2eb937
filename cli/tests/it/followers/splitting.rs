//! The commands, with a name whose checkpoint is inside an atomic batch.

use serde_json::json;

use super::*;
use crate::program::let_events_age;

/// Returns a store whose name `late` has handled the first of the four events of one batch.
fn stopped_inside() -> Place {
    let place = Place::new();
    with_store(&place, |store| {
        store.append(&vec![OwnedDraft::new("late", "/s", "secret"); 4]).unwrap();
        let late = follower(store, "late").checkpoint_every(1);
        let closing = |_: &_| {
            late.close();
            Ok(Vec::new())
        };
        late.run(closing).unwrap();
    });
    place
}

#[test]
fn the_lag_an_erasure_and_a_move_count_from_inside_the_batch() {
    let place = stopped_inside();
    let late = listed(&place)[0].take();
    assert_eq!([&late["through"], &late["pending"], &late["oldest_pending"]], [1, 3, 2]);
    assert_eq!(late["pending_may_be_more"], false);

    let erased = place.run("erase", &["--event", "1,3", "--yes"]);
    assert!(
        erased.succeeds().text().contains("follower late: has not passed 1 of these events"),
        "{erased:?}"
    );
    place.run("followers", &["--move", "late", "--through", "2"]).succeeds();
    with_store(&place, |store| assert_eq!(catch_up(store, "late").unwrap(), [3, 4]));
    place.run("followers", &["--move", "late", "--through", "2"]).fails(2, &["`checkpoint_every`"]);
}

#[test]
fn a_trim_of_the_batch_strands_the_name() {
    let place = stopped_inside();
    let_events_age();
    let report = place.run("compact", &["--through", "4", "--json"]).succeeds().json().remove(0);
    assert_eq!(report["followers"]["stranded"][0]["event"], json!(2), "{report}");
    with_store(&place, |store| {
        assert!(matches!(catch_up(store, "late"), Err(StoreError::MissingEvents { .. })));
    });
}

#[test]
fn a_count_of_large_events_shows_that_there_may_be_more() {
    let place = stopped_inside();
    with_store(&place, |store| {
        store.append(&vec![OwnedDraft::new("late", "/s", vec![0; 1 << 20]); 5]).unwrap()
    });
    assert_eq!(listed(&place)[0]["pending_may_be_more"], true);
    assert!(place.run("followers", &[]).succeeds().text().contains(" 5+ "));
}
