//! The subscriber side of the simulated bus.

use std::future::pending;
use std::sync::Arc;

use strandline::bus::Received;
use strandline_core::bus::{ConnectionId, Delivery};
use strandline_core::{ReadError, Seq};
use strandline_http::Subscriber;

use super::backend::{Inner, State};
use crate::journal::driven::Stopped;

/// A connection of a subscriber to the simulated bus.
pub(super) struct SimSubscriber {
    inner: Arc<Inner>,
    pub(super) connection: ConnectionId,
    /// If the last message was an `AwaitingAck`, the event that it named. So the same `AwaitingAck` is not
    /// sent twice in a row.
    reported: Option<Seq>,
}

impl SimSubscriber {
    pub(super) const fn new(inner: Arc<Inner>, connection: ConnectionId) -> Self {
        Self { inner, connection, reported: None }
    }

    /// Returns the next message for the subscriber, if there is one.
    fn poll(&mut self) -> Option<Result<Received, ReadError>> {
        let inner = Arc::clone(&self.inner);
        let State { machine, is_over, .. } = &mut *inner.lock();
        loop {
            let received = match machine.bus.poll_delivery(self.connection, machine.events.journal.view()) {
                Delivery::Read(request) => {
                    let bytes = match machine.events.read(request) {
                        Ok(bytes) => bytes,
                        // After a power loss, the subscriber gets no answer.
                        Err(_) if inner.disk.is_crashed() => return None,
                        Err(Stopped(why)) => panic!("cannot read a retained event: {why}"),
                    };
                    let view = machine.events.journal.view();
                    if let Err(error) = machine.bus.handle_read(self.connection, Ok(bytes), view) {
                        return Some(Err(error));
                    }
                    continue;
                }
                Delivery::Events(batch) => Received::Events(batch),
                Delivery::Gap(gap) => Received::Gap(gap),
                Delivery::Ended | Delivery::CaughtUp | Delivery::AwaitingAck { .. } if *is_over => {
                    Received::Closed
                }
                Delivery::Ended => Received::Ended,
                Delivery::AwaitingAck { sequence } if self.reported != Some(sequence) => {
                    self.reported = Some(sequence);
                    return Some(Ok(Received::AwaitingAck { sequence }));
                }
                Delivery::CaughtUp | Delivery::AwaitingAck { .. } => return None,
            };
            self.reported = None;
            return Some(Ok(received));
        }
    }
}

impl Subscriber for SimSubscriber {
    async fn recv(&mut self) -> Result<Received, ReadError> {
        loop {
            let inner = Arc::clone(&self.inner);
            let changes = inner.changes.notified();
            match self.poll() {
                Some(_) if inner.disk.is_crashed() => return pending().await,
                Some(received) => return received,
                None => changes.await,
            }
        }
    }

    fn connection(&self) -> u64 {
        self.connection.number
    }

    fn status(&self) -> Option<strandline_core::bus::ConnectionStatus> {
        self.inner.lock().machine.bus.connection_status(self.connection)
    }
}

impl Drop for SimSubscriber {
    fn drop(&mut self) {
        // The simulated clock cannot be read after a power loss, so this uses the last known time.
        let mut state = self.inner.lock();
        let (now, wall) = (state.machine.monotonic(), state.machine.wall());
        state.machine.bus.disconnect(now, wall, self.connection);
        self.inner.wake(state);
    }
}
