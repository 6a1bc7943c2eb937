//! The commands that wait for an answer of this node.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline::session::Answer;
use strandline_core::cluster::{CLIENTS_MIN, NumberedCommand};
use tokio::sync::{Notify, oneshot};

use crate::error::SubmitError;
use crate::vitals::{DEADLINE, Vitals};

/// The largest number of commands that wait for answers of a node. Each has its own client, and the engine
/// must remember the last commands of all of them. Otherwise, it could execute a repeated command twice. So
/// five nodes can have this number of waiting commands at the same time.
const WAITING_MAX: usize = CLIENTS_MIN / 5;

/// The result of a command.
pub(crate) type Outcome = Result<Answer, SubmitError>;

/// The ticket of a submitted command.
///
/// Block on it with [`wait`](Self::wait), or await it as a future. While the cluster has no leader, both
/// wait. The command is executed even if the ticket is dropped.
#[must_use = "the command is answered only when its ticket completes"]
pub struct Ticket(pub(crate) oneshot::Receiver<Outcome>);

impl Ticket {
    /// Blocks until the command and all its events are durable on this node, and the command in the log.
    ///
    /// # Errors
    /// Returns a [`SubmitError`] if the command has no answer.
    pub fn wait(mut self) -> Outcome {
        loop {
            match self.wait_timeout(Duration::MAX) {
                Ok(outcome) => return outcome,
                Err(ticket) => self = ticket,
            }
        }
    }

    /// Works like [`wait`](Self::wait), but for at most this time.
    ///
    /// # Errors
    /// Returns the ticket if there is no outcome yet. The command may still be executed.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<Outcome, Self> {
        struct Unpark(Thread);
        impl Wake for Unpark {
            fn wake(self: Arc<Self>) {
                self.0.unpark();
            }
        }
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut began = None;
        loop {
            if let Poll::Ready(outcome) = Pin::new(&mut self).poll(&mut Context::from_waker(&waker)) {
                return Ok(outcome);
            }
            let waited = began.get_or_insert_with(Instant::now).elapsed();
            let Some(rest) = timeout.checked_sub(waited) else { return Err(self) };
            thread::park_timeout(rest);
        }
    }
}

impl Future for Ticket {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let received = Pin::new(&mut self.0).poll(context);
        received.map(|outcome| outcome.unwrap_or_else(|_| Err(SubmitError::Stopped("it was closed".into()))))
    }
}

/// The clients that wait for answers.
pub(crate) struct Clients {
    state: Mutex<ClientTable>,
    /// Signals that a client got its answer.
    answered: Condvar,
    /// Signals the same to tasks, and that their deadline may have passed.
    room: Notify,
    /// The end of the names that this node gives to clients without one. No other process uses it.
    suffix: String,
    waiting_max: usize,
    pub(crate) vitals: Arc<Vitals>,
}

#[derive(Default)]
struct ClientTable {
    waiting: HashMap<Arc<str>, WaitingCommand>,
    /// Names of this node that no command uses, with their last numbers.
    free: Vec<(Arc<str>, u64)>,
    /// The number of names that this node has created.
    created: u64,
}

struct WaitingCommand {
    number: u64,
    /// `None` for a command of the program itself.
    deadline: Option<Instant>,
    sender: oneshot::Sender<Outcome>,
}

impl Clients {
    pub(crate) fn new(suffix: String, waiting_max: usize, vitals: Arc<Vitals>) -> Self {
        let state = Mutex::default();
        Self {
            state,
            answered: Condvar::new(),
            room: Notify::new(),
            suffix,
            waiting_max: waiting_max.clamp(1, WAITING_MAX),
            vitals,
        }
    }

    fn lock(&self) -> MutexGuard<'_, ClientTable> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is room for another command.
    fn wait_for_room(&self, deadline: Option<Instant>) -> Result<MutexGuard<'_, ClientTable>, SubmitError> {
        let mut state = self.lock();
        while self.vitals.stopped().is_none() && state.waiting.len() >= self.waiting_max {
            let rest = match deadline {
                Some(deadline) => deadline.checked_duration_since(Instant::now()),
                None => Some(DEADLINE),
            };
            let rest = rest.ok_or_else(|| SubmitError::NoRoom(self.vitals.cause()))?;
            (state, _) = self.answered.wait_timeout(state, rest).unwrap_or_else(PoisonError::into_inner);
        }
        match self.vitals.stopped() {
            Some(why) => Err(SubmitError::Stopped(why)),
            None => Ok(state),
        }
    }

    /// Repeats `submit`, which must not wait, until it finds room or `deadline` has passed.
    pub(crate) async fn retry(
        &self,
        deadline: Option<Instant>,
        submit: impl Fn() -> Result<Ticket, SubmitError>,
    ) -> Result<Ticket, SubmitError> {
        loop {
            // This future receives every signal from its creation on.
            let room = self.room.notified();
            match submit() {
                Err(SubmitError::NoRoom(_)) if deadline.is_none_or(|deadline| Instant::now() < deadline) => {}
                submitted => return submitted,
            }
            room.await;
        }
    }

    /// Adds a command of a client that numbers its commands, if there is room by `room_by`. Its wait for the answer
    /// ends at `deadline`.
    pub(crate) fn add(
        &self,
        client: &str,
        number: u64,
        deadline: Instant,
        room_by: Instant,
    ) -> Result<Ticket, SubmitError> {
        let (sender, receiver) = oneshot::channel();
        if self.vitals.refusal().is_some() && self.vitals.stopped().is_none() {
            return Err(SubmitError::Unconfirmed(self.vitals.cause()));
        }

        let mut state = self.wait_for_room(Some(room_by))?;
        let waiting = WaitingCommand { number, deadline: Some(deadline), sender };
        if let Some(replaced) = state.waiting.insert(client.into(), waiting) {
            // The receiver may be gone, because the client's connection was lost.
            let _ = replaced.sender.send(Err(SubmitError::Replaced));
        }
        Ok(Ticket(receiver))
    }

    /// Adds a command of the program itself, if there is room by `deadline`. Returns the name and the number
    /// that it gets.
    ///
    /// A name has one command at a time. So the order in which the commands reach the leader does not matter.
    pub(crate) fn add_own(&self, deadline: Option<Instant>) -> Result<(Arc<str>, u64, Ticket), SubmitError> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.wait_for_room(deadline)?;
        let (name, last) = state.free.pop().unwrap_or_else(|| {
            state.created += 1;
            // The beginning differs, because that is faster to compare.
            (format!("{}{}", state.created, self.suffix).into(), 0)
        });
        let number = last + 1;
        state.waiting.insert(Arc::clone(&name), WaitingCommand { number, deadline: None, sender });
        Ok((name, number, Ticket(receiver)))
    }

    /// Returns for each of these commands whether its client waits for an answer of this node, to it or to an
    /// earlier one. The list is empty if no client waits at all.
    pub(crate) fn are_awaited<'a>(&self, commands: impl Iterator<Item = &'a Bytes>) -> Vec<bool> {
        let state = self.lock();
        if state.waiting.is_empty() {
            return Vec::new();
        }
        let waits = |command: &Bytes| {
            let Ok(NumberedCommand { client, number, .. }) = NumberedCommand::decode(command) else {
                return false;
            };
            state.waiting.get(client).is_some_and(|waiting| waiting.number <= number)
        };
        commands.map(waits).collect()
    }

    /// Answers commands whose clients still wait. Each one has the client and its number.
    pub(crate) fn answer(&self, outcomes: Vec<(&str, u64, Outcome)>) {
        let mut answered = Vec::with_capacity(outcomes.len());
        let mut state = self.lock();
        for (client, number, outcome) in outcomes {
            if state.waiting.get(client).is_none_or(|waiting| waiting.number > number) {
                continue;
            }
            let Some((name, waiting)) = state.waiting.remove_entry(client) else { continue };
            // The client did not wait for this answer before it sent a newer command to another node.
            let is_outdated = waiting.number < number;
            let outcome = if is_outdated { Err(SubmitError::Outdated { newer: number }) } else { outcome };
            if waiting.deadline.is_none() {
                state.free.push((name, number));
            }
            answered.push((waiting.sender, outcome));
        }
        drop(state);
        self.answered.notify_all();
        self.room.notify_waiters();
        for (sender, outcome) in answered {
            // The receiver may be gone, because the client's connection was lost.
            let _ = sender.send(outcome);
        }
    }

    /// Ends the waits whose deadline has passed at `now`.
    pub(crate) fn expire(&self, now: Instant) {
        let is_late = |_: &Arc<str>, waiting: &mut WaitingCommand| {
            waiting.deadline.is_some_and(|deadline| now >= deadline)
        };
        let late: Vec<_> = self.lock().waiting.extract_if(is_late).collect();
        self.room.notify_waiters();
        for (_, waiting) in late {
            self.answered.notify_one();
            let _ = waiting.sender.send(Err(SubmitError::Unconfirmed(self.vitals.cause())));
        }
    }

    /// Ends all waits. Later commands are refused.
    pub(crate) fn stop(&self, why: &str) {
        // This comes first, so a command is either refused, or added before the lock is taken here.
        self.vitals.stop(why);
        let why: Arc<str> = why.into();
        let waiting = std::mem::take(&mut self.lock().waiting);
        self.answered.notify_all();
        self.room.notify_waiters();
        for waiting in waiting.into_values() {
            let _ = waiting.sender.send(Err(SubmitError::Stopped(Arc::clone(&why))));
        }
    }

    /// Works like [`stop`](Self::stop), and logs the reason if it is the first.
    pub(crate) fn fail(&self, why: &dyn std::fmt::Display) {
        self.vitals.fail(why);
        self.stop(&why.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_its_client_can_repeat_expires() {
        let clients = Clients::new(String::new(), 2, Vitals::new());
        let before = Instant::now();
        let numbered = clients.add("shop", 1, before + DEADLINE, before).unwrap();
        let (.., own) = clients.add_own(None).unwrap();
        clients.expire(before);
        let numbered = numbered.wait_timeout(Duration::ZERO).unwrap_err();
        clients.expire(Instant::now() + DEADLINE);
        assert!(matches!(numbered.wait_timeout(Duration::ZERO), Ok(Err(SubmitError::Unconfirmed(_)))));
        assert!(own.wait_timeout(Duration::ZERO).is_err());
    }

    #[test]
    fn a_command_of_the_program_waits_for_room_only_until_its_deadline() {
        let clients = Clients::new(String::new(), 1, Vitals::new());
        let _waiting = clients.add_own(None).unwrap();
        assert!(matches!(clients.add_own(Some(Instant::now())), Err(SubmitError::NoRoom(_))));
        assert_eq!(clients.lock().waiting.len(), 1);
    }

    #[test]
    fn a_task_waits_for_room_until_an_answer_or_the_stop() {
        let clients = Clients::new(String::new(), 1, Vitals::new());
        let submit = || clients.add_own(Some(Instant::now())).map(|(.., ticket)| ticket);
        let context = &mut Context::from_waker(Waker::noop());
        let (name, number, _ticket) = clients.add_own(None).unwrap();
        let mut second = Box::pin(clients.retry(None, submit));
        assert!(second.as_mut().poll(context).is_pending());
        clients.answer(vec![(&name, number, Err(SubmitError::Replaced))]);
        assert!(matches!(second.as_mut().poll(context), Poll::Ready(Ok(_))));

        let mut late = Box::pin(clients.retry(Some(Instant::now()), submit));
        assert!(matches!(late.as_mut().poll(context), Poll::Ready(Err(SubmitError::NoRoom(_)))));
        let mut third = Box::pin(clients.retry(None, submit));
        assert!(third.as_mut().poll(context).is_pending());
        clients.stop("it was closed");
        assert!(matches!(third.as_mut().poll(context), Poll::Ready(Err(SubmitError::Stopped(_)))));
    }
}
