//! Lets the requests at a node share the proof that it is up to date.
//!
//! A *proof* is a barrier or an append that has succeeded. The node then has all events that any node had acknowledged
//! when the proof began. So it covers each request that arrived before that. This relies only on the order of calls
//! in one process, and not on a clock.

use crate::base::Monotonic;

/// An older proof is not shared, so that a feed soon leaves a node that is cut off.
const AGE_MS_MAX: u64 = 1_000;

/// The newest proof of a node.
#[derive(Debug, Default)]
pub struct Proofs {
    stamps: u64,
    newest: Option<Stamp>,
}

/// The moment at which a request has arrived, or a proof has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    order: u64,
    time: Monotonic,
}

impl Proofs {
    /// Returns a stamp that is later than all earlier ones, even within one millisecond.
    pub const fn stamp(&mut self, now: Monotonic) -> Stamp {
        self.stamps += 1;
        Stamp { order: self.stamps, time: now }
    }

    /// Notes a proof. `began` must be from before the node got the barrier or the events.
    pub fn note_proven(&mut self, began: Stamp) {
        debug_assert!(began.order <= self.stamps, "the stamp is from this node");
        self.newest = self.newest.max(Some(began));
    }

    /// Whether a request needs no barrier of its own. It must still look up its events after this call.
    #[must_use]
    pub fn covers(&self, arrived: Stamp, now: Monotonic) -> bool {
        self.newest.is_some_and(|proof| proof.order > arrived.order && now < proof.time.after(AGE_MS_MAX))
    }
}
