//! The access that a server or the node of a cluster has to its bus.

use std::ops::ControlFlow;
use std::sync::Arc;

use strandline_core::bus::TrimReason;
use strandline_core::directory::LimitsFrom;
use strandline_core::remote::{ServedStore, StoreIdentity};
use strandline_core::storage::side::Identify;
use strandline_core::storage::{History, HistoryId, Query};
use strandline_core::store::EventIds;
use strandline_core::{EventFraming, ReadError, Seq, View};

use super::identities::{Identities, SharedJournal};
use super::{
    AckRequest, BusOpenError, BusReport, BusSettings, Core, EventBus, EventBusError, EventQuery, Found,
    SubscribeRequest, Subscriber, Urgency,
};
use crate::clock::random_seed;
use crate::directory::files::directory::Directory;
use crate::directory::files::membership::read_any_membership;
use crate::disk::Disk;
use crate::journal::EventJournal;
use crate::journal::error::AppendError;
use crate::journal::read::open_journal::OpenJournalFiles;
use crate::sync::Locked as _;

#[doc(hidden)]
impl EventBus {
    /// Works like [`open_with`](Self::open_with), with a choice of where the limits come from.
    pub fn open_limited(
        directory: &Directory,
        settings: BusSettings,
        limits: LimitsFrom,
    ) -> Result<(Self, BusReport), BusOpenError> {
        Self::start(directory, settings, limits)
    }

    /// Works like [`subscribe_in`](Self::subscribe_in) without blocking the thread.
    pub async fn subscribe_in_async(
        &self,
        history: Option<HistoryId>,
        request: SubscribeRequest,
    ) -> Result<Subscriber, EventBusError> {
        let subscriber = Subscriber::connect(&self.inner, &mut *self.inner.lock_open()?, request, history)?;
        self.inner.record_async(subscriber.id()).await?;
        Ok(subscriber)
    }

    /// Works like [`Subscriber::acknowledge_async`] for any connection.
    pub async fn acknowledge_async(&self, ack: AckRequest) -> Result<(), EventBusError> {
        self.inner.acknowledge_async(ack).await
    }

    /// Works like [`Subscriber::acknowledge_nowait`] for any connection.
    pub fn acknowledge_nowait(&self, ack: AckRequest) -> Result<(), EventBusError> {
        self.inner.acknowledge(ack, Urgency::Soon)
    }

    /// Works like [`Subscriber::acknowledge`] for any connection.
    #[cfg(test)]
    pub(crate) fn acknowledge(&self, ack: AckRequest) -> Result<(), EventBusError> {
        self.inner.acknowledge(ack, Urgency::Now)
    }

    /// Returns how many events were dropped for this reason since the bus was opened.
    #[must_use]
    pub fn dropped_events(&self, reason: TrimReason) -> u64 {
        let Ok(state) = self.inner.try_lock() else { return 0 };
        state.dropped.get(&reason).copied().unwrap_or(0)
    }

    /// Returns whether the events up to `last` are the same in `history` and in the current history.
    #[must_use]
    pub fn shares_history(&self, history: HistoryId, last: Seq) -> bool {
        self.inner.try_lock().is_ok_and(|state| state.core.shares_history(history, last))
    }

    /// Stops reporting and checking histories, because the bus is a node of a cluster.
    pub fn ignore_history(&self) {
        self.inner.lock().core.ignore_history();
        let mut journal = self.inner.events.shared().lock();
        if let Ok(events) = journal.core() {
            events.note_refilled();
        }
    }

    /// Checks the range of a query for the place where the bus has lost its newest files.
    ///
    /// # Errors
    /// Returns [`ReadError::Unaccepted`].
    pub fn check_files(&self, query: &EventQuery) -> Result<(), ReadError> {
        let files = OpenJournalFiles::new(Arc::clone(self.events().shared()));
        files.with_view(|view| query.check_files(view))?
    }

    /// Works like [`query`](Self::query), but `by` takes the place of the filter. It reads past the loss that
    /// [`check_files`](Self::check_files) reports, and ends early once `is_wanted` returns `false`.
    ///
    /// # Errors
    /// Returns the errors of [`query`](Self::query).
    pub fn query_while(
        &self,
        is_wanted: impl Fn() -> bool,
        query: EventQuery,
        by: Query,
        each: impl FnMut(Found<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.run_query(is_wanted, query, by, each)
    }

    /// Returns the identities of the durable events, and their journal.
    #[must_use]
    pub fn identities(&self, identify: Identify) -> (Identities, SharedJournal) {
        let journal = Arc::clone(self.events().shared());
        (Identities::new(&*journal, identify, self.inner.budget.side_files_above), journal)
    }

    /// Passes the state machine and the events to `work`, under the locks of both.
    pub fn with_core<R>(&self, work: impl FnOnce(&mut Core, &View<EventFraming>) -> R) -> R {
        let mut state = self.inner.lock();
        self.inner.events.with_view(|events| work(&mut state.core, events))
    }

    /// Blocks until all changes of subscriptions are durable.
    pub fn record_changes(&self) -> Result<(), EventBusError> {
        let mut state = self.inner.lock_open()?;
        if state.core.frees_segment() {
            self.inner.events.wake_retention();
        }
        state.core.record_now();
        self.inner.record(state, None)?;
        let are_durable = self.inner.await_records()?;
        if are_durable { Ok(()) } else { Err(EventBusError::NoSpace) }
    }

    /// Checks that the bus accepts a condition.
    pub fn check_condition(&self) -> Result<(), AppendError> {
        self.inner.check_process()?;
        Ok(self.inner.events.shared().lock().core()?.check_store_write()?)
    }

    /// Checks that a request by age or size may drop the events before `to`.
    pub fn check_compaction(&self, to: Seq) -> Result<(), EventBusError> {
        drop(self.inner.lock_writable()?);
        Ok(self.inner.events.with_view(|events| self.inner.limits.check_compaction(events, to))?)
    }

    /// Returns the size at which the bus begins to drop events, or `None` if it keeps them all.
    #[must_use]
    pub fn drops_above(&self) -> Option<u64> {
        let retention = self.inner.budget.config.retention;
        let bytes = retention.compact_above.min(retention.bytes_max);
        (bytes < u64::MAX).then_some(bytes)
    }

    /// Returns what a server of this bus knows about its store.
    #[must_use]
    pub fn served_store(&self) -> ServedStore {
        let refusal = self.inner.events.node_refusal();
        ServedStore { refusal, ..self.inner.served.locked().clone() }
    }

    /// Returns the disk with the directory of the bus.
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        self.inner.events.shared().performer.disk()
    }
}

/// Describes a bus that has just opened, and runs without a cluster.
pub(super) fn served_store(events: &EventJournal, core: &Core) -> ServedStore {
    let shared = events.shared();
    // If the file is unreadable, the journal already has the refusal.
    let membership = read_any_membership(&**shared.performer.disk()).unwrap_or_default();
    let is_separate = membership.is_none() && shared.history.is_separated();
    let lineage = membership.map(|membership| membership.lineage).unwrap_or_default();
    ServedStore {
        identity: lineage.of_server(&shared.history, random_seed()),
        refusal: None,
        event_ids: EventIds::of_store(lineage.store(&shared.history)),
        first_history: shared.history.first(),
        was_node: core.log_place().is_some() && !is_separate,
        is_backup: events.is_backup(),
    }
}

/// Returns all histories of the events of a bus.
#[must_use]
pub fn history_of(bus: &EventBus) -> &History {
    &bus.inner.events.shared().history
}

/// Lets the servers of a bus state the identity of the log that its node has joined.
pub fn state_identity(bus: &EventBus, identity: Option<StoreIdentity>) {
    let mut served = bus.inner.served.locked();
    served.identity = identity;
    served.event_ids = EventIds::of_store(identity.map(|identity| identity.store));
    served.was_node = true;
}
