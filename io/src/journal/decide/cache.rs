//! The bounded cache of folded states.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use strandline_core::decide::Seen;
use strandline_core::{Position, Query};

use crate::sync::{Locked as _, Mutex};

/// Everything on which a state depends, except its fold and its initial value.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) journal: u64,
    pub(super) query: Query,
    /// The position of a saved initial value.
    pub(super) start: Option<Position>,
}

impl Key {
    fn initial(&self) -> Seen {
        Seen::after(self.start.unwrap_or(Position::START))
    }
}

/// The place of one state. A decision keeps its slots, even if the cache drops them meanwhile.
pub(super) struct Slot<S> {
    pub(super) key: Arc<Key>,
    pub(super) initial: Arc<S>,
    /// The value is `None` while a caller folds it, and after a fold has failed. No code of the user runs under this
    /// lock, not even a `Drop`.
    newest: Mutex<(Option<Arc<S>>, Seen)>,
}

impl<S> Slot<S> {
    pub(super) fn new(key: Arc<Key>, initial: Arc<S>) -> Arc<Self> {
        let seen = key.initial();
        Arc::new(Self { key, initial, newest: Mutex::new((None, seen)) })
    }

    pub(super) fn seen(&self) -> Seen {
        self.newest.locked().1
    }

    /// Returns the newest value that passes `check`, or else the initial one.
    pub(super) fn fetch<E>(
        &self,
        check: impl Fn(Seen) -> Result<Option<Seen>, E>,
    ) -> Result<(Arc<S>, Seen), E> {
        if let (Some(value), seen) = &*self.newest.locked()
            && let Some(seen) = check(*seen)?
        {
            return Ok((Arc::clone(value), seen));
        }
        let seen = check(self.key.initial())?;
        Ok((Arc::clone(&self.initial), seen.expect("no rollback affects an initial value")))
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
        struct Reset<'a, S>(&'a Slot<S>);
        impl<S> Drop for Reset<'_, S> {
            fn drop(&mut self) {
                if let (None, seen) = &mut *self.0.newest.locked() {
                    *seen = self.0.key.initial();
                }
            }
        }
        self.newest.locked().0.take_if(|own| Arc::ptr_eq(own, value));
        let reset = Reset(self);
        change(Arc::make_mut(value)).map(|()| std::mem::forget(reset))
    }

    pub(super) fn store(&self, value: &Arc<S>, seen: Seen) {
        let _replaced;
        let mut newest = self.newest.locked();
        if newest.0.is_none() || seen.is_ahead_of(&newest.1) {
            _replaced = std::mem::replace(&mut *newest, (Some(Arc::clone(value)), seen));
        }
    }
}

/// A cache with second-chance eviction: it drops the oldest slot that was not used again since the last sweep.
pub(super) struct Cache<S> {
    slots: HashMap<Arc<Key>, (Arc<Slot<S>>, bool)>,
    oldest_first: VecDeque<Arc<Key>>,
}

impl<S> Cache<S> {
    pub(super) fn new() -> Self {
        Self { slots: HashMap::new(), oldest_first: VecDeque::new() }
    }

    pub(super) fn get(&mut self, key: &Key) -> Option<Arc<Slot<S>>> {
        let (slot, is_used) = self.slots.get_mut(key)?;
        *is_used = true;
        Some(Arc::clone(slot))
    }

    /// Adds a slot. Returns the slot that it replaces or evicts, which the caller drops without the lock.
    pub(super) fn insert(&mut self, slot: &Arc<Slot<S>>, capacity: usize) -> Option<Arc<Slot<S>>> {
        if let Some((replaced, _)) = self.slots.insert(Arc::clone(&slot.key), (Arc::clone(slot), false)) {
            return Some(replaced);
        }
        let evicted = self.evict(capacity);
        self.oldest_first.push_back(Arc::clone(&slot.key));
        evicted
    }

    fn evict(&mut self, capacity: usize) -> Option<Arc<Slot<S>>> {
        while self.slots.len() > capacity {
            let oldest = self.oldest_first.pop_front()?;
            if !std::mem::take(&mut self.slots.get_mut(&oldest)?.1) {
                return self.slots.remove(&oldest).map(|(evicted, _)| evicted);
            }
            self.oldest_first.push_back(oldest);
        }
        None
    }
}
