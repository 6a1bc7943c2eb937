//! Compares events with known ids with their originals, before their publishers get a number.
//!
//! Such an event is never appended, whatever the result. So nodes that do not compare reach the same numbers.

use bytes::Bytes;
use strandline::bus::EventBus;
use strandline::{AppendError, OwnedDraft, Seq};
use strandline_core::cluster::{Token, decode_event};
use strandline_http::BatchError;
use strandline_http::tools::{Repeat, first_different};
use tokio::task::JoinSet;

use super::requests::Requests;

type Outcomes = Vec<(Token, Result<Seq, BatchError>)>;

/// The repeated events and batches that have no answer yet.
#[derive(Default)]
pub(super) struct Repeats {
    /// Each with the number of its first original, which the journal may still lack.
    waiting: Vec<(Token, Seq)>,
    /// At most one task.
    running: JoinSet<Outcomes>,
}

impl Repeats {
    pub(super) fn push(&mut self, token: Token, first: Seq) {
        self.waiting.push((token, first));
    }

    /// Begins to compare those whose originals are durable.
    pub(super) fn begin(&mut self, bus: &EventBus, requests: &mut Requests) {
        if self.waiting.is_empty() || !self.running.is_empty() {
            return;
        }
        let end = bus.events().durable_end();
        let due = self.waiting.extract_if(.., |(_, first)| *first < end);
        let due = Vec::from_iter(
            due.filter_map(|(token, first)| Some((token, first, requests.take_events(token)?))),
        );
        if due.is_empty() {
            return;
        }
        let bus = bus.clone();
        self.running.spawn(async move {
            let mut outcomes = Vec::new();
            for (token, first, events) in due {
                outcomes.push((token, compare(&bus, first, &events).await.map_err(BatchError::from)));
            }
            outcomes
        });
    }

    /// Waits until the comparisons end. Returns `None` if there are none.
    pub(super) async fn next(&mut self) -> Option<Outcomes> {
        self.running.join_next().await?.ok()
    }
}

async fn compare(bus: &EventBus, first: Seq, encoded: &[Bytes]) -> Result<Seq, AppendError> {
    let decoded = encoded.iter().filter_map(|event| decode_event(event).ok());
    let mut events = Vec::from_iter(decoded.map(OwnedDraft::from));
    let repeats = Repeat::of_batch(first, events.len());
    match first_different(bus, &mut events, &repeats).await {
        Ok(None) => Ok(first),
        Ok(Some(Repeat { original, .. })) => Err(AppendError::IdInUse { seq: original }),
        // Another node may be able to read the original.
        Err(problem) => {
            tracing::warn!("{}", problem.detail);
            Err(AppendError::Unconfirmed)
        }
    }
}
