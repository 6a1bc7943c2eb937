//! Decides whether a client may run a rule on its cached states, and whether it may return an answer without an append.

use crate::Seq;
use crate::storage::decide::{ConflictCount, Seen, Served};
use crate::storage::{Position, Query};
use crate::store::{After, Cause, Page, Read, StoreAnswer};

/// On a cluster, turns do not protect a decision from the other nodes. So it may lose this many times as often.
const NODE_PATIENCE: u32 = 32;
/// After this many defeats, a call decides alone, so that the states of other calls cannot defeat it.
const GROUPED_DEFEATS_MAX: u32 = 8;

impl Seen {
    /// Whether this is an initial value, which no server has checked.
    #[must_use]
    pub const fn is_cold(&self) -> bool {
        self.served.is_none()
    }

    /// Returns the read of the events that the state lacks.
    #[must_use]
    pub fn next_read(&self, query: Query) -> Read {
        let after = self.served.map_or(self.start, |served| served.cursor);
        assert!(after.end() == self.end, "a read continues exactly where its state ends");
        Read { start: Some(self.start.seq()), ..Read::new(query, After::Position(after)) }
    }

    /// Describes the state after a page of the answer to the request with this number.
    #[must_use]
    pub fn with_page(self, page: &Page, answer_is_fresh: bool, request: u64) -> Self {
        assert!(self.matched_end == Seq::ZERO, "a state on a server has no events of a local journal");
        let is_fresh = answer_is_fresh && !page.has_more;
        let served = Served { cursor: page.cursor, position: page.position, request, is_fresh };
        Self { end: page.cursor.end(), served: Some(served), ..self }
    }

    /// Returns the position of a state on a server.
    #[must_use]
    pub fn served_position(&self) -> Position {
        self.served.map_or(self.start, |served| served.position)
    }
}

/// The progress of one decision or read on a server.
#[derive(Debug)]
pub struct DecisionProgress {
    /// The number of the first request that any caller sends after this call has begun.
    first_request: u64,
    has_turn: bool,
    has_discarded: bool,
    /// The weighted defeats so far. A conflict that is not fresh counts 1, and any other defeat [`NODE_PATIENCE`].
    defeats: u32,
}

impl DecisionProgress {
    /// Begins a call. The next request of the client will have the number `first_request`.
    #[must_use]
    pub const fn new(first_request: u64) -> Self {
        Self { first_request, has_turn: false, has_discarded: false, defeats: 0 }
    }

    /// Whether a rule may see these states, because the store has had all of them at one moment.
    pub fn are_aligned(mut states: impl Iterator<Item = Seen>) -> bool {
        let cursor = |seen: Seen| seen.served.map(|served| served.cursor);
        let Some(first) = states.next().map(cursor) else { return true };
        first.is_some() && states.all(|seen| cursor(seen) == first)
    }

    /// Whether an answer that depends on these states may be returned without an append. The request of another
    /// caller counts too, so callers that arrive together share one read.
    pub fn are_fresh(&self, mut states: impl Iterator<Item = Seen>) -> bool {
        let is_fresh = |served: Served| served.is_fresh && served.request >= self.first_request;
        states.all(|seen| seen.served.is_some_and(is_fresh))
    }

    /// Returns whether the server keeps a turn, which the caller then has to end.
    pub const fn end_turn(&mut self) -> bool {
        core::mem::replace(&mut self.has_turn, false)
    }

    /// Takes over the turn that the server keeps after the conflict of a group.
    pub const fn keep_turn(&mut self) {
        self.has_turn = true;
    }

    /// Notes an answer to a request of this call.
    pub const fn note(&mut self, answer: &StoreAnswer) {
        if answer.conflict.is_some() {
            self.has_turn = answer.has_turn;
            self.note_conflict(answer.is_fresh);
        }
    }

    /// Notes a lost append. Only a node answers a conflict without being sure that it has all events.
    pub const fn note_conflict(&mut self, is_fresh: bool) {
        self.defeats += if is_fresh { NODE_PATIENCE } else { 1 };
    }

    /// Notes a refusal, and returns whether the call starts again from the initial values. A cache never changes a
    /// result, so the refusal is final only if it does not depend on a cached state.
    pub const fn discards_states(&mut self, cause: Cause, are_cold: bool) -> bool {
        if are_cold {
            return false;
        }
        let discards = match cause {
            // The store can be restored again while the states are loaded.
            Cause::StalePosition => true,
            // The event of a cursor may be gone, although no state needs it.
            Cause::MissingEvents | Cause::Corrupt => !self.has_discarded,
            _ => false,
        };
        if discards {
            self.has_discarded = true;
            self.defeats += NODE_PATIENCE;
        }
        discards
    }

    /// Returns the number of whole defeats so far.
    #[must_use]
    pub const fn defeats(&self) -> u32 {
        self.defeats / NODE_PATIENCE
    }

    /// Whether the decision may still join a [`Group`](super::Group).
    #[must_use]
    pub const fn may_share(&self) -> bool {
        self.defeats() < GROUPED_DEFEATS_MAX
    }

    /// Whether the decision has lost too often.
    #[must_use]
    pub const fn is_defeated(&self) -> bool {
        self.defeats() >= ConflictCount::MAX
    }
}
