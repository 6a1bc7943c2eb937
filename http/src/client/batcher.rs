//! Publishes a sequence of events in batches that are not atomic.
//!
//! A batch gets one attempt. After any failure, its first event is published alone, with the repetitions and
//! errors of [`Client::publish`], and the next batch is half as long. This finds a refused event, the end of a
//! partly stored batch and the limit of a proxy, because the server answers a stored event with its number.

use axum::http::StatusCode;

use super::publish::Confirmed;
use super::route::{Failed, Route};
use super::{Client, ClientError};
use crate::publish::REST_NOT_PUBLISHED;

/// Publishes events in order and each one once. It serves the command line, and is not a part of the stable
/// API.
#[derive(Debug)]
pub struct Batcher {
    client: Client,
    /// The maximum length of the next batch, in bytes.
    bytes_max: usize,
    /// The length up to which `bytes_max` grows. Status 413 lowers it.
    ceiling: usize,
    /// The number of next events that were in a request without an answer. That request can still take effect.
    unanswered: usize,
    /// The number of next events that were in a refused batch, of which the server may have stored the first.
    refused: usize,
    known: u64,
}

impl Batcher {
    /// The maximum length of a batch, in bytes. The server recognises a repetition only while it retains the
    /// events, so a batch has to be much shorter than a small bus.
    pub const BYTES_MAX: usize = 128 << 10;

    /// Creates a batcher that sends its requests with `client`.
    #[must_use]
    pub const fn new(client: Client) -> Self {
        Self {
            client,
            bytes_max: Self::BYTES_MAX,
            ceiling: Self::BYTES_MAX,
            unanswered: 0,
            refused: 0,
            known: 0,
        }
    }

    /// Publishes the first of these CloudEvents, and as many further ones as one request can carry. Returns
    /// their numbers when they are durable. The next call has to start with the remaining events.
    ///
    /// # Errors
    /// Returns the error of the first event. See [`unconfirmed`](Self::unconfirmed) for what may be stored.
    pub async fn publish(&mut self, events: &[impl AsRef<str> + Sync]) -> Result<Vec<u64>, ClientError> {
        let Some(first) = events.first() else { return Ok(Vec::new()) };
        let (count, bytes) = self.measure(events);
        if count > 1
            && let Some(numbers) = self.try_batch(&events[..count], bytes).await
        {
            return Ok(self.confirm(numbers));
        }

        let before = self.begin(1);
        let failed = match self.client.publish_one(first.as_ref()).await {
            Ok(Confirmed { answer: number, known }) => {
                self.count_known(known, before);
                return Ok(self.confirm(vec![number]));
            }
            Err(failed) => failed,
        };

        if !is_unanswered(&failed) {
            self.unanswered = before;
            // The server lacks this event, and stores no event of a batch without the earlier ones.
            if refuses_event(&failed.last) {
                self.refused = 0;
            }
        }
        Err(self.client.publish_error(failed))
    }

    /// Returns the number of events after the published ones that may be stored too. It is also valid after an
    /// error or a cancelled call.
    #[must_use]
    pub fn unconfirmed(&self) -> usize {
        self.unanswered.max(self.refused)
    }

    /// Returns the number of published events that the server already had. It leaves out those that an earlier
    /// attempt of this batcher may have stored.
    #[must_use]
    pub const fn known(&self) -> u64 {
        self.known
    }

    fn count_known(&mut self, known: u64, unanswered: usize) {
        self.known += known.saturating_sub(unanswered.max(self.refused) as u64);
    }

    /// Returns the number of events in the next batch, and its length.
    fn measure(&self, events: &[impl AsRef<str>]) -> (usize, usize) {
        let mut count = 0;
        let mut bytes = 1;
        for event in events.iter().map(AsRef::as_ref) {
            // The server stores white space around a single event, but not around an element of a batch.
            if event.trim_ascii().len() < event.len() || bytes + event.len() >= self.bytes_max {
                break;
            }
            count += 1;
            bytes += event.len() + 1;
        }
        (count, bytes)
    }

    async fn try_batch(&mut self, events: &[impl AsRef<str> + Sync], bytes: usize) -> Option<Vec<u64>> {
        let before = self.begin(events.len());
        let mut route = Route::new(&self.client);
        let failed = match self.client.publish_batch_once(&mut route, events).await {
            Ok(Confirmed { answer: numbers, known }) => {
                self.count_known(known, before);
                return Some(numbers);
            }
            Err(failed) => failed,
        };

        let status = failed.last.status();
        let may_have_stored_rest = matches!(
            &failed.last,
            ClientError::Refused { status: StatusCode::CONFLICT, detail } if !detail.contains(REST_NOT_PUBLISHED)
        );
        if !is_unanswered(&failed) && !may_have_stored_rest {
            self.unanswered = before;
            if refuses_event(&failed.last) || status == Some(StatusCode::TOO_MANY_REQUESTS) {
                self.refused = self.refused.max(events.len());
            }
        }

        self.bytes_max = bytes / 2;
        if status == Some(StatusCode::PAYLOAD_TOO_LARGE) {
            self.ceiling = self.bytes_max;
        }
        if failed.last.is_node_failure() && self.client.can_retry(&failed.last) {
            route.leave(&failed.last);
        }
        None
    }

    /// Notes a request before it is sent, because the caller can cancel it. Returns the former `unanswered`.
    fn begin(&mut self, count: usize) -> usize {
        let before = self.unanswered;
        self.unanswered = before.max(count);
        before
    }

    fn confirm(&mut self, numbers: Vec<u64>) -> Vec<u64> {
        self.unanswered = self.unanswered.saturating_sub(numbers.len());
        self.refused = self.refused.saturating_sub(numbers.len());
        self.bytes_max = (self.bytes_max + self.bytes_max.div_ceil(8)).min(self.ceiling);
        numbers
    }
}

/// Returns whether no answer shows what a request did.
fn is_unanswered(failed: &Failed) -> bool {
    let is_unclear = |status: StatusCode| status.is_server_error() && !matches!(status.as_u16(), 501 | 507);
    failed.is_uncertain
        || failed.has_met_page
        || matches!(failed.last, ClientError::Answer(_))
        || failed.last.status().is_some_and(is_unclear)
}

/// Returns whether an event is invalid, reuses an id, is too long, is not supported or has no space. A stored
/// event gets none of these answers.
fn refuses_event(error: &ClientError) -> bool {
    error.status().is_some_and(|status| matches!(status.as_u16(), 400 | 409 | 413 | 501 | 507))
}
