//! The connection and the clock of one process, with their faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use strandline_core::base::Monotonic;
use strandline_core::storage::{Condition, OwnedDraft, Position, Query};
use strandline_core::store::named::{Deadline, Host, LockId, Matches, Notice, Search, Store};
use strandline_core::store::{Cause, Failure};
use strandline_core::{EventFraming, Framing as _, ReadError, Seq, Timestamp};

use super::handler::{Call, Completion};
use super::log::{Author, count_of, is_own_type};
use super::programs;
use super::world::{Follower, NEVER, PATIENCE_MS, World, unless};

/// The store refuses a longer payload.
pub(super) const PAYLOAD_BYTES_MAX: usize = 2000;

/// The faults that the script sets for a process.
#[derive(Default)]
pub(super) struct Process {
    /// The index of its follower.
    pub(super) follower: usize,
    /// The holder in the checkpoints of its current run.
    pub(super) holder: RefCell<String>,
    /// Whether it has locked the directory itself. The others are guests or clients, which outlive a lock.
    pub(super) has_lock: bool,
    pub(super) is_killed: Cell<bool>,
    pub(super) closed_at: Cell<Option<u64>>,
    pub(super) stalled_until: Cell<u64>,
    pub(super) cut_off_until: Cell<u64>,
    /// Until then, its calls neither end nor fail.
    pub(super) silent_until: Cell<u64>,
    /// The cause with which a wrong server refuses all its calls, and until when.
    pub(super) wrong_server: Cell<Option<(Cause, u64)>>,
}

impl Process {
    pub(super) fn close(&self, now: u64) {
        self.closed_at.set(self.closed_at.get().or(Some(now)));
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closed_at.get().is_some()
    }

    pub(super) fn stall(&self, end: u64) {
        self.stalled_until.set(self.stalled_until.get().max(end));
    }
}

/// What a host has met, for the checks of its run.
#[derive(Default)]
pub(super) struct Experience {
    /// The problems that the name has had during its reads.
    pub(super) problems: RefCell<Vec<Cause>>,
    pub(super) has_reached_store: Cell<bool>,
    /// The time of the first refusal by a wrong server since the last answer.
    pub(super) wrong_since: Cell<Option<u64>>,
    /// The end of the last call of the handler.
    pub(super) handled_at: Cell<u64>,
    /// The numbers of the replacements and of the entries of the log, at the last search that went forwards.
    pub(super) page_read_at: Cell<(u64, usize)>,
    /// The same for the last search that has returned each event.
    pub(super) read_at: RefCell<BTreeMap<Seq, (u64, usize)>>,
    /// Whether the store has refused a group of returned events since the last call of the handler.
    pub(super) is_dividing_group: Cell<bool>,
    /// The number of the replacements before the last append that has succeeded. The run may not know of later ones.
    pub(super) stored_at: Cell<u64>,
    pub(super) completed: RefCell<BTreeMap<Seq, Completion>>,
    /// The appends that the store has refused for their size, and that no repeated call has answered yet.
    pub(super) refusals: Cell<u64>,
    /// Whether the handler has returned an event that its own query matches.
    pub(super) has_fed_itself: Cell<bool>,
}

pub(super) struct SimHost {
    pub(super) world: Rc<World>,
    pub(super) process: Rc<Process>,
    pub(super) author: Author,
    /// The most calls of the handler at once.
    pub(super) limit: usize,
    pub(super) running: Vec<Call>,
    deadline: Cell<Deadline>,
    pub(super) experience: Experience,
}

impl SimHost {
    pub(super) fn new(world: &Rc<World>, process: Rc<Process>, author: Author) -> Self {
        Self {
            world: world.clone(),
            process,
            author,
            limit: 1,
            running: Vec::new(),
            deadline: Cell::default(),
            experience: Experience::default(),
        }
    }

    /// Returns the host of a short command.
    pub(super) fn of_command(world: &Rc<World>, follower: usize, author: Author) -> Self {
        Self::new(world, Rc::new(Process { follower, ..Process::default() }), author)
    }

    pub(super) fn follower(&self) -> &Follower {
        &self.world.followers[self.process.follower]
    }

    /// Lets some time pass, and then any stall.
    pub(super) async fn spend(&self, ms: u64) {
        self.world.sleep(ms).await;
        self.world.outlast(&self.process.stalled_until).await;
    }

    /// Performs a call, unless the deadline comes first.
    async fn in_time<T>(&self, call: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        if let Some(result) = unless(self.until_deadline(), call).await {
            return result;
        }
        self.world.count("abandoned calls");
        self.spend(0).await;
        Err(Deadline::failure())
    }

    async fn until_deadline(&self) {
        let mut deadline = self.deadline.get();
        if deadline.left_ms(self.now()).is_none() {
            self.world.until(NEVER, || self.is_closing()).await;
            deadline.note_close(self.now());
            self.deadline.set(deadline);
        }
        self.world.sleep(deadline.left_ms(self.now()).expect("a close sets an end")).await;
    }

    /// Performs a search or an append, and notes whether the store has answered.
    async fn ask<T>(&self, call: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let answer = self.in_time(call).await.inspect_err(|failure| {
            let refusals = &self.experience.refusals;
            refusals.set(refusals.get() + u64::from(failure.cause == Cause::TooLong));
        })?;
        self.experience.has_reached_store.set(true);
        if self.experience.wrong_since.take().is_some() {
            self.world.count("outlasted wrong servers");
        }
        Ok(answer)
    }

    /// Carries a request, which may meet a wrong server.
    async fn connect(&self) -> Result<(), Failure> {
        let Experience { has_reached_store, wrong_since, .. } = &self.experience;
        assert!(
            has_reached_store.get() || wrong_since.get().is_none(),
            "W16: {} tries again, although it has started with a wrong server",
            self.process.holder.borrow()
        );
        self.travel().await?;
        let Some(cause) = self.refusal_of_wrong_server() else { return Ok(()) };
        wrong_since.set(wrong_since.get().or(Some(self.world.now())));
        Err(Failure::new(cause, "another server has answered"))
    }

    fn refusal_of_wrong_server(&self) -> Option<Cause> {
        let (cause, end) = self.process.wrong_server.get()?;
        (self.world.now() < end).then_some(cause)
    }

    /// Carries a request or an answer.
    async fn travel(&self) -> Result<(), Failure> {
        let world = &self.world;
        world.outlast(&self.process.silent_until).await;
        self.spend(1 + world.below(5)).await;
        let is_timeout = world.now() < world.frozen_until.get() && world.strikes(20);
        if is_timeout || world.now() < self.process.cut_off_until.get() {
            self.spend(world.below(PATIENCE_MS / 2)).await;
            return Err(Failure::uncertain("the store is unreachable"));
        }
        Ok(())
    }

    fn note_problem(&self) {
        let problem = self.world.log.borrow().problem(&self.follower().name);
        let problems = &mut *self.experience.problems.borrow_mut();
        problems.extend(problem.filter(|problem| !problems.contains(problem)));
    }

    /// Returns a query as the store understands it.
    fn as_served(&self, query: &Query) -> Query {
        if self.world.scenario.hides_bookkeeping {
            return query.clone();
        }
        let items = query
            .items()
            .map(|(filter, tags)| tags.iter().fold(Query::of(filter.clone()), |item, tag| item.tag(tag)));
        items.reduce(Query::or).expect("a query has an item")
    }

    async fn read(&self, search: &Search) -> Result<Matches, Failure> {
        self.connect().await?;
        self.world.outlast(&self.world.frozen_until).await;
        self.note_problem();
        let search = &Search { query: self.as_served(&search.query), ..search.clone() };
        let answer = self.world.log.borrow_mut().read(&search.request());
        let read_at = (self.world.log.borrow().replacements, self.world.log.borrow().entries.len());
        if !search.is_backwards {
            self.experience.page_read_at.set(read_at);
        }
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
        let numbers = page.frames.iter().filter_map(|frame| EventFraming::stated_seq(frame));
        self.experience.read_at.borrow_mut().extend(numbers.map(|seq| (seq, read_at)));
        Ok(page)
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
        self.check_returned(events);
        self.connect().await?;
        let world = &self.world;
        if has_several_causes(events) && world.strikes(world.scenario.refused_groups) {
            return Err(self.refuse_group());
        }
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
        let replacements = world.log.borrow().replacements;
        let outcome = self.send(1, unmatched.clone(), after, previous, events.to_vec());
        world.until(NEVER, || outcome.borrow().is_some()).await;
        self.travel().await?;
        if world.strikes(world.scenario.failed_calls) {
            world.count("lost answers");
            return Err(Failure::uncertain("the answer is lost"));
        }
        let result = outcome.take().expect("the append has ended");
        if result == Ok(true) {
            self.experience.stored_at.set(replacements);
        }
        if result == Ok(false) && self.experience.is_dividing_group.get() && self.is_renewed() {
            world.count("renewals in divided groups");
        }
        result
    }

    fn refuse_group(&self) -> Failure {
        let world = &self.world;
        world.say(format_args!("the store refuses a group of {}", self.process.holder.borrow()));
        world.count("refused groups");
        if self.author.checkpoint_every().is_some() {
            self.experience.is_dividing_group.set(true);
            world.count("divided groups");
            if world.strikes(70) {
                world.spawn(programs::compact_during_stall(world.clone(), self.process.clone()));
            }
        }
        Failure::new(Cause::TooLong, "the request is too long")
    }

    fn is_renewed(&self) -> bool {
        let log = self.world.log.borrow();
        let newest = log.newest(&self.follower().name);
        newest.is_some_and(|(index, _)| log.entries[index].author == Author::Compactor)
    }

    async fn wait_for_match(&self, query: &Query, after: Position, deadline: u64) -> Result<(), Failure> {
        let world = &self.world;
        let query = &self.as_served(query);
        self.connect().await?;
        world.log.borrow_mut().has_match(query, after)?;
        let replacements = world.log.borrow().replacements;
        let has_news = || {
            let log = world.log.borrow();
            log.replacements != replacements
                || log.entries[count_of(after.seq())..].iter().any(|entry| entry.matches(query))
        };
        world.until(deadline, || self.refusal_of_wrong_server().is_some() || has_news()).await;
        self.travel().await
    }
}

/// Whether several calls of a handler have returned these events.
fn has_several_causes(events: &[OwnedDraft]) -> bool {
    let returned = events.iter().map(OwnedDraft::as_draft).filter(|event| !is_own_type(event.event_type));
    let causes = returned.map(|event| event.source.rsplit_once('/').map(|(cause, _)| cause));
    BTreeSet::from_iter(causes).len() > 1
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
        self.ask(self.read(search)).await
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        self.ask(self.append(unmatched, after, previous, events)).await
    }
}

impl Host for SimHost {
    fn now(&self) -> Monotonic {
        Monotonic::default().after(self.world.now())
    }

    fn time(&self) -> Timestamp {
        self.world.time()
    }

    fn is_closing(&self) -> bool {
        self.process.is_closing()
    }

    async fn wait(&mut self, query: &Query, after: Position, timeout_ms: Option<u64>) -> Result<(), Failure> {
        let world = &self.world;
        let deadline = timeout_ms.map_or(NEVER, |ms| world.now() + ms);
        let closed = world.until(NEVER, || self.is_closing());
        let result = unless(closed, self.in_time(self.wait_for_match(query, after, deadline))).await;
        self.spend(0).await;
        result.unwrap_or(Ok(()))
    }

    async fn sleep(&mut self, ms: u64) {
        self.world.until(self.world.now() + ms, || self.is_closing()).await;
        self.spend(0).await;
    }

    fn set_deadline(&mut self, deadline: Deadline) {
        self.deadline.set(deadline);
    }

    fn lock(&self) -> Option<LockId> {
        self.process.has_lock.then(|| self.world.lock.get())
    }

    fn log(&mut self, notice: Notice, message: &str) {
        self.world.say(format_args!("{} logs {notice:?}: {message}", self.process.holder.borrow()));
    }
}
