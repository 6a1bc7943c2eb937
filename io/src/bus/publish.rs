//! Publishing, which appends directly to the journal of the events.

use std::ops::Range;

use strandline_core::{Condition, EventDraft, EventFraming, Seq};

use super::EventBus;
use crate::journal::append::all::AppendAllError;
use crate::journal::error::AppendError;
use crate::journal::ticket::Ticket;

impl EventBus {
    /// Publishes an event and blocks until it is durable. Returns its sequence number.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the event was not published. After [`AppendError::Poisoned`], the event
    /// may still be on disk.
    pub fn publish(&self, event: EventDraft<'_>) -> Result<Seq, AppendError> {
        self.inner.events.append(event)
    }

    /// Publishes an event without waiting. The ticket completes when the event is durable.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the event is refused.
    pub fn publish_nowait(&self, event: EventDraft<'_>) -> Result<Ticket<EventFraming>, AppendError> {
        self.inner.events.append_nowait(event)
    }

    /// Publishes events in order and blocks until all of them are durable. Returns the sequence number of the
    /// last event, or `None` if there were no events. Other events may come between them, and a crash or a
    /// full disk may keep only the first ones.
    ///
    /// # Errors
    /// Returns an [`AppendAllError`] with the number of events that were published before the failure.
    pub fn publish_all<'a>(
        &self,
        events: impl IntoIterator<Item = EventDraft<'a>>,
    ) -> Result<Option<Seq>, AppendAllError> {
        self.inner.events.append_all(events)
    }

    /// Publishes all events or none, like [`Journal::append_atomic`](crate::Journal::append_atomic). Blocks
    /// until they are durable, and returns their numbers.
    ///
    /// # Errors
    /// Returns the errors of [`publish`](Self::publish).
    pub fn publish_atomic(&self, events: &[EventDraft<'_>]) -> Result<Range<Seq>, AppendError> {
        self.inner.events.append_atomic(events)
    }

    /// Publishes an atomic batch only if the condition holds, like
    /// [`EventJournal::append_if`](crate::EventJournal::append_if).
    ///
    /// # Errors
    /// Returns [`AppendError::Conflict`] if a matching event came after the number of the condition, and the
    /// other errors of `append_if`.
    pub fn publish_if(
        &self,
        condition: &Condition,
        events: &[EventDraft<'_>],
    ) -> Result<Range<Seq>, AppendError> {
        self.inner.events.append_if(condition, events)
    }

    /// Works like [`publish_atomic`](Self::publish_atomic) without waiting. The ticket has the number of the
    /// last event.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the events are refused.
    pub fn publish_atomic_nowait(
        &self,
        events: &[EventDraft<'_>],
    ) -> Result<Ticket<EventFraming>, AppendError> {
        self.inner.events.append_atomic_nowait(events)
    }

    /// Works like [`publish_if`](Self::publish_if) without waiting. The ticket has the number of the last
    /// event. If the conflicting event is not durable yet, the ticket reports the conflict.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the events are refused.
    pub fn publish_if_nowait(
        &self,
        condition: &Condition,
        events: &[EventDraft<'_>],
    ) -> Result<Ticket<EventFraming>, AppendError> {
        self.inner.events.append_if_nowait(condition, events)
    }
}
