//! Checks each atomic batch against the events before it, at the moment when it is stored.
//!
//! A restore keeps a prefix of the batches, so the checks also hold for the history that survives.

use std::num::NonZeroU64;

use strandline_core::storage::{Condition, OwnedDraft};
use strandline_core::store::Cause;
use strandline_core::store::named::{CHECKPOINT_TYPE, Checkpoint, NAMES_TYPE, State};

use super::log::{Author, Entry, Log, count_of, is_own_type, seq_of};
use super::world::{Follower, STRAY_MS, World};

/// The source of an event with a stray time begins with this.
pub(super) const STRAY: &str = "/stray/";

/// The behaviour of a handler for one event. The event's source states it.
#[derive(Default)]
pub(super) struct Job {
    pub(super) id: u64,
    pub(super) duration_ms: u64,
    /// The number of events that the handler returns.
    pub(super) results: u64,
}

impl Job {
    pub(super) fn source(&self) -> String {
        format!("/job/{}/{}/{}", self.id, self.duration_ms, self.results)
    }

    pub(super) fn of(source: &str) -> Self {
        let Some(numbers) = source.strip_prefix("/job/") else { return Self::default() };
        let mut numbers = numbers.split('/').map(|number| number.parse().expect("a job has numbers"));
        let mut next = || numbers.next().expect("a job has three numbers");
        Self { id: next(), duration_ms: next(), results: next() }
    }

    /// `None` if the function for keys fails.
    pub(super) fn key(&self) -> Option<u64> {
        (self.id % 23 != 22).then_some(self.id * self.id / 7 % 4)
    }

    /// Whether the handler always fails, in a run that can set events aside.
    pub(super) const fn is_poisoned(&self) -> bool {
        self.id % 11 == 10
    }

    pub(super) fn returned(&self, follower: &Follower) -> Vec<OwnedDraft> {
        let result = |index| OwnedDraft::new("out", format!("/{}/{}/{index}", follower.name, self.id), "");
        let count = if follower.follows_all() { 0 } else { self.results };
        (0..count).map(result).collect()
    }
}

impl World {
    pub(super) fn batch(&self, author: Author, drafts: &[OwnedDraft]) -> Vec<Entry> {
        let entry = |(index, draft): (usize, &OwnedDraft)| {
            let event = draft.as_draft();
            let is_owner = |follower: &&Follower| event.source.ends_with(&format!("/{}", follower.name));
            let checkpoint = (event.event_type == CHECKPOINT_TYPE).then(|| {
                let owner = self.followers.iter().find(is_owner).expect("a checkpoint has a known name");
                (owner.name.clone(), Checkpoint::parse(event.payload).expect("a checkpoint is valid"))
            });
            Entry {
                draft: draft.clone(),
                author,
                time: self.now() + if event.source.starts_with(STRAY) { STRAY_MS } else { 0 },
                awake_ms: self.now() - self.frozen_ms.get(),
                ends_batch: index + 1 == drafts.len(),
                checkpoint,
                is_renumbered: false,
                follows_trimmed: false,
            }
        };
        drafts.iter().enumerate().map(entry).collect()
    }

    /// Checks and appends an atomic batch.
    pub(super) fn store(&self, author: Author, drafts: &[OwnedDraft], condition: Option<&Condition>) {
        let batch = self.batch(author, drafts);
        let log = &mut *self.log.borrow_mut();
        for (index, entry) in batch.iter().enumerate() {
            let event = entry.draft.as_draft();
            let seq = log.entries.len() + index + 1;
            let payload = String::from_utf8_lossy(event.payload);
            self.say(format_args!(
                "{author:?} stores {seq}: {} {} {payload}",
                event.event_type, event.source
            ));
        }
        let checkpoint = batch.last().and_then(|entry| entry.checkpoint.as_ref());
        if let Some((name, checkpoint)) = checkpoint {
            let follower = self.followers.iter().find(|follower| follower.name == *name);
            self.check(log, follower.expect("a checkpoint has a known name"), checkpoint, &batch);
        }
        assert!(!author.is_instance() || checkpoint.is_some(), "W2: events come without a checkpoint");
        log.append(batch, condition);
        self.notify();
    }

    fn check(&self, log: &Log, follower: &Follower, checkpoint: &Checkpoint, batch: &[Entry]) {
        let name = &follower.name;
        let through = count_of(checkpoint.through);
        self.count("checkpoints");
        assert!(through <= log.entries.len(), "W1: {name} passes event {through}, which does not exist");
        if self.is_sighting(log, follower, checkpoint) {
            self.count("sightings");
            return assert!(batch.len() == 1, "W2: a sighting of {name} comes with events");
        }
        self.check_splitting(log, follower, through, batch.last().expect("a batch has a checkpoint"));
        if batch[0].author == Author::Operator {
            return;
        }

        let previous = log.newest(name);
        let registers = batch[0].author.is_instance() && batch[0].draft.as_draft().event_type == NAMES_TYPE;
        assert!(!registers || previous.is_none(), "W11: {name} starts as a new name again");
        assert!(log.problem(name) != Some(Cause::StalePosition), "W11: {name} continues after an import");
        if let Some((index, previous)) = previous {
            let may_continue = previous.state != State::Retired || batch[0].author == Author::Resumer;
            assert!(may_continue, "W11: {name} continues although it is retired");
            let is_takeover = previous.holder.is_some()
                && checkpoint.holder.is_some()
                && previous.holder != checkpoint.holder;
            let is_dead =
                previous.holder.as_ref().is_some_and(|holder| !self.running.borrow().contains(holder));
            let has_other_lock = previous.lock.zip(checkpoint.lock).is_some_and(|(old, new)| old != new);
            if is_takeover && !(is_dead && has_other_lock) {
                self.check_takeover(log, follower, index, previous.patience_ms);
            }
        }

        let from = previous.map_or(0, |(_, previous)| count_of(previous.through));
        assert!(from <= through, "W1: {name} moves back from {from} to {through}");
        let passed = Vec::from_iter((from..through).filter(|index| log.entries[*index].is_work_of(follower)));
        let mut expected = Vec::new();
        for index in &passed {
            let entry = &log.entries[*index];
            let source = entry.draft.as_draft().source;
            let is_handled = self.handled.borrow().contains(&(name.clone(), entry.time, source.to_owned()));
            assert!(is_handled, "W1: {name} passes event {}, which no handler has completed", index + 1);
            expected.extend(Job::of(source).returned(follower));
        }
        let drafts = batch.iter().map(|entry| entry.draft.clone());
        let returned = Vec::from_iter(drafts.filter(|draft| !is_own_type(draft.as_draft().event_type)));
        assert!(returned == expected, "W2: {name} stores {returned:?} instead of {expected:?}");
        returned.iter().for_each(|_| self.count("returned events"));
        if let Some(count_max) = batch[0].author.checkpoint_every() {
            let count = passed.len() as u64;
            assert!(count <= count_max, "W14: {name} passes {count} matches instead of at most {count_max}");
            self.check_failure(log, follower, checkpoint);
        }
    }

    /// Whether a checkpoint differs from the one before it only by its sighting. Any instance may store that.
    fn is_sighting(&self, log: &Log, follower: &Follower, checkpoint: &Checkpoint) -> bool {
        let Some((_, previous)) = log.newest(&follower.name) else { return false };
        let landmarks = previous.landmarks.clone();
        let rest = Checkpoint { delay: previous.delay, landmarks, ..checkpoint.clone() };
        let has_same_delay = checkpoint.delay.is_some_and(|delay| delay.ms.get() == self.scenario.delay_ms);
        has_same_delay && checkpoint.delay != previous.delay && rest == *previous
    }

    fn check_splitting(&self, log: &Log, follower: &Follower, through: usize, entry: &Entry) {
        let name = &follower.name;
        let author = entry.author;
        let (_, checkpoint) = entry.checkpoint.as_ref().expect("the batch ends with a checkpoint");
        // The reader of a page cannot always tell whether a hidden checkpoint follows the last event.
        let is_inside_batch = if log.precedes_checkpoint(through) {
            checkpoint.is_inside_batch
        } else {
            !log.is_batch_end(through)
        };
        assert!(
            checkpoint.is_inside_batch == is_inside_batch,
            "W3: {name} stops at event {through}, and wrongly states {checkpoint:?}"
        );
        let is_own_setting = checkpoint.checkpoint_every.map(NonZeroU64::get) == author.checkpoint_every();
        assert!(is_own_setting || !author.is_instance(), "W3: {author:?} of {name} states {checkpoint:?}");
        if !is_inside_batch {
            return;
        }

        let previous = log.newest(name);
        let keeps_place = previous.is_some_and(|(_, previous)| count_of(previous.through) == through);
        let name_has_option = previous.is_some_and(|(_, previous)| previous.checkpoint_every.is_some());
        self.count(match author {
            Author::Instance { checkpoint_every: Some(_) } => "split batches",
            Author::Instance { .. } if keeps_place => "inherited splits",
            _ if keeps_place => "kept splits",
            Author::Operator if name_has_option => "moves into a batch",
            _ => panic!("W3: {author:?} moves {name} to event {through}, inside a batch"),
        });
    }

    /// Checks a checkpoint of an instance that has the option `checkpoint_every`.
    fn check_failure(&self, log: &Log, follower: &Follower, checkpoint: &Checkpoint) {
        if checkpoint.state != State::Failed {
            return;
        }
        let name = &follower.name;
        let failed = checkpoint.failed;
        let next = log.next_match(follower, count_of(checkpoint.through)).map(|index| seq_of(index + 1));
        assert!(failed == next, "W14: {name} has failed on {failed:?}, but continues at {next:?}");
        self.count("failures with the option");
    }

    fn check_takeover(&self, log: &Log, follower: &Follower, previous: usize, patience_ms: u64) {
        let name = &follower.name;
        let pending =
            log.pending(follower).unwrap_or_else(|| panic!("W8: the idle name {name} is taken over"));
        let waited_ms = self.now() - self.frozen_ms.get() - log.entries[previous.max(pending)].awake_ms;
        assert!(waited_ms >= patience_ms, "W8: {name} is taken over after {waited_ms} of {patience_ms} ms");
        let due_at = log.entries[pending].time % STRAY_MS + self.scenario.delay_ms;
        assert!(self.now() >= due_at + patience_ms, "W24: the delay of {name} counts towards a takeover");
        self.count("takeovers");
    }
}
