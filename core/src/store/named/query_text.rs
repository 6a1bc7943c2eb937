//! The JSON of a query in a checkpoint. Two queries that differ only in the order of their parts have the same text.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt::Write as _;

use crate::base::content::json::{Value, for_each_member};
use crate::storage::{Filter, Query};
use crate::store::Request;

/// A server accepts a query of this many items, and the query of a follower is too short to have more.
const ITEMS_MAX: usize = Request::ITEMS_MAX / 2;

pub(super) fn encode(query: &Query) -> String {
    let mut items = BTreeSet::new();
    for (filter, tags) in query.items() {
        let tags: BTreeSet<&str> = tags.iter().map(AsRef::as_ref).collect();
        let members: [(&str, Vec<String>); 4] = [
            ("types", filter.event_types().map(quoted).collect()),
            ("sources", filter.sources().map(quoted).collect()),
            ("domains", filter.domains().map(|domain| domain.to_string()).collect()),
            ("tags", tags.into_iter().map(quoted).collect()),
        ];
        let stated = members.into_iter().filter(|(_, values)| !values.is_empty());
        let stated: Vec<String> =
            stated.map(|(name, values)| format!("\"{name}\":{}", list(values))).collect();
        items.insert(format!("{{{}}}", stated.join(",")));
    }
    list(items)
}

/// Returns `None` for an unknown member too, because the query would otherwise match other events than its writer meant.
pub(super) fn parse(json: Value<'_>) -> Option<Query> {
    let items = json.items().filter(|items| items.len() <= ITEMS_MAX)?;
    let items: Option<Vec<Query>> = items.into_iter().map(parse_item).collect();
    items?.into_iter().reduce(Query::or)
}

fn parse_item(json: Value<'_>) -> Option<Query> {
    let mut filter = Filter::all();
    let mut tags = Vec::new();
    for (name, values) in members_of(json.json())? {
        for value in values.items()? {
            match name.as_str() {
                "types" => filter = filter.event_type(&value.text()?),
                "sources" => filter = filter.source(&value.text()?),
                "domains" => filter = filter.domain(value.json().parse().ok()?),
                "tags" => tags.push(value.text()?),
                _ => return None,
            }
        }
    }
    Some(tags.iter().fold(Query::of(filter), |query, tag| query.tag(tag)))
}

/// Returns the members of a JSON object.
pub(super) fn members_of(json: &str) -> Option<Vec<(String, Value<'_>)>> {
    let mut members = Vec::new();
    for_each_member(json, |name, value| members.push((name, value)))?;
    members.into_iter().map(|(name, value)| Some((name.text()?.into_owned(), value))).collect()
}

/// Returns a JSON array of JSON values.
pub(super) fn list(values: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", Vec::from_iter(values).join(","))
}

/// Returns a JSON string.
pub(super) fn quoted(text: &str) -> String {
    let mut json = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => json.extend(['\\', character]),
            _ if character.is_control() => _ = write!(json, "\\u{:04x}", u32::from(character)),
            _ => json.push(character),
        }
    }
    json.push('"');
    json
}
