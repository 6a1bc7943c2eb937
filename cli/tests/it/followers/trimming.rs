//! What `compact` does for followers, and what it reports.

use std::process::Command;

use serde_json::json;
use strandline::Seq;
use strandline_core::cluster::Membership;

use super::steering::join_cluster;
use super::*;
use crate::program::let_events_age;

fn compact(place: &Place, flags: &[&str]) -> Value {
    let_events_age();
    place.run("compact", &[flags, &["--json"]].concat()).succeeds().json().remove(0)
}

fn assert_strands_late(report: &Value, pending: u64) {
    let followers = &report["followers"];
    assert_eq!(followers["renewed"], json!(["idle"]), "{report}");
    assert_eq!(names(&followers["stranded"]), ["late"], "{report}");
    assert_eq!(followers["stranded"][0]["event"], pending, "{report}");
}

fn assert_only_idle_continues(store: &EventStore) {
    continues(store, "idle");
    let error = catch_up(store, "late").unwrap_err();
    assert!(matches!(error, StoreError::MissingEvents { .. }), "{error}");
}

#[test]
fn an_idle_follower_survives_and_a_lagging_one_is_reported_until_it_is_moved() {
    let (place, pending) = idle_and_late();
    let files = place.files();
    assert_strands_late(&compact(&place, &["--max-age", "0s", "--dry-run"]), pending);
    assert_eq!(place.files(), files);

    let ran = place.run("compact", &["--max-age", "0s"]);
    let last = (pending + 1).to_string();
    assert!(ran.succeeds().text().contains(&format!("--move late --through {last}`")), "{ran:?}");
    assert!(!ran.text().contains("none") && !ran.text().contains("STORE"), "{ran:?}");
    with_store(&place, assert_only_idle_continues);

    place.run("followers", &[]).fails(1, &["follower late: ", "trimmed"]);
    place.run("followers", &["--move", "late", "--through", &last]).succeeds();
    with_store(&place, |store| continues(store, "late"));
}

#[test]
fn a_server_keeps_the_new_checkpoints_although_no_age_is_allowed() {
    let (place, pending) = idle_and_late();
    let (_server, address) = serve(&place, KEEP_ALL);
    assert_strands_late(&compact(&place, &["--max-age", "0s", "--dry-run"]), pending);
    let report = compact(&place, &["--max-age", "0s"]);
    assert_strands_late(&report, pending);
    assert_eq!(report["first"], pending + 2);
    assert_only_idle_continues(&strandline_http::connect(&address).unwrap());
}

#[test]
fn a_server_with_a_size_limit_and_its_stopped_bus_renew_too() {
    let (place, pending) = idle_and_late_in(bus_with_limit());
    let (server, _) = serve(&place, &[]);
    assert_strands_late(&compact(&place, &["--max-age", "0s"]), pending);
    server.stop();
    assert_eq!(compact(&place, &["--max-age", "0s"])["followers"]["renewed"], json!(["idle"]));
    with_store(&place, assert_only_idle_continues);
}

#[test]
fn a_lagging_follower_keeps_a_match_that_the_trim_keeps() {
    let (place, pending) = idle_and_late();
    let report = compact(&place, &["--through", &(pending - 1).to_string()]);
    assert_eq!(report["followers"], json!({"renewed": ["idle", "late"], "stranded": []}));
    assert_eq!(with_store(&place, |store| catch_up(store, "late")).unwrap(), [pending]);
}

#[test]
fn a_store_without_followers_gets_no_event_and_a_new_name_then_needs_a_move() {
    let place = Place::new();
    place.record("1\n2\n");
    assert!(compact(&place, &["--through", "1"]).get("followers").is_none());
    with_store(&place, |store| {
        assert_eq!(append(store, "new"), 3);
        let error = catch_up(store, "new").unwrap_err();
        assert!(error.to_string().contains("--move new --through NUMBER"), "{error}");
    });

    place.run("followers", &["--move", "new", "--through", "0"]).fails(1, &["follower new"]);
    let started = place.run("followers", &["--move", "new", "--through", "1", "--json"]);
    assert_eq!(started.succeeds().json()[0]["new"], true);
    assert_eq!(with_store(&place, |store| catch_up(store, "new")).unwrap(), [3]);
}

#[test]
fn a_list_after_compact_reads_no_old_checkpoints() {
    // No list has this name, so only a search of all checkpoints finds it.
    let with_ghost = || {
        let (place, pending) = idle_and_late();
        with_store(&place, |store| forge(store, "ghost", "{}"));
        (place, pending)
    };
    let (place, pending) = with_ghost();
    compact(&place, &["--through", &(pending - 1).to_string()]);
    assert_eq!(names(&listed(&place)), ["idle", "late"]);

    let (place, pending) = with_ghost();
    with_store(&place, |store| store.journal().unwrap().trim_to(Seq::new(pending)).unwrap());
    assert_eq!(names(&listed(&place)), ["ghost"]);
}

#[test]
fn lost_events_prevent_the_list_but_neither_a_move_nor_the_trim_that_drops_them() {
    let (damaged, _) = idle_and_late();
    damaged.record("\"to be lost\"\n");
    damaged.record("1\n");
    let (file, mut bytes) = damaged.segments().pop_last().unwrap();
    let payload = bytes.windows(10).position(|part| part == b"to be lost").unwrap();
    bytes[payload - 20..payload].fill(b'x');
    std::fs::write(damaged.path(&file), bytes).unwrap();
    let place = Place::new();
    damaged.run("salvage", &["--to", place.journal.to_str().unwrap()]);
    let last = place.run("cat", &[]).json().pop().unwrap()["sequence"].to_string();

    place.run("followers", &[]).fails(1, &["lost", "until `compact` has dropped them"]);
    place.run("followers", &["--move", "idle", "--through", &last]).succeeds();
    let report = compact(&place, &["--through", &last]);
    assert!(report["followers"]["warning"].as_str().unwrap().contains("none is renewed"), "{report}");
    with_store(&place, |store| continues(store, "idle"));
}

#[test]
fn a_stopped_node_drops_only_what_needs_no_renewal() {
    let (place, _) = idle_and_late();
    join_cluster(&place);
    let files = place.files();
    let_events_age();
    for flags in [&["--max-age", "0s"][..], &["--max-age", "0s", "--dry-run"]] {
        place.run("compact", flags).fails(2, &["nothing was dropped", "need: idle;", "while it runs"]);
    }
    assert_eq!(place.files(), files);

    let report = compact(&place, &["--through", "1"]);
    assert_eq!(report["followers"], json!({"renewed": [], "stranded": []}));
    assert_eq!(place.verdict()["last"].as_u64(), Some(1 + report["events"]["after"].as_u64().unwrap()));
    assert_eq!(place.files()[Membership::FILE], files[Membership::FILE]);
}

#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn a_disk_that_stays_full_drops_the_events_and_reports_who_is_not_renewed() {
    let place = Place::new();
    let query = json!([{"types": ["a".repeat(900), "b".repeat(900)]}]);
    let checkpoint = json!({"version": 1, "state": "released", "through": 0, "patience_ms": 1, "landmarks": [], "query": query});
    place.record("1\n");
    place.run("followers", &["--move", "idle", "--through", "0"]).succeeds();
    with_store(&place, |store| forge(store, "idle", &checkpoint.to_string()));
    place.append(150_000, vec!["x".repeat(100_000); 4]);
    let newest = place.verdict()["last"].as_u64().unwrap();

    // The newest segment has room for a mark, but not for this checkpoint.
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 197; exec \"$0\" compact \"$@\"", env!("CARGO_BIN_EXE_strandline")]);
    let ran = feed(limited.arg(&place.journal).args(["--json", "--through", &(newest - 1).to_string()]), b"");
    ran.fails(0, &["not all followers are renewed", "no space"]);
    assert_eq!(names(&ran.json()[0]["followers"]["stranded"]), ["idle"]);
    assert_eq!(place.verdict()["first"], newest);
}
