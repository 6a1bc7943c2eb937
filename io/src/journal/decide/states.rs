//! The types with which a program describes its states.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use strandline_core::{Position, Query};

use super::cache::{Cache, Key, Slot};
use crate::journal::read::record_iter::OwnedEvent;
use crate::sync::{Locked as _, Mutex};

type Fold<S> = dyn Fn(&mut S, &OwnedEvent) -> Result<(), Box<dyn Error + Send + Sync>> + Send + Sync;

/// One kind of state, such as the balance of an account: how to compute it from events, and a cache of the results.
/// [`EventJournal::decide_on`](crate::EventJournal::decide_on) has an example.
///
/// Create it once, and share it. Clones use the same cache. It works with any journal, also a reopened one, and
/// whether a state is cached never changes a result.
pub struct States<S> {
    kind: Arc<Kind<S>>,
}

pub(super) struct Kind<S> {
    pub(super) fold: Box<Fold<S>>,
    initial: Arc<S>,
    pub(super) capacity: usize,
    cache: Mutex<Cache<S>>,
}

impl<S: Clone + Send + Sync + 'static> States<S> {
    /// Creates a kind of state that starts as `initial`. `fold` applies one event to it. Up to `capacity` recently
    /// used states stay in memory.
    ///
    /// The fold must have no side effects, and must not change data that clones of a state share. It can see an
    /// event several times, and it can see events that are not durable yet. It runs in the thread or task of a
    /// caller, who gets its error as [`DecideError::Fold`](crate::DecideError::Fold).
    pub fn new(
        capacity: usize,
        initial: S,
        fold: impl Fn(&mut S, &OwnedEvent) -> Result<(), Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self {
        let (fold, initial, cache) = (Box::new(fold), Arc::new(initial), Mutex::new(Cache::new()));
        Self { kind: Arc::new(Kind { fold, initial, capacity, cache }) }
    }

    /// Names the state that results from the events that match a query. This reads nothing yet.
    pub fn of(&self, query: impl Into<Query>) -> State<S> {
        State { kind: Arc::clone(&self.kind), query: query.into(), saved: None }
    }
}

/// The name of one state, which [`States::of`] returns.
#[derive(Clone)]
#[must_use = "pass the state to `decide_on` or `read_state`"]
pub struct State<S> {
    kind: Arc<Kind<S>>,
    query: Query,
    saved: Option<Saved<S>>,
}

#[derive(Clone)]
struct Saved<S> {
    value: Arc<S>,
    position: Position,
    equals: fn(&S, &S) -> bool,
}

impl<S> State<S> {
    /// Starts from a value that [`read_state`](crate::EventJournal::read_state) has returned, and folds only the
    /// events after its position. Earlier events may be trimmed. Calls with an equal value and position share a
    /// cached state, so `==` must compare everything that the fold or a rule uses.
    ///
    /// With [`Position::START`], this gives one entity its own initial value.
    pub fn start_from(self, value: S, position: Position) -> Self
    where
        S: PartialEq,
    {
        Self { saved: Some(Saved { value: Arc::new(value), position, equals: S::eq }), ..self }
    }

    /// Finds or creates the slot of this state in a journal.
    pub(super) fn into_slot(self, journal: u64) -> (Arc<Slot<S>>, Arc<Kind<S>>) {
        let Self { kind, query, saved } = self;
        let key = Key { journal, query, start: saved.as_ref().map(|saved| saved.position) };
        let new =
            |key| Slot::new(key, Arc::clone(saved.as_ref().map_or(&kind.initial, |saved| &saved.value)));
        if kind.capacity == 0 {
            return (new(Arc::new(key)), kind);
        }
        let mut cache = kind.cache.locked();
        let known = cache.get(&key);
        if let Some(slot) = &known {
            drop(cache);
            if saved.as_ref().is_none_or(|saved| (saved.equals)(&saved.value, &slot.initial)) {
                return (Arc::clone(slot), kind);
            }
            cache = kind.cache.locked();
        }
        let slot = new(Arc::new(key));
        let _evicted = cache.insert(&slot, kind.capacity);
        drop(cache);
        (slot, kind)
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
