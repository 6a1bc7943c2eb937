//! One state during a decision. Its type is erased, so that states of different types form one list.
//!
//! In each attempt, a member *fetches* a reference to the cached value, *folds* the unseen events into it, lends it to
//! the rule, and *releases* it. A fold stores its result in the cache. It clones the value only if another reference
//! to it exists.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use strandline_core::storage::decide::Seen;
use strandline_core::storage::{Position, Query};
use strandline_core::store::is_cursor;
use strandline_core::{ReadError, Seq};

use super::cache::Slot;
use super::host::Locked;
use super::states::{Kind, State};
use crate::journal::error::DecideError;
use crate::journal::read::record_iter::OwnedEvent;

/// A fold of up to this many events into a cached value is not worth the lock that prolongs its turn.
const SHORT_FOLD_EVENTS: usize = 16;
/// A fold prolongs its turn whenever it has applied this many events.
const PROLONG_EVENTS: usize = 128;

/// The events that a state must contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// All accepted events. If one were missing, the journal would refuse the events of the rule.
    Accepted,
    /// The events before this number, which were written when the call began. So no writer can defeat a read.
    WrittenBefore(Seq),
}

/// One state during a decision.
#[allow(unreachable_pub, reason = "a type that no program can name seals `StateSet`")]
pub struct Member {
    pub(crate) state: Box<dyn AnyState>,
    /// The events that the value contains once `unseen` is folded.
    pub(crate) seen: Seen,
    /// The frames of the matching events that are still to be folded.
    pub(crate) unseen: Vec<Bytes>,
    /// Whether the state has to read from the files.
    pub(super) is_behind: bool,
    /// Whether other callers can find the state in a cache.
    pub(crate) is_shared: bool,
}

impl Member {
    pub(crate) fn new<S: Clone + Send + Sync + 'static>(state: State<S>, journal: u64) -> Self {
        let (slot, kind) = state.into_slot(journal);
        let seen = Seen::after(Position::START);
        let is_shared = kind.capacity > 0;
        let state = Box::new(TypedState { slot, kind, value: None });
        Self { state, seen, unseen: Vec::new(), is_behind: false, is_shared }
    }

    /// Returns the same state without a value.
    pub(crate) fn unfetched(&self) -> Self {
        Self { state: self.state.unfetched(), unseen: Vec::new(), ..*self }
    }

    /// On a server, fetches the cached value if it is acceptable, and otherwise the initial one.
    pub(crate) fn fetch_served(&mut self, is_acceptable: fn(&Seen) -> bool) {
        self.state.release();
        let fetched = self.state.fetch_if(&|seen| Ok(Some(seen).filter(is_acceptable)));
        self.seen = fetched.expect("the check returns no error");
    }

    /// Notes whether the cached value is behind, without fetching it.
    pub(super) fn check_cache(&mut self, journal: &Locked<'_>) {
        self.is_behind = !journal.core.is_recent(self.state.cached());
    }

    /// Whether the caller should wait for the loads of other callers, before it loads the rest itself.
    pub(super) fn shares_load(&self) -> bool {
        self.is_shared && (self.is_behind || self.state.is_loading().load(Ordering::Relaxed))
    }

    pub(super) fn set_loading(&self, is_loading: bool) {
        self.state.is_loading().store(is_loading, Ordering::Relaxed);
    }

    /// Whether other callers should wait for the next fold instead of repeating it. The first fold clones the initial
    /// value, which can be large.
    pub(super) fn has_long_fold(&self) -> bool {
        let short = if self.state.is_initial() { 0 } else { SHORT_FOLD_EVENTS };
        self.is_shared && self.unseen.len() > short
    }

    /// Fetches the value, and the events that it lacks if they are in memory. Otherwise the state is behind, unless
    /// it needs no more events.
    pub(super) fn collect_unseen(&mut self, journal: &Locked<'_>, needs: Needs) -> Result<(), ReadError> {
        let seen = self.state.fetch(journal)?;
        let current = match needs {
            Needs::Accepted => journal.core.unseen(self.state.query(), seen)?,
            Needs::WrittenBefore(_) => journal.core.unseen_written(self.state.query(), seen),
        };
        let has_enough = matches!(needs, Needs::WrittenBefore(end) if seen.reaches(end));
        self.is_behind = current.is_none() && !has_enough;

        let (unseen, seen) = current.unwrap_or((Vec::new(), seen));
        self.unseen = unseen;
        self.seen = seen;
        Ok(())
    }

    /// Applies the unseen events. Calls `prolong` now and then, so that a long fold keeps its turn.
    pub(crate) fn fold(&mut self, mut prolong: impl FnMut()) -> Result<(), DecideError> {
        let mut progress = |folded: usize| {
            if self.is_shared && folded.is_multiple_of(PROLONG_EVENTS) {
                prolong();
            }
        };
        self.state.fold(std::mem::take(&mut self.unseen), self.seen, &mut progress)
    }

    pub(crate) fn value<S: 'static>(&self) -> &S {
        self.state
            .value()
            .and_then(<dyn Any>::downcast_ref)
            .expect("a rule gets folded states in their order")
    }
}

/// Returns the events that a cached value is still known to contain, or `None` if it is invalid.
type Check<'a> = dyn Fn(Seen) -> Result<Option<Seen>, ReadError> + 'a;

/// A [`TypedState`] without the type of its value.
pub(crate) trait AnyState: Send + Sync {
    fn query(&self) -> &Query;

    /// Returns the events that the cached value contains, or will contain after a running fold.
    fn cached(&self) -> Seen;

    /// Returns the position of the start if it may have a digest, and no caller has checked that yet.
    fn unchecked_start(&self) -> Option<Position>;

    /// Sets [`Slot::own_start`].
    fn set_start(&self, own: Position);

    /// Takes a reference to the newest valid value.
    fn fetch(&mut self, journal: &Locked<'_>) -> Result<Seen, ReadError> {
        self.fetch_if(&|seen| journal.core.check_state(seen, journal.history))
    }

    /// Takes a reference to the newest value that passes `check`, or else to the initial one.
    fn fetch_if(&mut self, check: &Check<'_>) -> Result<Seen, ReadError>;

    /// Returns the flag [`Slot::is_loading`].
    fn is_loading(&self) -> &AtomicBool;

    /// Whether its cache of states still has room, and so evicts none.
    fn stays_cached(&self) -> bool;

    /// Whether the fetched value is the initial one.
    fn is_initial(&self) -> bool;

    /// Applies events to the fetched value, and caches the result. Calls `progress` with the count after each event.
    fn fold(
        &mut self,
        frames: Vec<Bytes>,
        seen: Seen,
        progress: &mut dyn FnMut(usize),
    ) -> Result<(), DecideError>;

    /// Applies events that are not stored yet to the fetched value, which the cache must then never get. Returns whether
    /// the stored events would give the same result: the fold has neither read an estimate, nor kept an event, nor failed.
    fn guess(&mut self, frames: Vec<Bytes>) -> bool;

    /// Whether a change of the fetched value needs a clone.
    fn is_value_shared(&self) -> bool;

    /// Returns [`Slot::guesses_from_ms`].
    fn guesses_from_ms(&self) -> &AtomicU64;

    /// Distinguishes the slot from all others that exist now.
    fn slot_address(&self) -> usize;

    fn unfetched(&self) -> Box<dyn AnyState>;

    fn value(&self) -> Option<&dyn Any>;

    /// Drops the fetched value. While it exists, the next fold of another caller needs a clone.
    fn release(&mut self);
}

struct TypedState<S> {
    slot: Arc<Slot<S>>,
    kind: Arc<Kind<S>>,
    /// The fetched value, until it is released.
    value: Option<Arc<S>>,
}

impl<S: Clone + Send + Sync + 'static> AnyState for TypedState<S> {
    fn query(&self) -> &Query {
        &self.slot.key.query
    }

    fn cached(&self) -> Seen {
        self.slot.seen()
    }

    fn unchecked_start(&self) -> Option<Position> {
        let position = self.slot.start.position;
        let may_have_digest = position.digest().is_some() || is_cursor(position);
        (may_have_digest && self.slot.own_start.get().is_none()).then_some(position)
    }

    fn set_start(&self, own: Position) {
        self.slot.own_start.get_or_init(|| own);
    }

    fn fetch_if(&mut self, check: &Check<'_>) -> Result<Seen, ReadError> {
        debug_assert!(self.value.is_none(), "no value is dropped under the journal's lock");
        let (value, seen) = self.slot.fetch(check)?;
        self.value = Some(value);
        Ok(seen)
    }

    fn is_loading(&self) -> &AtomicBool {
        &self.slot.is_loading
    }

    fn stays_cached(&self) -> bool {
        self.kind.has_room()
    }

    fn is_initial(&self) -> bool {
        self.value.as_ref().is_some_and(|value| self.slot.is_initial(value))
    }

    fn fold(
        &mut self,
        frames: Vec<Bytes>,
        seen: Seen,
        progress: &mut dyn FnMut(usize),
    ) -> Result<(), DecideError> {
        let value = self.value.as_mut().expect("a state is fetched before it is folded");
        if !frames.is_empty() {
            self.slot.change(value, |value| {
                for (count, frame) in (1..).zip(frames) {
                    (self.kind.fold)(value, OwnedEvent::new(frame))?;
                    progress(count);
                }
                Ok::<_, DecideError>(())
            })?;
        }
        self.slot.store(value, seen);
        Ok(())
    }

    fn guess(&mut self, frames: Vec<Bytes>) -> bool {
        let value = Arc::make_mut(self.value.as_mut().expect("a state is fetched before it is folded"));
        let is_revealed = Arc::new(AtomicBool::new(false));
        let is_folded = |frame| (self.kind.fold)(value, OwnedEvent::estimated(frame, &is_revealed)).is_ok();
        let are_folded = frames.into_iter().all(is_folded);
        // The flag is still shared if the fold has kept an event.
        are_folded && Arc::into_inner(is_revealed).is_some_and(|is_revealed| !is_revealed.into_inner())
    }

    fn is_value_shared(&self) -> bool {
        self.value.as_ref().is_some_and(|value| Arc::strong_count(value) > 1)
    }

    fn guesses_from_ms(&self) -> &AtomicU64 {
        &self.slot.guesses_from_ms
    }

    fn slot_address(&self) -> usize {
        Arc::as_ptr(&self.slot).addr()
    }

    fn unfetched(&self) -> Box<dyn AnyState> {
        Box::new(Self { slot: Arc::clone(&self.slot), kind: Arc::clone(&self.kind), value: None })
    }

    fn value(&self) -> Option<&dyn Any> {
        self.value.as_deref().map(|value| value as _)
    }

    fn release(&mut self) {
        self.value = None;
    }
}
