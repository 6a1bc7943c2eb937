//! Decides which events lose their payloads, and gathers what an operator must know before that.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::files::OldSegment;
use super::notice::{NOTICE_TYPE, numbers_in_notice};
use super::numbers::Numbers;
use crate::storage::framing::RawLabels;
use crate::storage::{Batch, Event, Filter, LOST_TYPE, Query};
use crate::store::named::{CHECKPOINT_TYPE, Checkpoint, Name, State, is_work};
use crate::{EventFraming, Framing as _, Seq};

/// The beginning of each payload that the recorders for Python's library `eventsourcing` store.
const EVENTSOURCING: &[u8] = br#"{"eventsourcing":"#;

/// The events that an operator wants to erase.
#[derive(Clone, Debug)]
pub struct Choice {
    query: Query,
    numbers: BTreeSet<Seq>,
}

impl Choice {
    /// Chooses the matches of a query. With numbers, it chooses only these events, and each of them must match.
    ///
    /// # Errors
    /// Returns [`Unerasable::Everything`] if there is neither a filter nor a number.
    pub fn new(query: Query, numbers: impl IntoIterator<Item = Seq>) -> Result<Self, Unerasable> {
        let numbers = BTreeSet::from_iter(numbers);
        let matches_all = query.items().any(|(filter, tags)| *filter == Filter::all() && tags.is_empty());
        if matches_all && numbers.is_empty() {
            return Err(Unerasable::Everything);
        }
        Ok(Self { query, numbers })
    }

    /// Rules most events out without decoding them.
    fn may_have(&self, seq: Seq, labels: &RawLabels<'_>) -> bool {
        let has_number = self.numbers.is_empty() || self.numbers.contains(&seq);
        has_number && labels.has_tags_of((&self.query).into())
    }

    fn names_tag(&self, tag: &str) -> bool {
        self.query.items().any(|(_, tags)| tags.iter().any(|own| **own == *tag))
    }
}

/// The reason why nothing is erased.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unerasable {
    /// The choice has neither a filter nor a number.
    #[error("no events are chosen; use --tag, --type, --source, --domain or --event")]
    Everything,
    /// The filter matches no event that can be erased.
    #[error(
        "no event matches; check the filter with `strandline cat`. An event must have all given tags, and checkpoints and notices are never erased. Backups, archives of trimmed events and torn copies (*.torn-*) were not searched"
    )]
    NoMatch,
    /// No file has a matching event with this number.
    #[error(
        "event {0} is not in the directory, or does not match the filter; check it with `strandline cat`"
    )]
    Absent(Seq),
    /// The store or its readers need this event.
    #[error(
        "event {0} is a follower's checkpoint or name, a notice or the placeholder of a lost event, and these are never erased; leave it out"
    )]
    Protected(Seq),
    /// The library `eventsourcing` has stored this event.
    #[error(
        "event {0} belongs to the library `eventsourcing`, which cannot load an aggregate without its payloads; export the journal, edit the member `state`, and import it into a new directory"
    )]
    Eventsourcing(Seq),
    /// The journal belongs to a session.
    #[error(
        "it belongs to a session, which needs all its payloads to execute its commands again; remove the data from the engine's state, and let a later snapshot trim the old commands and events"
    )]
    Session,
    /// The journal has no events.
    #[error(
        "it has opaque records, which cannot show that they are erased; copy the other records to a new journal with your program, and delete this one"
    )]
    Opaque,
    /// This file would have to be rewritten, but has format version 1.
    #[error(
        "{0} has format version 1, which cannot show an erasure; convert the directory with `strandline salvage --to`, erase in the copy, and delete this directory. Delete a trimmed segment (.old) of that version instead"
    )]
    Version1(String),
    /// This file may have the payloads, but is not a part of the journal.
    #[error(
        "{0} looks like a copy of a segment, which would keep the payloads; delete it, or move it out of the directory"
    )]
    Stray(String),
    /// This trimmed segment has bytes that cannot be searched.
    #[error("{0} is corrupt, so it cannot be searched; replace it with its copy from a backup, or delete it")]
    CorruptKept(String),
    /// A file has other bytes than when it was scanned or written.
    #[error("a segment has changed since it was read; run `strandline verify`, and try again")]
    Changed,
    /// The journal has no numbers for the notices.
    #[error(
        "the journal has no sequence number left for a notice; export it, and import it with new numbers"
    )]
    Exhausted,
}

/// The number of events for each type or tag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The counts of the first 1,000 texts.
    pub counts: BTreeMap<String, u64>,
    /// Whether there are further texts.
    pub has_more: bool,
}

impl Tally {
    const TEXTS_MAX: usize = 1_000;

    fn add(&mut self, text: &str) {
        if let Some(count) = self.counts.get_mut(text) {
            *count += 1;
        } else if self.counts.len() < Self::TEXTS_MAX {
            self.counts.insert(text.into(), 1);
        } else {
            self.has_more = true;
        }
    }
}

/// The changes of an erasure.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The events that lose their payloads.
    pub events: Numbers,
    /// The events that the new notices name. These include erased ones whose notice a restore has left out.
    pub announced: Numbers,
    /// The number of chosen events that are already erased.
    pub already_erased: u64,
    /// The types of `events`.
    pub types: Tally,
    /// Their tags, except those of the choice.
    pub other_tags: Tally,
    /// The types in the choice that no chosen event has. The operator may have mistyped them.
    pub unmatched_types: BTreeSet<String>,
    /// The same for its sources.
    pub unmatched_sources: BTreeSet<String>,
    /// The number of `events` that each named follower has yet to handle. [`count_pending`](Self::count_pending) fills it.
    pub pending: BTreeMap<Name, u64>,
    followers: Vec<FollowerPlace>,
}

#[derive(Clone, Debug)]
struct FollowerPlace {
    name: Name,
    through: Seq,
    /// `None` if the query is unknown, so that any event may match.
    query: Option<Query>,
}

impl Plan {
    /// Whether an earlier erasure has done all of the work.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.announced.count() == 0
    }

    /// Whether a file gets new bytes. The newest segment gets the notices.
    ///
    /// # Errors
    /// Returns [`Unerasable::Version1`] if it would, but cannot.
    pub fn rewrites(&self, name: &str, file: &OldSegment, is_newest: bool) -> Result<bool, Unerasable> {
        let events = file.events();
        let is_rewritten = self.events.has_any(&events) || (is_newest && !self.is_done());
        // Opening the journal replaces an empty segment of version 1.
        if is_rewritten && file.version == 1 && !events.is_empty() {
            return Err(Unerasable::Version1(name.into()));
        }
        Ok(is_rewritten)
    }

    /// Whether a named follower may have yet to handle a chosen event of this range.
    #[must_use]
    pub fn may_be_pending(&self, range: &Range<Seq>) -> bool {
        let mut rests = self.followers.iter().map(|place| place.through.next().max(range.start)..range.end);
        rests.any(|rest| self.events.has_any(&rest))
    }

    /// Adds to [`pending`](Self::pending). That takes a second pass, because a checkpoint comes after its events.
    pub fn count_pending(&mut self, batch: &Batch<EventFraming>) {
        if !self.may_be_pending(&(batch.first()..batch.end())) {
            return;
        }
        for event in batch.records().filter(|event| self.events.contains(event.seq)) {
            for FollowerPlace { name, through, query } in &self.followers {
                if event.seq > *through && query.as_ref().is_none_or(|query| query.matches(&event)) {
                    *self.pending.entry(name.clone()).or_default() += 1;
                }
            }
        }
    }
}

/// Makes a [`Plan`] from all events in the files, including trimmed ones. It uses no index, because an index lacks those.
#[derive(Debug)]
pub struct Planner {
    choice: Choice,
    plan: Plan,
    /// The chosen numbers that were not found yet.
    awaited: BTreeSet<Seq>,
    /// The payload of the newest checkpoint of each name.
    checkpoints: BTreeMap<Name, Vec<u8>>,
}

impl Planner {
    /// Begins a plan.
    #[must_use]
    pub fn new(choice: Choice) -> Self {
        let awaited = choice.numbers.clone();
        let mut plan = Plan::default();
        for (filter, _) in choice.query.items() {
            plan.unmatched_types.extend(filter.event_types().map(String::from));
            plan.unmatched_sources.extend(filter.sources().map(String::from));
        }
        Self { choice, plan, awaited, checkpoints: BTreeMap::new() }
    }

    /// Takes the next events.
    ///
    /// # Errors
    /// Returns the refusal if a chosen one must keep its payload.
    pub fn add(&mut self, batch: &Batch<EventFraming>) -> Result<(), Unerasable> {
        for (seq, frame) in batch.frames() {
            let labels = RawLabels::of(frame).expect("a batch has only verified frames");
            let may_be_chosen = self.choice.may_have(seq, &labels);
            let may_be_own = [CHECKPOINT_TYPE, NOTICE_TYPE].map(str::as_bytes).contains(&labels.event_type);
            if !may_be_chosen && !may_be_own {
                continue;
            }

            let event = EventFraming::decode(frame).expect("a batch has only verified frames");

            self.note_own(&event);
            if may_be_chosen && self.choice.query.matches(&event) {
                self.choose(&event)?;
            }
        }
        Ok(())
    }

    /// Returns the plan.
    ///
    /// # Errors
    /// Returns the refusal if the choice has found less than the operator expects.
    pub fn finish(self) -> Result<Plan, Unerasable> {
        let Self { mut plan, awaited, checkpoints, .. } = self;
        if let Some(absent) = awaited.first() {
            return Err(Unerasable::Absent(*absent));
        }
        if plan.events.count() + plan.already_erased == 0 {
            return Err(Unerasable::NoMatch);
        }

        for (name, payload) in checkpoints {
            let place = match Checkpoint::parse(&payload) {
                Ok(Checkpoint { state: State::Retired, .. }) => continue,
                Ok(Checkpoint { through, query, .. }) => FollowerPlace { name, through, query },
                Err(_) => FollowerPlace { name, through: Seq::ZERO, query: None },
            };
            plan.followers.push(place);
        }
        Ok(plan)
    }

    /// Notes a checkpoint or a notice.
    fn note_own(&mut self, event: &Event<'_>) {
        if let Some(name) = Name::of_checkpoint(event) {
            self.checkpoints.insert(name, event.payload.into());
        }
        for seq in numbers_in_notice(event).unwrap_or_default() {
            // If a segment was put back, read models may have got its payloads since this notice.
            if !self.plan.events.contains(seq) {
                self.plan.announced.remove(seq);
            }
        }
    }

    fn choose(&mut self, event: &Event<'_>) -> Result<(), Unerasable> {
        let is_named = self.awaited.remove(&event.seq);
        let is_protected =
            !is_work(event) || event.event_type == LOST_TYPE || numbers_in_notice(event).is_some();
        if is_protected {
            return if is_named { Err(Unerasable::Protected(event.seq)) } else { Ok(()) };
        }
        if event.payload.starts_with(EVENTSOURCING) {
            return Err(Unerasable::Eventsourcing(event.seq));
        }

        let plan = &mut self.plan;
        plan.unmatched_types.remove(event.event_type);
        plan.unmatched_sources.remove(event.source);
        plan.announced.insert(event.seq);
        if event.is_erased() {
            plan.already_erased += 1;
            return Ok(());
        }
        plan.events.insert(event.seq);
        plan.types.add(event.event_type);
        for tag in event.tags.iter().filter(|tag| !self.choice.names_tag(tag)) {
            plan.other_tags.add(tag);
        }
        Ok(())
    }
}
