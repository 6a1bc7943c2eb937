//! A real journal, and a plain list of its events that no trim shortens.

use strandline_core::base::SyncPolicy;
use strandline_core::storage::{Condition, History, OwnedDraft, Position, Query, Unmet};
use strandline_core::store::named::{CHECKPOINT_TYPE, Checkpoint, NAMES_TYPE, Name, NameList, State};
use strandline_core::store::{
    After, Cause, Failure, LookedUp, Place, Read, Request, Stop, StoreAnswer, look_up,
};
use strandline_core::{Config, EventFraming, Seq, Timestamp};

use super::world::Follower;
use crate::disk::SimDisk;
use crate::journal::driven::Driven;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Author {
    Writer,
    Instance {
        checkpoint_every: Option<u64>,
    },
    /// An operator who states the place of a name, or retires it.
    Operator,
    /// An operator who moves a name without a number.
    Resumer,
    Compactor,
}

impl Author {
    pub(super) const fn is_instance(self) -> bool {
        matches!(self, Self::Instance { .. })
    }

    pub(super) const fn checkpoint_every(self) -> Option<u64> {
        match self {
            Self::Instance { checkpoint_every } => checkpoint_every,
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) draft: OwnedDraft,
    pub(super) author: Author,
    /// The time that the event states.
    pub(super) time: u64,
    /// The time on a clock that stands still while the store is frozen.
    pub(super) awake_ms: u64,
    pub(super) ends_batch: bool,
    pub(super) checkpoint: Option<(Name, Checkpoint)>,
    pub(super) is_renumbered: bool,
    /// Whether this is a checkpoint, and the previous one of its name was already trimmed.
    pub(super) follows_trimmed: bool,
}

impl Entry {
    pub(super) fn matches(&self, query: &Query) -> bool {
        let event = self.draft.as_draft();
        query.selects(event.domain, event.source, event.event_type, event.tags)
    }

    pub(super) fn is_checkpoint_of(&self, name: &Name) -> bool {
        self.checkpoint.as_ref().is_some_and(|(owner, _)| owner == name)
    }

    pub(super) fn is_work_of(&self, follower: &Follower) -> bool {
        !is_own_type(self.draft.as_draft().event_type) && self.matches(&follower.query)
    }
}

pub(super) fn is_own_type(event_type: &str) -> bool {
    [CHECKPOINT_TYPE, NAMES_TYPE].contains(&event_type)
}

pub(super) fn notice_payload(erased: Seq) -> String {
    format!(r#"{{"events":[{erased}]}}"#)
}

/// Returns the number of the events up to a sequence number.
pub(super) fn count_of(seq: Seq) -> usize {
    usize::try_from(seq.get()).expect("a run has few events")
}

/// Returns the sequence number of the last of so many events.
pub(super) const fn seq_of(count: usize) -> Seq {
    Seq::new(count as u64)
}

pub(super) struct Log {
    driven: Driven<EventFraming>,
    place: Place,
    pub(super) entries: Vec<Entry>,
    /// The number of trimmed entries.
    pub(super) trimmed: usize,
    /// The numbers of all entries and of the trimmed ones, after each change.
    pub(super) backups: Vec<(usize, usize)>,
    /// The number of restores and imports.
    pub(super) replacements: u64,
}

impl Log {
    pub(super) fn new(place: Place) -> Self {
        let mut driven = empty_journal();
        driven.history = History::default();
        driven.history.branch(1, Seq::ZERO);
        Self { driven, place, entries: Vec::new(), trimmed: 0, backups: vec![(0, 0)], replacements: 0 }
    }

    pub(super) fn read(&mut self, request: &Request) -> Result<StoreAnswer, Failure> {
        match look_up(&mut self.driven, self.place, request, None) {
            Ok(LookedUp::Answer(answer)) => Ok(answer),
            Err(Stop::Refused(error)) => Err(error.into()),
            _ => unreachable!("the request has no append, and the source performs every read"),
        }
    }

    pub(super) fn has_match(&mut self, query: &Query, after: Position) -> Result<bool, Failure> {
        let read = Read { limit: Some(1), ..Read::new(query.clone(), After::Position(after)) };
        let answer = self.read(&Request::reading(vec![read]))?;
        Ok(!answer.pages[0].frames.is_empty())
    }

    /// Appends an atomic batch whose condition holds.
    pub(super) fn append(&mut self, mut batch: Vec<Entry>, condition: Option<&Condition>) {
        for entry in &mut batch {
            let previous = entry.checkpoint.as_ref().and_then(|(name, _)| self.newest(name));
            entry.follows_trimmed = previous.is_some_and(|(index, _)| index < self.trimmed);
        }
        self.write(&batch, condition);
        self.entries.extend(batch);
        self.backups.push((self.entries.len(), self.trimmed));
    }

    pub(super) fn trim(&mut self, count: usize) {
        self.trimmed = self.trimmed.max(count);
        self.driven.journal.trim_to(self.first());
        self.drain();
        assert_eq!(self.driven.journal.view().first(), self.first(), "the journal is trimmed");
        self.backups.push((self.entries.len(), self.trimmed));
    }

    pub(super) fn restore(&mut self, backup: usize, history_id: u64) {
        let (len, trimmed) = self.backups[backup];
        self.backups.truncate(backup);
        self.entries.truncate(len);
        self.trimmed = trimmed;
        let mut history = self.driven.history.clone();
        history.branch(history_id, seq_of(len + 1));
        self.rebuild(history);
    }

    /// Exports the retained events, and imports them into a new store that already has some.
    pub(super) fn import(&mut self, existing: Vec<Entry>, history_id: u64) {
        let exported = self.entries.split_off(self.trimmed);
        self.entries = existing;
        self.entries.extend(exported.into_iter().map(|entry| Entry { is_renumbered: true, ..entry }));
        self.trimmed = 0;
        self.backups.clear();
        let mut history = History::default();
        history.branch(history_id, Seq::ZERO);
        self.rebuild(history);
    }

    fn rebuild(&mut self, history: History) {
        self.replacements += 1;
        self.driven = Driven { history, ..empty_journal() };
        for batch in self.entries.clone().split_inclusive(|entry| entry.ends_batch) {
            self.write(batch, None);
        }
        self.trim(self.trimmed);
    }

    fn write(&mut self, batch: &[Entry], condition: Option<&Condition>) {
        let time = Timestamp::from_millis(batch[0].time.cast_signed());
        let drafts = batch.iter().map(|entry| entry.draft.as_draft());
        let journal = &mut self.driven.journal;
        match condition {
            Some(condition) => {
                _ = journal.append_if(time, condition, drafts).expect("nothing matches");
            }
            None => _ = journal.append_atomic(time, drafts).expect("the events are valid"),
        }
        self.drain();
    }

    fn drain(&mut self) {
        while self.driven.step().expect("the disk works").is_some() {}
    }

    /// Returns the oldest retained event.
    pub(super) const fn first(&self) -> Seq {
        seq_of(self.trimmed + 1)
    }

    pub(super) fn is_batch_end(&self, count: usize) -> bool {
        count == 0 || self.entries[count - 1].ends_batch
    }

    /// Whether the rest of an atomic batch is a checkpoint, after this number of events.
    pub(super) fn precedes_checkpoint(&self, count: usize) -> bool {
        !self.is_batch_end(count) && self.entries[count].checkpoint.is_some()
    }

    /// Whether all checkpoints of a name have had one holder since the log had this number of events.
    pub(super) fn is_held_since(&self, name: &Name, holder: &str, count: usize) -> bool {
        let current = self.entries[..count].iter().rposition(|entry| entry.is_checkpoint_of(name));
        let checkpoints =
            self.entries[current.unwrap_or(0)..].iter().filter_map(|entry| entry.checkpoint.as_ref());
        checkpoints.filter(|(owner, _)| owner == name).all(|(_, it)| it.holder.as_deref() == Some(holder))
    }

    /// Returns the index of the first notice of an erasure that names an event, from an index on.
    pub(super) fn notice_of(&self, seq: Seq, from: usize) -> Option<usize> {
        let payload = notice_payload(seq);
        (from..self.entries.len())
            .find(|index| self.entries[*index].draft.as_draft().payload == payload.as_bytes())
    }

    pub(super) fn check(&self, condition: &Condition) -> Result<(), Unmet> {
        condition.check(self.driven.journal.view())
    }

    /// Returns the newest checkpoint of a name with its index, even if it is trimmed.
    pub(super) fn newest(&self, name: &Name) -> Option<(usize, &Checkpoint)> {
        self.entries.iter().enumerate().rev().find_map(|(index, entry)| {
            let (owner, checkpoint) = entry.checkpoint.as_ref()?;
            (owner == name).then_some((index, checkpoint))
        })
    }

    /// Returns the index of the first match that a name has not passed.
    pub(super) fn pending(&self, follower: &Follower) -> Option<usize> {
        let passed = self.newest(&follower.name).map_or(0, |(_, checkpoint)| count_of(checkpoint.through));
        self.next_match(follower, passed)
    }

    /// Returns the index of the first match after so many events.
    pub(super) fn next_match(&self, follower: &Follower, passed: usize) -> Option<usize> {
        (passed..self.entries.len()).find(|index| self.entries[*index].is_work_of(follower))
    }

    /// Returns the cause with which an instance must fail.
    pub(super) fn problem(&self, name: &Name) -> Option<Cause> {
        let Some((index, checkpoint)) = self.newest(name).filter(|(index, _)| *index >= self.trimmed) else {
            return (self.trimmed > 0).then_some(Cause::MissingEvents);
        };
        if self.entries[index].is_renumbered && !checkpoint.landmarks.is_empty() {
            Some(Cause::StalePosition)
        } else if checkpoint.state == State::Retired {
            Some(Cause::Refused)
        } else {
            (count_of(checkpoint.through) < self.trimmed).then_some(Cause::MissingEvents)
        }
    }

    /// Whether only a read of all checkpoints could find a name, until an operator moves it. That needs a raw trim, and
    /// then either an import, or a complete list while a checkpoint of the name is on its way.
    pub(super) fn has_lost_its_list(&self, name: &Name) -> bool {
        let lists = self.entries.iter().filter_map(|entry| NameList::parse(entry.draft.as_draft().payload));
        let mut own = self.entries.iter().filter(|entry| entry.is_checkpoint_of(name));
        match lists.rev().find(|list| list.is_complete || list.names.contains(name)) {
            Some(list) if list.names.contains(name) => false,
            Some(_) if own.clone().any(|entry| entry.follows_trimmed) => true,
            _ => own.next_back().is_some_and(|entry| entry.is_renumbered),
        }
    }

    /// Whether an operator has changed a name in the entries from an index on.
    pub(super) fn is_steered_since(&self, name: &Name, index: usize) -> bool {
        let mut steered = self.entries[index..]
            .iter()
            .filter(|entry| matches!(entry.author, Author::Operator | Author::Resumer));
        steered.any(|entry| entry.is_checkpoint_of(name))
    }
}

fn empty_journal() -> Driven<EventFraming> {
    let config = Config {
        sync: SyncPolicy::Always,
        preallocate_bytes: 0,
        index_events: true,
        ..Config::new(1, Timestamp::from_millis(1))
    };
    Driven::open(&SimDisk::new(512), "events", config).expect("an empty disk opens")
}
