//! Publishes events: `POST /v1/events`.

mod dedup;
pub(crate) mod parse;
pub(crate) mod validate;

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use strandline::AppendError;

use crate::backend::{Backend, blocking};
use crate::body::ReceivedBody;
use crate::problem::Problem;
use crate::server::{ServerState, SharedState};
pub(crate) use dedup::Published;
use dedup::Receipt;
pub use dedup::event_identity;
use parse::ParsedBody;

/// The maximum length of a body that is parsed on the thread that received it, in bytes. Longer bodies are
/// parsed on another thread, because they would delay other requests.
const PARSED_INLINE_BYTES_MAX: usize = 64 << 10;

/// The result of publishing the events of a request, before they are durable.
struct Submission {
    receipts: Vec<Receipt>,
    /// The error of the first event that was not accepted.
    refused: Option<AppendError>,
    /// The number of events in the request.
    total: usize,
    is_batch: bool,
}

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
    let (is_long, publisher) = (body.bytes.len() > PARSED_INLINE_BYTES_MAX, Arc::clone(&shared));
    let submit = move || publisher.submit(&headers, uri.query(), &body);
    let submission = if is_long { blocking(submit).await } else { submit() };
    let Submission { receipts, refused, total, is_batch } = submission?;
    let accepted = receipts.len();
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
    shared.shortage.note(failed, are_new);
    let metrics = &shared.streams.metrics;
    metrics.published.inc_by(are_new);
    metrics.deduplicated.inc_by(sequences.len() as u64 - are_new);
    if let Some(error) = failed {
        let mut problem = partial_failure(error, &sequences, accepted, total);
        let health = shared.backend.health().filter(|_| error == AppendError::Unconfirmed);
        if let Some(why) = health.as_ref().and_then(|health| health.trouble()) {
            problem.detail = format!("{}. Cause: {why}", problem.detail);
        }
        return Err(problem);
    }
    let status = if are_new > 0 { StatusCode::CREATED } else { StatusCode::OK };
    let document = match sequences.first() {
        Some(first) if !is_batch => PublishedDocument { sequence: Some(*first), sequences: None },
        _ => PublishedDocument { sequence: None, sequences: Some(sequences) },
    };
    Ok((status, Json(document)).into_response())
}

/// Describes a batch that was published only in part. `accepted` is the number of accepted events. It is
/// therefore also the position of the first refused event, counted from 0.
fn partial_failure(error: AppendError, sequences: &[u64], accepted: usize, total: usize) -> Problem {
    let problem = Problem::from(error);
    if total == 1 {
        return problem;
    }
    let (what, next) = match error {
        AppendError::Draft(_) => (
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
    /// Parses a body and publishes its events.
    fn submit(
        &self,
        headers: &HeaderMap,
        query: Option<&str>,
        body: &ReceivedBody,
    ) -> Result<Submission, Problem> {
        let (events, is_batch) = match parse::parse(headers, query, &body.bytes)? {
            ParsedBody::One(event) => (vec![event], false),
            ParsedBody::Batch(events) => (events, true),
        };
        let (receipts, refused) = self.published.publish(&self.backend, &events);
        Ok(Submission { receipts, refused, total: events.len(), is_batch })
    }
}

#[cfg(test)]
mod tests {
    use strandline_core::DraftError;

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
}
