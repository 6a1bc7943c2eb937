//! Parses requests as the server does, and answers as the client does, without a connection.
//!
//! The first byte selects the parser. A request is a line with the query, lines with headers, an empty line
//! and the body.

use std::net::IpAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use serde_json::value::RawValue;
use strandline::bus::EventQuery;
use strandline::core::base::PAYLOAD_BYTES_MAX;
use strandline::core::base::content::content_of;
use strandline::core::storage::{EventDraft, Filter, Query};
use strandline::core::{EventFraming, Framing, Seq, Timestamp};
use strandline_http::tools::fuzzing::{HeaderMap, HeaderName, HeaderValue};
use strandline_http::tools::{fuzzing as parsers, utf8_text};
use strandline_http::{Guard, Problem, event_identity};

use super::http_answers::{check_delivery, check_page, check_refusal, check_stream};
use super::plain_time::nanoseconds;

const NAMED: &str = "http://app";

struct Request<'a> {
    query: &'a str,
    headers: HeaderMap,
    body: &'a [u8],
}

pub(super) fn run(bytes: &[u8]) {
    let Some((what, rest)) = bytes.split_first() else { return };
    let check = match what % 8 {
        0 | 1 => check_publish,
        2 => check_page_request,
        3 => check_subscribe,
        4 => check_guard,
        5 => return check_commands(rest),
        6 => return check_stream(rest),
        _ => {
            check_refusal(rest);
            return check_page(rest);
        }
    };
    if let Some(Err(problem)) = Request::read(rest).as_ref().map(check) {
        assert!(problem.status.is_client_error() && !problem.detail.is_empty(), "{problem:?}");
    }
}

impl<'a> Request<'a> {
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let end = bytes.windows(2).position(|pair| pair == b"\n\n").unwrap_or(bytes.len());
        let mut lines = bytes[..end].split(|byte| *byte == b'\n');
        let query = str::from_utf8(lines.next()?).ok()?;
        let header = |line: &[u8]| {
            let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
            HeaderName::from_bytes(name).ok().zip(HeaderValue::from_bytes(value[1..].trim_ascii()).ok())
        };
        Some(Self {
            query,
            headers: lines.filter_map(header).collect(),
            body: bytes.get(end + 2..).unwrap_or(&[]),
        })
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap_or_default())
    }

    /// Returns the values of a parameter. The query must be an accepted one.
    fn values(&self, name: &str) -> Vec<String> {
        let query = self.query.replace('+', " ");
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter(|pair| unescape(pair.0) == name).map(|pair| unescape(pair.1)).collect()
    }

    fn value(&self, name: &str) -> Option<String> {
        let mut values = self.values(name);
        assert!(values.len() <= 1, "`{name}` was accepted twice");
        values.pop()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.value(name).map(|value| value.parse().expect("only a number is accepted"))
    }

    fn filter(&self) -> Filter {
        let filter = self.values("type").iter().fold(Filter::all(), |all, it| all.event_type(it));
        let filter = self.values("source").iter().fold(filter, |all, it| all.source(it));
        self.values("domain").iter().fold(filter, |all, it| all.domain(it.parse().expect("a domain")))
    }

    /// Returns the query in the parameter `json`, or else the filter with the tags in the parameter `tag`.
    fn query(&self, json: &str, filter: Filter, tag: &str) -> Query {
        let with_tags =
            |filter, tags: Vec<String>| tags.iter().fold(Query::of(filter), |all, it| all.tag(it));
        let Some(json) = self.value(json) else { return with_tags(filter, self.values(tag)) };
        assert!(filter.is_all() && self.values(tag).is_empty(), "a parameter was ignored");
        let item = |item: serde_json::Map<String, Value>| {
            assert!(
                item.keys().all(|name| ["types", "sources", "domains", "tags"].contains(&&**name)),
                "{json}"
            );
            let list = |name| item.get(name).map_or(&[][..], |list| list.as_array().expect("a list")).iter();
            let texts = |name| list(name).map(|it| it.as_str().expect("a text"));
            let filter =
                texts("sources").fold(texts("types").fold(Filter::all(), Filter::event_type), Filter::source);
            let domains = list("domains").map(|it| it.to_string().parse().expect("a domain"));
            with_tags(domains.fold(filter, Filter::domain), texts("tags").map(Into::into).collect())
        };
        let items: Vec<_> = serde_json::from_str(&json).expect("a query is an array of objects");
        items.into_iter().map(item).reduce(Query::or).expect("a query has an item")
    }
}

/// A simple second decoder for percent-encoded text.
fn unescape(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let digits = part.get(..2).filter(|digits| !digits.starts_with('+'));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(part.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }
    String::from_utf8(bytes).expect("only UTF-8 is accepted")
}

/// A simple second encoder for tags. Only this form is valid.
fn tags_attribute(tags: &[&str]) -> String {
    let escape = |c: char| if " %~".contains(c) { format!("~{:02X}", u32::from(c)) } else { c.into() };
    tags.iter().map(|tag| tag.chars().map(escape).collect()).collect::<Vec<String>>().join(" ")
}

fn unmarked(body: &[u8]) -> &[u8] {
    body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body)
}

fn check_publish(request: &Request<'_>) -> Result<(), Problem> {
    let (mut payloads, mut written, mut has_tags) = (Vec::new(), Filter::all(), false);
    let condition = parsers::publish(&request.headers, request.query, request.body, |id, owned| {
        let (draft, tags) = (owned.as_draft(), Vec::from_iter(owned.tags()));
        owned.check().expect("accepted tags can be stored");
        written = std::mem::take(&mut written).source(draft.source);
        has_tags |= !tags.is_empty();
        let repeated = request.headers.get_all("ce-strandlinetags").iter().flat_map(HeaderValue::to_str);
        for value in repeated.filter(|value| !value.starts_with('"')) {
            assert_eq!(unescape(value), tags_attribute(&tags), "the header was ignored");
        }
        EventFraming::measure(draft, PAYLOAD_BYTES_MAX).expect("an accepted event can be stored");
        assert_eq!(u64::from(draft.domain), request.number("domain").unwrap_or(1));
        if let Some(id) = id {
            check_cloud_event(id, draft, &tags);
            assert!(request.values("tag").is_empty(), "a tag was ignored");
        } else {
            assert_eq!(request.values("tag"), tags);
            assert_eq!(request.values("type"), [draft.event_type]);
            assert_eq!(request.values("source"), [draft.source]);
        }
        // After a restart, the server finds repeated events by the identity of the stored payload.
        let identity = id.and_then(|id| {
            let event =
                serde_json::json!({"specversion": "1.0", "id": id, "source": draft.source, "type": "t"});
            event_identity(event.to_string().as_bytes())
        });
        assert!(id.is_none() || event_identity(draft.payload) == identity, "the identity changed");
        check_delivery(draft, id.is_some());
        payloads.push(draft.payload.to_vec());
    })?;
    let named = request.values("unchanged_source").iter().fold(Filter::all(), |all, it| all.source(it));
    let mut covered = request.query("unchanged_query", named, "unchanged_tag");
    if ["unchanged_source", "unchanged_tag", "unchanged_query"].iter().all(|it| request.values(it).is_empty())
    {
        assert!(condition.is_none() || !has_tags, "the condition ignores the tags");
        covered = written.into();
    } else {
        assert!(condition.is_some(), "a condition was ignored");
    }
    let wanted = request.number("unchanged_after").map(|after| (after, &covered));
    assert_eq!(condition.as_ref().map(|it| (it.after().get(), it.query())), wanted);
    let content_type = request.header("content-type").unwrap_or_default().to_ascii_lowercase();
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    if media_type == "application/cloudevents-batch+json" {
        let sent: Vec<&RawValue> =
            serde_json::from_slice(unmarked(request.body)).expect("a batch is an array");
        assert_eq!(payloads, sent.iter().map(|event| event.get().as_bytes()).collect::<Vec<_>>());
    } else if media_type != "application/cloudevents+json" && request.header("ce-specversion").is_some() {
        check_binary(request, &payloads[0]);
    } else {
        assert_eq!(payloads, [unmarked(request.body)]);
    }
    Ok(())
}

/// Checks an accepted event against the rules of CloudEvents 1.0.
fn check_cloud_event(id: &str, draft: EventDraft<'_>, tags: &[&str]) {
    str::from_utf8(draft.payload).expect("JSON is text");
    // `Value` cannot represent all JSON, for example half a surrogate pair.
    let Ok(event) = serde_json::from_slice::<Value>(draft.payload) else { return };
    let joined = event["strandlinetags"].as_str().unwrap_or_default();
    assert_eq!(joined, tags_attribute(tags));
    for (name, wanted) in
        [("specversion", "1.0"), ("id", id), ("type", draft.event_type), ("source", draft.source)]
    {
        assert!(event[name] == wanted && !wanted.is_empty(), "{name} of {event}");
    }
    for (name, value) in event.as_object().expect("an event is an object") {
        let is_valid = match (name.as_str(), value) {
            ("data", _) | (_, Value::Null) => true,
            ("data_base64", Value::String(text)) => {
                BASE64_STANDARD.decode(text).is_ok() && event["data"].is_null()
            }
            _ if name.is_empty() || name.contains(|c| !matches!(c, 'a'..='z' | '0'..='9')) => false,
            // The server also accepts offsets of 24 and 25 hours.
            ("time", Value::String(text)) => {
                text.get(..19).and_then(|it| nanoseconds(&format!("{it}Z"))).is_some()
            }
            (_, Value::String(_) | Value::Bool(_)) => true,
            _ => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        };
        assert!(is_valid, "{name} of {event}");
    }
}

/// Checks that the stored event has the headers as its attributes, and the body as its data.
fn check_binary(request: &Request<'_>, payload: &[u8]) {
    let content = content_of(payload);
    let is_json = serde_json::from_slice::<&RawValue>(&content).is_ok();
    let is_trimmed_json = is_json && content == unmarked(request.body).trim_ascii();
    assert!(content == request.body || is_trimmed_json, "the content differs from the body");
    let Ok(event) = serde_json::from_slice::<Value>(payload) else { return };
    for (name, value) in &request.headers {
        let value = value.to_str().ok().filter(|value| !value.starts_with('"'));
        if let Some((name, value)) = name.as_str().strip_prefix("ce-").zip(value) {
            assert_eq!(event[name], unescape(value));
        }
    }
    let is_kept = match (event.get("data"), event["data_base64"].as_str()) {
        (Some(Value::String(text)), _) if text.as_bytes() == request.body => true,
        (Some(data), _) => {
            serde_json::from_slice::<Value>(unmarked(request.body)).is_ok_and(|sent| sent == *data)
        }
        (None, base64) => base64.unwrap_or_default() == BASE64_STANDARD.encode(request.body),
    };
    assert!(is_kept, "the data of {event} differs from the body");
}

fn check_page_request(request: &Request<'_>) -> Result<(), Problem> {
    let (now, last) = (Timestamp::from_millis(1_800_000_000_000), Seq::new(7));
    let (query, by, limit, link) = parsers::page_request(request.query, now, last)?;
    assert_eq!(by, request.query("query", request.filter(), "tag"));
    assert_eq!(query.after.unwrap_or_default().get(), request.number("after").unwrap_or(0));
    assert_eq!(query.before.map(Seq::get), request.number("before"));
    assert_eq!(
        limit as u64,
        request.number("limit").or(request.number("last")).unwrap_or(1_000).clamp(1, 10_000)
    );
    let times = query.times.clone().unwrap_or_default();
    for (name, time) in [("since", times.start), ("until", times.end)] {
        if let Some(wanted) = request.value(name).as_deref().and_then(nanoseconds) {
            let earlier = wanted - i128::from(time.as_millis()) * 1_000_000;
            assert!((0..1_000_000).contains(&earlier), "`{name}` became {time}");
        }
    }
    let next = parsers::page_request(&link[1..], Timestamp::default(), last);
    let wanted = match request.value("last") {
        Some(_) => (EventQuery { before: Some(last), ..query }, by, limit, link),
        None => (EventQuery { after: Some(last), ..query }, by, limit, link),
    };
    assert_eq!(next, Ok(wanted), "the next page selects other events");
    Ok(())
}

fn check_subscribe(request: &Request<'_>) -> Result<(), Problem> {
    let link = format!("{}/v1", parsers::prefix(&request.headers)?).replace('\\', "/").replace('\t', "");
    assert!(link.starts_with('/') && !link.starts_with("//") && !link.contains(['?', '#']), "{link}");
    let parsed = parsers::subscribe(&request.headers, request.query)?;
    assert_eq!(Query::of(parsed.filter), request.query("query", request.filter(), "tag"));
    assert_eq!(parsed.name.as_deref(), request.value("subscription").as_deref());
    let is_explicit = parsed.name.is_some() && request.value("ack").as_deref() != Some("auto");
    let in_query = request.value("lastEventId").filter(|id| !id.is_empty());
    let wanted = match request.header("last-event-id").or(in_query.as_deref()) {
        // A received event is not processed yet, so it must not move the position.
        Some(_) if is_explicit => None,
        Some(id) => Some(id.parse().expect("only a number is accepted")),
        None => request.number("last_sequence"),
    };
    assert_eq!(parsed.last_sequence.map(Seq::get), wanted);
    Ok(())
}

fn check_guard(request: &Request<'_>) -> Result<(), Problem> {
    let allowed = [NAMED.parse().expect("an origin")];
    let with_token = Guard { token: Some("secret".into()), ..Guard::default() };
    if parsers::admit(&with_token, &allowed, &request.headers).is_ok() {
        let shown = request.header("authorization").and_then(|value| value.strip_suffix(" secret"));
        assert!(
            shown.is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer")),
            "a wrong token was accepted"
        );
    }
    let is_admitted = parsers::admit(&Guard::default(), &[], &request.headers).is_ok();
    parsers::admit(&Guard::default(), &allowed, &request.headers)?;
    assert_eq!(request.headers.get_all("host").iter().count(), 1);
    let host = request.header("host").unwrap_or_default();
    let name = host.strip_prefix('[').map_or(host.split(':').next(), |rest| rest.split(']').next());
    let name = name.unwrap_or_default().to_ascii_lowercase();
    assert!(name == "localhost" || name.parse::<IpAddr>().is_ok_and(|it| it.is_loopback()), "{host}");
    if !is_admitted {
        assert!(request.headers.get_all("origin").iter().eq([NAMED]), "another origin was accepted");
        return Ok(());
    }
    for origin in request.headers.get_all("origin") {
        assert!(*origin == format!("http://{host}") || *origin == format!("https://{host}"), "{origin:?}");
    }
    assert!(matches!(request.header("sec-fetch-site"), None | Some("same-origin" | "none")));
    Ok(())
}

/// Parses the bodies of requests that acknowledge and that compact.
fn check_commands(body: &[u8]) {
    match utf8_text(body) {
        Ok(text) => assert_eq!(text.as_bytes(), unmarked(body)),
        Err(form) => assert!(serde_json::from_slice::<Value>(body).is_err(), "JSON is {form}"),
    }
    let sent = serde_json::from_slice::<Value>(unmarked(body)).unwrap_or_default();
    assert!(!parsers::is_acknowledgement(body) || sent["sequence"].is_u64(), "{sent}");
    if let Ok(request) = parsers::compact(body) {
        let wanted = (sent["max_size"].as_u64(), sent["max_age_ms"].as_u64(), sent["dry_run"] == true);
        assert_eq!((request.max_size, request.max_age_ms, request.dry_run), wanted, "{sent}");
    }
}
