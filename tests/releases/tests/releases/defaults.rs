//! Directories that the defaults have produced keep their events, their ids and their gaps, and continue.

use std::fs;

use serde_json::{Value, json};

use crate::place::{Place, json_lines};
use crate::probe::Answer;
use crate::stored::{WRITER_OF_IDS, WRITER_OF_ROSTERS, extends};

/// Compares the first page of a server with the one that was saved in a file.
fn assert_page(place: &Place, address: &str, file: &str) {
    let request = ("GET /v1/events", "Accept: application/cloudevents-batch+json", "");
    let (_, page) = Answer::request(address, request).finish();
    let found: Value = serde_json::from_str(&page).unwrap();
    let saved: Value = serde_json::from_slice(&fs::read(place.path(file)).unwrap()).unwrap();
    assert!(extends(&found, &saved), "   found {found}\nexpected {saved}");
}

/// The events 1 and 4 have generated ids, and event 3 has tags.
#[test]
fn a_bus_with_the_default_limit_keeps_its_ids_and_accepts_more_tags() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let (_server, address) = place.serve("default-bus");
    assert_page(&place, &address, "default-bus.page");

    let tagged = r#"{"specversion":"1.0","id":"5","source":"/shop","type":"t1","strandlinetags":"odd"}"#;
    place.feed(&format!("strandline pub {address}"), tagged);
    let odd = json_lines(&place.run("strandline cat default-bus --journal event-journal --tag odd"));
    assert_eq!(Vec::from_iter(odd.iter().map(|event| event["sequence"].clone())), [3, 5]);
}

#[test]
fn a_backup_that_the_release_has_continued_stays_writable() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let recorded = json_lines(&place.feed("strandline record backup-continued", "1\n"));
    assert_eq!(recorded[0]["first"], 63);
}

#[test]
fn a_trimmed_bus_keeps_its_generated_ids_and_repeats_the_gap_after_0() {
    let place = Place::with_data(WRITER_OF_IDS);
    let (_server, address) = place.serve("dropped-bus");
    assert_page(&place, &address, "dropped-bus.page");

    let output = place.output(&format!("strandline sub {address} --durable late --limit 3"), "");
    let lines = json_lines(&String::from_utf8(output.stdout).unwrap()).into();
    let expected = json!([{"gap": {"from": 1, "to": 3}}, {"sequence": 4}, {"sequence": 5}, {"sequence": 6}]);
    assert!(extends(&lines, &expected), "{lines}");
}
