//! `POST /v1/store`: returns the events after some positions. If there are none, it appends new events.

pub(crate) mod reads;
pub(crate) mod service;
pub(crate) mod wire;

use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use strandline_core::remote::{Answer, Cause, Failure, Request};

use crate::backend::Backend;
use crate::body::{CountedBody, Room, SHORT_BYTES_MAX, text};
use crate::problem::Problem;
use crate::server::ServerState;
use service::Outcome;

/// The memory of an event apart from its texts, in bytes: its draft, and its entries in a turn and in the bus.
const EVENT_BYTES: usize = 512;
/// The memory of a read, or of an item or a value of its query, apart from the text. It includes the copies in a
/// search, a condition and a turn.
const QUERY_PART_BYTES: usize = 512;
/// How many copies of the texts in a body can exist at once.
const TEXT_COPIES: usize = 3;

/// A refusal, with the cause that a client acts on.
enum Refusal {
    Store(StatusCode, Failure),
    /// The request was refused by the limits that all routes have.
    Server(Problem),
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        match problem.status {
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNSUPPORTED_MEDIA_TYPE => {
                Self::Store(problem.status, Failure::new(Cause::Invalid, problem.detail))
            }
            _ => Self::Server(problem),
        }
    }
}

impl Refusal {
    fn of(failure: Failure, request: &Request) -> Self {
        let status = match failure.cause {
            Cause::Invalid => StatusCode::BAD_REQUEST,
            Cause::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            Cause::StalePosition | Cause::MissingEvents => StatusCode::GONE,
            Cause::Storage if request.append.is_some() => StatusCode::INSUFFICIENT_STORAGE,
            Cause::Corrupt | Cause::Storage => StatusCode::INTERNAL_SERVER_ERROR,
            Cause::Refused => StatusCode::NOT_IMPLEMENTED,
            Cause::Temporary => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::Store(status, failure)
    }
}

pub(crate) async fn exchange<S: Backend>(
    server: &ServerState<S>,
    headers: &HeaderMap,
    body: Body,
) -> Response {
    match try_exchange(server, headers, body).await {
        Ok(response) => response,
        Err(Refusal::Server(problem)) => problem.into_response(),
        Err(Refusal::Store(status, failure)) => {
            Problem::new(status, failure.message).with_kind(wire::refusal::kind_of(failure.cause))
        }
    }
}

async fn try_exchange<S: Backend>(
    server: &ServerState<S>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    let body = server.bodies.read(headers, body).await.map_err(|problem| match problem.status {
        // The body has broken off, so another attempt can succeed.
        StatusCode::BAD_REQUEST => Refusal::Server(problem),
        _ => problem.into(),
    })?;
    check_content_type(headers)?;
    let (request, room) = match body.bytes.len() {
        ..=SHORT_BYTES_MAX => parse(body)?,
        len => Box::pin(server.bodies.parse_long(len, move || parse(body))).await?,
    };

    let Outcome { answer, appended } = server.store.serve(&request, &server.streams.shutdown).await;
    let count = request.append.as_ref().map_or(0, |append| append.events().len() as u64);
    let metrics = &server.streams.metrics;
    match appended {
        Some(Ok(())) => {
            metrics.published.inc_by(count);
            server.shortage.note(None, count);
        }
        Some(Err(error)) => server.shortage.note(Some(error), 0),
        None if answer.as_ref().is_ok_and(|answer| answer.stored.is_some()) => {
            metrics.deduplicated.inc_by(count);
        }
        None => {}
    }

    let answer = answer.map_err(|failure| Refusal::of(failure, &request))?;
    drop(request);
    Ok(respond(answer, room)?)
}

/// A web page of another origin can send other types without the server's consent.
fn check_content_type(headers: &HeaderMap) -> Result<(), Problem> {
    let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = value.split(';').next().unwrap_or_default().trim();
    if media_type.eq_ignore_ascii_case("application/json") {
        return Ok(());
    }
    let detail = "the body must be JSON; send it with `Content-Type: application/json`";
    Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail))
}

/// Parses a body. From then on, the parsed request counts towards the memory of all requests in its place.
fn parse(CountedBody { bytes, mut room }: CountedBody) -> Result<(Arc<Request>, Room), Problem> {
    let request = wire::request::parse(text(&bytes)?).map_err(Problem::bad)?;
    let events = request.append.as_ref().map_or(0, |append| append.events().len());
    let query_parts = request.reads.len() + request.items() + request.values();
    room.resize(TEXT_COPIES * bytes.len() + EVENT_BYTES * events + QUERY_PART_BYTES * query_parts)?;
    Ok((Arc::new(request), room))
}

fn respond(mut answer: Answer, mut room: Room) -> Result<Response, Problem> {
    if let Err(busy) = room.resize(wire::answer::memory_of(&answer)) {
        if answer.stored.is_none() {
            return Err(busy);
        }
        // The client must learn that its events are stored. It reads the rest later.
        answer.pages.clear();
    }

    let body = room.keep(wire::answer::encode(&answer));
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    Ok(response)
}
