//! The commands for named followers. Real instances run in the process of the test.

mod copying;
mod listing;
mod outages;
mod splitting;
mod steering;
mod trimming;

use std::fs::File;
use std::process::Stdio;
use std::thread;

use serde_json::Value;
use strandline::{EventStore, Filter, NamedFollower, OwnedDraft, StoreError};
use strandline_testkit::PATIENCE;

use crate::program::{Place, Ran, Running, feed, program};

/// Opens the directory for some steps.
fn with_store<T>(place: &Place, steps: impl FnOnce(&EventStore) -> T) -> T {
    let store = EventStore::open(&place.journal).unwrap();
    let result = steps(&store);
    store.close().unwrap();
    result
}

/// Appends an event of this type, and returns its number.
fn append(store: &EventStore, event_type: &str) -> u64 {
    store.append(&[OwnedDraft::new(event_type, "/s", "1")]).unwrap().start.get()
}

/// Appends a checkpoint to the journal, which checks none.
fn forge(store: &EventStore, name: &str, payload: &str) {
    let source = format!("/strandline/follower/{name}");
    let checkpoint = OwnedDraft::new("follower.checkpoint", source, payload.to_string());
    store.journal().unwrap().append_tagged(None, &[checkpoint]).unwrap();
}

/// Returns a follower of the events whose type is its name.
fn follower(store: &EventStore, name: &str) -> NamedFollower {
    store.named_follower(name, Filter::all().event_type(name))
}

/// Runs an instance until it has caught up, and returns the events that it has handled.
fn catch_up(store: &EventStore, name: &str) -> Result<Vec<u64>, StoreError> {
    let follower = follower(store, name);
    let mut handled = Vec::new();
    thread::scope(|scope| {
        let instance = scope.spawn(|| {
            follower.run(|event| {
                handled.push(event.seq().get());
                Ok(Vec::new())
            })
        });
        let waited = follower.wait_caught_up(PATIENCE);
        follower.close();
        instance.join().unwrap()?;
        waited.map(|has_caught_up| assert!(has_caught_up))
    })?;
    Ok(handled)
}

/// Checks that a follower handles a new event, and no older one.
fn continues(store: &EventStore, name: &str) {
    let event = append(store, name);
    assert_eq!(catch_up(store, name).unwrap(), [event]);
}

/// Returns a store in which `idle` has caught up, and `late` has not handled the returned event. One event follows that.
fn idle_and_late() -> (Place, u64) {
    idle_and_late_in(Place::new())
}

/// Returns an empty bus with a chosen size limit.
fn bus_with_limit() -> Place {
    let place = Place::new();
    serve(&place, &["--max-size", "50MiB"]).0.stop();
    place
}

fn idle_and_late_in(place: Place) -> (Place, u64) {
    let pending = with_store(&place, |store| {
        continues(store, "idle");
        continues(store, "late");
        let pending = append(store, "late");
        append(store, "other");
        pending
    });
    (place, pending)
}

/// Returns a server and its address.
fn serve(place: &Place, flags: &[&str]) -> (Running, String) {
    let mut command = program("serve");
    command.arg(&place.journal).args(["--listen", "127.0.0.1:0"]).args(flags);
    let log = File::create(place.sibling("log")).unwrap();
    let server = Running::start_with_stderr(command.stdout(Stdio::piped()), log);
    let address = server.line().replace("listening on ", "");
    (server, address)
}

const KEEP_ALL: &[&str] = &["--max-size", "none"];

fn followers_at(address: &str, flags: &[&str]) -> Ran {
    feed(program("followers").arg(address).args(flags), b"")
}

fn listed(place: &Place) -> Value {
    place.run("followers", &["--json"]).json().remove(0)["followers"].take()
}

fn names(followers: &Value) -> Vec<&str> {
    followers.as_array().unwrap().iter().map(|follower| follower["name"].as_str().unwrap()).collect()
}
