//! Parses published events. The body is a CloudEvent 1.0 in the structured, batched or binary mode of the
//! HTTP binding, or plain JSON. For plain JSON, the query contains the type and the source.

use std::borrow::Cow;
use std::fmt;

use axum::http::{HeaderMap, HeaderName, StatusCode};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserializer as _;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use strandline::AppendError;
use strandline_core::base::PAYLOAD_BYTES_MAX;
use strandline_core::storage::{DraftError, OwnedDraft};
use strandline_core::store::check_unforged;

use super::atomic::Atomic;
use super::validate;
use crate::body::{check_encoding, text};
use crate::cloud_event::{CloudEvent, Members, refuse_long_string};
use crate::parameters::{Parameters, header, unescaped};
use crate::problem::Problem;
use crate::tags;

/// A valid event that is ready to be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Incoming {
    pub(crate) draft: OwnedDraft,
    /// The `id` of a CloudEvent. Together with the source, it identifies an event that was published before.
    pub(crate) id: Option<String>,
}

/// The query parameters of a request to publish.
pub(super) const KNOWN: &[&str] = &[
    "type",
    "source",
    "domain",
    "atomic",
    "tag",
    "tagged",
    "unchanged_after",
    "unchanged_source",
    "unchanged_tag",
    "unchanged_query",
];
const TAGS_HEADER: HeaderName = HeaderName::from_static("ce-strandlinetags");
const SUPPORTED_TYPES: &str = "use application/cloudevents+json, application/cloudevents-batch+json, headers `ce-...`, or application/json with ?type= and ?source=";

/// A request to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Publication {
    pub(crate) events: Vec<Incoming>,
    /// Whether the body is an array.
    pub(super) is_batch: bool,
    pub(crate) atomic: Option<Atomic>,
}

impl Incoming {
    /// Refuses an event that is forged, or that the journal cannot store. Otherwise, the journal would refuse this event only
    /// after the earlier events of the same batch were published.
    fn checked(self) -> Result<Self, Problem> {
        self.draft.check().map_err(AppendError::Draft)?;
        check_unforged(self.draft.as_draft()).map_err(|error| Problem::bad(error.to_string()))?;
        Ok(self)
    }

    pub(crate) fn source(&self) -> &str {
        self.draft.as_draft().source
    }

    pub(super) fn has_tags(&self) -> bool {
        !self.draft.tags().is_empty()
    }

    /// Parses a CloudEvent in JSON. The stored payload is the same text, byte for byte.
    fn structured(text: &str, domain: u8) -> Result<Self, Problem> {
        let members = Members::parse(text).map_err(|error| invalid_json(&error))?;
        let event = CloudEvent::from_members(members).map_err(|error| Problem::bad(error.to_string()))?;
        let event = event.ok_or_else(|| {
            Problem::bad(
                "the event is not a CloudEvent; add `specversion` \"1.0\", `id`, `source` and `type`",
            )
        })?;
        if event.is_marked_erased() {
            return Err(AppendError::Draft(DraftError::CopyOfErased).into());
        }
        // The tags come first, because their error explains what to send instead of an array.
        let tags = event.tags().map_err(|error| Problem::bad(error.to_string()))?;
        validate::check(&event).map_err(Problem::bad)?;
        let draft = OwnedDraft::new(&*event.event_type, &*event.source, text).domain(domain).tagged(tags);
        Self { draft, id: Some(event.id().to_string()) }.checked()
    }
}

/// Parses a request.
pub(crate) fn parse(headers: &HeaderMap, query: Option<&str>, body: &[u8]) -> Result<Publication, Problem> {
    let parameters = Parameters::parse(query, KNOWN)?;
    let publication = parse_body(headers, &parameters, body)?;
    check_tags(headers, &parameters, &publication.events)?;
    Ok(Publication { atomic: Atomic::parse(&parameters, &publication.events)?, ..publication })
}

/// Refuses tags in a place from which the format of the request does not take them.
fn check_tags(headers: &HeaderMap, parameters: &Parameters, events: &[Incoming]) -> Result<(), Problem> {
    // This parameter has no effect. Clients of 0.7.0 send it.
    if parameters.one("tagged")?.is_some_and(|value| value != "true") {
        return Err(Problem::bad("the parameter `tagged` is not valid; use `true`, or remove it"));
    }
    if parameters.has("tag") && events.iter().any(|event| event.id.is_some()) {
        return Err(Problem::bad(
            "`tag` has no effect on a CloudEvent or its condition; put its tags into the attribute `strandlinetags`, and a tag to check into `unchanged_tag`",
        ));
    }

    // A client may repeat the attributes of a structured event in headers.
    let mut values = headers.get_all(TAGS_HEADER).iter().map(|value| attribute(value.as_bytes()));
    let Some(first) = values.next() else { return Ok(()) };
    let differs = |event: &Incoming| first != Some(tags::join(event.draft.tags().iter()));
    if values.any(|value| value != first) || events.iter().any(differs) {
        return Err(Problem::bad(
            "the header `ce-strandlinetags` differs from the tags of an event, and has an effect only in binary mode; remove it, and use the attribute `strandlinetags` of a CloudEvent, or `?tag=` for other JSON",
        ));
    }
    Ok(())
}

fn parse_body(headers: &HeaderMap, parameters: &Parameters, body: &[u8]) -> Result<Publication, Problem> {
    let one = |event| Publication { events: vec![event], is_batch: false, atomic: None };
    let several = |events| Publication { events, is_batch: true, atomic: None };
    let domain = parameters.domain()?;
    let content_type = header(headers, "Content-Type")?.filter(|value| !value.is_empty());
    check_encoding(headers)?;
    let media_type = content_type.unwrap_or_default().split(';').next().unwrap_or_default();
    match media_type.trim().to_ascii_lowercase().as_str() {
        "application/cloudevents+json" => Incoming::structured(text(body)?, domain).map(one),
        "application/cloudevents-batch+json" => batch(text(body)?, domain).map(several),
        _ if headers.contains_key("ce-specversion") => binary(headers, content_type, body, domain).map(one),
        "application/json" | "text/json" => plain(parameters, text(body)?, domain).map(one),
        "" => Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("the request has no content type; {SUPPORTED_TYPES}"),
        )),
        other => {
            let detail = format!("the content type `{other}` is not supported; {SUPPORTED_TYPES}");
            Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail))
        }
    }
}

fn invalid_json(error: &serde_json::Error) -> Problem {
    Problem::bad(format!("the body is not the expected JSON: {error}"))
}

fn batch(text: &str, domain: u8) -> Result<Vec<Incoming>, Problem> {
    let mut batch = BatchVisitor { domain, refused: None };
    let mut json = serde_json::Deserializer::from_str(text);
    refuse_long_string(text, &&mut batch).map_err(|error| invalid_json(&error))?;

    let read = json.deserialize_seq(&mut batch);
    if let Some(problem) = batch.refused {
        return Err(problem);
    }
    let events = read.map_err(|error| invalid_json(&error))?;
    json.end().map_err(|error| invalid_json(&error))?;
    Ok(events)
}

/// Parses and checks a batch event by event, and stops at the first invalid event. If the whole batch were
/// parsed before it is checked, many tiny invalid events, such as `[0,0,0]`, could need much more memory than
/// their text.
struct BatchVisitor {
    domain: u8,
    refused: Option<Problem>,
}

impl<'a> Visitor<'a> for &mut BatchVisitor {
    type Value = Vec<Incoming>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of events")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut events: A) -> Result<Self::Value, A::Error> {
        let mut read = Vec::new();
        while let Some(event) = events.next_element::<&RawValue>()? {
            match Incoming::structured(event.get(), self.domain) {
                Ok(event) => read.push(event),
                Err(problem) => {
                    let at = read.len();
                    let why = problem.detail;
                    let detail =
                        format!("event {at} of the batch, counted from 0: {why}; no event was published");
                    self.refused = Some(Problem { detail, ..problem });
                    return Err(A::Error::custom("an event is not valid"));
                }
            }
        }
        Ok(read)
    }
}

fn plain(parameters: &Parameters, text: &str, domain: u8) -> Result<Incoming, Problem> {
    let hint = "add it to the query, or send a CloudEvent";
    serde_json::from_str::<&RawValue>(text).map_err(|error| invalid_json(&error))?;
    // Refuse a CloudEvent. Subscribers would receive it unchanged, and its type and source can differ from
    // those in the query.
    let members = Members::parse(text).ok();
    if members.is_some_and(|members| !matches!(CloudEvent::from_members(members), Ok(None))) {
        return Err(Problem::bad("the body is a CloudEvent; send it as application/cloudevents+json"));
    }

    let event_type = parameters.required("type", hint)?;
    let source = parameters.required("source", hint)?;
    let tags = parameters.texts("tag")?;
    let draft = OwnedDraft::new(event_type, source, text).domain(domain).tagged(tags);
    Incoming { draft, id: None }.checked()
}

/// Parses an event in binary mode. The headers contain the attributes, and the body is the data.
fn binary(
    headers: &HeaderMap,
    content_type: Option<&str>,
    body: &[u8],
    domain: u8,
) -> Result<Incoming, Problem> {
    let mut event = Map::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix("ce-") else { continue };
        validate::check_name(name).map_err(Problem::bad)?;
        if matches!(name, "data" | "data_base64") {
            return Err(Problem::bad(format!("`ce-{name}` is not an attribute; send the data as the body")));
        }
        let value = attribute(value.as_bytes())
            .ok_or_else(|| Problem::bad(format!("the header `ce-{name}` is not percent-encoded UTF-8")))?;
        if name == "datacontenttype" && content_type != Some(&*value) {
            let detail =
                "`ce-datacontenttype` differs from the header `Content-Type`; send only `Content-Type`";
            return Err(Problem::bad(detail));
        }
        if event.insert(name.to_string(), Value::String(value)).is_some() {
            return Err(Problem::bad(format!("the header `ce-{name}` is present twice; send it once")));
        }
    }
    if let Some(content_type) = content_type {
        event.insert("datacontenttype".into(), content_type.into());
    }

    let mut text = serde_json::to_string(&event).map_err(|error| invalid_json(&error))?;
    if !body.is_empty() {
        // Insert the original text of the body, because parsing could change it.
        text.pop();
        text.push_str(&data_member(content_type, body)?);
        text.push('}');
    }
    Incoming::structured(&text, domain)
}

/// Returns the data as the last member of a JSON object: `,"data":...` or `,"data_base64":...`.
fn data_member(content_type: Option<&str>, body: &[u8]) -> Result<String, Problem> {
    let content_type = content_type.unwrap_or_default().to_ascii_lowercase();
    let mut parts = content_type.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default();
    let charset = parts.find_map(|part| part.strip_prefix("charset=")).unwrap_or("utf-8").trim_matches('"');
    // Text in a wide character set can be valid UTF-8 by chance. If a body with any other character set is
    // valid UTF-8, its label is nearly always wrong.
    let is_wide = ["utf-16", "utf-32", "ucs"].iter().any(|wide| charset.starts_with(wide));
    let is_utf8 = matches!(charset, "utf-8" | "utf8") || !is_wide && str::from_utf8(body).is_ok();
    let is_json = matches!(media_type, "application/json" | "text/json") || media_type.ends_with("+json");

    let json = |text| serde_json::from_str::<&RawValue>(text).map(|json| format!(",\"data\":{json}"));
    if is_json && is_utf8 {
        return json(text(body)?).map_err(|error| invalid_json(&error));
    }
    let member = if is_json || media_type.ends_with("/json") {
        text(body).ok().and_then(|text| json(text).ok())
    } else if media_type.is_empty() {
        str::from_utf8(body).ok().and_then(|text| json(text).ok())
    } else if media_type.starts_with("text/")
        && is_utf8
        && let Ok(text) = str::from_utf8(body)
    {
        Some(text_member(text)?)
    } else {
        None
    };
    Ok(member.unwrap_or_else(|| format!(",\"data_base64\":\"{}\"", BASE64_STANDARD.encode(body))))
}

/// Returns a text as the member `data`. Measures it first, because escapes can make it six times as long.
fn text_member(text: &str) -> Result<String, Problem> {
    let escaped = text.bytes().map(|byte| match byte {
        b'"' | b'\\' | b'\x08' | b'\t' | b'\n' | b'\x0c' | b'\r' => 2,
        ..b' ' => 6,
        _ => 1,
    });
    match escaped.sum() {
        ..=PAYLOAD_BYTES_MAX => Ok(format!(",\"data\":{}", Value::from(text))),
        len => Err(Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!(
                "the text has {len} bytes with the escapes of JSON, and an event may have {PAYLOAD_BYTES_MAX}; send a shorter text, or use application/octet-stream for binary data"
            ),
        )),
    }
}

/// Decodes the value of a header `ce-...`. `None` if it is not percent-encoded UTF-8.
fn attribute(value: &[u8]) -> Option<String> {
    unescaped(&unquoted(value)?)
}

/// Removes the double quotes that older clients put around a value (RFC 7230, 3.2.6). `None` if the quotes do
/// not match.
fn unquoted(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    let Some(quoted) = value.strip_prefix(b"\"") else { return Some(value.into()) };
    let mut bytes = Vec::with_capacity(quoted.len());
    let mut rest = quoted;
    loop {
        match rest {
            [b'"'] => return Some(bytes.into()),
            [b'"', ..] | [] => return None,
            [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                bytes.push(*byte);
                rest = after;
            }
        }
    }
}
