//! Passes events from the thread that reads them to the thread that sends them.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use strandline_http::tools::Batcher;

use crate::input::values::place::InputPlace;

/// A CloudEvent in JSON, and where it was read.
pub(super) struct Event {
    pub(super) json: String,
    pub(super) place: InputPlace,
    /// The place at which the input continues.
    pub(super) next: InputPlace,
}

impl AsRef<str> for Event {
    fn as_ref(&self) -> &str {
        &self.json
    }
}

/// The events that wait for the sender: at most one batch, or one longer event.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct QueueState {
    events: Vec<Event>,
    /// The length of `events` in a batch, without its first bracket.
    bytes: usize,
    /// Whether the sender has taken events that are not published yet.
    is_sending: bool,
    is_closed: bool,
}

/// Closes a queue when one of its threads ends, also by a panic.
pub(super) struct Closer<'a>(pub(super) &'a Queue);

impl Queue {
    /// Waits for room, and adds an event. Returns false if the sender has stopped.
    pub(super) fn push(&self, event: Event) -> bool {
        let len = event.json.len() + 1;
        let mut state = self.wait_while(|state| state.bytes > 0 && state.bytes + len >= Batcher::BYTES_MAX);
        if state.is_closed {
            return false;
        }
        state.bytes += len;
        state.events.push(event);
        if !state.is_sending && state.events.len() == 1 {
            self.changed.notify_all();
        }
        true
    }

    /// Waits until all events are published. Returns false if the sender has stopped.
    pub(super) fn flush(&self) -> bool {
        !self.wait_while(|state| state.is_sending || !state.events.is_empty()).is_closed
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    /// Notes that the events of the previous call are published, waits for more, and returns all that wait.
    /// Returns none at the end of the input.
    pub(super) fn take(&self) -> Vec<Event> {
        self.lock().is_sending = false;
        self.changed.notify_all();
        let mut state = self.wait_while(|state| state.events.is_empty());
        state.bytes = 0;
        state.is_sending = true;
        self.changed.notify_all();
        std::mem::take(&mut state.events)
    }

    fn wait_while(&self, waits: impl Fn(&QueueState) -> bool) -> MutexGuard<'_, QueueState> {
        let state = self.changed.wait_while(self.lock(), |state| !state.is_closed && waits(state));
        state.unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Closer<'_> {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_one_batch_or_one_longer_event_waits() {
        let (queue, mut count) = (Queue::default(), 0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let _closer = Closer(&queue);
                let lengths = [Batcher::BYTES_MAX / 3, Batcher::BYTES_MAX * 2, Batcher::BYTES_MAX / 2];
                let event =
                    |len| Event { json: "1".repeat(len), place: InputPlace::FIRST, next: InputPlace::FIRST };
                let events: Vec<_> = lengths.repeat(50).into_iter().map(event).collect();
                events.into_iter().all(|event| queue.push(event))
            });
            let _closer = Closer(&queue);
            while let events @ [_, ..] = &*queue.take() {
                let bytes: usize = events.iter().map(|event| event.json.len()).sum();
                assert!(events.len() == 1 || bytes < Batcher::BYTES_MAX, "{} events", events.len());
                count += events.len();
            }
        });
        assert_eq!(count, 150);
    }
}
