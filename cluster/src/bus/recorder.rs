//! The thread that records the events of the log on this node.

use std::collections::HashMap;
use std::sync::Arc;

use strandline::bus::{EventBus, EventBusError};
use strandline::tools::NodeGuard;
use strandline::{AppendError, DraftError, EventFraming, Seq, timestamp};
use strandline_core::cluster::{
    ChangeRefused, EventBlock, GroupStep, ReadBlock, Token, batches, compare, decode_event,
};
use tokio::sync::{mpsc, watch};

use super::own::LocalBus;
use super::requests::{Change, ChangeRequest, Confirmation};
use crate::error::ClusterOpenError;
use crate::vitals::{RecordFailure, Vitals};

/// A group of records, with the clients of this node that wait for it.
pub(super) struct Work {
    pub(super) steps: Vec<GroupStep>,
    pub(super) clients: Clients,
}

/// The clients that wait for the changes in a group.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) changes: HashMap<Token, ChangeRequest>,
    /// The clients that wait until the node has all records before a barrier.
    pub(super) readers: HashMap<Token, Vec<Confirmation>>,
}

/// Applies the records of the log to the bus of this node.
pub(super) struct Recorder {
    pub(super) bus: EventBus,
    /// The end of the recorded events.
    pub(super) recorded: watch::Sender<Seq>,
    /// Signals each applied group.
    pub(super) applied: mpsc::UnboundedSender<()>,
    pub(super) vitals: Arc<Vitals>,
    /// This thread can outlive the last handle.
    pub(super) _guard: Arc<NodeGuard<EventFraming>>,
}

impl From<AppendError> for RecordFailure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::NoSpace
            | AppendError::TooManyFiles
            | AppendError::Full { .. }
            | AppendError::NotNext { .. } => Self::Full(error.to_string()),
            AppendError::Draft(
                DraftError::PayloadTooLong { len, max } | DraftError::BatchTooLong { len, max },
            ) => Self::Stopped(format!(
                "the cluster has an event or a batch of {len} bytes, but the limits of this node allow {max}; start it with `--max-size none`, or higher limits in its settings"
            )),
            error => Self::Stopped(error.to_string()),
        }
    }
}

impl Drop for Recorder {
    /// Stops the node if this thread ends, even by a panic.
    fn drop(&mut self) {
        self.vitals.stop("the thread that records its events has ended");
        self.bus.with_core(|core, _| core.detach());
    }
}

impl Recorder {
    /// Records events until the channel is closed or the node stops.
    pub(super) fn run(self, mut work: mpsc::UnboundedReceiver<Work>) {
        while let Some(work) = work.blocking_recv() {
            if let Err(why) = self.apply(work) {
                self.vitals.fail(&why);
            }
            if self.vitals.stopped().is_some() {
                return;
            }
            self.recorded.send_replace(self.bus.events().durable_end());
            // If the task has ended, the channel of the work is closed too.
            let _ = self.applied.send(());
        }
    }

    pub(super) fn apply(&self, Work { steps, mut clients }: Work) -> Result<(), String> {
        steps.iter().try_for_each(|step| match step {
            GroupStep::Changes(records) => self.apply_changes(records, &mut clients),
            GroupStep::Events(block) => self.vitals.with_space(|| self.record(block)),
        })
    }

    fn apply_changes(&self, records: &[ReadBlock], clients: &mut Clients) -> Result<(), String> {
        let mut must_record = false;
        let mut results = Vec::new();
        for read in records {
            let applied = self.bus.with_core(|core, events| read.apply(core, timestamp(), events));
            let applied = applied.map_err(|error| {
                format!("a change in the log is invalid: {error}; use the newest version on all nodes")
            })?;
            must_record |= applied.must_record;
            results.extend(read.tokens.iter().zip(applied.results));
        }

        // All earlier events are durable, so the readers need no write of these records.
        for reader in results.iter().filter_map(|(token, _)| clients.readers.remove(token)).flatten() {
            let _ = reader.send(());
        }

        if must_record {
            self.vitals.with_space(|| {
                self.bus.record_changes().map_err(|error| match error {
                    EventBusError::NoSpace => AppendError::NoSpace.into(),
                    error => RecordFailure::Stopped(error.to_string()),
                })
            })?;
        }

        for (token, result) in results {
            let Some(ChangeRequest { change, answer }) = clients.changes.remove(token) else { continue };
            let outcome = match (change, result) {
                (Change::Connect(request), Ok(())) => self.bus.subscribe(request).map(Some),
                (_, Ok(())) => Ok(None),
                (_, Err(ChangeRefused::UnknownName(name))) => Err(EventBusError::UnknownName { name }),
                (_, Err(ChangeRefused::Subscribe(error))) => Err(error.into()),
                (_, Err(ChangeRefused::Acknowledge(error))) => Err(error.into()),
            };
            // The client may be gone. Then its connection ends at once.
            let _ = answer.send(outcome);
        }
        Ok(())
    }

    /// Records the events that the journal does not have yet, and compares the others.
    fn record(&self, block: &EventBlock) -> Result<(), RecordFailure> {
        let new = compare(&LocalBus(&self.bus), block)
            .map_err(|error| RecordFailure::Stopped(ClusterOpenError::from(error).to_string()))?;

        let drafts: Result<Vec<_>, _> = new.iter().map(|event| decode_event(event)).collect();
        let drafts = drafts.map_err(|error| RecordFailure::Stopped(error.to_string()))?;
        let mut rest = &drafts[..];
        let batches = batches(new).map_while(|batch| rest.split_off(..batch.len()));

        let first = Seq::new(block.end().get() - new.len() as u64);
        Ok(self.bus.events().store_replicated(first, batches.map(|batch| batch.iter().copied()))?)
    }
}
