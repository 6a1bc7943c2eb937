//! The bookkeeping of decisions: which events a folded state contains, and whose turn it is.
//!
//! A state may contain events that the journal has accepted but not synced. Three rules make that safe, and the
//! methods of [`Journal`](crate::Journal) that take a [`Seen`] apply them:
//!
//! 1. The journal accepts the events of a decision only if its states still contain all matching events.
//! 2. A rollback invalidates each state that may contain a discarded event.
//! 3. Any other answer waits until the newest event in its states is acknowledged.
//!
//! After a rollback, states get only written events until the journal writes an event again. Otherwise, each failed
//! append on a full disk would invalidate them, and they would be folded again from their start.
//!
//! [`Turns`] only prevent wasted attempts. No result depends on them.

mod turns;
#[cfg(test)]
mod turns_tests;

pub use turns::{Caller, CallerId, Turns};

use crate::Seq;
use crate::base::CommitId;
use crate::storage::Position;

/// Describes which events a folded state contains: all matches of its query from `start` to `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The position of the initial value.
    pub(crate) start: Position,
    /// The exclusive end of the searched events.
    pub(crate) end: Seq,
    /// The exclusive end of the folded events.
    pub(crate) matched_end: Seq,
    /// The events before this number were written when they were searched, so no rollback affects them.
    pub(crate) written_end: Seq,
    /// The number of rollbacks before the search.
    pub(crate) rollbacks: u64,
    /// The last answer, if the journal is on a server.
    pub(crate) served: Option<Served>,
}

/// The answer of a server from which a cached state results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Served {
    pub(crate) cursor: Position,
    pub(crate) position: Position,
    /// The number of the request. A client counts its requests in the order in which it first sends them.
    pub(crate) request: u64,
    /// Whether the state has all events that were acknowledged before that request was sent.
    pub(crate) is_fresh: bool,
}

impl Seen {
    /// Describes an initial value that covers the events up to `start`.
    #[must_use]
    pub fn after(start: Position) -> Self {
        let end = start.end();
        Self { start, end, matched_end: Seq::ZERO, written_end: end, rollbacks: 0, served: None }
    }

    /// Notes that all matches before `end` were read from the files. `last` is the last new one.
    pub fn note_read(&mut self, last: Option<Seq>, end: Seq) {
        self.matched_end = last.map_or(self.matched_end, Seq::next);
        self.end = self.end.max(end);
        self.written_end = self.written_end.max(end);
        assert!(self.served.is_none(), "a state on a server is not read from files");
        assert!(self.written_end <= self.end, "a rollback never moves a state forward");
        debug_assert!(self.matched_end <= self.end, "a state has folded only events that it has searched");
    }

    /// Whether this state is a better start for the next decision than another state of the same query.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        match (self.served, other.served) {
            // After a restore of the server, a later answer can have an earlier end.
            (Some(own), Some(other)) => own.request >= other.request,
            _ => (self.rollbacks, self.end) >= (other.rollbacks, other.end),
        }
    }

    /// Whether the state contains all matches before `end`.
    #[must_use]
    pub fn reaches(&self, end: Seq) -> bool {
        self.end >= end
    }

    /// Whether two checked states of one query lack the same events.
    #[must_use]
    pub fn ends_like(&self, other: &Self) -> bool {
        self.end == other.end
    }

    /// Of two states from the same moment, returns the one with the newest event.
    #[must_use]
    pub fn newest(self, other: Self) -> Self {
        if other.matched_end >= self.matched_end { other } else { self }
    }
}

/// When a caller may return an answer that has appended nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The commit to wait for, if any. If it is rolled back, the caller must decide again.
    pub commit: Option<CommitId>,
    /// The position of the state. It is valid once the state's events are durable.
    pub position: Position,
}

/// Counts how often other writers have defeated a decision.
#[derive(Debug, Default)]
pub struct ConflictCount {
    count: u32,
    commit: CommitId,
    /// The further defeats during this commit.
    repeats: u32,
}

/// When a defeated decision runs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// At once.
    Now,
    /// After the next commit, so that the caller does not spin while the disk is stalled.
    AfterCommit,
    /// The decision fails.
    Never,
}

impl ConflictCount {
    /// The number of defeats after which a decision fails.
    pub const MAX: u32 = 32;
    /// The number of further defeats during one commit after which a decision waits for the next commit.
    const REPEATS_MAX: u32 = 16;

    /// Notes a defeat while `commit` is the newest one. Each commit counts once, because a short burst of appends can
    /// defeat a fast rule many times.
    pub fn note(&mut self, commit: CommitId) -> Retry {
        if commit == self.commit {
            self.repeats = self.repeats.saturating_add(1);
        } else {
            *self = Self { count: self.count + 1, commit, repeats: 0 };
        }

        if self.count >= Self::MAX {
            Retry::Never
        } else if self.repeats >= Self::REPEATS_MAX {
            Retry::AfterCommit
        } else {
            Retry::Now
        }
    }
}
