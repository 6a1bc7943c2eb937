//! Directories that the defaults of 0.7.0 have produced keep their events and their ids, and continue.

use std::fs;

use serde_json::Value;

use crate::place::{Place, json_lines};
use crate::probe::Answer;
use crate::stored::{WRITER_OF_ROSTERS, extends};

/// The events 1 and 4 have generated ids, and event 3 has tags.
#[test]
fn a_bus_with_the_default_limit_keeps_its_ids_and_accepts_more_tags() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let (_server, address) = place.serve("default-bus");
    let request = ("GET /v1/events?after=0", "Accept: application/cloudevents-batch+json", "");
    let (_, page) = Answer::request(&address, request).finish();
    let found: Value = serde_json::from_str(&page).unwrap();
    let released: Value = serde_json::from_slice(&fs::read(place.path("default-bus.page")).unwrap()).unwrap();
    assert!(extends(&found, &released), "   found {found}\nexpected {released}");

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
