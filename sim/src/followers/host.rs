//! The connection, the clock and the handler of one process, with their faults.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use strandline_core::store::named::{Handled, Handler, Host, Last, Matches, Notice, Search, Store};
use strandline_core::store::{Cause, Failure};
use strandline_core::{
    Condition, Event, EventFraming, Framing as _, Monotonic, OwnedDraft, Position, Query, ReadError, Seq,
};

use super::log::{Author, count_of, is_own_type};
use super::oracle::Job;
use super::world::{Follower, NEVER, PATIENCE_MS, World};

/// The store refuses a longer payload.
const PAYLOAD_BYTES_MAX: usize = 2000;

/// The faults that the script sets for a process.
#[derive(Default)]
pub(super) struct Process {
    /// The index of its follower.
    pub(super) follower: usize,
    /// The holder in the checkpoints of its current run.
    pub(super) holder: RefCell<String>,
    pub(super) is_killed: Cell<bool>,
    pub(super) is_closing: Cell<bool>,
    pub(super) stalled_until: Cell<u64>,
    pub(super) cut_off_until: Cell<u64>,
}

pub(super) struct SimHost {
    world: Rc<World>,
    process: Rc<Process>,
    author: Author,
    /// The problems that the name has had during the reads of this host.
    pub(super) problems: Vec<Cause>,
}

impl SimHost {
    pub(super) fn new(world: &Rc<World>, process: Rc<Process>, author: Author) -> Self {
        Self { world: world.clone(), process, author, problems: Vec::new() }
    }

    /// Returns the host of a short command.
    pub(super) fn of_command(world: &Rc<World>, follower: usize, author: Author) -> Self {
        Self::new(world, Rc::new(Process { follower, ..Process::default() }), author)
    }

    fn follower(&self) -> &Follower {
        &self.world.followers[self.process.follower]
    }

    /// Lets some time pass, and then any stall.
    async fn spend(&self, ms: u64) {
        self.world.sleep(ms).await;
        self.world.outlast(&self.process.stalled_until).await;
    }

    /// Carries a request or an answer.
    async fn travel(&self) -> Result<(), Failure> {
        let world = &self.world;
        self.spend(1 + world.below(5)).await;
        let is_timeout = world.now() < world.frozen_until.get() && world.strikes(20);
        if is_timeout || world.now() < self.process.cut_off_until.get() {
            self.spend(world.below(PATIENCE_MS / 2)).await;
            return Err(Failure::uncertain("the store is unreachable"));
        }
        Ok(())
    }

    fn note_problem(&mut self) {
        let problem = self.world.log.borrow().problem(&self.follower().name);
        self.problems.extend(problem.filter(|problem| !self.problems.contains(problem)));
    }

    /// Sends an append, which arrives even if its sender is gone by then.
    fn send(
        &self,
        delay_ms: u64,
        query: Query,
        after: Position,
        previous: Option<Seq>,
        events: Vec<OwnedDraft>,
    ) -> Rc<RefCell<Option<Result<bool, Failure>>>> {
        let outcome = Rc::new(RefCell::new(None));
        let world = self.world.clone();
        let author = self.author;
        let answer = outcome.clone();
        self.world.spawn(async move {
            world.sleep(delay_ms).await;
            world.outlast(&world.frozen_until).await;
            let result =
                check_kept(&world, previous).and_then(|()| append(&world, author, query, after, &events));
            if result == Ok(true) && Rc::strong_count(&answer) == 1 {
                world.count("late appends");
            }
            answer.replace(Some(result));
            world.notify();
        });
        outcome
    }

    async fn append(
        &self,
        unmatched: &Query,
        after: Position,
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        self.travel().await?;
        let world = &self.world;
        if world.strikes(world.scenario.failed_calls) {
            self.send(
                world.below(2 * PATIENCE_MS) >> world.below(6),
                unmatched.clone(),
                after,
                previous,
                events.to_vec(),
            );
            return Err(Failure::uncertain("the request has timed out"));
        }
        let outcome = self.send(1, unmatched.clone(), after, previous, events.to_vec());
        world.until(NEVER, || outcome.borrow().is_some()).await;
        self.travel().await?;
        if world.strikes(world.scenario.failed_calls) {
            world.count("lost answers");
            return Err(Failure::uncertain("the answer is lost"));
        }
        outcome.take().expect("the append has ended")
    }

    async fn call_handler(&self, event: &Event<'_>) -> Last {
        let world = &self.world;
        let follower = self.follower();
        assert!(
            !is_own_type(event.event_type),
            "W4: {} handles event {} of a follower",
            follower.name,
            event.seq
        );
        world.say(format_args!("{} handles {}", self.process.holder.borrow(), event.seq));
        let job = Job::of(event.source);
        if job.duration_ms > PATIENCE_MS {
            world.count("slow calls");
        }
        self.spend(job.duration_ms).await;
        if world.strikes(world.scenario.failed_handlers) {
            return self.misbehave();
        }
        world.count("handled events");
        let key =
            (follower.name.clone(), event.timestamp.as_millis().cast_unsigned(), event.source.to_owned());
        world.handled.borrow_mut().insert(key);
        Last::Returned(job.returned(follower))
    }

    fn misbehave(&self) -> Last {
        let returning = |event_type: &str, len| {
            Last::Returned(vec![OwnedDraft::new(event_type, "/bad", vec![b'x'; len])])
        };
        let (situation, last) = match self.world.below(5) {
            0 => ("invalid events", returning(&"x".repeat(1 << 16), 0)),
            1 => ("oversized events", returning("out", PAYLOAD_BYTES_MAX + 1)),
            2 => {
                self.process.is_closing.set(true);
                ("interrupts", Last::Interrupted)
            }
            _ => ("handler errors", Last::Failed("the handler has a bug".to_owned())),
        };
        self.world.count(situation);
        last
    }
}

fn check_kept(world: &World, event: Option<Seq>) -> Result<(), Failure> {
    let first = world.log.borrow().first();
    if event.is_some_and(|event| event < first) { Err(ReadError::Trimmed { first }.into()) } else { Ok(()) }
}

fn append(
    world: &World,
    author: Author,
    query: Query,
    after: Position,
    events: &[OwnedDraft],
) -> Result<bool, Failure> {
    if events.iter().any(|event| event.as_draft().payload.len() > PAYLOAD_BYTES_MAX) {
        return Err(Failure::new(Cause::TooLong, "the request is too long"));
    }
    if world.log.borrow_mut().has_match(&query, after)? {
        return Ok(false);
    }
    if world.now() < world.full_until.get() {
        world.count("full disks");
        return Err(Failure::new(Cause::Temporary, "the disk is full"));
    }
    world.store(author, events, Some(&Condition::unmatched(query, after.seq())));
    Ok(true)
}

impl Store for SimHost {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        self.travel().await?;
        self.world.outlast(&self.world.frozen_until).await;
        self.note_problem();
        let answer = self.world.log.borrow_mut().read(&search.request());
        self.travel().await?;
        if self.world.strikes(self.world.scenario.failed_calls / 3) {
            return Err(Failure::new(Cause::Temporary, "the answer is lost"));
        }

        let mut page = Matches::from(answer?);
        let len = 1 + self.world.index_below(self.world.scenario.page_events_max);
        if len < page.frames.len() {
            if EventFraming::continues(&page.frames[len - 1]) {
                self.world.count("split pages");
            }
            page.frames.truncate(len);
            page.batch_ends.truncate(len);
            page.has_more = true;
        }
        Ok(page)
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        self.append(unmatched, after, None, events).await
    }

    async fn append_successor(
        &mut self,
        unmatched: &Query,
        after: Position,
        previous: Seq,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        self.append(unmatched, after, Some(previous), events).await
    }
}

impl Host for SimHost {
    fn now(&self) -> Monotonic {
        Monotonic::default().after(self.world.now())
    }

    fn is_closing(&self) -> bool {
        self.process.is_closing.get()
    }

    async fn wait(&mut self, query: &Query, after: Position, timeout_ms: Option<u64>) -> Result<(), Failure> {
        let world = &self.world;
        let deadline = timeout_ms.map_or(NEVER, |ms| world.now() + ms);
        self.travel().await?;
        world.log.borrow_mut().has_match(query, after)?;
        let replacements = world.log.borrow().replacements;
        let has_news = || {
            let log = world.log.borrow();
            log.replacements != replacements
                || log.entries[count_of(after.seq())..].iter().any(|entry| entry.matches(query))
        };
        world.until(deadline, || self.is_closing() || has_news()).await;
        self.travel().await
    }

    async fn sleep(&mut self, ms: u64) {
        self.world.until(self.world.now() + ms, || self.is_closing()).await;
        self.spend(0).await;
    }

    fn log(&mut self, notice: Notice, message: &str) {
        self.world.say(format_args!("{} logs {notice:?}: {message}", self.process.holder.borrow()));
    }
}

impl Handler for SimHost {
    async fn handle(&mut self, matches: &Matches, indexes: Range<usize>, until: Monotonic) -> Handled {
        let mut count = 0;
        for frame in &matches.frames[indexes] {
            count += 1;
            let event = EventFraming::decode(frame).expect("a page has valid frames");
            match self.call_handler(&event).await {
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
