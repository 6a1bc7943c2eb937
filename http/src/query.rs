//! Reads and writes a query as parameters. One item can be separate parameters, and any query can be JSON.

use form_urlencoded::{Serializer, byte_serialize};
use serde::Deserialize;
use serde_json::value::RawValue;
use strandline_core::storage::{Filter, Query};
use strandline_wire::request::{check_not_emptied, encode_query};

use crate::parameters::{Parameters, write_filter};
use crate::problem::Problem;
use crate::tags;

/// The maximum number of items. The journal checks each item of a condition while other appends wait.
const ITEMS_MAX: usize = 256;
/// The maximum length of the percent-encoded JSON, in bytes. The link to the next page repeats it, and has to
/// fit into the head of a request.
const ENCODED_BYTES_MAX: usize = 48 << 10;

const EXAMPLE: &str = r#"[{"tags":["course:c1"]},{"types":["joined"],"tags":["student:s7"]}]"#;

/// An item in JSON. An event needs all its tags, and one value of each other list that is not empty.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Item {
    types: Vec<String>,
    sources: Vec<String>,
    domains: Vec<u8>,
    tags: Vec<String>,
}

impl Item {
    /// Parses an item. Refuses values that no event has, because a condition would then check nothing.
    fn parse(json: &RawValue) -> Result<Query, String> {
        // The derived parser would take an array for the members in their order.
        if !json.get().starts_with('{') {
            return Err(format!("it is not an object; send a query such as {EXAMPLE}"));
        }
        let Self { types, sources, domains, tags } = serde_json::from_str(json.get())
            .map_err(|error| format!("{error}; send a query such as {EXAMPLE}"))?;
        if types.iter().chain(&sources).any(String::is_empty) {
            return Err("a type or a source is empty; set a value, or remove it".into());
        }
        if domains.contains(&0) {
            return Err("0 is not a domain; use a number from 1 to 255".into());
        }

        let filter = types.iter().fold(Filter::all(), |filter, event_type| filter.event_type(event_type));
        let filter = sources.iter().fold(filter, |filter, source| filter.source(source));
        let item = item(domains.into_iter().fold(filter, Filter::domain), &tags)?;
        check_not_emptied(&item, json)?;
        Ok(item)
    }
}

fn item(filter: Filter, tags: &[impl AsRef<str>]) -> Result<Query, String> {
    tags::check(tags).map_err(|error| error.to_string())?;
    Ok(tags.iter().fold(Query::of(filter), |query, tag| query.tag(tag.as_ref())))
}

/// Returns the query of one item, with the tags in the parameter `name`.
pub(crate) fn tagged(filter: Filter, parameters: &Parameters, name: &str) -> Result<Query, Problem> {
    item(filter, &parameters.texts(name)?)
        .map_err(|why| Problem::bad(format!("the parameter `{name}`: {why}")))
}

/// Parses the JSON in the parameter `name`, if it is present. Refuses it with a parameter in `others`.
pub(crate) fn from_json(
    parameters: &Parameters,
    name: &str,
    others: &[&str],
) -> Result<Option<Query>, Problem> {
    let Some(json) = parameters.one(name)? else { return Ok(None) };
    let bad = |why: String| Problem::bad(format!("the parameter `{name}` {why}"));
    if let Some(other) = others.iter().find(|other| parameters.has(other)) {
        return Err(bad(format!("cannot be combined with `{other}`; move its values into the items")));
    }

    let items: Vec<&RawValue> = serde_json::from_str(json)
        .map_err(|error| bad(format!("is not an array in JSON: {error}; send one such as {EXAMPLE}")))?;
    if items.len() > ITEMS_MAX {
        return Err(bad(format!("has {} items; send at most {ITEMS_MAX}", items.len())));
    }
    let items = items.into_iter().enumerate().map(|(at, item)| {
        Item::parse(item).map_err(|why| bad(format!("is not valid in item {at}, counted from 0: {why}")))
    });
    let items = items.collect::<Result<Vec<_>, _>>()?;
    let query = items.into_iter().reduce(Query::or);
    let query = query.ok_or_else(|| bad("has no item; add one, or send [{}] for all events".into()))?;

    let len: usize = byte_serialize(encode_query(&query).as_bytes()).map(str::len).sum();
    if len > ENCODED_BYTES_MAX {
        return Err(bad(format!(
            "has {len} bytes when it is percent-encoded; send at most {ENCODED_BYTES_MAX}"
        )));
    }
    Ok(Some(query))
}

/// Parses the parameters that select the events of a page.
pub(crate) fn of_page(parameters: &Parameters) -> Result<Query, Problem> {
    match from_json(parameters, "query", &["source", "type", "domain", "tag"])? {
        Some(query) => Ok(query),
        None => tagged(parameters.filter()?, parameters, "tag"),
    }
}

/// Writes the parameters that [`of_page`] reads.
pub(crate) fn write_for_page(parameters: &mut Serializer<'_, String>, query: &Query) {
    let mut items = query.items();
    if let (Some((filter, tags)), None) = (items.next(), items.next()) {
        write_filter(parameters, filter);
        parameters.extend_pairs(tags.iter().map(|tag| ("tag", tag)));
    } else {
        parameters.append_pair("query", &encode_query(query));
    }
}
