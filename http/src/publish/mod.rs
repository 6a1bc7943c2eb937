//! Publishes events: `POST /v1/events`.

mod atomic;
mod dedup;
mod older;
pub(crate) mod parse;
pub(crate) mod validate;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use strandline::{AppendError, DraftError, OwnedDraft};

use crate::backend::{Backend, blocking};
use crate::body::ReceivedBody;
use crate::fetch::unreadable;
use crate::history;
use crate::problem::Problem;
use crate::server::{ServerState, SharedState};
use atomic::Atomic;
pub use atomic::BatchError;
pub(crate) use dedup::Published;
pub use dedup::event_identity;
use dedup::{Attempt, Progress};
pub use older::OlderIds;
use older::Sought;
use parse::Publication;

/// The maximum length of a body that is parsed on the thread that received it, in bytes. Longer bodies are
/// parsed on another thread, because they would delay other requests.
const PARSED_INLINE_BYTES_MAX: usize = 64 << 10;

/// A request until the bus has its events.
struct Request<S: Backend> {
    server: Arc<ServerState<S>>,
    events: Vec<OwnedDraft>,
    atomic: Option<Atomic>,
    sought: Sought,
    progress: Progress<S>,
    /// Counts towards the limit of all bodies while the request waits for another request.
    body: ReceivedBody,
}

/// The header with the number of events that the server already had. It is absent if there was none.
pub(crate) const KNOWN: &str = "strandline-known";

/// The sequence numbers of the published events: `sequence` for a single event, or `sequences` for a batch.
/// They have the order of the events in the batch.
#[derive(Serialize)]
struct PublishedDocument {
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequences: Option<Vec<u64>>,
}

pub(crate) async fn publish<S: Backend>(
    State(shared): SharedState<S>,
    headers: HeaderMap,
    uri: Uri,
    body: Body,
) -> Result<Response, Problem> {
    let body = shared.bodies.read(&headers, body).await?;
    let (is_long, server) = (body.bytes.len() > PARSED_INLINE_BYTES_MAX, Arc::clone(&shared));
    let parse = move || {
        let Publication { events, is_batch, atomic } = parse::parse(&headers, uri.query(), &body.bytes)?;
        let mut foreign = None;
        if let Some(atomic) = atomic.as_ref().filter(|atomic| atomic.after().is_some()) {
            foreign = atomic.foreign(&server.backend, history::followed(&headers, None, parse::KNOWN)?);
        }
        let sought = Sought::new(&events);
        let events = events.into_iter().map(|event| event.draft).collect();
        let request = Request { server, events, atomic, sought, progress: Progress::new(), body };
        Ok::<_, Problem>((request, is_batch, foreign))
    };
    let (mut request, is_batch, foreign) = if is_long { blocking(parse).await } else { parse() }?;
    let (sequences, are_new) = match (&request.atomic, foreign) {
        // A stored batch is answered as such, or its client would decide again and store it twice.
        (_, Some(foreign)) => {
            let stored = shared.published.stored(&shared.backend, &mut request.sought).await;
            let stored = stored.map_err(unreadable)?.ok_or(foreign)?;
            ((stored.start.get()..stored.end.get()).collect(), 0)
        }
        (None, None) => request.publish_each().await?,
        (Some(_), None) => match request.publish_atomic().await? {
            Ok(published) => published,
            Err(error) => return Ok(atomic::refusal(error, |error| shared.with_cause(error, error.into()))),
        },
    };
    let status = if are_new > 0 { StatusCode::CREATED } else { StatusCode::OK };
    let known =
        Some(sequences.len() as u64 - are_new).filter(|known| *known > 0).map(|known| [(KNOWN, known)]);
    let document = match sequences.first() {
        Some(first) if !is_batch => PublishedDocument { sequence: Some(*first), sequences: None },
        _ => PublishedDocument { sequence: None, sequences: Some(sequences) },
    };
    Ok((status, known, Json(document)).into_response())
}

impl<S: Backend> Request<S> {
    /// Runs a step, on another thread if the body is long.
    async fn run<T: Send + 'static>(mut self, step: fn(&mut Self) -> T) -> (T, Self) {
        let is_long = self.body.bytes.len() > PARSED_INLINE_BYTES_MAX;
        let run = move || (step(&mut self), self);
        if is_long { blocking(run).await } else { run() }
    }

    /// Publishes one event after the other. Returns their numbers, and how many are new.
    async fn publish_each(mut self) -> Result<(Vec<u64>, u64), Problem> {
        let looked_up = loop {
            if let Err(error) = self.server.published.look_up(&mut self.sought).await {
                break Err(unreadable(error));
            }
            let blocked;
            (blocked, self) = self
                .run(|Self { server, events, sought, progress, .. }| {
                    server.published.publish(&server.backend, (events, sought), progress)
                })
                .await;
            let Some(other) = blocked else { break Ok(()) };
            other.await;
        };
        let Self {
            server, events, progress: Progress { receipts, refused, owned: _owned, .. }, body, ..
        } = self;
        let (accepted, total) = (receipts.len(), events.len());
        drop((events, body));
        let mut sequences = Vec::with_capacity(accepted);
        let (mut are_new, mut failed) = (0, None);
        for receipt in receipts {
            match receipt.wait().await {
                Ok((seq, is_new)) => {
                    sequences.push(seq.get());
                    are_new += u64::from(is_new);
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        // An accepted event can be lost before it is durable. The bus then refuses the later events of the
        // request, so report the error of the lost event first.
        let failed = failed.or(refused);
        server.count(failed, are_new, sequences.len() as u64);
        match failed {
            Some(error) => Err(server.with_cause(error, partial_failure(error, &sequences, accepted, total))),
            None => looked_up.map(|()| (sequences, are_new)),
        }
    }

    /// Publishes all events or none. Returns their numbers, and how many are new.
    async fn publish_atomic(mut self) -> Result<Result<(Vec<u64>, u64), BatchError>, Problem> {
        let server = Arc::clone(&self.server);
        let after = self.atomic.as_ref().and_then(Atomic::after);
        let outcome = loop {
            server.published.look_up(&mut self.sought).await.map_err(unreadable)?;
            let attempt;
            (attempt, self) = self
                .run(|Self { server, events, atomic, sought, .. }| {
                    let condition = atomic.as_ref().and_then(|atomic| atomic.condition.as_ref());
                    server.published.publish_atomic(&server.backend, (events, sought), condition)
                })
                .await;
            match attempt {
                Attempt::Done(outcome) => break outcome,
                Attempt::Blocked(other) => other.await,
                Attempt::Submitted(decided) => {
                    drop(self);
                    // The task ends early only when the runtime shuts down.
                    break decided.await.unwrap_or(Err(AppendError::Closed.into()));
                }
            }
        };
        if let Err(BatchError::Append(error)) = outcome {
            server.count(Some(error), 0, 0);
        }
        Ok(outcome.map_err(|error| error.proven(after, server.backend.first())).map(|(numbers, is_new)| {
            let count = numbers.start.until(numbers.end);
            let are_new = if is_new { count } else { 0 };
            server.count(None, are_new, count);
            ((numbers.start.get()..numbers.end.get()).collect(), are_new)
        }))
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
        // A cluster refuses tags only after it has accepted the event, and only until it is upgraded.
        AppendError::Draft(error) if error != DraftError::TagsUnsupported => (
            format!("event {accepted} of the batch, counted from 0, can never be published: "),
            format!("Remove event {accepted} and send the batch again"),
        ),
        _ => (String::new(), "Send the batch again".to_string()),
    };
    let detail = format!(
        "{what}{}; {} of {total} events of the batch are durable: {sequences:?}. {next}; durable events are not published twice",
        problem.detail,
        sequences.len()
    );
    Problem { detail, ..problem }
}

impl<S: Backend> ServerState<S> {
    /// Notes the outcome of a request, of whose `durable` events some are new.
    fn count(&self, failed: Option<AppendError>, are_new: u64, durable: u64) {
        self.shortage.note(failed, are_new);
        self.streams.metrics.published.inc_by(are_new);
        self.streams.metrics.deduplicated.inc_by(durable - are_new);
    }

    /// Adds the trouble of the node to the problem of an unconfirmed event.
    fn with_cause(&self, error: AppendError, mut problem: Problem) -> Problem {
        let health = self.backend.health().filter(|_| error == AppendError::Unconfirmed);
        if let Some(why) = health.as_ref().and_then(|health| health.trouble()) {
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
    fn tags_that_a_cluster_refuses_after_it_accepted_all_events_blame_no_position() {
        let Problem { status, detail } = partial_failure(DraftError::TagsUnsupported.into(), &[7], 3, 3);
        assert_eq!(status, StatusCode::NOT_IMPLEMENTED);
        assert_eq!(
            detail,
            "the event has tags, which this bus cannot store yet; upgrade all its parts, or remove the tags; 1 of 3 events of the batch are durable: [7]. Send the batch again; durable events are not published twice"
        );
    }
}
