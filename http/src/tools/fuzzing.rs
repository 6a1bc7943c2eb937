//! Opens the private parsers to the fuzz targets. This module is not a part of the stable API.

use axum::http::StatusCode;
pub use axum::http::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use strandline::bus::{EventQuery, Found, SubscribeRequest};
use strandline_core::storage::{Condition, Event, OwnedDraft, Query};
use strandline_core::store::EventIds;
use strandline_core::{Seq, Timestamp};

use crate::access::{Role, Tokens};
use crate::client::{ClientError, Received, missed, refusal, sse};
use crate::fetch::batch::Batch;
use crate::fetch::request::PageRequest;
use crate::guard::Gate;
use crate::publish::parse::parse;
use crate::stream::subscriptions::Acknowledgement;
use crate::{Access, CompactRequest, Guard, Origin, Problem, origin, parameters, stream};

/// The fields `id`, `event` and `data` of an SSE message.
pub type SseMessage = (Option<String>, String, String);

/// Parses a request to publish. Passes each event to `visit`, with its `id` if it is a CloudEvent. Returns
/// the condition.
pub fn publish(
    headers: &HeaderMap,
    query: &str,
    body: &[u8],
    mut visit: impl FnMut(Option<&str>, &OwnedDraft),
) -> Result<Option<Condition>, Problem> {
    let publication = parse(headers, Some(query), body)?;
    for event in &publication.events {
        visit(event.id.as_deref(), &event.draft);
    }
    Ok(publication.atomic.and_then(|atomic| atomic.condition))
}

/// Parses a request for a page. Also returns its limit, and the link to the page after the event `last`.
pub fn page_request(
    query: &str,
    now: Timestamp,
    last: Seq,
) -> Result<(EventQuery, Query, usize, String), Problem> {
    let request = PageRequest::parse(Some(query), now)?;
    Ok((request.to_query(), request.by.clone(), request.limit, request.next_page(last)))
}

/// Parses a request for a stream.
pub fn subscribe(headers: &HeaderMap, query: &str) -> Result<SubscribeRequest, Problem> {
    stream::parse_request(headers, Some(query))
}

/// Returns whether the body is a valid acknowledgement.
pub fn is_acknowledgement(body: &[u8]) -> bool {
    Acknowledgement::parse(body).is_ok()
}

/// Parses a request to drop old events.
pub fn compact(body: &[u8]) -> Result<CompactRequest, Problem> {
    CompactRequest::parse(body)
}

/// Checks the `Host`, the origin, the directory and the token of a request.
pub fn admit(guard: &Guard, allowed: &[Origin], headers: &HeaderMap) -> Result<(), Problem> {
    let is_origin_named = origin::named(allowed, headers).is_some();
    Gate::new(guard).check_client(headers, is_origin_named, Role::Read).map(drop)
}

/// Returns the role that a server with this access gives to a token.
pub fn role_of(access: &Access, token: &str) -> Option<&'static str> {
    let caller = Tokens::new(Some(access.clone())).caller(Some(token));
    caller.require(Role::Read).ok().map(|grant| grant.role.label())
}

/// Returns the path that a proxy has removed from a request.
pub fn prefix(headers: &HeaderMap) -> Result<&str, Problem> {
    parameters::prefix(headers)
}

/// Returns the client's error for an answer with status 502.
pub fn read_refusal(body: &[u8]) -> ClientError {
    refusal::refused(StatusCode::BAD_GATEWAY, body)
}

/// Encodes an event as an SSE message and as a page.
pub fn deliver(event: Event<'_>) -> (Bytes, Vec<u8>) {
    let mut page = Batch::new(1, usize::MAX, EventIds::default());
    let _ = page.add(Found::Event(event));
    (stream::message::encode_event(&event, EventIds::default()), page.finish())
}

/// Parses a stream that arrives in these pieces. Returns `None` if it is invalid.
pub fn read_stream<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Option<Vec<SseMessage>> {
    let mut parser = sse::Parser::default();
    let mut messages = Vec::new();
    for piece in pieces {
        for message in parser.feed(piece).ok()? {
            if !message.event.is_empty() {
                messages.push((message.id, message.event, message.data));
            }
        }
    }
    Some(messages)
}

/// Parses a page of missed events.
pub fn read_page(body: &[u8]) -> Result<Vec<Received>, ClientError> {
    missed::parse_page(body).map(Vec::from)
}
