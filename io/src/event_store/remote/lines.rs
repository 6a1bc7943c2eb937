//! The decisions in progress on each entity of a handle. No result depends on a line. It only lets a caller find a
//! group, and tells that group when no further member can be expected.
//!
//! A group waits only for calls that have begun. The members of the last group count among these until they return, so
//! callers that decide in a loop stay together. A call for which a group has waited in vain delays no further one.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use strandline_core::remote::Group;
use strandline_core::storage::CallId;
use strandline_core::store::{Page, Read};

use super::gathering::Gathering;
use crate::journal::decide::member::Member;
use crate::journal::error::DecideError;
use crate::sync::{Locked as _, Mutex};

/// The lines, by the hashes of their entities. No code of the user runs under this lock, not even a `Drop`.
#[derive(Default)]
pub(super) struct Lines(Mutex<BTreeMap<u64, Line>>);

#[derive(Default)]
struct Line {
    /// The states of each call, by its number.
    calls: BTreeMap<u64, Arc<[Member]>>,
    /// The calls for which a group waits.
    expected: BTreeSet<u64>,
    /// The last group with a member on this entity.
    group: Option<Arc<Gathering>>,
    news: Option<Arc<News>>,
}

/// The pages of an answer that several calls share.
pub(super) struct News {
    pub(super) pages: Vec<(Read, Page)>,
    pub(super) is_fresh: bool,
    /// The number of the request.
    pub(super) number: u64,
}

impl News {
    /// Continues a fetched state, if the answer has its next page. Returns whether that page has ended early. After an
    /// error, the state must be fetched again.
    pub(super) fn fold_into(&self, member: &mut Member, prolong: impl FnMut()) -> Result<bool, DecideError> {
        let wanted = member.seen.next_read(member.state.query().clone());
        let Some((_, page)) = self.pages.iter().find(|(read, _)| *read == wanted) else { return Ok(false) };
        let seen = member.seen.with_page(page, self.is_fresh, self.number);
        if !seen.is_ahead_of(&member.seen) {
            return Ok(false);
        }
        member.seen = seen;
        member.unseen.clone_from(&page.frames);
        member.fold(prolong).map(|()| page.has_more)
    }
}

/// What a call finds in its lines.
#[derive(Default)]
pub(super) struct Arrival {
    /// The groups that would defeat an append of this call, or be defeated by it.
    pub(super) groups: Vec<Arc<Gathering>>,
    /// The turn that the server keeps after the conflict of a group. Any other append would wait for it.
    pub(super) kept_turn: Option<CallId>,
}

/// The place of a call in the lines of all its entities.
pub(super) struct Place<'a> {
    lines: &'a Lines,
    pub(super) number: u64,
    entities: Vec<u64>,
    /// Keeps the states, so that the line does not drop them under its lock.
    _states: Arc<[Member]>,
}

impl Lines {
    pub(super) fn enter(&self, number: u64, entities: &[u64], members: &[Member]) -> Place<'_> {
        let states: Arc<[Member]> = members.iter().map(Member::unfetched).collect();
        let mut lines = self.0.locked();
        for entity in entities {
            let line = lines.entry(*entity).or_default();
            line.calls.insert(number, Arc::clone(&states));
            line.expected.insert(number);
        }
        Place { lines: self, number, entities: entities.to_vec(), _states: states }
    }

    /// Whether a group should be sent, because all calls of its line are members.
    pub(super) fn is_complete(&self, gathering: &Gathering) -> bool {
        self.0.locked().get(&gathering.entity).is_none_or(|line| line.is_complete(gathering))
    }

    /// Stops waiting for the calls of a group's line, until each of them has the turn again.
    pub(super) fn give_up(&self, gathering: &Gathering) {
        if let Some(line) = self.0.locked().get_mut(&gathering.entity) {
            line.expected.clear();
        }
    }
}

impl Line {
    fn is_complete(&self, gathering: &Gathering) -> bool {
        self.expected.len() <= gathering.waiting()
    }

    /// Returns the group, unless it has ended, or all its members are cancelled.
    fn running_group(&self) -> Option<&Arc<Gathering>> {
        self.group.as_ref().filter(|group| group.ended().is_none() && group.waiting() > 0)
    }
}

impl Place<'_> {
    /// Returns what a call has to know when it gets the turn.
    pub(super) fn arrive(&self) -> Arrival {
        let mut arrival = Arrival::default();
        let mut lines = self.lines.0.locked();
        for entity in &self.entities {
            let Some(line) = lines.get_mut(entity) else { continue };
            line.expected.insert(self.number);
            arrival.kept_turn =
                arrival.kept_turn.or_else(|| line.group.as_ref()?.ended()?.kept_turn.locked().take());
            if let Some(group) = line.running_group()
                && !arrival.groups.iter().any(|known| Arc::ptr_eq(known, group))
            {
                arrival.groups.push(Arc::clone(group));
            }
        }
        arrival
    }

    pub(super) fn news(&self) -> Option<Arc<News>> {
        self.in_busiest(|_, line| line.news.clone())
    }

    /// Leaves the answer to a load for the other calls. Each folds it when it has the turn.
    pub(super) fn share(&self, news: &Arc<News>) {
        self.in_busiest(|_, line| line.news.replace(Arc::clone(news)));
    }

    /// Returns the entity for a new group, if it has other calls.
    pub(super) fn busy_entity(&self) -> Option<u64> {
        self.in_busiest(|entity, _| Some(entity))
    }

    /// Lets the next callers on any entity of this call find its group. So no two groups wait for each other's members.
    pub(super) fn announce(&self, gathering: &Arc<Gathering>) {
        // Declared before the lock, so that the values of a group are dropped without it.
        let mut replaced = Vec::new();
        let mut lines = self.lines.0.locked();
        for entity in &self.entities {
            if let Some(line) = lines.get_mut(entity) {
                replaced.extend(line.group.replace(Arc::clone(gathering)));
            }
        }
    }

    /// Adds the reads that bring the states of the other calls to the same moment, so that they can form a group. Returns
    /// whether there are other calls.
    pub(super) fn add_reads_of_others(&self, reads: &mut Vec<Read>) -> bool {
        let added = self.in_busiest(|_, line| {
            let others = line.calls.iter().filter(|(number, _)| **number != self.number);
            let states = others.flat_map(|(_, members)| members.iter());
            for member in states.take(2 * Group::MEMBERS_MAX) {
                let read = member.state.cached().next_read(member.state.query().clone());
                if !reads.contains(&read) {
                    reads.push(read);
                }
            }
            Some(())
        });
        added.is_some()
    }

    /// Runs a step on the line with the most calls, unless this call is alone in all its lines.
    fn in_busiest<R>(&self, step: impl FnOnce(u64, &mut Line) -> Option<R>) -> Option<R> {
        let mut lines = self.lines.0.locked();
        let calls_of = |entity: &u64| lines.get(entity).map_or(0, |line| line.calls.len());
        let entity = self.entities.iter().copied().max_by_key(calls_of)?;
        let line = lines.get_mut(&entity).filter(|line| line.calls.len() > 1)?;
        step(entity, line)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // Declared before the lock, so that the values of a group are dropped without it.
        let mut ended = Vec::new();
        let mut complete = Vec::new();
        let mut lines = self.lines.0.locked();
        for entity in &self.entities {
            let Entry::Occupied(mut entry) = lines.entry(*entity) else { continue };
            let line = entry.get_mut();
            line.calls.remove(&self.number);
            line.expected.remove(&self.number);
            if line.calls.is_empty() {
                ended.extend(entry.remove().group);
            } else {
                let unsent = line.running_group().filter(|group| !group.is_sent());
                complete.extend(unsent.filter(|group| line.is_complete(group)).cloned());
            }
        }
        drop(lines);
        for gathering in complete {
            gathering.wake_sender();
        }
    }
}
