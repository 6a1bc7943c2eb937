//! The turns that a server keeps between two requests of a decision.

use alloc::collections::BTreeMap;

use crate::base::Monotonic;
use crate::storage::CallId;
use crate::storage::decide::{Caller, Turns};
use crate::store::Request;

/// The most entities and tags of all kept turns.
const WEIGHT_MAX: usize = 65_536;
/// A caller that has not come back for this long loses its place before later callers. Its turn has expired earlier.
const KEPT_MS: u64 = 10_000;
/// A step includes a round trip to a client that may be busy. A turn lasts four times as long.
const STEP_MS: u64 = 63;
/// A debug build checks each kept caller while there are at most this many.
const ASSERTED_MAX: usize = 64;

/// The callers that have lost, and will come back with other events.
#[derive(Debug, Default)]
pub struct KeptTurns {
    /// The callers in the order in which they were kept.
    callers: BTreeMap<u64, Kept>,
    places: BTreeMap<CallId, u64>,
    next_place: u64,
    weight: usize,
}

#[derive(Debug)]
struct Kept {
    id: CallId,
    caller: Caller,
    since: Monotonic,
}

impl KeptTurns {
    /// The longest wait for a turn. A client gives up a silent node after a few seconds.
    pub const WAIT_MS: u64 = 2_000;

    /// Returns the caller of a request with an append. A decision needs the turns of its reads. Every append waits for
    /// the decisions that it would defeat, because those need a round trip for each attempt.
    pub fn caller_of(&mut self, request: &Request) -> Caller {
        let mut caller = match request.turn {
            Some(id) => self.remove(id).unwrap_or_default(),
            None => Caller::default(),
        };
        caller.expect_step(STEP_MS);
        if request.turn.is_some() {
            for read in &request.reads {
                caller.add(&read.query);
            }
        }
        if let Some(append) = &request.append {
            caller.will_append(append.events());
        }
        caller
    }

    /// Keeps the turn and the place of a caller. Ends the oldest turns if too many are kept.
    pub fn keep(&mut self, id: CallId, caller: Caller, turns: &mut Turns, now: Monotonic) {
        // A repeated request can run at the same time as its earlier attempt.
        self.end(id, turns, now);
        self.weight += caller.weight();
        self.places.insert(id, self.next_place);
        self.callers.insert(self.next_place, Kept { id, caller, since: now });
        self.next_place += 1;

        while let Some((_, oldest)) = self.callers.first_key_value() {
            if self.weight <= WEIGHT_MAX && now < oldest.since.after(KEPT_MS) {
                break;
            }
            self.end(oldest.id, turns, now);
        }
        self.assert_invariants();
    }

    /// Ends a turn, if it is kept.
    pub fn end(&mut self, id: CallId, turns: &mut Turns, now: Monotonic) {
        if let Some(mut caller) = self.remove(id) {
            turns.leave(&mut caller, now);
        }
    }

    /// Returns the number of kept turns.
    #[must_use]
    pub fn count(&self) -> usize {
        self.callers.len()
    }

    fn remove(&mut self, id: CallId) -> Option<Caller> {
        let place = self.places.remove(&id)?;
        let kept = self.callers.remove(&place)?;
        self.weight -= kept.caller.weight();
        Some(kept.caller)
    }

    fn assert_invariants(&self) {
        assert_eq!(self.places.len(), self.callers.len(), "each kept caller has one id");
        assert!(self.weight <= WEIGHT_MAX, "the kept turns are bounded");
        if !cfg!(debug_assertions) || self.callers.len() > ASSERTED_MAX {
            return;
        }
        let weight: usize = self.callers.values().map(|kept| kept.caller.weight()).sum();
        assert_eq!(self.weight, weight, "each caller counts once towards the limit");
        for (place, kept) in &self.callers {
            assert_eq!(self.places.get(&kept.id), Some(place), "an id leads to its caller");
        }
    }
}
