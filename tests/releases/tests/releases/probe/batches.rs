//! Atomic batches, conditions, losses, pages and origins.

use std::fs;

use super::Facts;
use super::commands::note_run;
use super::server::{Answer, EVENT, PAGE, note_answer};
use crate::place::{Place, files};

/// Commands, in the order in which they run. `lacking` has lost its oldest segment, `shortened` its newest.
const COMMANDS: &[&str] = &[
    "strandline export version-3 --journal event-journal",
    "strandline export indexed-bus --source /accounts/1 --source /accounts/3 --limit 4",
    "strandline export recorded --durable --since 2001-01-01 --time-zone Europe/Berlin",
    "strandline cat recorded --durable",
    "strandline cat salvaged",
    "strandline import imported --dry-run",
    "strandline record new --from-line 1 --split-arrays --wait 1s",
    "strandline stat indexed-bus --json",
    "strandline stat lacking --json",
    "strandline stat shortened --json",
    "strandline verify lacking --json",
    "strandline verify shortened --json",
    "strandline verify torn-batch --json",
    "strandline doctor lacking --json",
    "strandline doctor shortened --json",
    "strandline doctor torn-batch --json",
    "strandline cat lacking --journal event-journal",
    "strandline backup lacking --to lacking-backup",
    "strandline accept-loss lacking",
    "strandline accept-loss shortened",
    "strandline salvage torn-batch --to partial --partial-batches",
    "strandline compact recorded --through 10 --json",
    "strandline compact oversized --max-size 1MiB --dry-run --json",
    "strandline-exchange replay-check session --json",
    "strandline-exchange replay-check session --json --new-state-format",
    "strandline-exchange replay-check session --states 1000 --saved-bytes",
    "strandline-exchange replay-check session --withdraw-snapshot",
];

const JSON: &str = "Content-Type: application/json";
const ONE: &str = "Content-Type: application/cloudevents+json";
const BATCH: &str = "Content-Type: application/cloudevents-batch+json";

/// Requests to a bus that retains the events 11 to 24.
const REQUESTS: &[(&str, &str, &str)] = &[
    ("GET /strandline.html", "", ""),
    ("GET /v1/events?last=2", PAGE, ""),
    ("GET /v1/events?last=20", PAGE, ""),
    ("GET /v1/events?after=20&history=00000000000000ff", PAGE, ""),
    ("HEAD /v1/events?last_sequence=20", "Strandline-History: 00000000000000ff", ""),
    ("HEAD /v1/events", "Strandline-Prefix: /bus", ""),
    ("POST /v1/events?atomic=true", ONE, EVENT),
    ("POST /v1/events?atomic=true", BATCH, "[]"),
    ("POST /v1/events?type=t&source=/t&unchanged_after=24", JSON, "{}"),
    ("POST /v1/events?type=t&source=/t&unchanged_after=2", JSON, "{}"),
    ("POST /v1/events?type=t&source=/t&unchanged_after=999", JSON, "{}"),
    ("GET /v1/journal", "Origin: https://app.example.com", ""),
    ("GET /v1/journal", "Origin: https://other.example.com", ""),
    ("GET /v1/journal", "Strandline-Directory: other", ""),
    (
        "OPTIONS /v1/events",
        "Origin: https://app.example.com, Access-Control-Request-Method: POST, Access-Control-Request-Headers: content-type",
        "",
    ),
    (
        "POST /v1/events?tagged=true&unchanged_tag=a&unchanged_after=24",
        ONE,
        r#"{"specversion":"1.0","id":"t","source":"/s","type":"t","strandlinetags":"a b"}"#,
    ),
    (
        "POST /v1/events?type=t&source=/t&tag=a&unchanged_query=[%7B%22tags%22:[%22c%22]%7D]&unchanged_after=24",
        JSON,
        "{}",
    ),
    ("GET /v1/events?tag=a&tag=b", PAGE, ""),
    (
        "GET /v1/events?query=[%7B%22tags%22:[%22b%22],%22types%22:[%22t%22],%22sources%22:[%22/s%22],%22domains%22:[1]%7D]",
        PAGE,
        "",
    ),
];

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    for (name, lost) in [("lacking", 0), ("shortened", 2)] {
        place.run(&format!("strandline restore version-3 --to {name}"));
        let mut segments = files(&place.path(name)).into_iter().filter(|file| file.ends_with(".seg"));
        fs::remove_file(place.path(name).join(segments.nth(lost).unwrap())).unwrap();
    }
    place.feed("strandline record oversized", &format!("\"{}\"\n", "x".repeat(1 << 20)));
    COMMANDS.iter().for_each(|line| note_run(place, line, "", facts));

    let (_server, address) = place.serve("bus --allow-origin https://app.example.com");
    let stream = Answer::request(&address, ("GET /v1/events", "", "")).read_until("\r\n\r\n");
    if stream.text.contains("strandline-history: ") {
        facts.insert("header of a stream: strandline-history".into());
    }
    for request in REQUESTS {
        let (head, body) = Answer::request(&address, *request).finish();
        note_answer(*request, &head, &body, facts);
        let route = request.0.split('?').next().unwrap();
        for (name, value) in head.lines().filter_map(|header| header.split_once(": ")) {
            if name.starts_with("strandline-") {
                facts.insert(format!("header {route}: {name}"));
            } else if name.starts_with("access-control-") {
                facts.extend(value.split(", ").map(|value| format!("header {route}: {name}: {value}")));
            }
        }
    }
}
