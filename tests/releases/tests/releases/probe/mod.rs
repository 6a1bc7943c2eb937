//! Uses the programs of a place, and describes their interface in lines of text.
//!
//! A release may lack a command or a route. That gives no line, so the same probe serves all releases.

mod commands;
mod server;
mod since_batches;
mod since_erasure;
mod since_followers;
mod since_roles;
mod since_store;
mod since_tags;

use std::collections::BTreeSet;

use serde_json::Value;

pub(crate) use self::server::Answer;
use crate::place::Place;

pub(crate) type Facts = BTreeSet<String>;

/// The members whose values programs compare with fixed words.
const WORDS: [&str; 8] = [".by", ".cause", ".diagnosis", ".framing", ".reason", ".row", ".state", ".verdict"];

/// Probes a place that has the data of 249e39d, which every release can open.
pub(crate) fn probe(place: &Place) -> Facts {
    let mut facts = Facts::new();
    commands::probe(place, &mut facts);
    server::probe(place, &mut facts);
    if facts.iter().any(|fact| fact.starts_with("command strandline accept-loss:")) {
        since_batches::probe(&place.programs, &mut facts);
    }
    if facts.contains("flag strandline cat --tag VALUE") {
        since_tags::probe(place, &mut facts);
    }
    if facts.contains("flag strandline sub --tag VALUE") {
        since_store::probe(place, &mut facts);
    }
    if facts.contains("flag strandline serve --access-file VALUE") {
        since_roles::probe(place, &mut facts);
    }
    if facts.contains("flag strandline followers --json") {
        since_followers::probe(place, &mut facts);
    }
    if facts.contains("flag strandline erase --yes") {
        since_erasure::probe(place, &mut facts);
    }
    facts
}

/// Notes the members of each line that is JSON.
fn note_json(subject: &str, text: &str, facts: &mut Facts) {
    for value in text.lines().filter_map(|line| serde_json::from_str(line).ok()) {
        note_value(&format!("json {subject}: $"), &value, facts);
    }
}

fn note_value(path: &str, value: &Value, facts: &mut Facts) {
    let kind = match value {
        Value::Object(members) if !members.is_empty() && !path.ends_with(".data") => {
            return members
                .iter()
                .for_each(|(name, value)| note_value(&format!("{path}.{name}"), value, facts));
        }
        Value::Array(values) if !values.is_empty() => {
            return values.iter().for_each(|value| note_value(&format!("{path}[]"), value, facts));
        }
        Value::String(_) if WORDS.iter().any(|name| path.ends_with(name)) => &value.to_string(),
        Value::Object(_) => "object",
        Value::Array(_) => "array",
        Value::String(_) => "string",
        Value::Number(_) => "number",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
    };
    facts.insert(format!("{path} {kind}"));
}
