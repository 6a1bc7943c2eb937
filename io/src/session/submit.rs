//! Submitting a command, and waiting for room among the commands in flight, as a thread or as a task.

use std::future::poll_fn;
use std::mem::DropGuard;
use std::sync::{Arc, PoisonError};
use std::task::Poll;

use strandline_core::RecordFraming;

use super::ticket::UnansweredCommand;
use super::{CommandQueue, SessionStopped, SessionTicket, SharedSession, SubmitError, wake};
use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::raw::Ticket;

type Appended = Result<Ticket<RecordFraming>, AppendError>;

impl SharedSession {
    pub(super) fn submit(
        &self,
        append: impl Fn(&Journal<RecordFraming>) -> Appended,
    ) -> Result<SessionTicket, SubmitError> {
        let mut queue = self.try_lock().map_err(SessionStopped::Poisoned)?;
        loop {
            if let Some(ticket) = self.try_submit(&mut queue, &append)? {
                return Ok(ticket);
            }
            queue = self.room.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }

    pub(super) async fn submit_async(&self, command: &[u8]) -> Result<SessionTicket, SubmitError> {
        // The key of this task among those that wait for room, once it has to wait. A cancelled task gives it up.
        let mut key = DropGuard::new(None, |key| {
            let Some(key) = key else { return };
            // The waker is dropped after the lock is released.
            let _removed = self.try_lock().map(|mut queue| queue.waiting_tasks.remove(&key));
        });
        let submitted = poll_fn(|context| {
            // Declared before the lock, because dropping a waker runs foreign code.
            let _replaced;
            let mut queue = self.try_lock().map_err(SessionStopped::Poisoned)?;
            if let Some(ticket) = self.try_submit(&mut queue, |input| input.append_nowait(command))? {
                return Poll::Ready(Ok(ticket));
            }
            let key = *key.get_or_insert(queue.next_task);
            queue.next_task += 1;
            _replaced = queue.waiting_tasks.insert(key, context.waker().clone());
            Poll::Pending
        });
        submitted.await
    }

    /// Returns `None` if there is no room for the command.
    fn try_submit(
        &self,
        queue: &mut CommandQueue,
        append: impl Fn(&Journal<RecordFraming>) -> Appended,
    ) -> Result<Option<SessionTicket>, SubmitError> {
        if let Some(stopped) = &queue.stopped {
            return Err(stopped.clone().into());
        }
        if queue.closing {
            return Err(SessionStopped::Closed.into());
        }
        loop {
            if queue.unanswered.len() < self.unanswered_max {
                match append(&self.input) {
                    Ok(ticket) => return Ok(Some(queue.add(ticket))),
                    Err(AppendError::Full { .. }) if !queue.unanswered.is_empty() => {}
                    Err(error) => return Err(error.into()),
                }
            }
            self.check_process().map_err(SessionStopped::Poisoned)?;
            if !queue.remove_rolled_back() {
                return Ok(None);
            }
        }
    }

    /// Wakes the threads and tasks that wait for room. The caller must not hold the lock.
    pub(super) fn announce_room(&self) {
        self.room.notify_all();
        let tasks = std::mem::take(&mut self.lock().waiting_tasks);
        wake(tasks.into_values().collect());
    }
}

impl CommandQueue {
    fn add(&mut self, ticket: Ticket<RecordFraming>) -> SessionTicket {
        let commit = Arc::clone(ticket.commit());
        let slot = Arc::default();
        self.unanswered.push_back(UnansweredCommand {
            command: ticket.seq(),
            commit,
            slot: Arc::clone(&slot),
        });
        SessionTicket::new(ticket, slot)
    }
}
