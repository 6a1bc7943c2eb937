//! The bounded cache of folded states.
//!
//! Each `States` has one [`Cache`]. It maps a journal and a query to one [`Slot`] for each [`Start`]. Usually the only
//! start is the initial value, and `State::start_from` adds others. A slot holds the newest value that any caller has
//! folded from its start.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};

use strandline_core::storage::decide::Seen;
use strandline_core::storage::{Position, Query};

use crate::sync::{Locked as _, Mutex};

/// For each query, the cache keeps this many starts that the program has dropped, because it may build them again.
const DROPPED_STARTS_MAX: usize = 2;

/// Everything on which a state depends, except its fold and its start.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) journal: u64,
    pub(super) query: Query,
}

/// The value and the position from which a state is folded. The clones of a `State` share it.
pub(super) struct Start<S> {
    value: Arc<S>,
    pub(super) position: Position,
    /// `None` for the initial value of a kind, which equals only itself.
    equals: Option<fn(&S, &S) -> bool>,
    /// The starts that a comparison has found equal. A weak reference keeps their addresses from being reused.
    equal_starts: Mutex<Vec<Weak<Self>>>,
}

impl<S> Start<S> {
    pub(super) fn new(value: S, position: Position, equals: Option<fn(&S, &S) -> bool>) -> Arc<Self> {
        Arc::new(Self { value: Arc::new(value), position, equals, equal_starts: Mutex::new(Vec::new()) })
    }

    const fn is_saved(&self) -> bool {
        self.equals.is_some()
    }

    /// Whether two starts are known to be equal. This runs no code of the user.
    fn is_same(self: &Arc<Self>, other: &Arc<Self>) -> bool {
        Arc::ptr_eq(self, other) || self.remembers(other) || other.remembers(self)
    }

    fn remembers(&self, other: &Arc<Self>) -> bool {
        self.equal_starts.locked().iter().any(|known| known.as_ptr() == Arc::as_ptr(other))
    }

    /// Whether only a comparison of the values can show that two starts differ.
    pub(super) fn may_equal(&self, other: &Self) -> bool {
        self.is_saved() && other.is_saved() && self.position == other.position
    }

    /// Compares the value with that of a start that [may be equal](Self::may_equal), and remembers a success.
    pub(super) fn compare(&self, other: &Arc<Self>) -> bool {
        let is_equal = self.equals.is_some_and(|equals| equals(&self.value, &other.value));
        if is_equal {
            let mut known = self.equal_starts.locked();
            known.retain(|start| start.strong_count() > 0);
            known.push(Arc::downgrade(other));
        }
        is_equal
    }

    fn seen(&self) -> Seen {
        Seen::after(self.position)
    }
}

/// The place of one state. A decision keeps its slots, even if the cache drops them meanwhile.
pub(super) struct Slot<S> {
    pub(super) key: Arc<Key>,
    pub(super) start: Arc<Start<S>>,
    /// The position of the start in the journal's history, once its digest is checked. A durable event never changes
    /// while its journal is open.
    pub(super) own_start: OnceLock<Position>,
    /// Whether a load from the files has begun and not ended. Later callers then wait for that load.
    pub(super) is_loading: AtomicBool,
    /// The time of a client, in milliseconds, before which a guess of this state is not worth its clone.
    pub(super) guesses_from_ms: AtomicU64,
    /// No code of the user runs under this lock, not even a `Drop`.
    newest: Mutex<NewestValue<S>>,
}

/// The newest value of a slot, and the events that it contains.
struct NewestValue<S> {
    /// `None` before the first fold, while a caller folds the value, and after a fold has failed.
    value: Option<Arc<S>>,
    seen: Seen,
}

/// Sets a slot back to its start after a failed fold, unless another caller has stored a value meanwhile.
struct ResetOnDrop<'a, S> {
    slot: &'a Slot<S>,
}

impl<S> Drop for ResetOnDrop<'_, S> {
    fn drop(&mut self) {
        let mut newest = self.slot.newest.locked();
        if newest.value.is_none() {
            newest.seen = self.slot.start.seen();
        }
    }
}

impl<S> Slot<S> {
    pub(super) fn new(key: Arc<Key>, start: Arc<Start<S>>) -> Arc<Self> {
        let newest = Mutex::new(NewestValue { value: None, seen: start.seen() });
        Arc::new(Self {
            key,
            start,
            own_start: OnceLock::new(),
            is_loading: AtomicBool::new(false),
            guesses_from_ms: AtomicU64::new(0),
            newest,
        })
    }

    pub(super) fn seen(&self) -> Seen {
        self.newest.locked().seen
    }

    pub(super) fn is_initial(&self, value: &Arc<S>) -> bool {
        Arc::ptr_eq(value, &self.start.value)
    }

    /// Returns the newest value that passes `check`, or else the initial one.
    pub(super) fn fetch<E>(
        &self,
        check: impl Fn(Seen) -> Result<Option<Seen>, E>,
    ) -> Result<(Arc<S>, Seen), E> {
        if let NewestValue { value: Some(value), seen } = &*self.newest.locked()
            && let Some(seen) = check(*seen)?
        {
            return Ok((Arc::clone(value), seen));
        }
        let start = self.own_start.get().unwrap_or(&self.start.position);
        let seen = check(Seen::after(*start))?;
        Ok((Arc::clone(&self.start.value), seen.expect("no rollback affects an initial value")))
    }

    /// Changes a fetched value. The slot releases its own reference first, which saves a clone. So it never keeps a
    /// half-changed value, and starts again if `change` fails or panics.
    pub(super) fn change<E>(
        &self,
        value: &mut Arc<S>,
        change: impl FnOnce(&mut S) -> Result<(), E>,
    ) -> Result<(), E>
    where
        S: Clone,
    {
        self.newest.locked().value.take_if(|own| Arc::ptr_eq(own, value));

        let reset = ResetOnDrop { slot: self };
        change(Arc::make_mut(value))?;
        std::mem::forget(reset);
        Ok(())
    }

    /// Caches a folded value, unless the slot has a newer one.
    pub(super) fn store(&self, value: &Arc<S>, seen: Seen) {
        // Declared before the lock, so that the old value is dropped without it.
        let _replaced;
        let mut newest = self.newest.locked();
        if newest.value.is_none() || seen.is_ahead_of(&newest.seen) {
            _replaced = newest.value.replace(Arc::clone(value));
            newest.seen = seen;
        }
    }
}

struct CachedSlot<S> {
    slot: Arc<Slot<S>>,
    /// The start of the last caller. It is the slot's own, or equals that.
    user: Weak<Start<S>>,
}

impl<S> CachedSlot<S> {
    fn new(slot: &Arc<Slot<S>>) -> Self {
        Self { slot: Arc::clone(slot), user: Arc::downgrade(&slot.start) }
    }

    /// Whether the program no longer has the start, neither in a `State` nor as the initial value of `States`.
    fn is_dropped(&self) -> bool {
        // The slot's reference to its own start does not count.
        let is_own = self.user.as_ptr() == Arc::as_ptr(&self.slot.start);
        self.user.strong_count() <= usize::from(is_own)
    }
}

/// The states of one query.
struct QuerySlots<S> {
    /// One slot for each start, the most recently used first.
    slots: Vec<CachedSlot<S>>,
    /// Whether a caller has asked for the query again since it was added, or since an eviction spared it.
    is_used: bool,
}

/// A cache with second-chance eviction: it drops the oldest query that was not used again since the last sweep.
pub(super) struct Cache<S> {
    entries: HashMap<Arc<Key>, QuerySlots<S>>,
    oldest_first: VecDeque<Arc<Key>>,
}

impl<S> Cache<S> {
    pub(super) fn new() -> Self {
        Self { entries: HashMap::new(), oldest_first: VecDeque::new() }
    }

    /// Returns the number of queries.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the slot whose start is known to equal this one.
    pub(super) fn get(&mut self, key: &Key, start: &Arc<Start<S>>) -> Option<Arc<Slot<S>>> {
        let entry = self.entries.get_mut(key)?;
        entry.is_used = true;
        let at = entry.slots.iter().position(|cached| start.is_same(&cached.slot.start))?;

        // Move the slot to the front.
        entry.slots[..=at].rotate_right(1);
        let cached = entry.slots.first_mut()?;
        if cached.user.as_ptr() != Arc::as_ptr(start) {
            cached.user = Arc::downgrade(start);
        }
        Some(Arc::clone(&cached.slot))
    }

    /// Iterates over the cached starts of a query.
    pub(super) fn starts(&self, key: &Key) -> impl Iterator<Item = &Arc<Start<S>>> {
        self.entries.get(key).into_iter().flat_map(|entry| &entry.slots).map(|cached| &cached.slot.start)
    }

    /// Adds a slot. Returns the slots that it evicts, which the caller drops without the lock.
    pub(super) fn insert(&mut self, slot: &Arc<Slot<S>>, capacity: usize) -> Vec<Arc<Slot<S>>> {
        if let Some(QuerySlots { slots, .. }) = self.entries.get_mut(&slot.key) {
            let mut dropped = 0;
            let is_surplus = |cached: &mut CachedSlot<S>| {
                let is_dropped = cached.is_dropped();
                dropped += usize::from(is_dropped);
                is_dropped && dropped > DROPPED_STARTS_MAX
            };
            let evicted = slots.extract_if(.., is_surplus).map(|cached| cached.slot).collect();
            slots.insert(0, CachedSlot::new(slot));
            return evicted;
        }

        self.entries
            .insert(Arc::clone(&slot.key), QuerySlots { slots: vec![CachedSlot::new(slot)], is_used: false });
        let evicted = self.evict(capacity);
        self.oldest_first.push_back(Arc::clone(&slot.key));
        evicted.into_iter().flat_map(|entry| entry.slots).map(|cached| cached.slot).collect()
    }

    fn evict(&mut self, capacity: usize) -> Option<QuerySlots<S>> {
        while self.entries.len() > capacity {
            let oldest = self.oldest_first.pop_front()?;
            let entry = self.entries.get_mut(&oldest)?;
            if !entry.is_used {
                return self.entries.remove(&oldest);
            }
            entry.is_used = false;
            self.oldest_first.push_back(oldest);
        }
        None
    }
}
