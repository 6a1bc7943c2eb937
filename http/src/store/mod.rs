//! `POST /v1/store`: returns the events after some positions. If there are none, it appends new events.

pub(crate) mod reads;
pub(crate) mod service;

use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use strandline_core::remote::{Expectation, Reply, STORE_HEADER, Statement};
use strandline_core::store::{Cause, EventIds, Failure, Request, StoreAnswer};
use strandline_wire as wire;

use crate::access::{Caller, Role};
use crate::backend::Backend;
use crate::body::{CountedBody, Room, SHORT_BYTES_MAX, check_encoding, text};
use crate::observe::{MeasuredRequest, StoreOutcome};
use crate::page;
use crate::parameters::header;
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

/// The header with the identity of the store.
pub(crate) const IDENTITY: HeaderName = HeaderName::from_static(STORE_HEADER);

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
            Cause::Invalid if failure.is_id_in_use() => StatusCode::CONFLICT,
            Cause::Invalid => StatusCode::BAD_REQUEST,
            Cause::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            Cause::StalePosition | Cause::MissingEvents => StatusCode::GONE,
            Cause::Storage if request.append.is_some() => StatusCode::INSUFFICIENT_STORAGE,
            Cause::Corrupt | Cause::Storage => StatusCode::INTERNAL_SERVER_ERROR,
            Cause::Refused | Cause::Foreign | Cause::Untrusted => StatusCode::NOT_IMPLEMENTED,
            Cause::Temporary => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::Store(status, failure)
    }

    fn into_response(self) -> Response {
        match self {
            Self::Server(problem) => problem.into_response(),
            Self::Store(status, failure) => {
                Problem::new(status, failure.message).with_kind(wire::refusal::kind_of(failure.cause))
            }
        }
    }
}

/// Answers a request, or the refusal of the gate, and measures it.
pub(crate) async fn exchange<S: Backend>(
    server: &ServerState<S>,
    admitted: Result<Caller, Problem>,
    headers: &HeaderMap,
    body: Body,
) -> Response {
    let mut measured = server.streams.metrics.store.begin();
    measured.is_of_page = page::has_sent(headers);
    let response = match admitted {
        Ok(caller) => {
            let exchanged = try_exchange(server, &caller, headers, body, &mut measured).await;
            exchanged.unwrap_or_else(Refusal::into_response)
        }
        Err(refusal) => refusal.into_response(),
    };
    if !response.status().is_success() {
        measured.outcome = StoreOutcome::of_refusal(response.status());
    }
    response
}

async fn try_exchange<S: Backend>(
    server: &ServerState<S>,
    caller: &Caller,
    headers: &HeaderMap,
    body: Body,
    measured: &mut MeasuredRequest<'_>,
) -> Result<Response, Refusal> {
    let body = server.bodies.read(headers, body).await.map_err(|problem| match problem.status {
        // The body has broken off, so another attempt can succeed.
        StatusCode::BAD_REQUEST => Refusal::Server(problem),
        _ => problem.into(),
    })?;
    check_content_type(headers)?;
    check_encoding(headers)?;
    let hides_bookkeeping = hides_bookkeeping(headers)?;
    let (request, room) = match body.bytes.len() {
        ..=SHORT_BYTES_MAX => parse(body, hides_bookkeeping)?,
        len => Box::pin(server.bodies.parse_long(len, move || parse(body, hides_bookkeeping))).await?,
    };

    // A turn delays the decisions of others, and so does a request that ends one.
    let is_read = request.append.is_none() && request.turn.is_none();
    caller.require(if is_read { Role::Read } else { Role::Write })?;
    measured.is_follower = request.wait_ms > 0;

    let expectation = expectation_in(headers)?;
    let outcome = {
        let served = pin!(server.store.serve(&request, expectation.as_ref(), &server.streams.shutdown));
        if request.append.is_some() { served.await } else { caller.reads(served).await? }
    };
    measured.outcome = report(server, &request, &outcome);

    let Reply { answer, statement } = outcome.reply;
    let compared = expectation.zip(statement.as_ref());
    let is_unexpected = compared.is_some_and(|(expected, stated)| !expected.is_met_by(&stated.identity));
    let response = match answer {
        Ok(answer) => {
            drop(request);
            respond(answer, room, headers)?
        }
        // Each restart causes this refusal, so a proxy must not take it for a fault of the server.
        Err(failure) if is_unexpected => {
            Refusal::Store(StatusCode::PRECONDITION_FAILED, failure).into_response()
        }
        Err(failure) => Refusal::of(failure, &request).into_response(),
    };
    Ok(stating(statement, response))
}

/// Updates the metrics and the readiness. Returns the outcome of a request that gets its answer.
fn report<S: Backend>(server: &ServerState<S>, request: &Request, outcome: &Outcome) -> StoreOutcome {
    let Some(append) = &request.append else { return StoreOutcome::Read };
    let count = append.events().len() as u64;
    let metrics = &server.streams.metrics;
    if let Some(wait) = outcome.turn_wait {
        metrics.store.note_turn_wait(wait);
    }

    match (outcome.appended, &outcome.reply.answer) {
        (Some(Ok(())), _) => {
            metrics.published.inc_by(count);
            server.shortage.note(None, count);
            StoreOutcome::Stored
        }
        (Some(Err(error)), _) => {
            server.shortage.note(Some(error), 0);
            StoreOutcome::Failed
        }
        (None, Ok(StoreAnswer { stored: Some(_), .. })) => {
            metrics.deduplicated.inc_by(count);
            StoreOutcome::Repeated
        }
        (None, Ok(_)) => StoreOutcome::Conflict,
        (None, Err(_)) => StoreOutcome::Failed,
    }
}

/// Returns the ids that a backend gives its events. Without a store, they are the sequence numbers.
pub(crate) fn event_ids(backend: &impl Backend) -> EventIds {
    backend.store_reads().map(|store| store.0.served_store().event_ids).unwrap_or_default()
}

/// Adds the identity of the store to the response of another route.
pub(crate) fn with_identity(backend: &impl Backend, response: Response) -> Response {
    let identity = backend.store_reads().and_then(|store| store.0.served_store().identity);
    stating(identity.map(Statement::from), response)
}

fn stating(statement: Option<Statement>, mut response: Response) -> Response {
    if let Some(statement) = statement
        && let Ok(value) = HeaderValue::try_from(statement.to_string())
    {
        response.headers_mut().insert(IDENTITY, value);
    }
    response
}

fn expectation_in(headers: &HeaderMap) -> Result<Option<Expectation>, Problem> {
    let parsed = header(headers, STORE_HEADER)?.map(str::parse).transpose();
    parsed.map_err(|error| Problem::bad(format!("the header `Strandline-Store` is not valid: {error}")))
}

pub(crate) fn hides_bookkeeping(headers: &HeaderMap) -> Result<bool, Problem> {
    match header(headers, Request::HIDE_HEADER)? {
        None => Ok(false),
        Some(Request::HIDE_BOOKKEEPING) => Ok(true),
        Some(_) => Err(Problem::bad(
            "the header `Strandline-Hide` is not valid; send `bookkeeping`, or leave it out",
        )),
    }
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
fn parse(
    CountedBody { bytes, mut room }: CountedBody,
    hides_bookkeeping: bool,
) -> Result<(Arc<Request>, Room), Problem> {
    let request = wire::request::parse(text(&bytes)?).map_err(Problem::bad)?;
    let request = if hides_bookkeeping { request.hiding_bookkeeping() } else { request };
    let events = request.append.as_ref().map_or(0, |append| append.events().len());
    let query_parts = request.reads.len() + request.items() + request.values();
    room.resize(TEXT_COPIES * bytes.len() + EVENT_BYTES * events + QUERY_PART_BYTES * query_parts)?;
    Ok((Arc::new(request), room))
}

fn respond(mut answer: StoreAnswer, mut room: Room, headers: &HeaderMap) -> Result<Response, Problem> {
    if let Err(busy) = room.resize(wire::answer::memory_of(&answer)) {
        if answer.stored.is_none() {
            return Err(busy);
        }
        // The client must learn that its events are stored. It reads the rest later.
        answer.pages.clear();
    }

    // No cache reuses the answer to a `POST`, so the answer needs no `Vary`.
    let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let frames = if accepted.any(wire::frames::is_accepted) { wire::frames::encode(&answer) } else { None };
    let (body, media_type) = match frames {
        Some(body) => (body, const { HeaderValue::from_static(wire::frames::MEDIA_TYPE) }),
        None => (wire::answer::encode(&answer), const { HeaderValue::from_static("application/json") }),
    };
    let mut response = Response::new(room.keep(body).into());
    response.headers_mut().insert(CONTENT_TYPE, media_type);
    Ok(response)
}
