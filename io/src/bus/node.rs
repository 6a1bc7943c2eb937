//! The access that a server or the node of a cluster has to its bus.

use std::sync::Arc;

use strandline_core::remote::{ServedStore, StoreIdentity};
use strandline_core::store::EventIds;
use strandline_core::{EventFraming, History, Seq, View};

use super::{Core, EventBus, EventBusError};
use crate::clock::random_seed;
use crate::directory::files::membership::read_membership;
use crate::disk::Disk;
use crate::journal::EventJournal;
use crate::journal::error::AppendError;
use crate::sync::Locked as _;

impl EventBus {
    /// Passes the state machine and the events to `work`, under the locks of both.
    #[doc(hidden)]
    pub fn with_core<R>(&self, work: impl FnOnce(&mut Core, &View<EventFraming>) -> R) -> R {
        let mut state = self.inner.lock();
        self.inner.events.with_view(|events| work(&mut state.core, events))
    }

    /// Blocks until all changes of subscriptions are durable.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn check_condition(&self) -> Result<(), AppendError> {
        self.inner.check_process()?;
        Ok(self.inner.events.shared().lock().core()?.check_store_write()?)
    }

    /// Checks that a request by age or size may drop the events before `to`.
    #[doc(hidden)]
    pub fn check_compaction(&self, to: Seq) -> Result<(), EventBusError> {
        drop(self.inner.lock_writable()?);
        Ok(self.inner.events.with_view(|events| self.inner.limits.check_compaction(events, to))?)
    }

    /// Returns the size at which the bus begins to drop events, or `None` if it keeps them all.
    #[doc(hidden)]
    #[must_use]
    pub fn drops_above(&self) -> Option<u64> {
        let retention = self.inner.budget.config.retention;
        let bytes = retention.compact_above.min(retention.bytes_max);
        (bytes < u64::MAX).then_some(bytes)
    }

    /// Returns what a server of this bus knows about its store.
    #[doc(hidden)]
    #[must_use]
    pub fn served_store(&self) -> ServedStore {
        let refusal = self.inner.events.node_refusal();
        ServedStore { refusal, ..self.inner.served.locked().clone() }
    }

    /// Returns the disk with the directory of the bus.
    #[doc(hidden)]
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        self.inner.events.shared().performer.disk()
    }
}

/// Describes a bus that has just opened, and runs without a cluster.
pub(super) fn served_store(events: &EventJournal, core: &Core) -> ServedStore {
    let shared = events.shared();
    // If the file is unreadable, the journal already has the refusal.
    let membership = read_membership(&**shared.performer.disk()).unwrap_or_default();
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
