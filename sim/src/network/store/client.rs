//! A program with one store, a few tasks that call it, and a follower.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::{EventStore, OwnedEvent, Position, Scope, State, States, StoreError};
use strandline_http::client::Client;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::balancer::Balancer;
use super::calls::Selection;
use super::ledger::SharedLedger;
use super::model::{ENTITIES, Fold, Mark, Topic, id_in};
use super::node::founder_history;
use super::relay::{Relay, Risk};
use super::scenario::{Restores, Scenario, topic};
use crate::network::backend::now_ms;
use crate::network::process::Connections;

/// A scenario with large events has this many bytes in each of them. They are all of the last entity.
const LARGE_BYTES: usize = 200_000;
const LARGE_EVENTS: usize = 7;

/// A state that the program has saved.
#[derive(Clone)]
struct Saved {
    value: Fold,
    position: Position,
    mark: Mark,
}

/// What survives a restart of the program.
pub(super) struct Program {
    number: usize,
    scenario: Scenario,
    ledger: SharedLedger,
    risk: Risk,
    starts: Cell<u64>,
    saved: RefCell<BTreeMap<Topic, Saved>>,
    /// The position that the follower has saved.
    followed: RefCell<Option<(Position, Mark)>>,
}

impl Program {
    pub(super) fn new(number: usize, scenario: Scenario, ledger: SharedLedger, risk: Risk) -> Self {
        Self {
            number,
            scenario,
            ledger,
            risk,
            starts: Cell::new(0),
            saved: RefCell::default(),
            followed: RefCell::default(),
        }
    }

    /// Runs the program after each of its starts.
    pub(super) async fn run(self: Rc<Self>, connections: Connections) -> turmoil::Result {
        self.starts.set(self.starts.get() + 1);
        let plan = self.scenario.clients[self.number];
        let mut choice = ChaCha8Rng::seed_from_u64(plan.seed ^ self.starts.get());
        let relay = |ways| Relay {
            client: self.number,
            balancer: Arc::new(Mutex::new(Balancer::new(ways, plan.seed))),
            scenario: Arc::new(self.scenario.clone()),
            connections: connections.clone(),
            risk: self.risk.clone(),
            ledger: self.ledger.clone(),
        };
        let client = Client::on_nodes(self.scenario.addresses().map(relay).collect(), "localhost");
        let timeout = Duration::from_millis(self.scenario.timeout_ms);
        let store = client.with_seed(choice.random()).store_on_this_runtime(timeout, choice.random());
        let cached = states(plan.cached_states);
        self.ledger.lock().clients[self.number].tasks = plan.tasks;
        self.ledger.lock().clients[self.number].has_read = false;
        for number in 0..plan.tasks {
            let choice = ChaCha8Rng::seed_from_u64(choice.random());
            let task =
                Task { program: Rc::clone(&self), store: store.clone(), cached: cached.clone(), choice };
            spawn_local(task.run(number));
        }
        self.follow(&store, &mut choice).await;
        pending().await
    }

    /// Whether the program may use a position later. Only a cursor detects that the files were replaced, so a position
    /// must then be older than the copy.
    fn may_save(&self, mark: &Mark) -> bool {
        let ledger = self.ledger.lock();
        let is_in_copy =
            ledger.copied.is_none_or(|copied| mark.seq <= copied) && !ledger.eras.may_have_lost(mark);
        self.scenario.restores != Restores::ByReplacing || is_in_copy
    }

    /// Follows a topic from the saved position, and from the start after a restore.
    async fn follow(&self, store: &EventStore, choice: &mut ChaCha8Rng) {
        let query = self.scenario.clients[self.number].followed.query();
        'feeds: loop {
            let start = (Position::START, Mark { seq: 0, eras: vec![self.ledger.lock().eras.number()] });
            let (position, mark) = self.followed.borrow().clone().unwrap_or(start);
            self.ledger.lock().clients[self.number].mark = mark;
            let mut feed = store.follow(query.clone().after(position));
            loop {
                let Ok(batch) = timeout(patience(choice), feed.next_batch_async()).await else { continue };
                match batch {
                    Ok(Some(batch)) => {
                        self.ledger.lock().has_followed(self.number, &batch);
                        let mark = self.ledger.lock().clients[self.number].mark.clone();
                        if self.may_save(&mark) {
                            self.followed.replace(Some((batch.position(), mark)));
                        }
                    }
                    Ok(None) => return,
                    Err(error) => {
                        self.ledger.lock().cannot_follow(self.number, &error);
                        if matches!(error, StoreError::StalePosition { .. }) {
                            self.followed.take();
                            continue 'feeds;
                        }
                    }
                }
                // A slow follower can miss a restore together with the events that pass the old end.
                let pause_ms = if choice.random_bool(0.03) { 5_000 } else { 300 };
                sleep(Duration::from_millis(choice.random_range(0..pause_ms))).await;
            }
        }
    }
}

fn states(capacity: usize) -> States<Fold> {
    States::new(capacity, Fold::default(), |value: &mut Fold, event: &OwnedEvent| {
        *value = value.with(id_in(event.payload()), || event.seq().get());
        Ok(())
    })
}

/// Returns the time after which a caller cancels its call. Most callers wait.
fn patience(choice: &mut ChaCha8Rng) -> Duration {
    Duration::from_millis(if choice.random_bool(0.07) { choice.random_range(1..200) } else { 10_000_000 })
}

/// The error of a decision.
enum Denial {
    /// The rule has refused.
    Rule,
    Store(StoreError),
}

impl From<StoreError> for Denial {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// A task that makes one call after the other.
struct Task {
    program: Rc<Program>,
    store: EventStore,
    cached: States<Fold>,
    choice: ChaCha8Rng,
}

impl Task {
    async fn run(mut self, number: usize) {
        let program = Rc::clone(&self.program);
        let scenario = &program.scenario;
        if scenario.has_large_events && (program.number, number, program.starts.get()) == (0, 0, 1) {
            for _ in 0..LARGE_EVENTS {
                self.append(&[[ENTITIES - 1; 2]], LARGE_BYTES).await;
            }
            self.select(Topic::All, None, false).await;
            self.select(Topic::All, None, true).await;
        }
        while now_ms() < scenario.calls_until() {
            let patience = patience(&mut self.choice);
            _ = timeout(patience, self.call()).await;
            let pause_ms = self.choice.random_range(0..2 * scenario.clients[program.number].pause_ms);
            sleep(Duration::from_millis(pause_ms)).await;
        }
        program.ledger.lock().clients[program.number].tasks -= 1;
    }

    async fn call(&mut self) {
        match self.choice.random_range(0..100) {
            0..15 => {
                let events = self.events();
                self.append(&events, 20).await;
            }
            15..25 => _ = self.append_if().await,
            25..65 => {
                let topic = self.topic();
                self.decide(topic).await;
            }
            65..75 => self.decide_in_crowd().await,
            75..88 => {
                let topic = self.topic();
                self.read_state(topic).await;
            }
            _ => {
                let topic = self.topic();
                let limit = self.choice.random_bool(0.5).then(|| self.choice.random_range(1..20));
                let is_backwards = self.choice.random();
                self.select(topic, limit, is_backwards).await;
            }
        }
    }

    fn begin(&self, what: impl std::fmt::Display) -> usize {
        self.program.ledger.lock().begins(self.program.number, what)
    }

    /// Most calls leave out the large events, which take long to read.
    fn topic(&mut self) -> Topic {
        loop {
            let topic = topic(&mut self.choice);
            let is_large = self.program.scenario.has_large_events && topic.matches([ENTITIES - 1; 2]);
            if !is_large || self.choice.random_bool(0.05) {
                return topic;
            }
        }
    }

    /// Returns the entities of the events of a batch.
    fn events(&mut self) -> Vec<[u8; 2]> {
        let count = if self.choice.random_bool(0.25) { self.choice.random_range(2..4) } else { 1 };
        let event = |_| {
            let first = self.choice.random_range(0..ENTITIES);
            let second =
                if self.choice.random_bool(0.3) { self.choice.random_range(0..ENTITIES) } else { first };
            [first, second]
        };
        (0..count).map(event).collect()
    }

    /// Sometimes returns the saved state of a topic, for use in a call.
    fn saved(&mut self, call: usize, topic: Topic) -> Option<Saved> {
        let saved = self.program.saved.borrow().get(&topic).cloned()?;
        if !self.choice.random_bool(0.25) {
            return None;
        }
        self.program.ledger.lock().calls[call].marks.push(saved.mark.clone());
        Some(saved)
    }

    fn state(&mut self, call: usize, topic: Topic) -> State<Fold> {
        let kind = if self.choice.random_bool(0.9) { self.cached.clone() } else { states(0) };
        let state = kind.of(topic.query());
        match self.saved(call, topic) {
            Some(Saved { value, position, .. }) => state.start_from(value, position),
            None => state,
        }
    }

    async fn append(&self, events: &[[u8; 2]], bytes: usize) {
        let ledger = &self.program.ledger;
        let call = self.begin("append");
        let drafts = ledger.lock().offers(call, Vec::new(), events, bytes);
        match self.store.append_async(&drafts).await {
            Ok(numbers) => ledger.lock().has_stored(call, numbers),
            Err(error) => ledger.lock().has_failed(call, &error),
        }
    }

    /// Reads a state, and appends unless it has changed.
    async fn append_if(&mut self) -> Option<()> {
        let needs_founder = self.program.scenario.has_founder_positions && self.choice.random_bool(0.7);
        // Few events have both entities, so a late attempt can still be stored.
        let topic = if needs_founder { Topic::Both(0, 1) } else { self.topic() };
        let Saved { value, mut position, mark } = self.read_state(topic).await?;
        let events = self.events();
        let ledger = &self.program.ledger;
        let call = self.begin(format_args!("append if {topic:?} is unchanged after {}", mark.seq));
        let after = mark.seq;
        if needs_founder {
            position = founder_history().position(position.seq(), position.seq());
            ledger.lock().needs_founder(call);
        }
        ledger.lock().calls[call].marks.push(mark);
        let drafts = ledger.lock().offers(call, vec![(topic, value)], &events, 20);
        match self.store.append_if_async(topic.query().after(position), &drafts).await {
            Ok(numbers) => ledger.lock().has_stored(call, numbers),
            Err(StoreError::Conflict { seq: Some(seq), .. }) => {
                ledger.lock().has_conflict(call, topic, after, seq.get());
            }
            Err(error) => ledger.lock().has_failed(call, &error),
        }
        Some(())
    }

    /// Lets several tasks decide on one topic, twice each. More of them than usual are cancelled.
    async fn decide_in_crowd(&mut self) {
        let topic = self.topic();
        let round_trip_ms = 4 * self.program.scenario.latency_ms + 10;
        let mut crowd = JoinSet::new();
        for _ in 0..self.choice.random_range(2..6) {
            let choice = ChaCha8Rng::seed_from_u64(self.choice.random());
            let program = Rc::clone(&self.program);
            let mut task = Self { program, store: self.store.clone(), cached: self.cached.clone(), choice };
            crowd.spawn_local(async move {
                for _ in 0..2 {
                    let short = Duration::from_millis(task.choice.random_range(1..2 * round_trip_ms));
                    let patience =
                        if task.choice.random_bool(0.2) { short } else { patience(&mut task.choice) };
                    _ = timeout(patience, task.decide(topic)).await;
                }
            });
        }
        crowd.join_all().await;
    }

    /// Decides on a topic, and on up to two more. The rule chooses its answer anew in each run.
    async fn decide(&mut self, topic: Topic) {
        let count = if self.choice.random_bool(0.3) { self.choice.random_range(2..4) } else { 1 };
        let mut topics = vec![topic];
        topics.extend((1..count).map(|_| self.topic()));
        let call = self.begin(format_args!("decide on {topics:?}"));
        let states: Vec<_> = topics.iter().map(|topic| self.state(call, *topic)).collect();
        let ledger = self.program.ledger.clone();
        let store = self.store.clone();
        let decided = store.decide_on_async(states, |values| {
            let seen = topics.iter().copied().zip(values.into_iter().copied()).collect();
            let events = if self.choice.random_bool(0.7) { self.events() } else { Vec::new() };
            let drafts = ledger.lock().offers(call, seen, &events, 20);
            if drafts.is_empty() && self.choice.random() { Err(Denial::Rule) } else { Ok(drafts) }
        });
        let decided = decided.await;
        let mut ledger = ledger.lock();
        match decided {
            Err(Denial::Store(error)) => ledger.has_failed(call, &error),
            Ok(numbers) if !numbers.is_empty() || !ledger.calls[call].offered.is_empty() => {
                ledger.has_stored(call, numbers);
            }
            Ok(_) | Err(Denial::Rule) => ledger.has_refused(call),
        }
    }

    /// Reads a state. Returns it if the program may use its position, and sometimes saves it.
    async fn read_state(&mut self, topic: Topic) -> Option<Saved> {
        let call = self.begin(format_args!("read {topic:?}"));
        let state = self.state(call, topic);
        let program = &self.program;
        let read = self.store.read_state_async(state).await;
        let (value, position) =
            read.inspect_err(|error| program.ledger.lock().has_failed(call, error)).ok()?;
        let mark = program.ledger.lock().has_read(call, topic, value, position.seq().get());
        let saved = Some(Saved { value, position, mark }).filter(|saved| program.may_save(&saved.mark))?;
        if self.choice.random_bool(0.3) {
            program.saved.borrow_mut().insert(topic, saved.clone());
        }
        Some(saved)
    }

    async fn select(&mut self, topic: Topic, limit: Option<usize>, is_backwards: bool) {
        let call = self.begin(format_args!("select {topic:?}, limit {limit:?}, backwards {is_backwards}"));
        let (scope, after) = match self.saved(call, topic) {
            Some(Saved { position, mark, .. }) => (topic.query().after(position), mark.seq),
            None => (Scope::from(topic.query()), 0),
        };
        let mut selection = self.store.select(scope);
        if is_backwards {
            selection = selection.backwards();
        }
        if let Some(limit) = limit {
            selection = selection.limit(limit);
        }
        let loaded = selection.load_async().await;
        let mut ledger = self.program.ledger.lock();
        match loaded {
            Ok(loaded) => ledger.has_selected(call, Selection { topic, after, limit, is_backwards }, &loaded),
            Err(error) => ledger.has_failed(call, &error),
        }
    }
}
