//! Uses the programs, and describes their interface in lines of text.

mod batches;
mod commands;
mod erasure;
mod followers;
mod nodes;
mod roles;
mod server;
mod store;
mod tags;

use std::collections::BTreeSet;

use serde_json::Value;

pub(crate) use self::server::Answer;
use crate::place::Place;

pub(crate) type Facts = BTreeSet<String>;

/// The members whose values programs compare with fixed words.
const WORDS: [&str; 8] = [".by", ".cause", ".diagnosis", ".framing", ".reason", ".row", ".state", ".verdict"];

/// Probes the current programs on stored directories.
pub(crate) fn probe() -> Facts {
    let place = Place::with_data("249e39d");
    let mut facts = Facts::new();
    commands::probe(&place, &mut facts);
    server::probe(&place, &mut facts);
    batches::probe(&Place::with_data("648618e7"), &mut facts);
    tags::probe(&place, &mut facts);
    store::probe(&place, &mut facts);
    roles::probe(&place, &mut facts);
    followers::probe(&place, &mut facts);
    erasure::probe(&place, &mut facts);
    nodes::probe(&Place::with_data("d448f9c3"), &mut facts);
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
