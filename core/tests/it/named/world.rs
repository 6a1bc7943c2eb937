//! A store, a clock and a handler. A test can act before any call that a follower makes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use strandline_core::base::{IoFailure, Monotonic};
use strandline_core::storage::{History, OwnedDraft, Position, Query};
use strandline_core::store::erase::NOTICE_TYPE;
use strandline_core::store::named::{
    self, CHECKPOINT_TYPE, Checkpoint, Deadline, Handled, Handler, HandlerError, Host, Last, LockId, Matches,
    NAMES_TYPE, NameList, Notice, ParallelHandler, Program, Search, Settings,
};
use strandline_core::store::{
    After, Cause, Failure, LookedUp, Place, Read, Request, Source, Stop, StoreAnswer, look_up,
};
use strandline_core::{EventFraming, Framing as _, ReadRequest, Seq, Timestamp, View};

use super::{finish, mailer, name};
use crate::disk::at;
use crate::store::{Store, source};

/// More calls than this mean that a task does not end.
const CALLS_MAX: usize = 6_000;

type Action = Box<dyn FnOnce(&mut World) -> Result<(), Failure>>;

pub(super) struct World {
    store: Store,
    /// All atomic batches, including the trimmed ones.
    batches: Vec<Vec<OwnedDraft>>,
    restores: u64,
    /// Each action waits for the earlier ones, and then for a call whose description starts with its text.
    actions: VecDeque<(String, Action)>,
    /// The batches that the tested code has appended.
    written: Vec<String>,
    /// The end and the event of each parallel call.
    running: Vec<(u64, u64)>,

    pub(super) settings: Settings,
    /// `None` if the handler gets one event after the other.
    pub(super) limit: Option<usize>,
    pub(super) now_ms: u64,
    /// The time of new events.
    pub(super) event_time_ms: u64,
    pub(super) is_closing: bool,
    /// The most events in a page.
    pub(super) page_max: usize,
    /// Changes the next page.
    pub(super) next_page: Option<fn(&mut Matches)>,
    /// Whether the next append is stored, but fails.
    pub(super) loses_answer: bool,
    /// The most events in an append.
    pub(super) append_max: usize,
    pub(super) deadline: Deadline,
    pub(super) lock: Option<LockId>,

    /// The time that the handler needs for an event.
    pub(super) handler_ms: u64,
    /// Whether the handler returns an event with the source `r`.
    pub(super) is_replying: bool,
    /// What the handler does instead, the next time that it gets an event.
    pub(super) results: BTreeMap<u64, Last>,
    /// An event on which the handler always fails.
    pub(super) broken: Option<u64>,
    /// What the function that sets events aside does next, instead of returning an event with the source `aside`.
    pub(super) next_aside: Option<Last>,
    /// The times of the parallel calls that do not take `handler_ms`.
    pub(super) durations: BTreeMap<u64, u64>,
    /// The keys that differ from the number of their event. `None` is a failure.
    pub(super) keys: BTreeMap<u64, Option<u64>>,

    pub(super) calls: Vec<String>,
    pub(super) handled: Vec<u64>,
    /// The times at which those calls began.
    pub(super) handled_at: Vec<u64>,
    pub(super) set_aside: Vec<(u64, String)>,
    pub(super) log: Vec<(Notice, String)>,
}

impl World {
    /// In `events`, each word is an atomic batch, and each letter is an event with that source.
    pub(super) fn new(events: &str) -> Self {
        let mut world = Self {
            store: Store::new(""),
            batches: Vec::new(),
            restores: 0,
            actions: VecDeque::new(),
            written: Vec::new(),
            settings: mailer(source("a"), After::START),
            running: Vec::new(),
            limit: None,
            now_ms: 0,
            event_time_ms: 1,
            is_closing: false,
            page_max: usize::MAX,
            next_page: None,
            loses_answer: false,
            append_max: usize::MAX,
            deadline: Deadline::default(),
            lock: None,
            handler_ms: 0,
            is_replying: false,
            results: BTreeMap::new(),
            broken: None,
            next_aside: None,
            durations: BTreeMap::new(),
            keys: BTreeMap::new(),
            calls: Vec::new(),
            handled: Vec::new(),
            handled_at: Vec::new(),
            set_aside: Vec::new(),
            log: Vec::new(),
        };
        world.write(events);
        world
    }

    pub(super) fn write(&mut self, events: &str) {
        for batch in events.split_whitespace() {
            self.append(batch.chars().map(|source| OwnedDraft::new("t", source.to_string(), "")).collect());
        }
    }

    pub(super) fn append(&mut self, batch: Vec<OwnedDraft>) {
        let time = at(self.event_time_ms.cast_signed());
        self.store.journal.append_atomic(time, batch.iter().map(OwnedDraft::as_draft)).unwrap();
        self.store.run();
        self.batches.push(batch);
    }

    /// Appends a checkpoint of another program.
    pub(super) fn put(&mut self, follower: &str, checkpoint: &Checkpoint) {
        self.put_payload(follower, &checkpoint.encode());
    }

    pub(super) fn put_payload(&mut self, follower: &str, payload: &str) {
        let source = format!("/strandline/follower/{follower}");
        self.append(vec![OwnedDraft::new(CHECKPOINT_TYPE, source, payload.to_owned())]);
    }

    /// Appends two events: the list with a name, and its first checkpoint.
    pub(super) fn register(&mut self, follower: &str, checkpoint: &Checkpoint) {
        self.append(vec![NameList { names: vec![name(follower)], is_complete: false }.draft()]);
        self.put(follower, checkpoint);
    }

    /// Gives the newest checkpoint of `mailer` another place, as `compact` does.
    pub(super) fn renew(&mut self, through: u64) {
        let newest = self.checkpoints().pop().unwrap();
        self.put("mailer", &Checkpoint { through: Seq::new(through), is_inside_batch: false, ..newest });
    }

    pub(super) fn trim_to(&mut self, first: u64) {
        self.store.journal.trim_to(Seq::new(first));
        self.store.run();
    }

    /// Returns to a backup that has all events up to a number, including the trimmed ones.
    pub(super) fn restore(&mut self, last: usize) {
        let mut history = self.store.history.clone();
        self.restores += 1;
        history.branch(1 + self.restores, Seq::new(last as u64 + 1));
        self.store = Store { history, ..Store::new("") };
        let mut count = 0;
        for batch in std::mem::take(&mut self.batches) {
            count += batch.len();
            if count <= last {
                self.append(batch);
            }
        }
    }

    pub(super) fn first(&self) -> Seq {
        self.store.view().first()
    }

    pub(super) fn position(&self, seq: u64) -> Position {
        self.store.position(seq)
    }

    pub(super) fn before(&mut self, call: &str, action: impl FnOnce(&mut Self) + 'static) {
        let action = |world: &mut Self| {
            action(world);
            Ok(())
        };
        self.actions.push_back((call.into(), Box::new(action)));
    }

    pub(super) fn fail(&mut self, call: &str, failure: Failure) {
        self.actions.push_back((call.into(), Box::new(|_| Err(failure))));
    }

    /// Runs the instance `me`. The program closes it when it has nothing to do.
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        self.is_closing = false;
        let settings = self.settings.clone();
        match self.limit {
            Some(limit) => finish(named::run_parallel(self, &settings, "me".into(), limit)),
            None => finish(named::run(self, &settings, "me".into())),
        }
    }

    /// Returns the sources of the stored events that the program has returned.
    pub(super) fn returned(&self) -> Vec<String> {
        let is_reaction =
            |batch: &&Vec<OwnedDraft>| batch.iter().any(|it| it.as_draft().event_type == CHECKPOINT_TYPE);
        let events = self.batches.iter().filter(is_reaction).flatten().map(OwnedDraft::as_draft);
        events.filter(|event| event.event_type == "t").map(|event| event.source.to_owned()).collect()
    }

    /// Returns the batches that the tested code has appended since the last call, as in `r+held 3, released 3`.
    pub(super) fn written(&mut self) -> String {
        std::mem::take(&mut self.written).join(", ")
    }

    /// Returns the valid checkpoints of all names, oldest first.
    pub(super) fn checkpoints(&self) -> Vec<Checkpoint> {
        let events = self.batches.iter().flatten();
        events.filter_map(|event| Checkpoint::parse(event.as_draft().payload).ok()).collect()
    }

    pub(super) fn patiences(&self) -> Vec<u64> {
        self.checkpoints().iter().map(|checkpoint| checkpoint.patience_ms).collect()
    }

    pub(super) fn calls_of(&self, kind: &str) -> Vec<&str> {
        self.calls.iter().map(String::as_str).filter(|call| call.starts_with(kind)).collect()
    }

    fn enter(&mut self, call: String) -> Result<(), Failure> {
        assert!(self.calls.len() < CALLS_MAX, "the task does not end");
        let is_awaited = self.actions.front().is_some_and(|(awaited, _)| call.starts_with(awaited));
        self.calls.push(call);
        if !is_awaited {
            return Ok(());
        }
        let (_, action) = self.actions.pop_front().unwrap();
        action(self)
    }

    fn answer(&mut self, request: &Request) -> Result<StoreAnswer, Failure> {
        match look_up(self, Place::Server, request, None) {
            Ok(LookedUp::Answer(answer)) => Ok(answer),
            Err(Stop::Refused(error)) => Err(error.into()),
            _ => panic!("a read has an answer"),
        }
    }

    fn has_match(&mut self, query: &Query, after: Position) -> Result<bool, Failure> {
        let read = Read::new(query.clone(), After::Position(after));
        let answer = self.answer(&Request::reading(vec![read]))?;
        Ok(!answer.pages[0].frames.is_empty())
    }

    fn begin_call(&mut self, seq: u64) {
        self.enter(format!("handle {seq}")).unwrap();
        self.handled.push(seq);
        self.handled_at.push(self.now_ms);
    }

    fn handle_one(&mut self, seq: u64) -> Last {
        self.begin_call(seq);
        self.now_ms += self.handler_ms;
        self.result_of(seq)
    }

    fn result_of(&mut self, seq: u64) -> Last {
        if self.broken == Some(seq) {
            return Last::Failed("broken".into());
        }
        let reply = self.is_replying.then(|| OwnedDraft::new("t", "r", ""));
        let last = self.results.remove(&seq).unwrap_or(Last::Returned(Vec::from_iter(reply)));
        self.is_closing |= matches!(last, Last::Interrupted);
        last
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if let Some((call, _)) = self.actions.front().filter(|_| !std::thread::panicking()) {
            panic!("no call began with {call:?}: {:#?}", self.calls);
        }
    }
}

fn describe_event(event: &OwnedDraft) -> String {
    let event = event.as_draft();
    if let Ok(checkpoint) = Checkpoint::parse(event.payload) {
        let inside = if checkpoint.is_inside_batch { " inside" } else { "" };
        return format!("{} {}{inside}", checkpoint.state.word(), checkpoint.through);
    }
    match NameList::parse(event.payload) {
        Some(NameList { names, is_complete: true }) => {
            format!("all {}", Vec::from_iter(names.iter().map(ToString::to_string)).join(" "))
        }
        Some(_) => "name".into(),
        None => event.source.into(),
    }
}

/// Returns a text such as `find work 3..7 limit 8 backwards`. Both numbers are exclusive.
fn describe_search(search: &Search) -> String {
    let (filter, _) = search.query.items().next().unwrap();
    let types = Vec::from_iter(filter.event_types());
    let has_source = filter.sources().next().is_some();
    let kind = match types[..] {
        [CHECKPOINT_TYPE] if has_source => "checkpoint",
        [CHECKPOINT_TYPE] => "all checkpoints",
        [NAMES_TYPE] => "names",
        [NOTICE_TYPE] => "notice",
        [] if !has_source => "any",
        _ => "work",
    };
    let before = search.before.map(|seq| seq.to_string()).unwrap_or_default();
    let limit = search.limit.map(|limit| format!(" limit {limit}")).unwrap_or_default();
    let direction = if search.is_backwards { " backwards" } else { "" };
    format!("find {kind} {}..{before}{limit}{direction}", search.after)
}

impl Source for World {
    fn history(&self) -> &History {
        &self.store.history
    }

    fn with_view<R>(&mut self, step: impl FnOnce(&View<EventFraming>) -> R) -> R {
        step(self.store.view())
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        Some(Ok(self.store.read(request)))
    }
}

impl named::Store for World {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        self.enter(describe_search(search))?;
        let mut page = Matches::from(self.answer(&search.request())?);
        // A store need not look beyond the limit.
        page.has_more &= search.limit != Some(page.frames.len());
        page.has_more |= page.frames.len() > self.page_max;
        page.frames.truncate(self.page_max);
        page.batch_ends.truncate(self.page_max);
        if let Some(change) = self.next_page.take() {
            change(&mut page);
        }
        Ok(page)
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        _: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        let batch = Vec::from_iter(events.iter().map(describe_event)).join("+");
        self.enter(format!("append {batch}"))?;
        if events.len() > self.append_max {
            return Err(Failure::new(Cause::TooLong, "too long"));
        }
        if self.has_match(unmatched, after)? {
            return Ok(false);
        }
        self.append(events.to_vec());
        self.written.push(batch);
        if std::mem::take(&mut self.loses_answer) {
            return Err(Failure::uncertain("no answer"));
        }
        Ok(true)
    }
}

impl Host for World {
    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.now_ms)
    }

    fn time(&self) -> Timestamp {
        at(self.now_ms.cast_signed())
    }

    fn is_closing(&self) -> bool {
        self.is_closing
    }

    async fn wait(&mut self, query: &Query, after: Position, timeout_ms: Option<u64>) -> Result<(), Failure> {
        self.enter("wait".into())?;
        let is_idle = self.has_match(query, after) == Ok(false);
        match timeout_ms {
            Some(ms) if is_idle => self.now_ms += ms,
            None if is_idle => self.is_closing = true,
            _ => {}
        }
        Ok(())
    }

    async fn sleep(&mut self, ms: u64) {
        self.enter(format!("sleep at {}", self.now_ms)).unwrap();
        self.now_ms += ms;
    }

    fn set_deadline(&mut self, deadline: Deadline) {
        self.deadline = deadline;
    }

    fn lock(&self) -> Option<LockId> {
        self.lock
    }

    fn log(&mut self, notice: Notice, message: &str) {
        self.log.push((notice, message.into()));
    }
}

fn seq_of(frame: &Bytes) -> u64 {
    EventFraming::decode(frame).unwrap().seq.get()
}

impl Program for World {
    async fn set_aside(&mut self, frame: &Bytes, error: HandlerError) -> Last {
        self.set_aside.push((seq_of(frame), error.to_string()));
        self.next_aside.take().unwrap_or_else(|| Last::Returned(vec![OwnedDraft::new("t", "aside", "")]))
    }
}

impl ParallelHandler for World {
    async fn key(&mut self, frame: &Bytes) -> Result<u64, HandlerError> {
        let seq = seq_of(frame);
        self.keys.get(&seq).map_or(Some(seq), |key| *key).ok_or_else(|| "no key".into())
    }

    async fn start(&mut self, frame: &Bytes) {
        let seq = seq_of(frame);
        self.begin_call(seq);
        let duration_ms = self.durations.get(&seq).copied().unwrap_or(self.handler_ms);
        self.running.push((self.now_ms + duration_ms, seq));
        self.running.sort_unstable();
    }

    async fn next_finished(&mut self, timeout_ms: u64) -> Option<(Seq, Last)> {
        self.enter("finish".into()).unwrap();
        let (end_ms, seq) = *self.running.first()?;
        self.now_ms = end_ms.clamp(self.now_ms, self.now_ms + timeout_ms);
        if end_ms > self.now_ms {
            return None;
        }
        self.running.remove(0);
        Some((Seq::new(seq), self.result_of(seq)))
    }
}

impl Handler for World {
    async fn handle(&mut self, matches: &Matches, indexes: Range<usize>, until: Monotonic) -> Handled {
        self.enter(format!("offer {}", indexes.len())).unwrap();
        let mut count = 0;
        loop {
            let event = EventFraming::decode(&matches.frames[indexes.start + count]).unwrap();
            let last = self.handle_one(event.seq.get());
            count += 1;
            let is_quiet = matches!(&last, Last::Returned(events) if events.is_empty());
            if !is_quiet || count == indexes.len() || self.now() >= until || self.is_closing {
                return Handled { count, last };
            }
        }
    }
}
