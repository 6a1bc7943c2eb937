//! Tells callers when a new event matches their query, or their turn has come. One request of each process fetches
//! these notices, so a waiting caller costs the owner no thread and no connection.
//!
//! No result depends on this state, so a new owner starts without it.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use strandline::core::Monotonic;
use strandline::core::decide::{Caller, CallerId, Turns};
use strandline::core::feed::Interests;
use strandline::{OwnedDraft, Query};

use crate::failure::{Failure, Kind};
use crate::journals::locked;
use crate::request::Answer;

/// The longest wait of one call.
pub const WAIT_MS: u64 = 100;
/// A ticket is forgotten after this time, because its process may have ended. A waiting caller asks again earlier.
const FORGET_MS: u64 = 10_000;

/// A process, and one of its callers.
pub type Ticket = (u64, u64);

pub struct Notices {
    id: u64,
    origin: Instant,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    journals: BTreeMap<String, Waiting>,
    /// The notices that are not fetched yet. Here and below, a time states when to forget the ticket.
    ready: BTreeMap<Ticket, Monotonic>,
    next_sweep: Monotonic,
    is_closed: bool,
}

/// The callers of one journal.
#[derive(Default)]
struct Waiting {
    followers: BTreeMap<Ticket, Monotonic>,
    queries: Interests<Ticket>,
    turns: Turns,
    deciders: BTreeMap<Ticket, Decider>,
    in_line: BTreeMap<CallerId, Ticket>,
}

#[derive(Default)]
struct Decider {
    caller: Caller,
    forgotten: Monotonic,
    /// Whether the caller has announced its events.
    is_appending: bool,
}

/// Whether a decision may append.
pub enum Permission {
    Granted,
    /// Another caller decides on an entity of the events. This one will get a notice.
    Wait,
    /// Another caller decides on an entity that this one has read, so the events are probably outdated.
    Refused,
}

impl Notices {
    pub fn new() -> Self {
        let id = strandline::random_seed();
        Self { id, origin: Instant::now(), state: Mutex::default(), changed: Condvar::new() }
    }

    /// Asks for a notice of the next append that matches a query.
    pub fn watch(&self, journal: &str, ticket: Ticket, query: &Query) {
        self.change(journal, |waiting, _, now| {
            waiting.followers.insert(ticket, now.after(FORGET_MS));
            waiting.queries.insert(ticket, query);
        });
    }

    /// Returns whether the caller has its turn. Otherwise, it will get a notice.
    pub fn take_turn(&self, journal: &str, ticket: Ticket, describe: impl FnOnce(&mut Caller)) -> bool {
        self.change(journal, |waiting, _, now| waiting.take_turn(ticket, now, |it| describe(&mut it.caller)))
    }

    /// Takes the turns for the events of a decision on a query. A caller that cannot wait needs only those of its query.
    pub fn ask_to_append(
        &self,
        journal: &str,
        ticket: Ticket,
        query: &Query,
        drafts: &[OwnedDraft],
        can_wait: bool,
    ) -> Permission {
        self.change(journal, |waiting, _, now| {
            let is_repeated = waiting.deciders.get(&ticket).is_some_and(|it| it.is_appending);
            if !is_repeated && !waiting.take_turn(ticket, now, |it| it.caller.add_changed(query, drafts)) {
                return Permission::Refused;
            }
            let announce = |decider: &mut Decider| {
                if !is_repeated {
                    decider.caller.will_append(drafts);
                    decider.is_appending = true;
                }
            };
            if !can_wait || waiting.take_turn(ticket, now, announce) {
                Permission::Granted
            } else {
                Permission::Wait
            }
        })
    }

    /// Ends the turn of a caller, if it has one, and tells the followers of the events that it may have appended.
    pub fn finish(&self, journal: &str, ticket: Option<Ticket>, appended: &[OwnedDraft]) {
        self.change(journal, |waiting, ready, now| {
            if let Some(mut decider) = ticket.and_then(|ticket| waiting.deciders.remove(&ticket)) {
                waiting.turns.leave(&mut decider.caller, now);
            }
            for (event, tags) in appended.iter().map(OwnedDraft::parts) {
                if waiting.followers.is_empty() {
                    break;
                }
                for follower in waiting.queries.matching(event.domain, event.source, event.event_type, tags) {
                    waiting.queries.remove(follower);
                    ready.extend(waiting.followers.remove_entry(&follower));
                }
            }
        });
    }

    /// Returns the notices of a process. This call also lets turns expire, because only a waiting caller needs that.
    pub fn fetch(&self, process: u64, known: u64, waits: bool) -> Result<Answer, Failure> {
        let end = self.now().after(if waits && known == self.id { WAIT_MS } else { 0 });
        let mut state = locked(&self.state);
        while !state.is_closed {
            let (State { journals, ready, .. }, now) = (&mut *state, self.now());
            let before = ready.len();
            journals.values_mut().for_each(|waiting| waiting.tick(now, ready));
            if ready.len() > before {
                self.changed.notify_all();
            }
            let own: Vec<_> = ready.range((process, 0)..=(process, u64::MAX)).map(|(it, _)| it.1).collect();
            if !own.is_empty() || now >= end {
                own.iter().for_each(|caller| _ = ready.remove(&(process, *caller)));
                return Ok(Answer::Notices(self.id, own));
            }
            let until = journals.values().filter_map(|it| it.turns.next_deadline()).fold(end, Monotonic::min);
            let pause = Duration::from_millis(until.as_millis().saturating_sub(now.as_millis()));
            state = self.changed.wait_timeout(state, pause).unwrap_or_else(PoisonError::into_inner).0;
        }
        Err(Kind::OwnerLeft.with(""))
    }

    pub fn close(&self) {
        locked(&self.state).is_closed = true;
        self.changed.notify_all();
    }

    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.origin.elapsed().as_millis() as u64)
    }

    fn change<T>(
        &self,
        journal: &str,
        change: impl FnOnce(&mut Waiting, &mut BTreeMap<Ticket, Monotonic>, Monotonic) -> T,
    ) -> T {
        let (State { journals, ready, next_sweep, .. }, now) = (&mut *locked(&self.state), self.now());
        if now >= *next_sweep {
            *next_sweep = now.after(FORGET_MS);
            ready.retain(|_, forgotten| now < *forgotten);
            journals.retain(|_, waiting| waiting.sweep(now));
        }
        let (waiting, before) = (journals.entry(journal.into()).or_default(), ready.len());
        let result = change(waiting, ready, now);
        waiting.tick(now, ready);
        if ready.len() > before {
            self.changed.notify_all();
        }
        result
    }
}

impl Waiting {
    fn take_turn(&mut self, ticket: Ticket, now: Monotonic, describe: impl FnOnce(&mut Decider)) -> bool {
        let decider = self.deciders.entry(ticket).or_default();
        decider.forgotten = now.after(FORGET_MS);
        describe(decider);
        let Err(id) = self.turns.take(&mut decider.caller, now) else { return true };
        self.in_line.insert(id, ticket);
        false
    }

    fn tick(&mut self, now: Monotonic, ready: &mut BTreeMap<Ticket, Monotonic>) {
        self.turns.tick(now);
        while let Some(id) = self.turns.poll_woken() {
            let ticket = self.in_line.remove(&id).filter(|ticket| self.deciders.contains_key(ticket));
            ready.extend(ticket.map(|ticket| (ticket, now.after(FORGET_MS))));
        }
    }

    /// Forgets old tickets, and returns whether any are left.
    fn sweep(&mut self, now: Monotonic) -> bool {
        for (ticket, _) in self.followers.iter().filter(|(_, forgotten)| now >= **forgotten) {
            self.queries.remove(*ticket);
        }
        self.followers.retain(|_, forgotten| now < *forgotten);
        for decider in self.deciders.values_mut().filter(|decider| now >= decider.forgotten) {
            self.turns.leave(&mut decider.caller, now);
        }
        self.deciders.retain(|_, decider| now < decider.forgotten);
        self.in_line.retain(|_, ticket| self.deciders.contains_key(ticket));
        !self.followers.is_empty() || !self.deciders.is_empty()
    }
}
