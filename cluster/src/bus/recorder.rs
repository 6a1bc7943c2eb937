//! The thread that records the events of the log on this node.

use std::sync::Arc;
use std::time::Duration;

use strandline::bus::{EventBus, EventBusError};
use strandline::{AppendError, DraftError, EventDraft, EventFraming, NodeGuard, Seq, Tags, timestamp};
use strandline_core::cluster::{ChangeRefused, EventBlock, ReadBlock, batches, compare, decode_tagged};
use tokio::sync::{mpsc, watch};

use super::Stop;
use super::own::LocalBus;
use super::requests::{Change, ChangeRequest, Confirmation};
use crate::error::ClusterOpenError;
use crate::vitals::Vitals;

/// The time after which a full disk is tried again.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// A record of the log, with the clients of this node that wait for it.
pub(super) struct Work {
    pub(super) read: ReadBlock,
    /// The clients that wait for the changes. Empty if the record comes from another node.
    pub(super) changes: Vec<Option<ChangeRequest>>,
    /// The clients that wait until the node has all earlier records.
    pub(super) readers: Vec<Confirmation>,
}

/// Applies the records of the log to the bus of this node.
pub(super) struct Recorder {
    pub(super) bus: EventBus,
    pub(super) stop: Arc<Stop>,
    /// The end of the recorded events.
    pub(super) recorded: watch::Sender<Seq>,
    /// Signals each applied record.
    pub(super) applied: mpsc::UnboundedSender<()>,
    pub(super) vitals: Arc<Vitals>,
    /// This thread can outlive the last handle.
    pub(super) _guard: Arc<NodeGuard<EventFraming>>,
}

/// The reason why events were not recorded.
enum RecordFailure {
    /// There was no space. The events can be recorded later.
    Full(AppendError),
    /// The node cannot continue.
    Stopped(String),
}

impl From<AppendError> for RecordFailure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::NoSpace
            | AppendError::TooManyFiles
            | AppendError::Full { .. }
            | AppendError::NotNext { .. } => Self::Full(error),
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
        self.stop.set("the thread that records its events has ended");
        self.bus.with_core(|core, _| core.detach());
    }
}

impl Recorder {
    /// Records events until the channel is closed or the node stops.
    pub(super) fn run(self, mut work: mpsc::UnboundedReceiver<Work>) {
        while let Some(work) = work.blocking_recv() {
            if let Err(why) = self.apply(work) {
                self.stop.fail(&why);
            }
            if self.stop.get().is_some() {
                return;
            }
            self.recorded.send_replace(self.bus.events().durable_end());
            // If the task has ended, the channel of the work is closed too.
            let _ = self.applied.send(());
        }
    }

    fn apply(&self, Work { read, changes, readers }: Work) -> Result<(), String> {
        let applied = self.bus.with_core(|core, events| read.apply(core, timestamp(), events));
        let applied = applied.map_err(|error| {
            format!("a change in the log is invalid: {error}; use the newest version on all nodes")
        })?;

        // All earlier records are durable, so the readers need no write of this one.
        for reader in readers {
            let _ = reader.send(());
        }

        if applied.must_record {
            self.with_space(|| {
                self.bus.record_changes().map_err(|error| match error {
                    EventBusError::NoSpace => RecordFailure::Full(AppendError::NoSpace),
                    error => RecordFailure::Stopped(error.to_string()),
                })
            })?;
        }

        for (request, result) in changes.into_iter().zip(applied.results) {
            let Some(ChangeRequest { change, answer }) = request else { continue };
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
        self.with_space(|| self.record(&read.block))
    }

    /// Repeats a write until the disk has space for it.
    fn with_space(&self, write: impl Fn() -> Result<(), RecordFailure>) -> Result<(), String> {
        while let Err(failure) = write() {
            match failure {
                RecordFailure::Stopped(why) => return Err(why),
                RecordFailure::Full(why) => self.vitals.set_full(Some(why.to_string())),
            }
            if let Some(why) = self.stop.get() {
                return Err(why.to_string());
            }
            std::thread::sleep(FULL_RETRY);
        }
        self.vitals.set_full(None);
        Ok(())
    }

    /// Records the events that the journal does not have yet, and compares the others.
    fn record(&self, block: &EventBlock) -> Result<(), RecordFailure> {
        let new = compare(&LocalBus(&self.bus), block)
            .map_err(|error| RecordFailure::Stopped(ClusterOpenError::from(error).to_string()))?;

        let mut number = block.end().get() - new.len() as u64;
        let mut last = None;
        let mut drafts = Vec::new();
        for batch in batches(new) {
            drafts.clear();
            for event in batch {
                drafts.push(decode_tagged(event).map_err(|error| RecordFailure::Stopped(error.to_string()))?);
            }
            last = Some(self.append(Seq::new(number), &drafts, last)?);
            number += batch.len() as u64;
        }

        if let Some(last) = last {
            last.wait()?;
        }
        Ok(())
    }

    /// Appends an event or an atomic batch. If too many wait for a commit, first waits for the previous one.
    fn append(
        &self,
        number: Seq,
        drafts: &[(EventDraft<'_>, Tags<'_>)],
        previous: Option<Ticket>,
    ) -> Result<Ticket, AppendError> {
        let append = || self.bus.events().append_replicated(number, drafts.iter().copied());
        match (append(), previous) {
            (Err(AppendError::Full { .. }), Some(previous)) => {
                previous.wait()?;
                append()
            }
            (appended, _) => appended,
        }
    }
}

type Ticket = strandline::Ticket<EventFraming>;
