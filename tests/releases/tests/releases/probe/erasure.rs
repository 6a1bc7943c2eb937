//! Erasing an event, and reading it afterwards.

use super::Facts;
use super::commands::note_run;
use super::server::{Answer, note_answer};
use crate::place::Place;

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    place.feed("strandline record erased", r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#);
    for command in ["erase erased --event 1", "erase erased --event 1 --yes", "cat erased", "export erased"] {
        note_run(place, &format!("strandline {command}"), "", facts);
    }

    let (_server, address) = place.serve("erased --max-size none");
    note_run(place, "strandline sub URL --after 0 --limit 1", &address, facts);
    let request = ("POST /v1/store", "Content-Type: application/json", r#"{"reads":[{"query":[{}]}]}"#);
    let (head, body) = Answer::request(&address, request).finish();
    note_answer(request, &head, &body, facts);
}
