//! The turns of a client, or of a server. They need no thread, because each waiting caller checks them for expiry.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use strandline_core::base::Monotonic;
use strandline_core::remote::KeptTurns;
use strandline_core::storage::CallId;
use strandline_core::storage::decide::{Caller, CallerId, Turns};
use strandline_core::store::Request;

use super::link::{Boxed, Timer};
use crate::sync::{Locked as _, Mutex};

/// Between two checks, a caller sleeps this long for every [`WAITERS_PER_NAP`] callers that wait. So more callers do
/// not cause more checks.
const NAP_MS: u64 = 10;
const WAITERS_PER_NAP: u64 = 4;
const NAP_MS_MAX: u64 = 500;

/// Turns that threads and tasks share.
#[derive(Debug, Default)]
pub struct SharedTurns(Mutex<TurnState>);

#[derive(Debug, Default)]
struct TurnState {
    turns: Turns,
    kept: KeptTurns,
    waiting: BTreeMap<CallerId, Waker>,
}

/// The turn of one caller. Dropping it lets the next caller in, also after a panic or a cancellation.
pub struct SharedTurn<'a> {
    turns: &'a SharedTurns,
    timer: &'a dyn Timer,
    caller: Caller,
}

impl SharedTurns {
    /// Returns the turn of a request with an append. It may have been kept for the same decision.
    pub fn of_request<'a>(&'a self, timer: &'a dyn Timer, request: &Request) -> SharedTurn<'a> {
        let caller = self.0.locked().kept.caller_of(request);
        self.of_caller(timer, caller)
    }

    /// Ends a turn, if it is kept.
    pub fn end(&self, timer: &dyn Timer, id: CallId) {
        self.change(timer, |state, now| state.kept.end(id, &mut state.turns, now));
    }

    pub(super) fn of_caller<'a>(&'a self, timer: &'a dyn Timer, caller: Caller) -> SharedTurn<'a> {
        SharedTurn { turns: self, timer, caller }
    }

    /// Runs a step under the lock, and then wakes the callers whose turn has come.
    fn change<R>(&self, timer: &dyn Timer, step: impl FnOnce(&mut TurnState, Monotonic) -> R) -> R {
        let now = timer.now();
        let mut state = self.0.locked();
        state.turns.tick(now);
        let result = step(&mut state, now);
        let mut woken = Vec::new();
        while let Some(id) = state.turns.poll_woken() {
            woken.extend(state.waiting.remove(&id));
        }
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

impl SharedTurn<'_> {
    /// Waits for the turn, or until `gives_up` returns true. A turn only saves work, so the caller continues either way.
    pub async fn take(&mut self, gives_up: impl Fn() -> bool) {
        let mut waiting_as = None;
        let mut nap: Option<Boxed<'static, ()>> = None;
        poll_fn(|context| {
            loop {
                let Some(waiters) = self.ask(&mut waiting_as, context) else { return Poll::Ready(()) };
                if gives_up() {
                    return Poll::Ready(());
                }
                let nap_ms = (NAP_MS * waiters.div_ceil(WAITERS_PER_NAP)).min(NAP_MS_MAX);
                let sleep = nap.get_or_insert_with(|| self.timer.sleep(nap_ms));
                if sleep.as_mut().poll(context).is_pending() {
                    return Poll::Pending;
                }
                nap = None;
            }
        })
        .await;
    }

    /// Takes the turn. Otherwise, returns how many callers wait.
    fn ask(&mut self, waiting_as: &mut Option<CallerId>, context: &Context<'_>) -> Option<u64> {
        self.turns.change(self.timer, |state, now| {
            if let Some(id) = waiting_as.take() {
                state.waiting.remove(&id);
            }
            let id = state.turns.take(&mut self.caller, now).err()?;
            state.waiting.insert(id, context.waker().clone());
            *waiting_as = Some(id);
            Some(state.waiting.len() as u64)
        })
    }

    /// Lets the turn last as long as possible, because the next caller would only repeat the work.
    pub(super) fn prolong(&mut self) {
        if self.caller.has_asked() {
            self.turns.change(self.timer, |state, now| state.turns.prolong(&mut self.caller, now));
        }
    }

    /// Gives the turn its usual length again. If it has expired, the caller continues without it.
    pub(super) fn renew(&mut self) {
        if self.caller.has_asked() {
            self.turns.change(self.timer, |state, now| {
                if state.turns.take(&mut self.caller, now).is_err() {
                    state.turns.leave(&mut self.caller, now);
                }
            });
        }
    }

    /// Lets the next caller in. If this one takes the turn again, it comes after all others.
    pub(super) fn pass(&mut self) {
        if self.caller.has_asked() {
            self.turns.change(self.timer, |state, now| state.turns.leave(&mut self.caller, now));
        }
    }

    /// Keeps the turn for the next request with this id.
    pub fn keep(mut self, id: CallId) {
        let caller = std::mem::take(&mut self.caller);
        self.turns.change(self.timer, |state, now| state.kept.keep(id, caller, &mut state.turns, now));
    }
}

impl Drop for SharedTurn<'_> {
    fn drop(&mut self) {
        self.pass();
    }
}
