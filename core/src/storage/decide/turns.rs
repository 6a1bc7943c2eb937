//! Lets callers that decide on the same entity take turns.
//!
//! A caller takes the turns of all its entities at once. While it waits, it holds up only callers that came later,
//! so callers never wait in a cycle. A turn expires, so a caller that blocks or is never polled again only delays
//! the others.
//!
//! An event changes each entity whose tags are a subset of its own. The key of an entity is the sum of the sorted
//! hashes of its tags, and a *prefix* is the sum of only the first ones. A search for the subsets extends only
//! the prefixes that some caller has, so it neither tries all subsets nor visits all callers.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::hash::{Hash, Hasher as _};
use core::ops::{Range, RangeInclusive};

use siphasher::sip::SipHasher13;

use crate::base::Monotonic;
use crate::storage::query::Wanted;
use crate::storage::{OwnedDraft, Query};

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
/// An assertion visits only this many items of each collection, so that a debug build can serve many callers.
const ASSERTED_MAX: usize = 16;

/// Identifies a caller. Callers with a lower id have asked earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallerId(u64);

/// The part of the state that each caller keeps.
#[derive(Debug, Default)]
pub struct Caller {
    /// The hashes of the entities. A collision only makes callers wait.
    entities: Vec<u64>,
    /// The prefixes of the entities that have several tags.
    prefixes: Vec<u64>,
    /// How many of `prefixes` the [`Turns`] have counted.
    counted_prefixes: usize,
    /// The hashes of the tags, sources and types of the events that the caller is about to append.
    changed: Vec<u64>,
    /// For each of these events that has several tags, the part of `changed` with their sorted hashes.
    tag_sets: Vec<Range<usize>>,
    /// The entities that the caller needs only to append to them, sorted.
    joined: Vec<u64>,
    /// The id, and when the caller first asked. `None` after the caller has left.
    asked: Option<(CallerId, Monotonic)>,
    /// The start of the current step. `None` while the caller waits.
    running_since: Option<Monotonic>,
    slowest_step_ms: u64,
    /// How often the caller came too late after it was woken.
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
        for draft in drafts.iter().map(OwnedDraft::as_draft) {
            let start = self.changed.len();
            self.changed.extend(draft.tags.iter().map(hash));
            if let Some(several @ [_, _, ..]) = self.changed.get_mut(start..) {
                several.sort_unstable();
                self.tag_sets.push(start..self.changed.len());
            }
            self.changed.extend([hash(draft.source), hash(draft.event_type)]);
        }
    }

    /// Adds the entities of a query that these events change.
    pub fn add_changed(&mut self, query: &Query, drafts: &[OwnedDraft]) {
        for item in Wanted::from(query).each() {
            let mut events = drafts.iter().map(OwnedDraft::as_draft);
            if events.any(|draft| item.selects(draft.domain, draft.source, draft.event_type, draft.tags)) {
                self.add_items(item);
            }
        }
    }

    /// An entity is named by the tags of an item, or else by a source, or else by a type. So queries for different
    /// types of one tag share a turn.
    fn add_items(&mut self, wanted: Wanted<'_>) {
        for (filter, tags) in wanted.items() {
            match tags {
                [] if filter.sources().len() > 0 => {
                    for source in filter.sources() {
                        self.add_entity(hash(source));
                    }
                }
                [] if filter.event_types().len() > 0 => {
                    for event_type in filter.event_types() {
                        self.add_entity(hash(event_type));
                    }
                }
                [] => _ = self.add_entity(EVERYTHING),
                [tag] => _ = self.add_entity(hash(tag)),
                _ => self.add_tag_set(tags.iter().map(hash).collect()),
            }
        }
    }

    fn add_tag_set(&mut self, mut tags: Vec<u64>) {
        tags.sort_unstable();
        tags.dedup();
        let known = self.prefixes.len();
        let mut sum = 0_u64;
        for tag in tags {
            sum = sum.wrapping_add(tag);
            self.prefixes.push(sum);
        }
        // The sum of all tags is the entity itself.
        self.prefixes.pop();
        if !self.add_entity(sum) {
            self.prefixes.truncate(known);
        }
    }

    /// Adds an entity on which the caller decides. Returns whether the caller has not decided on it so far.
    fn add_entity(&mut self, entity: u64) -> bool {
        if let Ok(at) = self.joined.binary_search(&entity) {
            self.joined.remove(at);
            return true;
        }
        insert(&mut self.entities, entity)
    }

    /// Returns when a turn that begins now expires.
    fn expiry(&self, now: Monotonic) -> Monotonic {
        let turn_ms = self.slowest_step_ms.saturating_mul(4);
        now.after(turn_ms.clamp(*TURN_MS.start(), *TURN_MS.end()))
    }

    /// Returns a measure of the memory that the caller and its turns need. It is at least 1.
    pub(crate) const fn weight(&self) -> usize {
        1 + self.entities.len() + self.prefixes.len() + self.changed.len()
    }

    /// Returns the hashes of the entities.
    #[must_use]
    pub fn entities(&self) -> &[u64] {
        &self.entities
    }

    /// Whether the caller still has to [leave](Turns::leave).
    #[must_use]
    pub const fn has_asked(&self) -> bool {
        self.asked.is_some()
    }

    fn assert_invariants(&self) {
        assert!(self.counted_prefixes <= self.prefixes.len(), "a counted prefix stays until it is released");
        assert!(self.has_asked() || self.counted_prefixes == 0, "a caller that has left is not counted");
        if !cfg!(debug_assertions) {
            return;
        }
        for list in [&self.entities, &self.joined] {
            assert!(list.is_sorted_by(|a, b| a < b), "entities are sorted and distinct");
        }
        for entity in &self.joined {
            assert!(self.entities.binary_search(entity).is_ok(), "a joined entity needs a turn");
        }
    }
}

/// Returns whether the entity is new.
fn insert(sorted: &mut Vec<u64>, entity: u64) -> bool {
    let Err(at) = sorted.binary_search(&entity) else { return false };
    sorted.insert(at, entity);
    true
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
    /// How often each prefix occurs among the callers that have asked.
    prefixes: BTreeMap<u64, usize>,
    waiters: BTreeMap<CallerId, WaitingCaller>,
    /// Includes each entity that has both a holder and a waiter. A tick checks only these for expiry.
    contested: Vec<u64>,
    /// Includes each waiter that is woken but has not come yet. A tick checks only these for absence.
    expected: Vec<CallerId>,
    woken: Vec<CallerId>,
    last_id: u64,
    next_tick: Monotonic,
    is_closed: bool,
}

/// The caller that has the turn, and when the turn expires.
#[derive(Clone, Copy, Debug)]
struct TurnHolder {
    id: CallerId,
    expiry: Monotonic,
}

/// The callers of one entity.
#[derive(Debug, Default)]
struct Line {
    holder: Option<TurnHolder>,
    /// Whether the last holder has decided on the entity. Callers that only append must not keep each other in line.
    is_read: bool,
    waiting: BTreeSet<CallerId>,
}

impl Line {
    /// Ends the turn if this caller has it.
    fn release(&mut self, id: CallerId) {
        if self.holder.is_some_and(|holder| holder.id == id) {
            self.holder = None;
        }
    }

    fn is_contested(&self) -> bool {
        self.holder.is_some() && !self.waiting.is_empty()
    }
}

#[derive(Debug)]
struct WaitingCaller {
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
            let step_ms = now.as_millis().saturating_sub(since.as_millis());
            caller.slowest_step_ms = caller.slowest_step_ms.max(step_ms);
        } else if caller.asked.is_some_and(|(id, _)| !self.waiters.contains_key(&id)) {
            // A tick has removed the waiter, because it came too late.
            caller.misses = MISSES_MAX.min(caller.misses + 1);
        }

        self.join_changed(caller);
        caller.assert_invariants();
        if caller.entities.is_empty() || self.is_closed {
            return Ok(());
        }

        let (id, since) = *caller.asked.get_or_insert_with(|| {
            self.last_id += 1;
            (CallerId(self.last_id), now)
        });
        self.count_prefixes(caller);
        if self.is_free(id, &caller.entities, now) {
            self.grant(id, caller, now);
            Ok(())
        } else {
            self.enqueue(id, caller, since, now);
            Err(id)
        }
    }

    /// Gives a caller the turns of all its entities.
    fn grant(&mut self, id: CallerId, caller: &Caller, now: Monotonic) {
        self.waiters.remove(&id);
        for entity in &caller.entities {
            let line = self.lines.entry(*entity).or_default();
            line.holder = Some(TurnHolder { id, expiry: caller.expiry(now) });
            line.is_read = caller.joined.binary_search(entity).is_err();
            line.waiting.remove(&id);
            if !line.waiting.is_empty() {
                self.contested.push(*entity);
            }
        }
    }

    /// Lets a caller wait for all its entities, and passes on the turns that it has. It first asked at `since`.
    fn enqueue(&mut self, id: CallerId, caller: &mut Caller, since: Monotonic, now: Monotonic) {
        assert!(!self.is_closed, "no caller waits after the last tick");
        if self.waiters.is_empty() {
            self.next_tick = now.after(TICK_MS);
            self.contested.clear();
            self.expected.clear();
        }

        caller.running_since = None;
        let grace_ms = TICK_MS << caller.misses;
        let waiter = WaitingCaller { entities: caller.entities.clone(), since, woken_at: None, grace_ms };
        self.waiters.insert(id, waiter);

        for entity in &caller.entities {
            let line = self.lines.entry(*entity).or_default();
            line.release(id);
            line.waiting.insert(id);
            if line.holder.is_some() {
                self.contested.push(*entity);
            }
        }
        for entity in &caller.entities {
            self.wake_first(*entity, now);
        }
    }

    /// Lets the turns that a caller still has last as long as possible, until it [takes](Self::take) them again.
    /// This suits a fold, because the next caller would only repeat that work.
    pub fn prolong(&mut self, caller: &mut Caller, now: Monotonic) {
        let Some((id, _)) = caller.asked else { return };
        caller.running_since = Some(now);
        for entity in &caller.entities {
            if let Some(Line { holder: Some(holder), .. }) = self.lines.get_mut(entity)
                && holder.id == id
            {
                holder.expiry = now.after(*TURN_MS.end());
            }
        }
    }

    /// Ends the turns or the wait of a caller. If it asks again, it comes after all others.
    pub fn leave(&mut self, caller: &mut Caller, now: Monotonic) {
        caller.running_since = None;
        caller.changed.clear();
        caller.tag_sets.clear();
        let Some((id, _)) = caller.asked.take() else { return };
        self.release_prefixes(caller);
        if let Some(waiter) = self.waiters.remove(&id)
            && waiter.woken_at.is_none()
        {
            // Report the end of the wait, so that the adapter releases its waker.
            self.woken.push(id);
        }
        self.remove(id, &caller.entities, now);
        debug_assert!(self.waiters.is_empty() || !self.lines.is_empty(), "a waiter is in a line");
    }

    /// Passes expired turns on. Call this at the [`next_deadline`](Self::next_deadline).
    pub fn tick(&mut self, now: Monotonic) {
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        self.next_tick = now.after(TICK_MS);

        // Remove the woken callers that have not come in time.
        for id in core::mem::take(&mut self.expected) {
            let Entry::Occupied(waiter) = self.waiters.entry(id) else { continue };
            let Some(woken_at) = waiter.get().woken_at else { continue };
            if now < woken_at.after(waiter.get().grace_ms) {
                self.expected.push(id);
            } else {
                let absent = waiter.remove();
                self.remove(id, &absent.entities, now);
            }
        }

        // Wake the callers that wait for an expired turn.
        let mut contested = core::mem::take(&mut self.contested);
        contested.sort_unstable();
        contested.dedup();
        contested.retain(|entity| self.lines.get(entity).is_some_and(Line::is_contested));
        for entity in &contested {
            self.wake_first(*entity, now);
        }
        self.contested = contested;
        self.assert_no_waiter_is_forgotten();
    }

    /// Wakes all callers, and lets none wait from now on. Call this when there will be no more ticks.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.lines.clear();
        self.prefixes.clear();
        self.woken.extend(core::mem::take(&mut self.waiters).into_keys());
    }

    /// Returns the next caller whose wait has ended.
    pub fn poll_woken(&mut self) -> Option<CallerId> {
        self.woken.pop()
    }

    /// Returns when the next [`tick`](Self::tick) is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        if self.waiters.is_empty() { None } else { Some(self.next_tick) }
    }

    /// Whether no caller has a turn or waits for one.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.waiters.is_empty() && self.prefixes.is_empty()
    }

    /// Returns how many entities and waiters the next tick will check.
    #[cfg(test)]
    pub(super) const fn tick_work(&self) -> usize {
        self.contested.len() + self.expected.len()
    }

    /// Adds the entities that the caller's events change, and on which another caller is deciding.
    fn join_changed(&self, caller: &mut Caller) {
        let mut join = |entity: u64| {
            let is_read = self.lines.get(&entity).is_some_and(|line| line.is_read);
            if !is_read {
                return;
            }
            let is_new = insert(&mut caller.entities, entity);
            if is_new {
                insert(&mut caller.joined, entity);
            }
        };

        for entity in &caller.changed {
            join(*entity);
        }
        if !self.prefixes.is_empty() {
            for tags in caller.tag_sets.iter().filter_map(|part| caller.changed.get(part.clone())) {
                self.visit_subsets(tags, &mut join);
            }
        }
    }

    /// Visits each subset of these sorted tags that may be the entity of a caller.
    fn visit_subsets(&self, tags: &[u64], mut visit: impl FnMut(u64)) {
        let mut open = Vec::from([(0_u64, tags)]);
        while let Some((prefix, mut rest)) = open.pop() {
            while let Some(tag) = rest.first() {
                // An event can have a tag several times.
                let copies = rest.partition_point(|other| other == tag);
                rest = rest.get(copies..).unwrap_or_default();
                let subset = prefix.wrapping_add(*tag);
                visit(subset);
                if self.prefixes.contains_key(&subset) {
                    open.push((subset, rest));
                }
            }
        }
    }

    fn count_prefixes(&mut self, caller: &mut Caller) {
        for prefix in caller.prefixes.iter().skip(caller.counted_prefixes) {
            *self.prefixes.entry(*prefix).or_default() += 1;
        }
        caller.counted_prefixes = caller.prefixes.len();
    }

    fn release_prefixes(&mut self, caller: &mut Caller) {
        for prefix in caller.prefixes.iter().take(caller.counted_prefixes) {
            let Entry::Occupied(mut count) = self.prefixes.entry(*prefix) else { continue };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        caller.counted_prefixes = 0;
    }

    fn is_free(&self, id: CallerId, entities: &[u64], now: Monotonic) -> bool {
        let mut lines = entities.iter().filter_map(|entity| self.lines.get(entity));
        lines.all(|line| match line.holder {
            Some(holder) if holder.id == id => true,
            Some(holder) if now < holder.expiry => false,
            _ => !self.must_yield(id, line, now),
        })
    }

    /// Whether an earlier caller has waited in this line for so long that it may not be overtaken.
    fn must_yield(&self, id: CallerId, line: &Line, now: Monotonic) -> bool {
        let Some(first) = line.waiting.first() else { return false };
        *first < id && self.waiters.get(first).is_some_and(|waiter| now >= waiter.since.after(PATIENCE_MS))
    }

    fn remove(&mut self, id: CallerId, entities: &[u64], now: Monotonic) {
        for entity in entities {
            let Entry::Occupied(mut entry) = self.lines.entry(*entity) else { continue };
            let line = entry.get_mut();
            line.release(id);
            line.waiting.remove(&id);
            if line.holder.is_none() && line.waiting.is_empty() {
                entry.remove();
            }
        }
        for entity in entities {
            self.wake_first(*entity, now);
        }
    }

    fn wake_first(&mut self, entity: u64, now: Monotonic) {
        let Some(line) = self.lines.get(&entity) else { return };
        let Some(&id) = line.waiting.first() else { return };
        let Some(waiter) = self.waiters.get(&id) else { return };
        if waiter.woken_at.is_none() && self.is_free(id, &waiter.entities, now) {
            self.waiters.entry(id).and_modify(|waiter| waiter.woken_at = Some(now));
            self.woken.push(id);
            self.expected.push(id);
        }
    }

    /// Checks that lines and waiters agree, and that the next tick visits everything that can expire.
    fn assert_no_waiter_is_forgotten(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        for (entity, line) in self.lines.iter().take(ASSERTED_MAX) {
            if let Some(holder) = line.holder {
                assert!(!self.waiters.contains_key(&holder.id), "a waiter has no turn, so there is no cycle");
                let can_expire = self.contested.contains(entity);
                assert!(can_expire || line.waiting.is_empty(), "a turn that holds others up can expire");
            } else {
                assert!(!line.waiting.is_empty(), "an unused line is removed");
            }
            for id in line.waiting.iter().take(ASSERTED_MAX) {
                assert!(self.waiters.contains_key(id), "only waiters are in a line");
            }
        }
        for (id, waiter) in self.waiters.iter().take(ASSERTED_MAX) {
            assert!(waiter.woken_at.is_none() || self.expected.contains(id), "a woken caller is expected");
            for entity in waiter.entities.iter().take(ASSERTED_MAX) {
                let is_in_line = self.lines.get(entity).is_some_and(|line| line.waiting.contains(id));
                assert!(is_in_line, "a caller waits for all its entities");
            }
        }
    }
}
