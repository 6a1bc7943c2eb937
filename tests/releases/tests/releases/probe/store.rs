//! `POST /v1/store`, and the commands on a store.

use super::Facts;
use super::commands::note_run;
use super::server::{Answer, note_answer, note_as_owner};
use crate::place::Place;

const JSON: &str = "Content-Type: application/json";

/// Requests to a new bus, in the order in which they are sent. Together they have every member.
const BODIES: &[&str] = &[
    "{}",
    r#"{"append":{"id":"00000000000000000000000000000001","after":0,"events":[{"type":"t","source":"/s","tags":["a"],"text":"1"},{"type":"t","source":"/s","tags":["a"],"base64":"/w==","domain":2,"time":1000}]}}"#,
    r#"{"reads":[{"query":[{"tags":["a"],"types":["t"],"sources":["/s"],"domains":[1,2]}],"after":0,"before":3,"limit":2,"backwards":true,"positions":true}],"fresh":false}"#,
    r#"{"reads":[{"query":[{}],"start":0}],"wait_ms":1}"#,
    r#"{"reads":[{"query":[{"tags":["a"]}]}],"turn":"00000000000000000000000000000002","append":{"id":"00000000000000000000000000000003","events":[{"type":"t","source":"/s"}]}}"#,
    r#"{"reads":[{"query":[{}],"after":99}]}"#,
    r#"{"unknown":1}"#,
];

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    let (_server, address) = place.serve("store --max-size 1TiB");
    for sent in BODIES {
        let request = ("POST /v1/store", JSON, *sent);
        let (head, body) = Answer::request(&address, request).finish();
        note_answer(request, &head, &body, facts);
    }
    note_run(place, "strandline sub URL --tag a --after 0 --limit 2", &address, facts);
    note_run(place, "strandline compact store --max-age 0s --dry-run --json", &address, facts);
    let request = ("POST /v1/compact", JSON, r#"{"max_age_ms":0,"dry_run":true}"#);
    note_as_owner(&place.path("store"), &address, request, facts);
}
