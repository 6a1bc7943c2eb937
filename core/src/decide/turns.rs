//! Lets callers that decide on the same entity take turns.
//!
//! A caller takes the turns of all its entities at once. While it waits, it holds up only callers that came later,
//! so callers never wait in a cycle. A turn expires, so a caller that blocks or is never polled again only delays
//! the others.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::hash::{Hash, Hasher as _};
use core::ops::RangeInclusive;

use siphasher::sip::SipHasher13;

use crate::query::Wanted;
use crate::{Monotonic, OwnedDraft, Query};

/// A turn lasts four times as long as the slowest step of its caller so far, within these limits.
const TURN_MS: RangeInclusive<u64> = 50..=5_000;
/// A running caller may overtake one that has waited less than this. Strict order would cost each decision a
/// switch between threads.
const PATIENCE_MS: u64 = 10;
/// The interval at which turns are checked for expiry.
const TICK_MS: u64 = 10;
/// A turn is kept for a woken caller for one tick. That time doubles whenever the caller comes too late, as a task on
/// a busy executor does, up to this many times.
const MISSES_MAX: u32 = 7;

/// The entity of a query without a tag, a source or a type.
const EVERYTHING: u64 = 0;

/// Identifies a caller. Callers with a lower id have asked earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallerId(u64);

/// The part of the state that each caller keeps.
#[derive(Debug, Default)]
pub struct Caller {
    /// The hashes of the entities. A collision only makes callers wait.
    entities: Vec<u64>,
    /// The entities of the events that the caller is about to append.
    changed: Vec<u64>,
    /// The entities that the caller needs only to append to them.
    joined: Vec<u64>,
    /// The id, and when the caller first asked. `None` after the caller has left.
    asked: Option<(CallerId, Monotonic)>,
    /// The start of the current step. `None` while the caller waits.
    running_since: Option<Monotonic>,
    slowest_step_ms: u64,
    misses: u32,
}

impl Caller {
    /// Returns a caller that loads a state. It takes turns only with others that load the same query.
    #[must_use]
    pub fn loading(query: &Query) -> Self {
        Self { entities: [hash(query)].into(), ..Self::default() }
    }

    /// Adds the entities of a query.
    pub fn add(&mut self, query: &Query) {
        self.add_items(query.into());
    }

    /// Lets the turn last as if the caller had already needed this long for a step.
    pub fn expect_step(&mut self, ms: u64) {
        self.slowest_step_ms = self.slowest_step_ms.max(ms);
    }

    /// Announces an append. If another caller is deciding on an entity of these events, this caller will need that
    /// turn too.
    pub fn will_append(&mut self, drafts: &[OwnedDraft]) {
        self.changed.reserve(8 * drafts.len());
        self.changed.push(EVERYTHING);
        for (draft, tags) in drafts.iter().map(OwnedDraft::parts) {
            let all_tags =
                tags.iter().map(hash).inspect(|tag| self.changed.push(*tag)).fold(0, u64::wrapping_add);
            self.changed.extend([all_tags, hash(draft.source), hash(draft.event_type)]);
        }
    }

    /// Adds the entities of a query that these events change.
    pub fn add_changed(&mut self, query: &Query, drafts: &[OwnedDraft]) {
        for item in Wanted::from(query).each() {
            let mut parts = drafts.iter().map(OwnedDraft::parts);
            if parts.any(|(it, tags)| item.selects(it.domain, it.source, it.event_type, tags)) {
                self.add_items(item);
            }
        }
    }

    /// An entity is named by the tags of an item, or else by a source, or else by a type. So queries for different
    /// types of one tag share a turn.
    pub(crate) fn add_items(&mut self, wanted: Wanted<'_>) {
        for (filter, tags) in wanted.items() {
            let mut add = |entity| insert(&mut self.entities, entity);
            match (tags.len(), filter.sources().len()) {
                (0, 0) if filter.event_types().len() == 0 => add(EVERYTHING),
                (0, 0) => filter.event_types().map(hash).for_each(add),
                (0, _) => filter.sources().map(hash).for_each(add),
                _ => add(tags.iter().map(hash).fold(0, u64::wrapping_add)),
            }
        }
    }

    /// Whether the caller still has to [leave](Turns::leave).
    #[must_use]
    pub const fn has_asked(&self) -> bool {
        self.asked.is_some()
    }
}

fn insert(sorted: &mut Vec<u64>, entity: u64) {
    if let Err(at) = sorted.binary_search(&entity) {
        sorted.insert(at, entity);
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The turns of one journal. It stores only the entities of calls in progress.
#[derive(Debug, Default)]
pub struct Turns {
    lines: BTreeMap<u64, Line>,
    waiters: BTreeMap<CallerId, Waiter>,
    woken: Vec<CallerId>,
    last_id: u64,
    next_tick: Monotonic,
    is_closed: bool,
}

/// The callers of one entity.
#[derive(Debug, Default)]
struct Line {
    /// The caller that has the turn, and when the turn expires.
    holder: Option<(CallerId, Monotonic)>,
    /// Whether the last holder has decided on the entity. Callers that only append must not keep each other in line.
    is_read: bool,
    waiting: BTreeSet<CallerId>,
}

#[derive(Debug)]
struct Waiter {
    entities: Vec<u64>,
    since: Monotonic,
    woken_at: Option<Monotonic>,
    /// For how long the turn is kept for the caller after it is woken.
    grace_ms: u64,
}

impl Turns {
    /// Takes or renews the turns of a caller. If its turn has expired, it keeps its place before later callers.
    ///
    /// # Errors
    /// Returns the id of a caller that must wait. It asks again when [`poll_woken`](Self::poll_woken) returns that id.
    pub fn take(&mut self, caller: &mut Caller, now: Monotonic) -> Result<(), CallerId> {
        if let Some(since) = caller.running_since.replace(now) {
            caller.slowest_step_ms =
                caller.slowest_step_ms.max(now.as_millis().saturating_sub(since.as_millis()));
        } else if caller.asked.is_some_and(|(id, _)| !self.waiters.contains_key(&id)) {
            caller.misses = MISSES_MAX.min(caller.misses + 1);
        }
        for entity in &caller.changed {
            if self.lines.get(entity).is_some_and(|line| line.is_read) && !caller.entities.contains(entity) {
                insert(&mut caller.entities, *entity);
                caller.joined.push(*entity);
            }
        }
        if caller.entities.is_empty() || self.is_closed {
            return Ok(());
        }
        let (id, since) = *caller.asked.get_or_insert_with(|| {
            self.last_id += 1;
            (CallerId(self.last_id), now)
        });
        if self.is_free(id, &caller.entities, now) {
            let expiry =
                now.after(caller.slowest_step_ms.saturating_mul(4).clamp(*TURN_MS.start(), *TURN_MS.end()));
            self.waiters.remove(&id);
            for entity in &caller.entities {
                let line = self.lines.entry(*entity).or_default();
                (line.holder, line.is_read) = (Some((id, expiry)), !caller.joined.contains(entity));
                line.waiting.remove(&id);
            }
            return Ok(());
        }
        if self.waiters.is_empty() {
            self.next_tick = now.after(TICK_MS);
        }
        caller.running_since = None;
        self.waiters.insert(
            id,
            Waiter {
                entities: caller.entities.clone(),
                since,
                woken_at: None,
                grace_ms: TICK_MS << caller.misses,
            },
        );
        for entity in &caller.entities {
            let line = self.lines.entry(*entity).or_default();
            line.holder.take_if(|(holder, _)| *holder == id);
            line.waiting.insert(id);
        }
        caller.entities.iter().for_each(|entity| self.wake_first(*entity, now));
        Err(id)
    }

    /// Ends the turns or the wait of a caller. If it asks again, it comes after all others.
    pub fn leave(&mut self, caller: &mut Caller, now: Monotonic) {
        caller.running_since = None;
        caller.changed.clear();
        let Some((id, _)) = caller.asked.take() else { return };
        // The adapter must release the waker of this wait.
        if self.waiters.remove(&id).is_some_and(|waiter| waiter.woken_at.is_none()) {
            self.woken.push(id);
        }
        self.remove(id, &caller.entities, now);
    }

    /// Passes expired turns on. Call this at the [`next_deadline`](Self::next_deadline).
    pub fn tick(&mut self, now: Monotonic) {
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        self.next_tick = now.after(TICK_MS);
        let firsts = self.lines.iter().filter_map(|(entity, line)| Some((*entity, *line.waiting.first()?)));
        for (entity, id) in firsts.collect::<Vec<_>>() {
            match self.waiters.entry(id) {
                Entry::Occupied(absent)
                    if absent.get().woken_at.is_some_and(|at| at.after(absent.get().grace_ms) <= now) =>
                {
                    let absent = absent.remove();
                    self.remove(id, &absent.entities, now);
                }
                _ => self.wake_first(entity, now),
            }
        }
    }

    /// Wakes all callers, and lets none wait from now on. Call this when there will be no more ticks.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.lines.clear();
        self.woken.extend(core::mem::take(&mut self.waiters).into_keys());
    }

    /// Returns the next caller whose wait has ended.
    pub fn poll_woken(&mut self) -> Option<CallerId> {
        self.woken.pop()
    }

    /// Returns when the next [`tick`](Self::tick) is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        (!self.waiters.is_empty()).then_some(self.next_tick)
    }

    /// Whether no caller has a turn or waits for one.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.waiters.is_empty()
    }

    fn is_free(&self, id: CallerId, entities: &[u64], now: Monotonic) -> bool {
        entities.iter().filter_map(|entity| self.lines.get(entity)).all(|line| match line.holder {
            Some((holder, _)) if holder == id => true,
            Some((_, expiry)) if now < expiry => false,
            _ => {
                let earlier = line.waiting.first().filter(|first| **first < id);
                earlier
                    .and_then(|first| self.waiters.get(first))
                    .is_none_or(|it| now < it.since.after(PATIENCE_MS))
            }
        })
    }

    fn remove(&mut self, id: CallerId, entities: &[u64], now: Monotonic) {
        for entity in entities {
            let Entry::Occupied(mut entry) = self.lines.entry(*entity) else { continue };
            let line = entry.get_mut();
            line.holder.take_if(|(holder, _)| *holder == id);
            line.waiting.remove(&id);
            if line.holder.is_none() && line.waiting.is_empty() {
                entry.remove();
            }
        }
        entities.iter().for_each(|entity| self.wake_first(*entity, now));
    }

    fn wake_first(&mut self, entity: u64, now: Monotonic) {
        let Some(&id) = self.lines.get(&entity).and_then(|line| line.waiting.first()) else { return };
        if self
            .waiters
            .get(&id)
            .is_some_and(|it| it.woken_at.is_none() && self.is_free(id, &it.entities, now))
        {
            self.waiters.entry(id).and_modify(|waiter| waiter.woken_at = Some(now));
            self.woken.push(id);
        }
    }
}
