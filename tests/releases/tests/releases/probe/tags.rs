//! The commands that select by tags.

use super::Facts;
use super::commands::note_run;
use crate::place::Place;

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    let line =
        r#"{"sequence":1,"time":"2026-01-02","domain":1,"type":"t","source":"s","tags":["a"],"data":1}"#;
    place.feed("strandline import tagged", line);
    for command in ["cat", "export", "tail", "replay"] {
        let after = if command == "replay" { " --after 0" } else { "" };
        note_run(place, &format!("strandline {command} tagged --tag a{after}"), "", facts);
    }
}
