//! Writes and parses a request.
//!
//! The parser takes one read, item or event at a time. So it stops at a limit before it has used much memory, and its
//! errors can name the place.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::fmt::{self, Display};
use strandline_core::storage::{CallId, Filter, OwnedDraft, Query};
use strandline_core::store::{After, Append, InvalidRequest, Read, Request, StoreId};
use strandline_core::{Seq, Timestamp};

use super::{Form, SentEvent};

#[derive(Serialize)]
struct SentRequest<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reads: Vec<SentRead<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    append: Option<SentAppend<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    turn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fresh: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<String>,
}

#[derive(Serialize)]
struct SentRead<'a> {
    query: Vec<SentItem<'a>>,
    after: SentAfter,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backwards: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    positions: Option<bool>,
}

#[derive(Serialize)]
struct SentItem<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    types: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sources: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    domains: Vec<u8>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
}

#[derive(Serialize)]
struct SentAppend<'a> {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<SentAfter>,
    events: Vec<SentEvent<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum SentAfter {
    Position(String),
    Number(u64),
}

impl From<After> for SentAfter {
    fn from(after: After) -> Self {
        match after {
            After::Position(position) => Self::Position(position.to_string()),
            After::Number(seq) => Self::Number(seq.get()),
        }
    }
}

fn sent_items(query: &Query) -> Vec<SentItem<'_>> {
    let items = query.items().map(|(filter, tags)| SentItem {
        types: filter.event_types().collect(),
        sources: filter.sources().collect(),
        domains: filter.domains().collect(),
        tags: tags.iter().map(|tag| &**tag).collect(),
    });
    items.collect()
}

/// Returns a query in JSON. The parameters of a URL have the same form.
pub fn encode_query(query: &Query) -> String {
    serde_json::to_string(&sent_items(query)).unwrap_or_default()
}

fn sent_read(read: &Read) -> SentRead<'_> {
    SentRead {
        query: sent_items(&read.query),
        after: read.after.into(),
        before: read.before.map(Seq::get),
        limit: read.limit,
        backwards: read.is_backwards.then_some(true),
        start: read.start.map(Seq::get),
        positions: read.has_positions.then_some(true),
    }
}

/// Returns the body of a request. It leaves out most members that have their default.
pub fn encode(request: &Request) -> Vec<u8> {
    let append = request.append.as_ref().map(|append| SentAppend {
        id: append.id().to_string(),
        after: append.after().map(SentAfter::from),
        events: append.events().iter().map(|event| SentEvent::new(event.as_draft(), Form::Short)).collect(),
    });
    let sent = SentRequest {
        reads: request.reads.iter().map(sent_read).collect(),
        append,
        turn: request.turn.map(|id| id.to_string()),
        fresh: (!request.is_fresh).then_some(false),
        wait_ms: (request.wait_ms > 0).then_some(request.wait_ms),
        store: request.store.map(|id| id.to_string()),
    };
    serde_json::to_vec(&sent).unwrap_or_default()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReceivedRequest<'a> {
    #[serde(borrow, default)]
    reads: Items<'a>,
    append: Option<&'a RawValue>,
    turn: Option<String>,
    fresh: Option<bool>,
    wait_ms: Option<u64>,
    store: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReceivedRead<'a> {
    #[serde(borrow)]
    query: Items<'a>,
    after: Option<&'a RawValue>,
    before: Option<u64>,
    limit: Option<usize>,
    backwards: Option<bool>,
    start: Option<u64>,
    positions: Option<bool>,
}

/// Unlike a query in a URL, this one may have values that no event has, as on a directory.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReceivedItem {
    types: Values<String>,
    sources: Values<String>,
    domains: Values<u8>,
    tags: Values<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReceivedAppend<'a> {
    id: String,
    #[serde(borrow)]
    after: Option<&'a RawValue>,
    events: Vec<&'a RawValue>,
}

/// The members of a new event. A stored one has them too.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReceivedEvent {
    pub(crate) time: Option<i64>,
    pub(crate) domain: Option<u8>,
    #[serde(rename = "type")]
    pub(crate) event_type: String,
    pub(crate) source: String,
    #[serde(default)]
    pub(crate) tags: Values<String>,
    pub(crate) text: Option<String>,
    pub(crate) base64: Option<String>,
}

impl ReceivedEvent {
    pub(crate) fn into_draft(self) -> Result<OwnedDraft, String> {
        let payload = match (self.text, self.base64) {
            (Some(_), Some(_)) => return Err("it has both `text` and `base64`; send only one of them".into()),
            (None, Some(encoded)) => BASE64_STANDARD
                .decode(encoded)
                .map_err(|error| format!("`base64` is not standard Base64 with padding: {error}"))?,
            (text, None) => text.unwrap_or_default().into_bytes(),
        };
        let mut draft = OwnedDraft::new(self.event_type, self.source, payload).tagged(self.tags.0);
        if let Some(domain) = self.domain {
            draft = draft.domain(domain);
        }
        if let Some(time) = self.time {
            draft = draft.at(Timestamp::from_millis(time));
        }
        Ok(draft)
    }
}

/// A list that fails to parse when it exceeds `MAX` elements.
pub(crate) struct Bounded<T, const MAX: usize>(pub(crate) Vec<T>);

type Items<'a> = Bounded<&'a RawValue, { Request::ITEMS_MAX }>;
type Values<T> = Bounded<T, { Request::VALUES_MAX }>;

impl<T, const MAX: usize> Default for Bounded<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for Bounded<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Bounded<T, MAX> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<Self, A::Error> {
        while let Some(element) = elements.next_element()? {
            if self.0.len() == MAX {
                return Err(A::Error::custom(format_args!("a list has more than {MAX} elements")));
            }
            self.0.push(element);
        }
        Ok(self)
    }
}

/// How many more items and values the queries of a request may have.
struct QueryBudget {
    items: usize,
    values: usize,
}

/// Parses and checks a request.
pub fn parse(json: &str) -> Result<Request, String> {
    let received: ReceivedRequest<'_> = object(json).map_err(within("the body"))?;
    let mut budget = QueryBudget { items: Request::ITEMS_MAX, values: Request::VALUES_MAX };
    let mut reads = Vec::new();
    for (index, read) in received.reads.0.into_iter().enumerate() {
        reads.push(parse_read(read, &mut budget).map_err(within_element("read", index))?);
    }
    let request = Request {
        reads,
        append: received.append.map(parse_append).transpose().map_err(within("`append`"))?,
        turn: received.turn.map(|id| parse_id("turn", &id)).transpose()?,
        is_fresh: received.fresh.unwrap_or(true),
        wait_ms: received.wait_ms.unwrap_or(0),
        store: received.store.map(|id| parse_store(&id)).transpose()?,
    };
    request.check().map_err(|error| error.to_string())?;
    Ok(request)
}

fn parse_read(json: &RawValue, budget: &mut QueryBudget) -> Result<Read, String> {
    let read: ReceivedRead<'_> = object(json.get())?;
    let mut query: Option<Query> = None;
    for (index, item) in read.query.0.into_iter().enumerate() {
        let item = parse_item(item, budget).map_err(within_element("item", index))?;
        query = Some(match query {
            Some(earlier) => earlier.or(item),
            None => item,
        });
    }
    Ok(Read {
        query: query.ok_or("`query` has no item; add one, or send [{}] for all events")?,
        after: read.after.map_or(Ok(After::START), parse_after)?,
        before: read.before.map(Seq::new),
        limit: read.limit,
        is_backwards: read.backwards.unwrap_or(false),
        start: read.start.map(Seq::new),
        has_positions: read.positions.unwrap_or(false),
    })
}

fn parse_item(json: &RawValue, budget: &mut QueryBudget) -> Result<Query, String> {
    budget.items = budget.items.checked_sub(1).ok_or_else(|| InvalidRequest::TooManyItems.to_string())?;
    let ReceivedItem { types, sources, domains, tags } = object(json.get())?;
    let values = types.0.len() + sources.0.len() + tags.0.len();
    budget.values =
        budget.values.checked_sub(values).ok_or_else(|| InvalidRequest::TooManyValues.to_string())?;

    let filter = types.0.iter().fold(Filter::all(), |filter, event_type| filter.event_type(event_type));
    let filter = sources.0.iter().fold(filter, |filter, source| filter.source(source));
    let filter = domains.0.into_iter().fold(filter, Filter::domain);
    let item = tags.0.iter().fold(Query::of(filter), |query, tag| query.tag(tag));
    check_not_emptied(&item, json)?;
    Ok(item)
}

/// Checks an item of a query, and the JSON from which it was parsed.
///
/// # Errors
/// Refuses an item that has only empty lists. A client that computes a list would get all events.
pub fn check_not_emptied(item: &Query, json: &RawValue) -> Result<(), String> {
    if item.as_filter().is_some_and(Filter::is_all) && json.get().contains('[') {
        return Err("all its lists are empty; name a value, or send {} to match every event".into());
    }
    Ok(())
}

fn parse_append(json: &RawValue) -> Result<Append, String> {
    let received: ReceivedAppend<'_> = object(json.get())?;
    let id = parse_id("id", &received.id)?;
    let mut events = Vec::new();
    for (index, event) in received.events.into_iter().enumerate() {
        events.push(parse_event(event).map_err(within_element("event", index))?);
    }
    let append = Append::new(id, events).map_err(|error| error.to_string())?;
    match received.after {
        Some(after) => Ok(append.searched_after(parse_after(after)?)),
        None => Ok(append),
    }
}

fn parse_event(json: &RawValue) -> Result<OwnedDraft, String> {
    let draft = object::<ReceivedEvent>(json.get())?.into_draft()?;
    draft.check().map_err(|error| error.to_string())?;
    Ok(draft)
}

fn parse_after(json: &RawValue) -> Result<After, String> {
    if let Ok(number) = json.get().parse() {
        return Ok(After::Number(Seq::new(number)));
    }
    let position = serde_json::from_str::<String>(json.get()).ok().and_then(|text| text.parse().ok());
    let advice =
        "`after` is neither a number nor a position; send the whole `cursor` or `position` of an answer";
    position.map(After::Position).ok_or_else(|| advice.into())
}

fn parse_id(member: &str, text: &str) -> Result<CallId, String> {
    CallId::parse(text)
        .ok_or_else(|| format!("`{member}` is not valid; send 32 lower-case hexadecimal digits"))
}

fn parse_store(text: &str) -> Result<StoreId, String> {
    text.parse().map_err(|_| "`store` is not valid; send `unknown`, or the `store` of an answer".into())
}

/// Parses an object. The derived parsers would also take an array for the members in their order.
fn object<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    if !json.trim_start().starts_with('{') {
        return Err("it is not a JSON object; see `POST /v1/store` in the reference".into());
    }
    serde_json::from_str(json).map_err(|error| error.to_string())
}

fn within(place: impl Display) -> impl FnOnce(String) -> String {
    move |why| format!("{place}: {why}")
}

fn within_element(name: &str, index: usize) -> impl FnOnce(String) -> String {
    move |why| format!("{name} {index}, counted from 0: {why}")
}
