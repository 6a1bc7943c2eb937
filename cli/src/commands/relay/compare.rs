//! Checks that a stream has got the events of a journal.

use strandline::ReadStep;
use strandline::tools::read_membership;
use strandline_cluster::nats::RelayedEvent;
use strandline_core::Seq;
use strandline_core::cluster::relay::Comparison;
use strandline_core::storage::History;

use super::copy::{Copier, ERASED, HISTORY, TAGS};
use crate::outcome::{Failure, problem};
use crate::output::records::Printable;

impl Copier<'_> {
    /// Returns the first number at which the stream has another event than the journal. Fails if an event
    /// that may differ was removed from either of them, because continuing could skip the event that has its
    /// number now.
    pub(super) fn first_difference<F: Printable>(&self, history: &History) -> Result<Option<Seq>, Failure> {
        let relay = &self.relay;
        let next = relay.next();
        let last = next.previous();
        if next <= relay.origin() {
            return Ok(None);
        }

        let message = self.runtime.block_on(relay.event(last))?;
        let history_of_last = message.and_then(|message| message.headers.get(HISTORY)?.as_str().parse().ok());
        let names = [history_of_last, relay.history()];
        let node = read_membership(self.source.disk()).ok().flatten();
        let left_at = node.map(|node| node.left_at.unwrap_or(next));
        let Comparison { from, doubted, is_foreign } =
            Comparison::plan(history, relay.origin()..next, names, left_at);

        let mut reader = self.source.read::<F>(Some(from), None)?;
        let mut removed = doubted.until(next);
        while reader.next_seq() < next {
            let batch = match reader.next_batch() {
                ReadStep::Records(batch) => batch,
                ReadStep::Trimmed { .. } => continue,
                _ => break,
            };
            for record in batch.records().take_while(|record| F::seq(*record) < next) {
                let Some(copy) = self.runtime.block_on(relay.event(F::seq(record)))? else { continue };
                if !is_copy_of(&copy, &self.message::<F>(record)?, F::payload(record)) {
                    return Ok(Some(copy.number));
                }
                if copy.number >= doubted {
                    removed -= 1;
                }
            }
        }
        if removed == 0 {
            return Ok(None);
        }

        let why = if is_foreign {
            "the stream has followed another journal or another copy of this one".to_owned()
        } else {
            format!("a restore or a salvage has reused the numbers from {doubted} on")
        };
        let otherwise = history.current().map(|current| {
            format!(", or if you are sure that this stream has this journal's events, give the stream the metadata strandline.history={current}")
        });
        Err(problem!(
            "{}: {why}, and {removed} messages or events up to {last} are removed and cannot be compared; copy to a new stream{}",
            self.source.name(),
            otherwise.unwrap_or_default()
        ))
    }
}

/// Ignores the time, because an event that is published again after a restore gets a new one. A program can copy
/// events without their type and source.
fn is_copy_of(copy: &RelayedEvent, event: &RelayedEvent, stored: &[u8]) -> bool {
    let is_equal = |name| copy.headers.get(name).is_none_or(|value| event.headers.get(name) == Some(value));
    // The stream keeps a payload that the journal has erased since.
    let is_erased = event.headers.get(ERASED).is_some();
    // 0.3.0 added no tags to the payload of a CloudEvent.
    (is_erased || copy.payload == event.payload || copy.payload == stored)
        && copy.headers.get(TAGS) == event.headers.get(TAGS)
        && is_equal("ce-type")
        && is_equal("ce-source")
}
