//! The history of a bus, which distinguishes events that have the same number.

use strandline_core::storage::HistoryId;

use super::{EventBus, EventBusError, SubscribeRequest, Subscriber};

impl EventBus {
    /// Returns the current history. It changes when numbers are reused, after a restore or a loss of events.
    /// If you store a position outside the bus, store the history with it. `None` on a node of a cluster.
    #[must_use]
    pub fn history(&self) -> Option<HistoryId> {
        self.inner.try_lock().ok()?.core.history()
    }

    /// Works like [`subscribe`](Self::subscribe) for a position that the subscriber reached in `history`. If
    /// the position names another event now, the subscriber gets a [`PastEnd`](super::GapReason::PastEnd)
    /// gap.
    ///
    /// # Errors
    /// Returns an [`EventBusError`] if the request is refused, the subscription cannot be recorded, or the
    /// bus is closed.
    pub fn subscribe_in(
        &self,
        history: HistoryId,
        request: SubscribeRequest,
    ) -> Result<Subscriber, EventBusError> {
        Subscriber::begin(&self.inner, request, Some(history))
    }
}
