//! Decides whether a client repeats a request, and what it reports if it does not.

use alloc::string::{String, ToString as _};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt::Display;

use super::cursor::is_cursor;
use super::{After, Read, Request};
use crate::{Monotonic, ReadError, Seq};

/// The time for the first answer, unless the timeout is short. It doubles whenever all nodes have been silent.
const FIRST_LIMIT_MS: u64 = 5_000;
const FIRST_PAUSE_MS: u64 = 10;
const PAUSE_MS_MAX: u64 = 500;

/// An attempt without an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of the failure.
    pub cause: Cause,
    /// The place, the cause and the next step.
    pub message: String,
    /// Whether the server may have executed the request, or may still do so.
    pub may_take_effect: bool,
}

/// The kind of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No server accepts the request.
    Invalid,
    /// A server or a proxy has refused the request for its length, without reading it.
    TooLong,
    /// A position is from another store, or from before a restore.
    StalePosition,
    /// Events that the request covers are trimmed or lost.
    MissingEvents,
    /// Stored bytes have changed.
    Corrupt,
    /// The server cannot use its files.
    Storage,
    /// The server does not accept this client, or is not set up for the request.
    Refused,
    /// The server is unreachable, busy or silent.
    Temporary,
}

/// The program that has written a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// The server of the store.
    Server,
    /// Any other program, which may have passed the request on.
    Proxy,
}

impl Failure {
    /// Sorts a response that states no cause by its HTTP status.
    pub fn of_status(status: u16, sender: Sender, message: impl Display) -> Self {
        match status {
            413 => Self::new(Cause::TooLong, message),
            408 | 425 | 429 if sender == Sender::Server => Self::new(Cause::Temporary, message),
            408 | 425 | 429 | 500.. => Self::uncertain(message),
            _ => Self::new(Cause::Refused, message),
        }
    }

    /// Returns a failure that has had no effect.
    pub fn new(cause: Cause, message: impl Display) -> Self {
        Self { cause, message: message.to_string(), may_take_effect: false }
    }

    /// Puts the place of the failure before its message.
    #[must_use]
    pub fn at(self, place: &impl Display) -> Self {
        Self { message: alloc::format!("{place}: {}", self.message), ..self }
    }

    /// Returns a temporary failure with an unknown outcome.
    pub fn uncertain(message: impl Display) -> Self {
        Self { may_take_effect: true, ..Self::new(Cause::Temporary, message) }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let cause = match error {
            // The message of this error names a call that only a journal has.
            ReadError::Trimmed { first } => {
                let message = format_args!(
                    "the events before {first} were trimmed, and any of them may have matched; start from a saved state that covers them, or select only later events"
                );
                return Self::new(Cause::MissingEvents, message);
            }
            ReadError::OtherHistory { position } if is_cursor(position) => {
                let message = format_args!(
                    "the position {position} does not fit: it is from before a restore, or from another store; if it is from a cluster, and this program has opened a directory, connect to a server instead. Otherwise, {}",
                    crate::cursor::KEEP_STATE
                );
                return Self::new(Cause::StalePosition, message);
            }
            ReadError::Lost { .. } | ReadError::Unaccepted { .. } => Cause::MissingEvents,
            ReadError::Corrupt { .. } | ReadError::Shrank { .. } => Cause::Corrupt,
            ReadError::PastEnd { .. } | ReadError::OtherHistory { .. } => Cause::StalePosition,
            ReadError::Failed { .. } | ReadError::NotIndexed | ReadError::Poisoned { .. } => Cause::Storage,
        };
        Self::new(cause, error)
    }
}

/// What a client does after a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It sends the same request to the next node.
    Repeat {
        /// The pause before that attempt.
        pause_ms: u64,
    },
    /// It reports the failure. No attempt has stored the events, and none will.
    Fail,
    /// It reports that the events may be stored.
    Unconfirmed,
}

/// The attempts of one request. They go to one node after the other.
#[derive(Debug)]
pub struct Attempts {
    deadline: Monotonic,
    first_limit_ms: u64,
    wait_ms: u64,
    has_append: bool,
    /// Whether a read has a position that only some nodes may know.
    has_history: bool,
    /// The number of failures before which the request does not time out.
    failures_min: usize,
    /// The node of the current attempt.
    node: usize,
    /// The start of the current attempt.
    began: Monotonic,
    /// For each node, whether an attempt there may have stored the events, or may still do so.
    is_uncertain: Vec<bool>,
    failures: usize,
    /// The failures that have used up their time. Only they suggest that a server needs longer. After other failures,
    /// a longer limit would let one lost answer take the rest of the timeout.
    silences: usize,
    /// The failures since the first refusal, including it.
    since_refusal: usize,
    /// The refusals since the last temporary failure.
    refusals_in_a_row: usize,
}

/// The nodes of a client.
#[derive(Clone, Copy, Debug)]
pub struct Nodes {
    /// Their number.
    pub count: usize,
    /// The index of the one to ask first.
    pub preferred: usize,
}

impl Attempts {
    /// Begins a request, which has `timeout_ms` besides its own wait.
    #[must_use]
    pub fn new(request: &Request, nodes: Nodes, timeout_ms: u64, now: Monotonic) -> Self {
        assert!(nodes.preferred < nodes.count, "a client prefers one of its nodes");
        // Each node gets an attempt within the timeout, and the first one gets another.
        let share_ms = timeout_ms / (nodes.count as u64 + 1);
        Self {
            deadline: now.after(timeout_ms.saturating_add(request.wait_ms)),
            first_limit_ms: FIRST_LIMIT_MS.min(share_ms),
            wait_ms: request.wait_ms,
            has_append: request.append.is_some(),
            has_history: request.reads.iter().any(has_history),
            // If the process is suspended during its first attempt, the deadline can pass before any node was asked.
            failures_min: nodes.count + 1,
            node: nodes.preferred,
            began: now,
            is_uncertain: vec![false; nodes.count],
            failures: 0,
            silences: 0,
            since_refusal: 0,
            refusals_in_a_row: 0,
        }
    }

    /// Returns the node of the next attempt.
    #[must_use]
    pub const fn node(&self) -> usize {
        self.node
    }

    /// Returns how long the next attempt may take.
    #[must_use]
    pub fn limit_ms(&self, now: Monotonic) -> u64 {
        let rounds = (self.silences / self.nodes()).min(3);
        let left_ms = self.deadline.as_millis().saturating_sub(now.as_millis());
        let limit_ms = (self.first_limit_ms << rounds).min(left_ms.max(self.first_limit_ms));
        limit_ms.saturating_add(self.wait_ms)
    }

    /// Notes a failure. `random` spreads the retries of many clients.
    pub fn note(&mut self, failure: &Failure, now: Monotonic, random: u64) -> Verdict {
        self.count(failure, now);
        let is_uncertain = self.is_uncertain.contains(&true);
        // Nodes differ in their disks, their retention and their history, so each of them is asked.
        let has_asked_all = self.since_refusal >= self.nodes();
        match failure.cause {
            Cause::Temporary => self.repeat(now, random),
            Cause::Invalid | Cause::TooLong if !is_uncertain => Verdict::Fail,
            // The disk of one node must not fail a call while another node is about to return.
            Cause::Storage | Cause::Corrupt if self.refusals_in_a_row < self.nodes() => {
                self.repeat(now, random)
            }
            Cause::StalePosition
                if self.has_history && self.refusals_in_a_row < self.nodes() && now < self.deadline =>
            {
                // If the absent node stays away, this one is asked again, so that the caller gets its refusal.
                self.failures_min = self.failures.saturating_add(self.nodes());
                self.repeat(now, random)
            }
            _ if !has_asked_all => self.repeat(now, random),
            _ if !is_uncertain => Verdict::Fail,
            // Another attempt could not find out whether an earlier one has stored the events.
            Cause::MissingEvents | Cause::TooLong => Verdict::Unconfirmed,
            // A late attempt can still succeed, for example at another node, or once the disk has space.
            _ => self.repeat(now, random),
        }
    }

    /// Notes that the handle has [moved](super::Heard::Moved). The next attempt goes to the same node at once.
    pub fn note_move(&mut self, may_take_effect: bool, now: Monotonic) {
        if let Some(is_uncertain) = self.is_uncertain.get_mut(self.node) {
            *is_uncertain |= self.has_append && may_take_effect;
        }
        self.began = now;
    }

    /// Lets the request end once each node has failed, because the store is closed. If the events may be stored, the
    /// caller still needs to know.
    pub fn hurry(&mut self, now: Monotonic) {
        if !self.is_uncertain.contains(&true) {
            self.deadline = self.deadline.min(now);
        }
    }

    const fn nodes(&self) -> usize {
        self.is_uncertain.len()
    }

    fn count(&mut self, failure: &Failure, now: Monotonic) {
        if let Some(is_uncertain) = self.is_uncertain.get_mut(self.node) {
            *is_uncertain |= self.has_append && failure.may_take_effect;
            // The node has not found an earlier attempt, and it will refuse a late one for the same reason.
            if matches!(failure.cause, Cause::Invalid | Cause::StalePosition) {
                *is_uncertain = false;
            }
        }

        self.failures = self.failures.saturating_add(1);
        let is_refusal = failure.cause != Cause::Temporary;
        self.refusals_in_a_row = if is_refusal { self.refusals_in_a_row.saturating_add(1) } else { 0 };
        if is_refusal || self.since_refusal > 0 {
            self.since_refusal = self.since_refusal.saturating_add(1);
        }
        if now >= self.began.after(self.first_limit_ms.saturating_add(self.wait_ms)) {
            self.silences = self.silences.saturating_add(1);
        }
    }

    fn repeat(&mut self, now: Monotonic, random: u64) -> Verdict {
        if now >= self.deadline && self.failures >= self.failures_min {
            return if self.is_uncertain.contains(&true) { Verdict::Unconfirmed } else { Verdict::Fail };
        }

        let rounds = (self.failures / self.nodes()).min(6);
        let longest_ms = (FIRST_PAUSE_MS << rounds).min(PAUSE_MS_MAX);
        let pause_ms = longest_ms - random % (longest_ms / 2);
        self.node = (self.node + 1) % self.nodes();
        self.began = now.after(pause_ms);
        Verdict::Repeat { pause_ms }
    }
}

/// Whether a read continues a position of a directory. A node that began empty does not know that history.
fn has_history(read: &Read) -> bool {
    matches!(read.after, After::Position(position) if position.seq() > Seq::ZERO && !is_cursor(position))
}
