//! Publishes events: `POST /v1/events`.

mod atomic;
mod dedup;
mod older;
pub(crate) mod parse;
mod progress;
mod repeats;
mod retained;
mod validate;

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::Response;
use serde::Serialize;
use strandline::{AppendError, DraftError, OwnedDraft, Seq};

use crate::access::{Caller, Role};
use crate::backend::{Backend, blocking};
use crate::body::{CountedBody, Room, SHORT_BYTES_MAX};
use crate::fetch::unreadable;
use crate::history;
use crate::problem::Problem;
use crate::server::ServerState;
use crate::store::reads::StoreHandle;
pub use atomic::BatchError;
use atomic::{Atomic, StoredBatch};
use dedup::Attempt;
pub(crate) use dedup::Published;
pub use dedup::event_identity;
pub use older::OlderIds;
use older::Sought;
use parse::Publication;
use progress::Progress;
pub use repeats::{Repeat, first_different};

/// The memory of an event apart from its texts, in bytes: its draft, identity, receipt, pending entry and number.
const EVENT_BYTES: usize = 512;
/// The most memory that a condition takes for each byte of the query.
const CONDITION_FACTOR: usize = 16;

/// A parsed request. It is kept in a box, because each future that takes it would otherwise have a copy.
struct Request<S: Backend> {
    server: Arc<ServerState<S>>,
    events: Vec<OwnedDraft>,
    atomic: Option<Atomic>,
    /// The refusal of a condition from another history.
    foreign: Option<Problem>,
    sought: Sought,
    progress: Progress<S>,
    is_batch: bool,
    /// Whether its steps run on another thread, because they would delay other requests.
    is_long: bool,
    room: Room,
}

/// The header with the number of events that the server already had. It is absent if there was none.
pub(crate) const KNOWN: &str = "strandline-known";

/// A part of the refusal of a batch. A node that has met the other event only in the log cannot promise that.
pub(crate) const REST_NOT_PUBLISHED: &str = "; no later event was published";

/// The sequence numbers of the published events: `sequence` for a single event, or `sequences` for a batch.
/// They have the order of the events in the batch.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum PublishedDocument<'a> {
    Sequence(u64),
    Sequences(&'a [u64]),
}

/// The parts of a request's head that a publish needs.
pub(crate) struct RequestHead {
    pub(crate) headers: HeaderMap,
    pub(crate) uri: Uri,
    pub(crate) caller: Caller,
}

pub(crate) async fn publish<S: Backend>(
    server: &Arc<ServerState<S>>,
    head: Box<RequestHead>,
    body: Body,
) -> Result<Response, Problem> {
    let request = {
        let body = server.bodies.read(&head.headers, body).await?;
        // The body may have outlasted the token.
        head.caller.require(Role::Write)?;
        let len = body.bytes.len();
        let owner = Arc::clone(server);
        let parse = move || Request::parse(owner, &head, body);
        if len > SHORT_BYTES_MAX { Box::pin(server.bodies.parse_long(len, parse)).await? } else { parse()? }
    };
    if request.atomic.is_some() {
        Box::pin(request.publish_atomic()).await
    } else {
        request.publish_each().await
    }
}

impl<S: Backend> Request<S> {
    /// Parses a body. From then on, its events count towards the memory of all requests in its place.
    fn parse(
        server: Arc<ServerState<S>>,
        RequestHead { headers, uri, .. }: &RequestHead,
        CountedBody { bytes, mut room }: CountedBody,
    ) -> Result<Box<Self>, Problem> {
        let Publication { events, is_batch, atomic } = parse::parse(headers, uri.query(), &bytes)?;
        let mut foreign = None;
        if let Some(atomic) = &atomic
            && atomic.after().is_some()
        {
            let followed = history::followed(headers, None, parse::KNOWN)?;
            foreign = atomic.foreign(&server.backend, followed);
        }

        let sought = Sought::new(&events);
        let progress = Progress::new(&server.published);
        let mut events: Vec<_> = events.into_iter().map(|event| event.draft).collect();
        events.shrink_to_fit();

        let memory = events.iter().map(OwnedDraft::as_draft).map(|event| {
            // A condition can have a copy of the source, and the tags have grown by doubling.
            EVENT_BYTES
                + event.payload.len()
                + event.event_type.len()
                + 2 * (event.source.len() + event.tags.as_stored().len())
        });
        room.resize(memory.sum::<usize>() + CONDITION_FACTOR * uri.query().map_or(0, str::len))?;

        let is_long = bytes.len() > SHORT_BYTES_MAX;
        Ok(Box::new(Self { server, events, atomic, foreign, sought, progress, is_batch, is_long, room }))
    }

    /// Runs a step, on another thread if the body is long.
    async fn run<T: Send + 'static>(mut self: Box<Self>, step: fn(&mut Self) -> T) -> (T, Box<Self>) {
        let is_long = self.is_long;
        let run = move || {
            let result = step(&mut self);
            (result, self)
        };
        if is_long { blocking(run).await } else { run() }
    }

    /// Frees the events, once the bus has them.
    fn drop_events(&mut self) {
        self.events = Vec::new();
        self.atomic = None;
        self.room.shrink_to(self.sought.identities.len() * EVENT_BYTES);
    }

    /// Answers with the numbers of the events, of which some are new.
    fn answer(self, sequences: &[u64], are_new: u64) -> Response {
        let json = |document| serde_json::to_vec(&document).unwrap_or_default();
        let mut response = Response::new(match sequences {
            [only] if !self.is_batch => Body::from(json(PublishedDocument::Sequence(*only))),
            all => self.room.keep(json(PublishedDocument::Sequences(all))).into(),
        });
        *response.status_mut() = if are_new > 0 { StatusCode::CREATED } else { StatusCode::OK };
        response.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
        let known = sequences.len() as u64 - are_new;
        if known > 0 {
            response.headers_mut().insert(KNOWN, known.into());
        }
        response
    }

    /// Refuses the request unless these events are duplicates.
    async fn compare(&mut self, repeats: &[Repeat]) -> Result<(), Problem> {
        let different = first_different(&self.server.backend, &mut self.events, repeats).await?;
        let Some(Repeat { index, original }) = different else {
            self.sought.note_duplicates(repeats);
            return Ok(());
        };
        let error = AppendError::IdInUse { seq: original };
        if !self.is_batch {
            return Err(error.into());
        }
        let detail = format!("event {index} of the batch, counted from 0: {error}{REST_NOT_PUBLISHED}");
        Err(Problem::new(StatusCode::CONFLICT, detail))
    }

    /// Answers an atomic batch whose ids the events with these numbers have.
    async fn answer_repeated(mut self: Box<Self>, numbers: Range<Seq>) -> Result<Response, Problem> {
        let sequences = Vec::from_iter(numbers.start.get()..numbers.end.get());
        self.compare(&Repeat::of_batch(numbers.start, sequences.len())).await?;
        self.server.count(None, 0, sequences.len() as u64);
        Ok(self.answer(&sequences, 0))
    }

    /// Publishes one event after the other.
    async fn publish_each(mut self: Box<Self>) -> Result<Response, Problem> {
        let total = self.events.len();
        // New events pass without a wait, and so without the search for repeats.
        let mut may_repeat = false;
        let looked_up = loop {
            if let Err(error) = self.server.published.look_up(&self.server.backend, &mut self.sought).await {
                break Err(unreadable(error));
            }
            if may_repeat {
                let from = self.progress.receipts.len();
                let repeats = self.server.published.uncompared(&self.server.backend, &self.sought, from);
                if let Err(problem) = Box::pin(self.compare(&repeats)).await {
                    break Err(problem);
                }
            }
            let step = |Self { server, events, sought, progress, .. }: &mut Self| {
                server.published.publish(&server.backend, events, sought, progress)
            };
            let blocked;
            (blocked, self) = self.run(step).await;
            let Some(other) = blocked else { break Ok(()) };
            self.progress.wait_for(other).await;
            may_repeat = true;
        };

        let accepted = self.progress.receipts.len();
        self.drop_events();
        // Waiting for a ticket starts its commit. Let the requests that have already arrived join it first.
        tokio::task::yield_now().await;
        let outcomes = self.progress.outcomes().await;
        let mut sequences = Vec::with_capacity(accepted);
        let mut are_new = 0;
        let mut failed = None;
        for outcome in outcomes {
            match outcome {
                Ok((seq, is_new)) => {
                    sequences.push(seq.get());
                    are_new += u64::from(is_new);
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }

        // An accepted event can be lost before it is durable. The bus then refuses the later events of the
        // request, so report the error of the lost event first.
        let failed = failed.or(self.progress.refused);
        let server = &self.server;
        server.count(failed, are_new, sequences.len() as u64);
        if let Some(error) = failed {
            let problem = partial_failure(error, &sequences, accepted, total);
            return Err(server.with_cause(error, problem));
        }
        if let Err(mut problem) = looked_up {
            if accepted > 0 {
                problem.detail +=
                    &format!("; the first {accepted} events of the batch are durable: {sequences:?}");
            }
            return Err(problem);
        }
        Ok(self.answer(&sequences, are_new))
    }

    /// Does the long part of checking the condition before the bus gets the batch. Here, that search ends with its request,
    /// and the later events of other publishers do not wait for it.
    async fn search_sealed(&mut self) {
        let condition = self.atomic.as_mut().and_then(|atomic| atomic.condition.as_mut());
        if let Some(condition) = condition
            && let Some(StoreHandle(reads)) = self.server.backend.store_reads()
            && let Some(searched) = reads.search_sealed(condition).await
        {
            *condition = searched;
        }
    }

    /// Publishes all events or none.
    async fn publish_atomic(mut self: Box<Self>) -> Result<Response, Problem> {
        let server = Arc::clone(&self.server);
        if let Some(foreign) = self.foreign.take() {
            // A stored batch is answered as such, or its client would decide again and store it twice.
            let stored = server.published.stored(&server.backend, &mut self.sought).await;
            let Some(numbers) = stored.map_err(unreadable)? else { return Err(foreign) };
            return self.answer_repeated(numbers).await;
        }

        self.search_sealed().await;
        let after = self.atomic.as_ref().and_then(Atomic::after);
        let outcome = loop {
            server.published.look_up(&server.backend, &mut self.sought).await.map_err(unreadable)?;
            let step = |Self { server, events, atomic, sought, .. }: &mut Self| {
                let condition = atomic.as_ref().and_then(|atomic| atomic.condition.as_ref());
                server.published.publish_atomic(&server.backend, events, sought, condition)
            };
            let attempt;
            (attempt, self) = self.run(step).await;
            match attempt {
                Attempt::Done(outcome) => break outcome,
                Attempt::Blocked(other) => other.await,
                Attempt::Submitted(decided) => {
                    self.drop_events();
                    // The task ends early only when the runtime shuts down.
                    break decided.await.unwrap_or(Err(AppendError::Closed.into()));
                }
            }
        };

        if let Err(BatchError::Append(error)) = outcome {
            server.count(Some(error), 0, 0);
        }
        Ok(match outcome.map_err(|error| error.proven(after, server.backend.first())) {
            Ok(StoredBatch { numbers, is_new: false }) => self.answer_repeated(numbers).await?,
            Ok(StoredBatch { numbers, is_new: true }) => {
                let count = numbers.start.until(numbers.end);
                server.count(None, count, count);
                self.answer(&Vec::from_iter(numbers.start.get()..numbers.end.get()), count)
            }
            Err(error) => atomic::refusal(error, |error| server.with_cause(error, error.into())),
        })
    }
}

/// Describes a batch that was published only in part. `accepted` is the number of accepted events. It is
/// therefore also the position of the first refused event, counted from 0.
fn partial_failure(error: AppendError, sequences: &[u64], accepted: usize, total: usize) -> Problem {
    let problem = Problem::from(error);
    if total == 1 {
        return problem;
    }
    let (what, next) = match error {
        // These refusals concern the server.
        AppendError::Draft(DraftError::DefaultLimit | DraftError::Backup) => {
            (String::new(), "Send the batch again".to_string())
        }
        AppendError::Draft(_) => (
            format!("event {accepted} of the batch, counted from 0, can never be published: "),
            format!("Remove event {accepted} and send the batch again"),
        ),
        AppendError::IdInUse { .. } => (String::new(), "Then send the batch again".to_string()),
        _ => (String::new(), "Send the batch again".to_string()),
    };
    let detail = format!(
        "{what}{}; {} of {total} events of the batch are durable: {sequences:?}. {next}; durable events are not published twice",
        problem.detail,
        sequences.len()
    );
    Problem::new(problem.status, detail)
}

impl<S: Backend> ServerState<S> {
    /// Notes the outcome of a request. `durable` counts its stored events, and `are_new` the new ones among them.
    fn count(&self, failed: Option<AppendError>, are_new: u64, durable: u64) {
        self.shortage.note(failed, are_new);
        self.streams.metrics.published.inc_by(are_new);
        self.streams.metrics.deduplicated.inc_by(durable - are_new);
    }

    /// Adds the trouble of the node to the problem of an unconfirmed event.
    fn with_cause(&self, error: AppendError, mut problem: Problem) -> Problem {
        let health = self.backend.health();
        if error == AppendError::Unconfirmed
            && let Some(why) = health.as_ref().and_then(|health| health.trouble())
        {
            problem.detail = format!("{}. Cause: {why}", problem.detail);
        }
        problem
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_batch_names_the_event_that_can_never_be_published() {
        // The parser checks only the general maximum payload length. The maximum of a small bus is lower, so
        // the bus can still refuse an event.
        let too_long = AppendError::Draft(DraftError::PayloadTooLong { len: 500_000, max: 400_000 });
        let Problem { status, detail } = partial_failure(too_long, &[7], 1, 3);
        assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(
            detail.starts_with("event 1 of the batch, counted from 0, can never be published: the payload")
        );
        assert!(detail.contains("1 of 3 events of the batch are durable: [7]. Remove event 1"), "{detail}");
        assert!(partial_failure(AppendError::NoSpace, &[7], 1, 3).detail.contains(". Send the batch again"));
    }

    #[test]
    fn a_refusal_that_concerns_the_server_blames_no_event() {
        let Problem { status, detail } = partial_failure(DraftError::DefaultLimit.into(), &[7], 1, 3);
        assert_eq!(status, StatusCode::NOT_IMPLEMENTED);
        let progress = "1 of 3 events of the batch are durable: [7]";
        let advice = "Send the batch again; durable events are not published twice";
        assert_eq!(detail, format!("{}; {progress}. {advice}", AppendError::from(DraftError::DefaultLimit)));
    }
}
