//! Performs the steps of a request that [`Exchange`] chooses.

use std::sync::Arc;

use strandline_core::remote::{Chore, Contact, Exchange, Next, Patience, Unanswered};
use strandline_core::store::{Cause, Failure, Request, StoreAnswer};
use strandline_core::{Monotonic, Position};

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
        let store = self.contact.locked().binding.member();
        let mut request = Arc::new(Request { store, ..request });
        let patience = Patience { timeout_ms: self.timeout_ms, waited_ms };
        let mut exchange = self.step(|contact, now| Exchange::new(contact, &request, patience, now));
        loop {
            let attempted = match self.step(|contact, now| exchange.next(contact, now)) {
                Next::End(unanswered) => return Err(unanswered),
                Next::Pause(ms) => {
                    self.link.sleep(ms).await;
                    continue;
                }
                Next::Send { address, expectation, wait_ms, nap_ms } => {
                    exchange.prepare(Arc::make_mut(&mut request), wait_ms);
                    let expectation = expectation.as_ref();
                    let check =
                        &mut |traffic| self.step(|contact, now| exchange.check(contact, traffic, now));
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
        let patience = Patience { timeout_ms: self.timeout_ms, waited_ms };
        self.step(|contact, now| contact.is_failing() || contact.check_patience(patience, now).is_err())
    }

    fn hear(&self, exchange: &mut Exchange, request: &Request, attempted: Attempted) -> Option<StoreAnswer> {
        let answer = self.step(|contact, now| {
            if let Some(asked) = attempted.pause {
                exchange.note_pause(contact, asked, now);
            }
            exchange.hear(contact, request, attempted.reply, now, || self.random())
        })?;
        if answer.cursor != Position::START {
            *self.cursor.locked() = Some(answer.cursor);
        }
        Some(answer)
    }

    /// Runs a step under the lock, and then does the chores that are due.
    fn step<R>(&self, step: impl FnOnce(&mut Contact, Monotonic) -> R) -> R {
        let now = self.link.now();
        let mut contact = self.contact.locked();
        let result = step(&mut contact, now);
        let chores = contact.routing.take_chores();
        drop(contact);

        for chore in chores {
            match chore {
                Chore::Probe(address) => self.probe(address),
                Chore::Reconnect(address) => self.link.reconnect(address),
                Chore::Warn(warning) => tracing::warn!("{warning}"),
            }
        }
        result
    }

    fn probe(&self, address: usize) {
        let contact = Arc::clone(&self.contact);
        let report = move |ProbeAnswer { status, identity }, now| {
            contact.locked().note_probe(address, status, identity, now);
        };
        self.link.probe(address, Box::new(report));
    }

    /// Returns a number that differs between clients and between calls.
    fn random(&self) -> u64 {
        let mixed = self.new_id().0.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        (mixed >> 64) as u64
    }
}
