//! The connection of a subscriber.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use strandline_core::bus::Delivery;
use strandline_core::{HistoryId, ReadError, ReadRequest, Seq};

use super::{
    AckRequest, ConnectionId, EventBatch, EventBusError, Inner, SubscribeRequest, SubscriptionGap,
    SubscriptionId, Urgency,
};
use crate::clock::timestamp;
use crate::journal::changes::Observed;
use crate::read::reader::ReadBuffer;
use crate::read::segment_reader::{SegmentReader, Target};
use crate::sync::Instant;

/// The result of [`Subscriber::recv`].
#[derive(Clone, Debug)]
pub enum Received {
    /// One or more events.
    Events(EventBatch),
    /// Events that will not be delivered. The subscriber refreshes its own state, acknowledges
    /// [`resume_after`](SubscriptionGap::resume_after) and continues.
    Gap(SubscriptionGap),
    /// The subscriber must acknowledge this event before it receives more. This result follows a gap or a
    /// replay of missed events, and is returned once. The next call waits for the acknowledgement.
    AwaitingAck {
        /// The sequence number to acknowledge.
        sequence: Seq,
    },
    /// The timeout passed without anything new.
    TimedOut,
    /// Another connection took over, or the subscription was removed.
    Ended,
    /// The bus was closed, or stopped because a journal failed.
    Closed,
}

/// A connected subscriber. It has a position instead of a queue, so events wait in the journal until it
/// receives them.
///
/// Dropping it disconnects the subscriber. A durable subscription keeps its position.
pub struct Subscriber {
    inner: Arc<Inner>,
    connection: ConnectionId,
    files: SegmentReader,
    buffer: ReadBuffer,
    /// The number in the last [`Received::AwaitingAck`], until something else is received.
    awaiting: Option<Seq>,
}

impl Subscriber {
    pub(super) fn begin(
        inner: &Arc<Inner>,
        request: SubscribeRequest,
        followed: Option<HistoryId>,
    ) -> Result<Self, EventBusError> {
        let mut state = inner.lock();
        if state.closing {
            return Err(EventBusError::Closed);
        }
        let connection = inner
            .events
            .with_view(|events| state.core.subscribe_in(timestamp(), request, followed, events))?;
        let performer = &inner.events.shared().performer;
        let target = Target::Journal(performer.journal().clone());
        let files = SegmentReader::new(Arc::clone(performer.disk()), target);
        // If recording fails, dropping `subscription` disconnects it.
        let subscription = Self {
            inner: Arc::clone(inner),
            connection,
            files,
            buffer: ReadBuffer::default(),
            awaiting: None,
        };
        inner.record(state, Some(connection.subscription))?;
        Ok(subscription)
    }

    /// Returns the identity of the subscription.
    #[must_use]
    pub const fn id(&self) -> SubscriptionId {
        self.connection.subscription
    }

    /// Returns the identity of the connection, for an [`AckRequest`].
    #[must_use]
    pub const fn connection(&self) -> ConnectionId {
        self.connection
    }

    /// Returns the next events, gap or other result. Blocks until there is one, at most for `timeout`.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the journal cannot be read. The next call tries again.
    pub fn recv(&mut self, timeout: Option<Duration>) -> Result<Received, ReadError> {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        loop {
            match self.next()? {
                SubscriberStep::Received(received) => return Ok(received),
                SubscriberStep::Read => {}
                SubscriberStep::Wait(seen) => {
                    if !self.inner.events.wait_for_change(seen, deadline) {
                        return Ok(Received::TimedOut);
                    }
                }
            }
        }
    }

    /// Works like [`recv`](Self::recv), but returns [`Poll::Pending`] instead of waiting. It reads older
    /// events from files on the calling thread. New events come from memory.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the journal cannot be read. The next call tries again.
    pub fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<Received, ReadError>> {
        loop {
            if let Some(received) = ready!(self.poll_recv_in_memory(context))? {
                return Poll::Ready(Ok(received));
            }
            if let SubscriberStep::Received(received) = self.next()? {
                return Poll::Ready(Ok(received));
            }
        }
    }

    /// Works like [`poll_recv`](Self::poll_recv), but never reads files. It returns `None` if the next events
    /// have to be read from a file. Then call [`recv`](Self::recv) with a timeout of zero, on a thread that
    /// may block.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the journal cannot be read. The next call tries again.
    pub fn poll_recv_in_memory(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Received>, ReadError>> {
        loop {
            match self.poll_step(Reads::No)? {
                SubscriberStep::Received(received) => return Poll::Ready(Ok(Some(received))),
                SubscriberStep::Read => return Poll::Ready(Ok(None)),
                SubscriberStep::Wait(seen) => {
                    if !self.inner.events.register_for_change(seen, context.waker()) {
                        return Poll::Pending;
                    }
                }
            }
        }
    }

    /// Acknowledges all events up to `sequence` and blocks until the acknowledgement is durable.
    ///
    /// # Errors
    /// Returns an [`EventBusError`] if the acknowledgement is refused or cannot be recorded.
    pub fn acknowledge(&self, sequence: Seq) -> Result<(), EventBusError> {
        self.inner.acknowledge(AckRequest { connection: self.connection, sequence }, Urgency::Now)
    }

    /// Acknowledges without waiting for the disk; see
    /// [`EventBus::acknowledge_nowait`](super::EventBus::acknowledge_nowait).
    ///
    /// # Errors
    /// Returns an [`EventBusError`] if the acknowledgement is refused or the bus is closed.
    pub fn acknowledge_nowait(&self, sequence: Seq) -> Result<(), EventBusError> {
        self.inner.acknowledge(AckRequest { connection: self.connection, sequence }, Urgency::Soon)
    }

    /// Disconnects the subscriber. Dropping it does the same.
    pub fn disconnect(self) {}

    /// Returns the next step without waiting.
    fn next(&mut self) -> Result<SubscriberStep, ReadError> {
        let next = self.poll_step(Reads::Yes);
        // An open file would keep a deleted segment on disk while this subscriber is idle.
        self.files.close_files();
        // Free the read buffer of 256 KiB after the last old event, because new events come from memory.
        let end = self.inner.events.durable_end();
        let reads_on =
            matches!(&next, Ok(SubscriberStep::Received(Received::Events(batch))) if batch.end() < end);
        if !reads_on {
            self.buffer = ReadBuffer::default();
        }
        next
    }

    fn poll_step(&mut self, reads: Reads) -> Result<SubscriberStep, ReadError> {
        loop {
            let (delivery, seen, is_over) = self.poll();
            let received = match delivery {
                Delivery::Read(_) if reads == Reads::No => return Ok(SubscriberStep::Read),
                Delivery::Read(request) => {
                    self.read(request)?;
                    continue;
                }
                Delivery::Events(batch) => Received::Events(batch),
                Delivery::Gap(gap) => Received::Gap(gap),
                Delivery::Ended if is_over => Received::Closed,
                Delivery::Ended => Received::Ended,
                Delivery::AwaitingAck { sequence } if self.awaiting != Some(sequence) && !is_over => {
                    self.awaiting = Some(sequence);
                    return Ok(SubscriberStep::Received(Received::AwaitingAck { sequence }));
                }
                Delivery::CaughtUp | Delivery::AwaitingAck { .. } if is_over => Received::Closed,
                Delivery::CaughtUp | Delivery::AwaitingAck { .. } => return Ok(SubscriberStep::Wait(seen)),
            };
            self.awaiting = None;
            return Ok(SubscriberStep::Received(received));
        }
    }

    fn poll(&self) -> (Delivery, Observed, bool) {
        let mut state = self.inner.lock();
        let closing = state.closing;
        let shared = self.inner.events.shared();
        let journal = shared.lock();
        let delivery = state.core.poll_delivery(self.connection, journal.view());
        (delivery, journal.observed(), closing || journal.is_over() || shared.is_forked())
    }

    fn read(&mut self, request: ReadRequest) -> Result<(), ReadError> {
        let files = &mut self.files;
        let answer = self.buffer.fill(request.len, |buffer| files.read(request, buffer));
        let events = &self.inner.events;
        let mut state = self.inner.lock();
        let corruption = events.with_view(|view| state.core.handle_read(self.connection, answer, view))?;
        drop(state);
        if let Some(error) = corruption {
            let file = events.name().segment_file(request.segment);
            tracing::error!("{file}: {error}. Subscribers get a gap instead of the corrupt events");
        }
        Ok(())
    }
}

enum SubscriberStep {
    Received(Received),
    /// The next events have to be read from a file.
    Read,
    Wait(Observed),
}

/// Whether files may be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reads {
    Yes,
    No,
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let now = self.inner.events.monotonic();
        self.inner.lock().core.disconnect(now, timestamp(), self.connection);
        self.inner.events.wake_retention();
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscriber").field("connection", &self.connection).finish_non_exhaustive()
    }
}
