//! Named followers continue at the checkpoints that `write/followers.py` and `write/inside_batch.py` have stored.

use std::thread;

use serde_json::{Value, json};
use strandline::{EventStore, Filter, OwnedDraft, StoreError};

use crate::place::{PATIENCE, Place, json_lines};
use crate::stored::{FOLLOWER_RELEASES, WRITER_OF_ROSTERS, extends};

fn invoices() -> Filter {
    Filter::all().event_type("invoice.issued")
}

/// Runs a follower until it has caught up, and returns the numbers that its handler has got.
pub(crate) fn catch_up(store: &EventStore, name: &str) -> Vec<u64> {
    let follower = store.named_follower(name, invoices());
    let instance = follower.clone();
    let running = thread::spawn(move || {
        let mut handled = Vec::new();
        let outcome = instance.run(|invoice| {
            handled.push(invoice.seq().get());
            Ok(Vec::new())
        });
        outcome.map(|()| handled)
    });
    let has_caught_up = follower.wait_caught_up(PATIENCE);
    follower.close();
    let handled = running.join().unwrap().unwrap();
    assert!(has_caught_up.unwrap(), "{name}");
    handled
}

/// The release has stored the invoices 1, 3 and this one.
const PENDING: u64 = 26;

fn assert_followers_continue(store: &EventStore) {
    let added = store.append(&[OwnedDraft::new("invoice.issued", "/billing", "")]).unwrap().start.get();
    for name in ["released", "held", "failed"] {
        assert_eq!(catch_up(store, name), [PENDING, added], "{name}");
    }
    assert_eq!(catch_up(store, "moved"), [3, PENDING, added]);
    assert_eq!(catch_up(store, "new"), [1, 3, PENDING, added]);
}

#[test]
fn each_follower_continues_at_its_checkpoint_in_a_directory() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        assert_followers_continue(&EventStore::open(place.path("followed")).unwrap());
    }
}

#[test]
fn each_follower_continues_at_its_checkpoint_on_a_server() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let (_server, address) = place.serve("followed --max-size none");
        assert_followers_continue(&strandline_http::connect(&address).unwrap());
    }
}

#[test]
fn a_retired_name_and_another_query_are_refused() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let store = EventStore::open(place.path("followed")).unwrap();
        for (name, filter) in [("retired", invoices()), ("released", Filter::all())] {
            let follower = store.named_follower(name, filter);
            let outcome = follower.run(|_| panic!("the handler of {name} must get no event"));
            assert!(matches!(outcome, Err(StoreError::Refused { .. })), "{name}: {outcome:?}");
        }
    }
}

#[test]
fn the_command_lists_the_stored_names() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let listed: Value = json_lines(&place.run("strandline followers followed --json")).remove(0);
        let expected = json!({"followers": [
            {"name": "failed", "state": "failed", "pending": 1, "failing": PENDING},
            {"name": "held", "state": "held", "pending": 1, "query": [{"types": ["invoice.issued"]}]},
            {"name": "moved", "state": "moved", "pending": 2, "through": 2},
            {"name": "released", "state": "released", "pending": 1},
        ]});
        assert!(extends(&listed, &expected), "{listed}");
    }
}

#[test]
fn a_follower_continues_inside_a_batch_at_a_checkpoint_of_version_2() {
    for is_served in [false, true] {
        let place = Place::with_data(WRITER_OF_ROSTERS);
        let stored = place.run("strandline cat inside-batch --type follower.checkpoint -o payload");
        let newest = json_lines(&stored).pop().unwrap();
        assert!(extends(&newest, &json!({"version": 2, "through": 1})), "{newest}");

        let server = is_served.then(|| place.serve("inside-batch --max-size none"));
        let store = match &server {
            Some((_, address)) => strandline_http::connect(address).unwrap(),
            None => EventStore::open(place.path("inside-batch")).unwrap(),
        };
        assert_eq!(catch_up(&store, "mailer"), [2, 3]);
    }
}
