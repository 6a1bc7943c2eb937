//! Performs the steps of a request that [`Exchange`] chooses.

use std::sync::Arc;

use strandline_core::base::Monotonic;
use strandline_core::remote::{BackgroundTask, CallTimeout, ClientState, Exchange, Next, Unanswered};
use strandline_core::storage::Position;
use strandline_core::store::{Cause, Failure, Request, StoreAnswer};

use super::Remote;
use super::link::{Attempt, Attempted, ProbeAnswer};
use crate::journal::decide::running::Waits;
use crate::sync::Locked as _;

impl Remote {
    /// Repeats a request until a server has answered, or until another attempt is useless.
    pub(super) fn send(
        &self,
        request: Request,
        waits: Waits,
    ) -> impl Future<Output = Result<StoreAnswer, Unanswered>> {
        self.send_after(0, request, waits)
    }

    /// Works like [`send`](Self::send) for a call that has waited behind others.
    pub(super) async fn send_after(
        &self,
        waited_ms: u64,
        request: Request,
        waits: Waits,
    ) -> Result<StoreAnswer, Unanswered> {
        if let Err(error) = request.check() {
            return Err(Unanswered { failure: Failure::new(Cause::Invalid, error), may_be_stored: false });
        }

        // A close must be able to end the wait of a feed.
        let may_block = waits == Waits::AsThread && request.wait_ms == 0;
        let store = self.client_state.locked().binding.member();
        let mut request = Arc::new(Request { store, ..request });
        let call_timeout = CallTimeout { timeout_ms: self.timeout_ms, waited_ms };
        let mut exchange = self.step(|client, now| Exchange::new(client, &request, call_timeout, now));
        loop {
            let attempted = match self.step(|client, now| exchange.next(client, now)) {
                Next::End(unanswered) => return Err(unanswered),
                Next::Pause(ms) => {
                    self.link.sleep(ms).await;
                    continue;
                }
                Next::Send { address, expectation, wait_ms, nap_ms } => {
                    exchange.prepare(Arc::make_mut(&mut request), wait_ms);
                    let expectation = expectation.as_ref();
                    let check = &mut |traffic| self.step(|client, now| exchange.check(client, traffic, now));
                    let attempt =
                        Attempt { request: &request, expectation, address, nap_ms, check, may_block };
                    self.link.attempt(attempt).await
                }
            };
            if let Some(answer) = self.hear(&mut exchange, &request, attempted) {
                return Ok(answer);
            }
        }
    }

    /// Whether a caller should stop waiting behind others, because they have no answer.
    pub(super) fn is_waiting_in_vain(&self, waited_ms: u64) -> bool {
        let call_timeout = CallTimeout { timeout_ms: self.timeout_ms, waited_ms };
        self.step(|client, now| client.is_failing() || client.check_timeout(call_timeout, now).is_err())
    }

    /// Whether a part of a call's wait belongs to an outage, and so counts towards its timeout.
    pub(super) fn has_lost_time(&self, waited_ms: u64) -> bool {
        self.step(|client, now| client.is_failing() || client.outage.part_of(waited_ms, now) > 0)
    }

    fn hear(&self, exchange: &mut Exchange, request: &Request, attempted: Attempted) -> Option<StoreAnswer> {
        let answer = self.step(|client, now| {
            if let Some(asked) = attempted.pause {
                exchange.note_pause(client, asked, now);
            }
            exchange.hear(client, request, attempted.reply, now, || self.random())
        })?;
        if answer.cursor != Position::START {
            *self.cursor.locked() = Some(answer.cursor);
        }
        Some(answer)
    }

    /// Runs a step under the lock, and then runs the background tasks that are due.
    fn step<R>(&self, step: impl FnOnce(&mut ClientState, Monotonic) -> R) -> R {
        let now = self.link.now();
        let mut client = self.client_state.locked();
        let result = step(&mut client, now);
        let tasks = client.routing.take_tasks();
        drop(client);

        for task in tasks {
            match task {
                BackgroundTask::Probe(address) => self.probe(address),
                BackgroundTask::Reconnect(address) => self.link.reconnect(address),
                BackgroundTask::Warn(warning) => tracing::warn!("{warning}"),
            }
        }
        result
    }

    fn probe(&self, address: usize) {
        let client = Arc::clone(&self.client_state);
        let report = move |ProbeAnswer { status, identity }, now| {
            client.locked().note_probe(address, status, identity, now);
        };
        self.link.probe(address, Box::new(report));
    }

    /// Returns a number that differs between clients and between calls.
    fn random(&self) -> u64 {
        let mixed = self.new_id().0.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        (mixed >> 64) as u64
    }
}
