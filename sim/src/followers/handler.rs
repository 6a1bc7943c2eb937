//! The functions of a simulated program, with their faults, and the checks of each call.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::base::Monotonic;
use strandline_core::storage::{Event, OwnedDraft};
use strandline_core::store::erase::NOTICE_TYPE;
use strandline_core::store::named::{
    Handled, Handler, HandlerError, Host as _, Last, Matches, Name, ParallelHandler, Program,
};
use strandline_core::{EventFraming, Framing as _, Seq};

use super::host::{Experience, PAYLOAD_BYTES_MAX, SimHost};
use super::log::{Entry, Log, count_of, is_own_type, seq_of};
use super::oracle::Job;
use super::world::{PATIENCE_MS, STRAY_MS};

/// A call of the handler that has begun.
pub(super) struct Call {
    frame: Bytes,
    ends_at: u64,
    completion: Completion,
}

/// The state of the log at a successful call.
#[derive(Clone, Copy)]
pub(super) struct Completion {
    /// The number of the replacements that the run knew of.
    replacements: u64,
    /// The number of the entries.
    len: usize,
}

fn decoded(frame: &[u8]) -> Event<'_> {
    EventFraming::decode(frame).expect("a page has valid frames")
}

impl SimHost {
    /// Identifies an event in all histories.
    fn identity(&self, event: &Event<'_>) -> (Name, u64, String) {
        (self.follower().name.clone(), event.timestamp.as_millis().cast_unsigned(), event.source.to_owned())
    }

    fn has_own_checkpoint_from(&self, log: &Log, index: usize) -> bool {
        let holder = self.process.holder.borrow();
        let is_own = |entry: &Entry| {
            let stated = entry.checkpoint.as_ref().and_then(|(_, checkpoint)| checkpoint.holder.as_ref());
            entry.author.is_instance() && stated == Some(&holder)
        };
        log.entries[index..].iter().any(is_own)
    }

    /// Checks that the page is not older than an erasure that a checkpoint of this instance has followed.
    fn check_page(&self) {
        let log = self.world.log.borrow();
        let (replacements, len) = self.experience.page_read_at.get();
        if replacements != log.replacements {
            return;
        }
        let is_notice = |index: &usize| log.entries[*index].draft.as_draft().event_type == NOTICE_TYPE;
        let notice = (len..log.entries.len()).find(is_notice);
        let is_outdated = notice.is_some_and(|index| self.has_own_checkpoint_from(&log, index));
        assert!(!is_outdated, "W18: {} handles a page from before an erasure", self.process.holder.borrow());
    }

    /// Checks that a parallel run stores no result from before an erasure that one of its checkpoints has followed.
    pub(super) fn check_returned(&self, events: &[OwnedDraft]) {
        let log = self.world.log.borrow();
        for (seq, Completion { replacements, len }) in self.experience.completed.borrow().iter() {
            let is_comparable = self.limit > 1 && *replacements == log.replacements;
            let Some(notice) = is_comparable.then(|| log.notice_of(*seq, *len)).flatten() else { continue };
            let returned =
                Job::of(log.entries[count_of(*seq) - 1].draft.as_draft().source).returned(self.follower());
            let is_sent = returned.iter().any(|event| events.contains(event));
            // An append with an unknown outcome is sent again, even after its own checkpoint.
            let is_repeated = log.entries[notice..].iter().any(|entry| returned.contains(&entry.draft));
            let is_outdated = is_sent && !is_repeated && self.has_own_checkpoint_from(&log, notice);
            assert!(!is_outdated, "W18: the result of event {seq} is stored after its erasure");
        }
    }

    /// Checks that a parallel run may start an event.
    fn check_start(&self, event: &Event<'_>) {
        let holder = self.process.holder.borrow();
        let seq = event.seq;
        assert!(self.running.len() < self.limit, "W23: {holder} exceeds its limit with event {seq}");
        let log = self.world.log.borrow();
        let (replacements, len) = self.experience.read_at.borrow()[&seq];
        let newest = log.newest(&self.follower().name).map(|(_, newest)| newest);
        let own = newest.filter(|newest| newest.holder.as_ref() == Some(&holder));
        // The run cannot know of a takeover or a restore since its last look.
        let Some(own) = own.filter(|_| replacements == log.replacements) else { return };

        if let Some(notice) = log.notice_of(seq, len) {
            let is_known = self.has_own_checkpoint_from(&log, notice);
            assert!(!is_known, "W18: {holder} starts event {seq} as it was before its erasure");
        }
        let is_work = |index: &usize| log.entries[*index].is_work_of(self.follower());
        let earlier = Vec::from_iter((count_of(own.through)..count_of(seq) - 1).filter(is_work));
        let window = self.author.checkpoint_every().expect("a parallel run has a window");
        assert!((earlier.len() as u64) < window, "W23: event {seq} is outside the window of {holder}");

        let key = Job::of(event.source).key();
        for index in earlier {
            let job = Job::of(log.entries[index].draft.as_draft().source);
            if key.is_some() && job.key().is_some() && key != job.key() {
                continue;
            }
            let other = seq_of(index + 1);
            let is_completed = self.experience.completed.borrow().contains_key(&other);
            let is_settled = is_completed && job.returned(self.follower()).is_empty();
            assert!(
                is_settled,
                "W23: {holder} starts event {seq} before the result of event {other} is stored"
            );
            self.world.count("calls after their key");
        }
    }

    /// Checks that the run may call its handler with an event.
    fn check_call(&self, event: &Event<'_>) {
        let Experience { completed, refusals, has_fed_itself, .. } = &self.experience;
        let holder = self.process.holder.borrow();
        let seq = event.seq;
        assert!(!is_own_type(event.event_type), "W4: {holder} handles event {seq} of a follower");
        assert!(!has_fed_itself.get(), "W20: {holder} continues after it has returned a match of its query");
        self.check_delay(event);

        let Some(Completion { replacements, len }) = completed.borrow_mut().remove(&seq) else { return };
        let log = self.world.log.borrow();
        if replacements != log.replacements || !log.is_held_since(&self.follower().name, &holder, len) {
            return;
        }
        if log.notice_of(seq, 0).is_some() {
            return self.world.count("erased calls");
        }
        assert!(refusals.get() > 0, "W19: {holder} repeats event {seq}, for which its handler has succeeded");
        refusals.set(refusals.get() - 1);
    }

    fn check_delay(&self, event: &Event<'_>) {
        let world = &self.world;
        let time = event.timestamp.as_millis().cast_unsigned();
        let due_at = time % STRAY_MS + world.scenario.delay_ms;
        assert!(world.now() >= due_at, "W24: event {} is handled before its time {due_at}", event.seq);
        if world.scenario.delay_ms > 0 {
            world.count(if time < STRAY_MS { "delayed calls" } else { "stray calls" });
        }
    }

    fn begin_call(&self, frame: &Bytes) -> Call {
        let world = &self.world;
        let event = decoded(frame);
        world.say(format_args!("{} handles {}", self.process.holder.borrow(), event.seq));
        self.check_call(&event);
        self.experience.is_dividing_group.set(false);
        *world.attempts.borrow_mut().entry(self.identity(&event)).or_default() += 1;
        let job = Job::of(event.source);
        if job.duration_ms > PATIENCE_MS {
            world.count("slow calls");
        }
        Call { frame: frame.clone(), ends_at: world.now() + job.duration_ms, completion: self.completion() }
    }

    fn completion(&self) -> Completion {
        let len = self.world.log.borrow().entries.len();
        Completion { replacements: self.experience.stored_at.get(), len }
    }

    fn end_call(&self, call: &Call) -> Last {
        let world = &self.world;
        let follower = self.follower();
        let event = decoded(&call.frame);
        self.experience.handled_at.set(world.now());
        if world.scenario.attempts.is_some() && Job::of(event.source).is_poisoned() {
            return Last::Failed("the event cannot be handled".into());
        }
        follower.calls.set(follower.calls.get() + 1);
        if world.failure_period.get().is_some_and(|period| follower.calls.get().is_multiple_of(period)) {
            world.count("periodic failures");
            return Last::Failed("the provider has rejected the call".into());
        }
        if world.strikes(world.scenario.failed_handlers) {
            return self.misbehave();
        }
        world.count("handled events");
        self.complete(&event, call.completion)
    }

    fn complete(&self, event: &Event<'_>, completion: Completion) -> Last {
        let world = &self.world;
        let follower = self.follower();
        let is_new = world.handled.borrow_mut().insert(self.identity(event));
        let may_repeat = world.failure_period.get().is_none();
        assert!(is_new || may_repeat, "W15: a failure makes {} repeat event {}", follower.name, event.seq);
        self.experience.completed.borrow_mut().insert(event.seq, completion);
        Last::Returned(Job::of(event.source).returned(follower))
    }

    fn misbehave(&self) -> Last {
        let returning = |event_type: &str, len| {
            Last::Returned(vec![OwnedDraft::new(event_type, "/bad", vec![b'x'; len])])
        };
        let (situation, last) = match self.world.below(5) {
            0 => ("invalid events", returning(&"x".repeat(1 << 16), 0)),
            1 if self.follower().follows_all() => {
                self.experience.has_fed_itself.set(true);
                ("self-matching events", returning("out", 0))
            }
            1 => ("oversized events", returning("out", PAYLOAD_BYTES_MAX + 1)),
            2 => {
                self.process.close(self.world.now());
                ("interrupts", Last::Interrupted)
            }
            _ => ("handler errors", Last::Failed("the handler has a bug".into())),
        };
        self.world.count(situation);
        last
    }
}

impl Program for SimHost {
    /// Returns the same events as a successful handler, so that the oracle need not know which of the two has counted.
    async fn set_aside(&mut self, frame: &Bytes, _error: HandlerError) -> Last {
        let world = &self.world;
        let event = decoded(frame);
        let attempts = world.attempts.borrow()[&self.identity(&event)];
        let has_had_all = world.scenario.attempts.is_some_and(|attempts_max| attempts >= attempts_max);
        assert!(has_had_all, "W25: event {} is set aside after {attempts} attempts", event.seq);
        self.experience.handled_at.set(world.now());
        if world.strikes(world.scenario.failed_handlers) {
            return Last::Failed("the second function has a bug".into());
        }
        world.count("events set aside");
        self.complete(&event, self.completion())
    }
}

impl Handler for SimHost {
    async fn handle(&mut self, matches: &Matches, indexes: Range<usize>, until: Monotonic) -> Handled {
        self.check_page();
        let mut count = 0;
        for frame in &matches.frames[indexes] {
            count += 1;
            let call = self.begin_call(frame);
            self.spend(call.ends_at - self.world.now()).await;
            match self.end_call(&call) {
                Last::Returned(events) if events.is_empty() => {}
                last => return Handled { count, last },
            }
            if self.is_closing() || self.now() >= until {
                break;
            }
        }
        Handled { count, last: Last::Returned(Vec::new()) }
    }
}

impl ParallelHandler for SimHost {
    async fn key(&mut self, frame: &Bytes) -> Result<u64, HandlerError> {
        let key = Job::of(decoded(frame).source).key();
        if key.is_none() {
            self.world.count("unknown keys");
        }
        key.ok_or_else(|| "the event has no key".into())
    }

    async fn start(&mut self, frame: &Bytes) {
        self.check_start(&decoded(frame));
        if !self.running.is_empty() {
            self.world.count("overlapping calls");
        }
        let call = self.begin_call(frame);
        self.running.push(call);
    }

    async fn next_finished(&mut self, timeout_ms: u64) -> Option<(Seq, Last)> {
        let now = self.world.now();
        let first = (0..self.running.len()).min_by_key(|index| self.running[*index].ends_at)?;
        let left_ms = self.running[first].ends_at.saturating_sub(now);
        self.spend(left_ms.min(timeout_ms)).await;
        if left_ms > timeout_ms {
            return None;
        }
        let call = self.running.remove(first);
        Some((decoded(&call.frame).seq, self.end_call(&call)))
    }
}
