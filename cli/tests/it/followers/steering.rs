//! The flags `--move` and `--retire`.

use std::fs;

use serde_json::json;
use strandline_core::cluster::{ClusterAddress, Membership};
use strandline_testkit::wait_until;

use super::*;

fn says(place: &Place, flags: &[&str], words: &str) {
    let ran = place.run("followers", flags);
    assert!(ran.succeeds().text().contains(words), "{ran:?}");
}

/// Lets the directory look like that of a stopped node.
pub(super) fn join_cluster(place: &Place) {
    let mut address = ClusterAddress::default();
    address.name = "bus".into();
    address.servers = vec!["nats://127.0.0.1:1".into()];
    fs::write(place.path(Membership::FILE), Membership::new(address).encode()).unwrap();
}

#[test]
fn a_move_skips_or_repeats_and_says_so() {
    let (place, pending) = idle_and_late();
    says(&place, &["--move", "late", "--through", &pending.to_string()], &format!("to {pending}; it skips"));
    says(&place, &["--move", "late"], "it keeps its place");
    says(&place, &["--move", "idle", "--through", "0"], "to 0; it repeats");
    with_store(&place, |store| {
        continues(store, "late");
        assert_eq!(catch_up(store, "idle").unwrap(), [1]);
    });
    assert!(place.files().keys().all(|file| !file.starts_with("subscriptions")));
}

#[test]
fn a_misspelled_name_is_noticed() {
    let (place, _) = idle_and_late();
    place.run("followers", &["--move", "lat"]).fails(2, &["no such follower"]);
    place.run("followers", &["--retire", "lat"]).fails(2, &["no such follower"]);
    place.run("followers", &["--move", "late", "--through", "999"]).fails(2, &["there is no event 999"]);
    says(&place, &["--move", "lat", "--through", "1"], "started the new name lat");
    let retired = place.run("followers", &["--retire", "lat", "--json"]).succeeds().json();
    assert_eq!(retired, [json!({"name": "lat", "state": "retired", "from": 1, "through": 1, "new": false})]);
    assert_eq!(names(&listed(&place)), ["idle", "late"]);
}

#[test]
fn a_move_repairs_a_malformed_checkpoint() {
    let (place, _) = idle_and_late();
    with_store(&place, |store| forge(store, "idle", "{\"version\":1}"));
    let ran = place.run("followers", &[]);
    ran.fails(1, &["follower idle: its checkpoint", "`state`", "--move idle --through NUMBER"]);
    assert!(ran.lines()[1].contains("needs an operator") && !ran.err.contains("STORE"), "{ran:?}");

    place.run("followers", &["--move", "idle"]).fails(2, &["--through NUMBER"]);
    says(&place, &["--move", "idle", "--through", "1"], "moved idle, which had no usable checkpoint");
    place.run("followers", &[]).succeeds();
    with_store(&place, |store| continues(store, "idle"));
}

#[test]
fn retiring_through_the_directory_of_a_server_ends_a_running_instance() {
    let (place, _) = idle_and_late();
    let (_server, address) = serve(&place, KEEP_ALL);
    let store = strandline_http::connect(&address).unwrap();
    let late = follower(&store, "late");
    let instance = thread::spawn(move || late.run(|_| Ok(Vec::new())));
    wait_until("the instance has caught up", || listed(&place)[1]["pending"] == 0);

    says(&place, &["--retire", "late"], "retired late");
    let error = instance.join().unwrap().unwrap_err();
    assert!(error.to_string().contains("has retired the name"), "{error}");
    says(&place, &["--move", "late"], "so it can run again");
    continues(&store, "late");
}

#[test]
fn a_move_keeps_the_limits_and_the_subscriptions_of_a_stopped_bus() {
    let (place, _) = idle_and_late_in(bus_with_limit());
    let (server, address) = serve(&place, &[]);
    feed(program("sub").arg(&address).args(["--durable", "audit", "--after", "0", "--limit", "2"]), b"")
        .succeeds();
    server.stop();

    says(&place, &["--move", "late"], "moved late");
    let subscriptions = place.run("subscriptions", &["--json"]).succeeds().json();
    assert_eq!(subscriptions[0]["subscriptions"][0]["acknowledged"], 2);
    assert_eq!(strandline::bus::EventBus::open(&place.journal).unwrap().drops_above(), Some(40 << 20));
}

#[test]
fn a_move_changes_no_directory_that_is_missing_open_or_of_a_cluster() {
    let start = ["--move", "late", "--through", "0"];
    let missing = Place::new();
    missing.run("followers", &start).fails(2, &[]);
    assert!(!missing.journal.exists());
    fs::create_dir(&missing.journal).unwrap();
    missing.run("followers", &start).fails(2, &["event-journal"]);
    assert!(missing.files().is_empty());

    let (place, _) = idle_and_late();
    with_store(&place, |_| place.run("followers", &start).fails(2, &["stop that program"]));
    join_cluster(&place);
    let files = place.files();
    place.run("followers", &start).fails(2, &["connect to the addresses of the nodes"]);
    place.run("followers", &[]).succeeds();
    assert_eq!(place.files(), files);
}
