//! The ticket of a submitted command.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use strandline_core::{Events, RecordFraming, Seq};

use super::{SessionStopped, SubmitError};
use crate::journal::commit::SharedOutcome;
use crate::journal::ticket::Ticket;
use crate::sync::{Condvar, Locked, Mutex};

/// The result of a command. All of its events are durable.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The number of the command.
    pub command: Seq,
    /// The number of the command's first event. If the command has no events, the number that the next event
    /// gets.
    pub first_event: Seq,
    /// The events of the command, in order.
    pub events: Events,
}

/// The ticket of a command that was passed to [`submit`](super::Session::submit).
///
/// Block on it with [`wait`](Self::wait), or await it as a future. The command is applied even if the ticket
/// is dropped.
#[must_use = "the command is answered only when its ticket completes"]
pub struct SessionTicket {
    /// The ticket of the record in the journal `input`.
    input: Ticket<RecordFraming>,
    slot: Arc<OutcomeSlot>,
}

/// Holds the outcome of a command for its ticket.
#[derive(Default)]
pub(super) struct OutcomeSlot {
    state: Mutex<SlotState>,
    filled: Condvar,
}

#[derive(Default)]
struct SlotState {
    outcome: Option<Result<Answer, SessionStopped>>,
    waker: Option<Waker>,
    /// Whether a thread waits. Otherwise, no system call is needed to wake it.
    has_thread: bool,
}

/// A command in flight.
pub(super) struct UnansweredCommand {
    pub(super) command: Seq,
    /// The commit of the command. It shows whether the command was rolled back.
    pub(super) commit: Arc<SharedOutcome>,
    pub(super) slot: Arc<OutcomeSlot>,
}

impl OutcomeSlot {
    /// Returns the waker of the task that has waited for the outcome. Dropping it runs foreign code.
    pub(super) fn take_waker(&self) -> Option<Waker> {
        self.state.locked().waker.take()
    }

    /// Stores the outcome, unless there is one already. Returns the waker of the task that waits for it.
    pub(super) fn fill(&self, outcome: Result<Answer, SessionStopped>) -> Option<Waker> {
        let mut state = self.state.locked();
        state.outcome.get_or_insert(outcome);
        if state.has_thread {
            self.filled.notify_all();
        }
        state.waker.take()
    }
}

impl SessionTicket {
    pub(super) const fn new(input: Ticket<RecordFraming>, slot: Arc<OutcomeSlot>) -> Self {
        Self { input, slot }
    }

    /// Returns the number of the command. If the command is rolled back, for example for lack of space,
    /// another command gets this number.
    #[must_use]
    pub const fn command(&self) -> Seq {
        self.input.seq()
    }

    /// Blocks until the command and all its events are durable.
    ///
    /// # Errors
    /// Returns a [`SubmitError`] if the command was not recorded or the session stopped.
    pub fn wait(self) -> Result<Answer, SubmitError> {
        self.input.clone().wait()?;
        let process = self.input.process();
        let mut state = process.try_lock(&self.slot.state).map_err(SessionStopped::Poisoned)?;
        loop {
            if let Some(outcome) = state.outcome.take() {
                return Ok(outcome?);
            }
            process.check().map_err(SessionStopped::Poisoned)?;
            state.has_thread = true;
            state = self.slot.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Future for SessionTicket {
    type Output = Result<Answer, SubmitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        ready!(Pin::new(&mut self.input).poll(context))?;
        let process = self.input.process();
        // Declared before the lock, so that the old waker is dropped after the lock is released. Dropping a
        // waker runs foreign code.
        let _replaced;
        let mut state = process.try_lock(&self.slot.state).map_err(SessionStopped::Poisoned)?;
        match state.outcome.take() {
            Some(outcome) => Poll::Ready(outcome.map_err(SubmitError::Stopped)),
            None => {
                process.check().map_err(SessionStopped::Poisoned)?;
                _replaced = state.waker.replace(context.waker().clone());
                Poll::Pending
            }
        }
    }
}
