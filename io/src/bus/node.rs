//! The access that a server or the node of a cluster has to its bus.

use std::sync::Arc;

use strandline_core::remote::Identity;
use strandline_core::{EventFraming, View};

use super::{Core, EventBus, EventBusError};
use crate::disk::Disk;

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

    /// Whether the bus drops old events only because that is the default.
    #[doc(hidden)]
    #[must_use]
    pub fn has_default_size(&self) -> bool {
        self.inner.has_default_size
    }

    /// Returns the identity by which a client with several addresses distinguishes this bus from others.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self) -> Identity {
        let was_node = self.with_core(|core, _| core.log_place().is_some());
        Identity { first_history: self.inner.events.shared().history.first(), was_node }
    }

    /// Returns the disk with the directory of the bus.
    #[doc(hidden)]
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        self.inner.events.shared().performer.disk()
    }
}
