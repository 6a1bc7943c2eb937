//! The types with which a program describes its states.

use std::error::Error;
use std::fmt;
use std::sync::{Arc, Weak};

use strandline_core::storage::{Position, Query};

use super::cache::{Cache, Key, Slot, Start};
use crate::journal::error::DecideError;
use crate::journal::read::record_iter::OwnedEvent;
use crate::sync::{Locked as _, Mutex};

type Fold<S> = dyn Fn(&mut S, OwnedEvent) -> Result<(), DecideError> + Send + Sync;

/// One kind of state, such as the balance of an account: how to compute it from events, and a cache of the results.
/// [`EventStore`](crate::EventStore) has an example.
///
/// Create it once, and share it. Clones use the same cache. It works with any store, also a reopened one, and
/// whether a state is cached never changes a result.
pub struct States<S> {
    kind: Arc<Kind<S>>,
}

/// The fold and the cache that a [`States`] shares with its clones, and with each [`State`] that it has named.
pub(super) struct Kind<S> {
    pub(super) fold: Box<Fold<S>>,
    initial: Arc<Start<S>>,
    pub(super) capacity: usize,
    cache: Mutex<Cache<S>>,
}

impl<S: Clone + Send + Sync + 'static> States<S> {
    /// Creates a kind of state that starts as `initial`. `fold` applies one event to it. The states of up to
    /// `capacity` recently used queries stay in memory. A query has one state for each
    /// [start](State::start_from) that the program still holds, and for the last few that it has dropped.
    ///
    /// The fold must have no side effects, and must not change data that clones of a state share. It can see an
    /// event several times, and it can see events that are not durable yet. It runs in the thread or task of a
    /// caller, who gets its error as [`StoreError::Fold`](crate::StoreError::Fold).
    ///
    /// On a server, the decisions of one handle on one entity share a request, unless the fold keeps an event or calls
    /// its `seq`, `timestamp`, `continues_batch` or `as_event`. Those are final only after the append.
    pub fn new(
        capacity: usize,
        initial: S,
        fold: impl Fn(&mut S, &OwnedEvent) -> Result<(), Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self {
        let lending = move |value: &mut S, event: OwnedEvent| {
            fold(value, &event).map_err(|error| DecideError::Fold { seq: event.seq(), error })
        };
        Self::owning(capacity, initial, Box::new(lending))
    }

    /// Works like [`new`](Self::new), with a fold that can keep an event without a clone.
    pub(super) fn owning(capacity: usize, initial: S, fold: Box<Fold<S>>) -> Self {
        let initial = Start::new(initial, Position::START, None);
        let cache = Mutex::new(Cache::new());
        Self { kind: Arc::new(Kind { fold, initial, capacity, cache }) }
    }

    /// Names the state that results from the events that match a query. This reads nothing yet.
    pub fn of(&self, query: impl Into<Query>) -> State<S> {
        State { kind: Arc::clone(&self.kind), query: query.into().hiding_bookkeeping(), saved: None }
    }
}

/// The name of one state, which [`States::of`] returns. Its clones share the [saved value](Self::start_from).
#[derive(Clone)]
#[must_use = "pass the state to `decide_on` or `read_state`"]
pub struct State<S> {
    kind: Arc<Kind<S>>,
    query: Query,
    saved: Option<Arc<Start<S>>>,
}

impl<S> State<S> {
    /// Starts from a value that [`read_state`](crate::EventStore::read_state) has returned, and folds only the
    /// events after its position. Earlier events may be trimmed. Calls with an equal value and position share a
    /// cached state, so `==` must compare everything that the fold or a rule uses.
    ///
    /// Build the state once for each saved value, and pass a clone of it to each call. That neither copies nor
    /// compares the value, whereas a state that you build again is compared with the cached start.
    ///
    /// With [`Position::START`], this gives one entity its own initial value.
    pub fn start_from(self, value: S, position: Position) -> Self
    where
        S: PartialEq,
    {
        Self { saved: Some(Start::new(value, position, Some(S::eq))), ..self }
    }

    /// Finds or creates the slot of this state in a journal.
    pub(super) fn into_slot(self, journal: u64) -> (Arc<Slot<S>>, Arc<Kind<S>>) {
        let Self { kind, query, saved } = self;
        let slot = kind.slot(Key { journal, query }, saved.as_ref().unwrap_or(&kind.initial));
        (slot, kind)
    }
}

impl<S> Kind<S> {
    pub(super) fn has_room(&self) -> bool {
        self.cache.locked().len() < self.capacity
    }

    /// Returns the cached slot of a query with an equal start, or else a new slot.
    fn slot(&self, key: Key, start: &Arc<Start<S>>) -> Arc<Slot<S>> {
        if self.capacity == 0 {
            return Slot::new(Arc::new(key), Arc::clone(start));
        }
        let mut cache = self.cache.locked();
        if let Some(slot) = cache.get(&key, start) {
            return slot;
        }

        // The program may have built an equal start again. Its `==` and its `Drop` must run without the lock, so other
        // callers can add starts meanwhile. A second round covers those.
        let mut compared: Vec<Weak<Start<S>>> = Vec::new();
        for _ in 0..2 {
            let is_new =
                |other: &Arc<Start<S>>| !compared.iter().any(|known| known.as_ptr() == Arc::as_ptr(other));
            let candidates = cache.starts(&key).filter(|other| start.may_equal(other) && is_new(other));
            let candidates: Vec<_> = candidates.cloned().collect();
            if candidates.is_empty() {
                break;
            }

            drop(cache);
            // `compare` remembers an equal start, so that `get` finds its slot below.
            for other in &candidates {
                if start.compare(other) {
                    break;
                }
            }
            compared.extend(candidates.into_iter().map(|other| Arc::downgrade(&other)));

            cache = self.cache.locked();
            if let Some(slot) = cache.get(&key, start) {
                drop(cache);
                return slot;
            }
        }

        let slot = Slot::new(Arc::new(key), Arc::clone(start));
        // The evicted values are dropped after the lock.
        let _evicted = cache.insert(&slot, self.capacity);
        drop(cache);
        slot
    }
}

impl<S> Clone for States<S> {
    fn clone(&self) -> Self {
        Self { kind: Arc::clone(&self.kind) }
    }
}

impl<S> fmt::Debug for States<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("States").field("capacity", &self.kind.capacity).finish_non_exhaustive()
    }
}

impl<S> fmt::Debug for State<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = self.saved.as_ref().map(|saved| saved.position);
        f.debug_struct("State").field("query", &self.query).field("start", &start).finish_non_exhaustive()
    }
}
