//! Decides whether a client repeats a request, and what it reports if it does not.

use alloc::string::{String, ToString as _};
use core::fmt::Display;

use super::Request;
use crate::{Monotonic, ReadError};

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

impl Failure {
    /// Returns a failure that has had no effect.
    pub fn new(cause: Cause, message: impl Display) -> Self {
        Self { cause, message: message.to_string(), may_take_effect: false }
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

/// The attempts of one request.
#[derive(Debug)]
pub struct Attempts {
    deadline: Monotonic,
    first_limit_ms: u64,
    wait_ms: u64,
    nodes: u32,
    has_append: bool,
    /// The attempts that have failed temporarily.
    failures: u32,
    /// Those of them that have used up their time. Only they suggest that a server needs longer. After other failures,
    /// a longer limit would let one lost answer take the rest of the timeout.
    silences: u32,
    /// The start of the current attempt.
    began: Monotonic,
    /// The attempts that a server has refused.
    refusals: u32,
    /// Whether an attempt may have stored the events, or may still do so.
    is_uncertain: bool,
}

impl Attempts {
    /// Begins a request to one of several nodes, which has `timeout_ms` besides its own wait.
    #[must_use]
    pub fn new(request: &Request, nodes: u32, timeout_ms: u64, now: Monotonic) -> Self {
        let nodes = nodes.max(1);
        // Each node gets an attempt within the timeout, and the first one gets another.
        let share_ms = timeout_ms / (u64::from(nodes) + 1);
        Self {
            deadline: now.after(timeout_ms.saturating_add(request.wait_ms)),
            first_limit_ms: FIRST_LIMIT_MS.min(share_ms),
            wait_ms: request.wait_ms,
            nodes,
            has_append: request.append.is_some(),
            failures: 0,
            silences: 0,
            began: now,
            refusals: 0,
            is_uncertain: false,
        }
    }

    /// Returns how long the next attempt may take.
    #[must_use]
    pub fn limit_ms(&self, now: Monotonic) -> u64 {
        let rounds = (self.silences / self.nodes).min(3);
        let left_ms = self.deadline.as_millis().saturating_sub(now.as_millis());
        let limit_ms = (self.first_limit_ms << rounds).min(left_ms.max(self.first_limit_ms));
        limit_ms.saturating_add(self.wait_ms)
    }

    /// Notes a failure. `random` spreads the repetitions of many clients.
    pub fn note(&mut self, failure: &Failure, now: Monotonic, random: u64) -> Verdict {
        self.is_uncertain |= self.has_append && failure.may_take_effect;
        if failure.cause == Cause::Temporary {
            let was_silent = now >= self.began.after(self.first_limit_ms.saturating_add(self.wait_ms));
            self.failures = self.failures.saturating_add(1);
            self.silences = self.silences.saturating_add(was_silent.into());
        } else {
            self.refusals = self.refusals.saturating_add(1);
        }
        // Nodes differ in their disks, their retention and their history, so each of them is asked.
        let is_refused_by_all = self.refusals >= self.nodes;
        match failure.cause {
            Cause::Invalid => Verdict::Fail,
            Cause::Temporary => self.repeat(now, random),
            _ if !is_refused_by_all => self.repeat(now, random),
            // The server has not found an earlier attempt, and a late one has the same position.
            Cause::StalePosition => Verdict::Fail,
            // An earlier attempt may be among the missing events.
            Cause::MissingEvents => self.give_up(),
            // A late attempt can still succeed, for example once the disk has space.
            _ if self.is_uncertain => self.repeat(now, random),
            _ => Verdict::Fail,
        }
    }

    fn repeat(&mut self, now: Monotonic, random: u64) -> Verdict {
        let attempts = self.failures.saturating_add(self.refusals);
        // A process that was suspended during its first attempt has not asked for long.
        if now >= self.deadline && attempts > 1 {
            return self.give_up();
        }
        let rounds = (attempts / self.nodes).min(6);
        let longest_ms = (FIRST_PAUSE_MS << rounds).min(PAUSE_MS_MAX);
        let pause_ms = longest_ms - random % (longest_ms / 2);
        self.began = now.after(pause_ms);
        Verdict::Repeat { pause_ms }
    }

    const fn give_up(&self) -> Verdict {
        if self.is_uncertain { Verdict::Unconfirmed } else { Verdict::Fail }
    }
}
