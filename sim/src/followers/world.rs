//! The virtual time, the tasks, and the state that they share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::storage::{Filter, Query};
use strandline_core::store::named::{LockId, Name, Settings};
use strandline_core::store::{After, Place};
use strandline_core::{Seq, Timestamp};

use super::Reach;
use super::log::Log;

pub(super) const PATIENCE_MS: u64 = 1000;
/// The pause of a standby with that patience.
pub(super) const TICK_MS: u64 = 100;
pub(super) const NEVER: u64 = u64::MAX;
/// The time of a stray event is this far ahead, which no run reaches.
pub(super) const STRAY_MS: u64 = 1 << 40;

const CHECKPOINT_EVERY: [&[Option<u64>]; 5] = [
    &[None],
    &[None, Some(1), Some(3), Some(100)],
    &[None, None, Some(2), Some(100)],
    &[Some(1), Some(3), Some(100)],
    &[Some(100)],
];

const LIMITS: [&[Option<usize>]; 4] =
    [&[None], &[None], &[None, Some(2), Some(4)], &[Some(1), Some(3), Some(8)]];

/// The parameters that a seed decides.
#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) place: Place,
    /// Whether the store hides bookkeeping from followers. A server of 0.7.0 does not.
    pub(super) hides_bookkeeping: bool,
    pub(super) names: usize,
    /// The instances of each name.
    pub(super) instances: usize,
    pub(super) page_events_max: usize,
    /// The share of the events that take longer than the patience. Like all shares, it is in percent.
    pub(super) slow_events: u64,
    pub(super) failed_handlers: u64,
    pub(super) failed_calls: u64,
    /// The share of the appends with the events of several handler calls that are too long for the store.
    pub(super) refused_groups: u64,
    /// The values of the option, from which each run of an instance draws one.
    pub(super) checkpoint_every: &'static [Option<u64>],
    /// The same for the number of calls at once. With `None`, the run is not parallel.
    pub(super) limits: &'static [Option<usize>],
    /// The delay of all names.
    pub(super) delay_ms: u64,
    /// The attempts after which an event is set aside. With them, some events always fail.
    pub(super) attempts: Option<u32>,
}

/// A name and its query.
pub(super) struct Follower {
    pub(super) name: Name,
    pub(super) query: Query,
    pub(super) settings: Settings,
    /// The calls of its handler in all instances.
    pub(super) calls: Cell<u64>,
}

pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) followers: Vec<Follower>,
    pub(super) log: RefCell<Log>,
    /// The name, the time and the source of each event for which a handler has succeeded.
    pub(super) handled: RefCell<BTreeSet<(Name, u64, String)>>,
    /// The number of calls of the handler, for the same keys.
    pub(super) attempts: RefCell<BTreeMap<(Name, u64, String), u32>>,
    /// The holders whose processes are alive.
    pub(super) running: RefCell<BTreeSet<String>>,
    /// The current lock of the directory.
    pub(super) lock: Cell<LockId>,
    pub(super) has_faults: Cell<bool>,
    /// Of so many calls of the handler of a name, the last one fails, even after the faults have ended.
    pub(super) failure_period: Cell<Option<u64>>,
    pub(super) is_compacting: Cell<bool>,
    pub(super) frozen_until: Cell<u64>,
    /// The time of all freezes that no standby may count.
    pub(super) frozen_ms: Cell<u64>,
    pub(super) full_until: Cell<u64>,
    pub(super) lines: RefCell<Vec<String>>,
    pub(super) reach: RefCell<Reach>,
    random: RefCell<ChaCha8Rng>,
    now: Cell<u64>,
    last_id: Cell<u64>,
    spawned: RefCell<Vec<Task>>,
    /// The earliest deadline of the task that is running.
    deadline: Cell<u64>,
    has_changed: Cell<bool>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    deadline: u64,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let scenario = Scenario {
            place: pick(&mut random, &[Place::Directory, Place::Server]),
            hides_bookkeeping: pick(&mut random, &[true, true, false]),
            names: random.random_range(1..=3),
            instances: random.random_range(2..=3),
            page_events_max: pick(&mut random, &[1, 3, 8, 1000]),
            slow_events: pick(&mut random, &[0, 0, 4, 20]),
            failed_handlers: pick(&mut random, &[0, 2, 10]),
            failed_calls: pick(&mut random, &[0, 3, 15]),
            refused_groups: pick(&mut random, &[0, 50, 90]),
            checkpoint_every: pick(&mut random, &CHECKPOINT_EVERY),
            limits: pick(&mut random, &LIMITS),
            delay_ms: pick(&mut random, &[0, 0, 0, 0, PATIENCE_MS / 3, 3 * PATIENCE_MS]),
            attempts: pick(&mut random, &[None, None, None, Some(1), Some(3)]),
        };
        let of_type = |event_type| Query::of(Filter::all().event_type(event_type));
        let all = Query::of(Filter::all());
        let mut queries =
            [of_type("a"), Query::tagged("rare"), of_type("b").or(of_type("out")), all.clone(), all];
        queries.shuffle(&mut random);
        let follower = |(index, query)| Follower::new(index, query, &scenario);
        Self {
            followers: queries.into_iter().take(scenario.names).enumerate().map(follower).collect(),
            log: RefCell::new(Log::new(scenario.place)),
            scenario,
            handled: RefCell::default(),
            attempts: RefCell::default(),
            running: RefCell::default(),
            lock: Cell::new(LockId::exclusive(0)),
            has_faults: Cell::new(true),
            failure_period: Cell::new(None),
            is_compacting: Cell::new(false),
            frozen_until: Cell::new(0),
            frozen_ms: Cell::new(0),
            full_until: Cell::new(0),
            lines: RefCell::default(),
            reach: RefCell::default(),
            random: RefCell::new(random),
            now: Cell::new(1),
            last_id: Cell::new(0),
            spawned: RefCell::default(),
            deadline: Cell::new(NEVER),
            has_changed: Cell::new(false),
        }
    }

    /// Runs all tasks until `main` ends.
    pub(super) fn run(&self, main: impl Future<Output = ()>) {
        let mut main = pin!(main);
        let mut tasks: Vec<Task> = Vec::new();
        let mut context = Context::from_waker(Waker::noop());
        loop {
            let has_changed = self.has_changed.take();
            self.deadline.set(NEVER);
            if main.as_mut().poll(&mut context).is_ready() {
                return self.spawned.borrow_mut().clear();
            }
            let main_deadline = self.deadline.get();
            tasks.append(&mut self.spawned.borrow_mut());
            tasks.retain_mut(|task| {
                if !has_changed && task.deadline > self.now() {
                    return true;
                }
                self.deadline.set(NEVER);
                let is_pending = task.future.as_mut().poll(&mut context).is_pending();
                task.deadline = self.deadline.get();
                is_pending
            });
            if !self.has_changed.get() && self.spawned.borrow().is_empty() {
                self.now.set(tasks.iter().map(|task| task.deadline).fold(main_deadline, u64::min));
            }
        }
    }

    pub(super) fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        self.spawned.borrow_mut().push(Task { future: Box::pin(future), deadline: 0 });
    }

    /// Lets all tasks check their conditions again.
    pub(super) fn notify(&self) {
        self.has_changed.set(true);
    }

    /// Waits for a condition, at most until a deadline. Returns whether it holds.
    pub(super) async fn until(&self, deadline: u64, holds: impl Fn() -> bool) -> bool {
        let waiting = poll_fn(|_| {
            if holds() || self.now() >= deadline {
                return Poll::Ready(holds());
            }
            self.deadline.set(self.deadline.get().min(deadline));
            Poll::Pending
        });
        waiting.await
    }

    /// Waits until a time that can move.
    pub(super) async fn outlast(&self, end: &Cell<u64>) {
        while self.now() < end.get() {
            self.sleep(end.get() - self.now()).await;
        }
    }

    pub(super) async fn sleep(&self, ms: u64) {
        self.until(self.now() + ms, || false).await;
    }

    pub(super) fn now(&self) -> u64 {
        self.now.get()
    }

    pub(super) fn time(&self) -> Timestamp {
        Timestamp::from_millis(self.now().cast_signed())
    }

    pub(super) fn new_id(&self) -> u64 {
        self.last_id.set(self.last_id.get() + 1);
        self.last_id.get()
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.random.borrow_mut().random_range(0..end)
    }

    pub(super) fn index_below(&self, end: usize) -> usize {
        self.random.borrow_mut().random_range(0..end)
    }

    pub(super) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        pick(&mut self.random.borrow_mut(), choices)
    }

    /// Decides whether a fault with this share happens.
    pub(super) fn strikes(&self, percent: u64) -> bool {
        self.has_faults.get() && self.below(100) < percent
    }

    pub(super) fn say(&self, line: impl Display) {
        self.lines.borrow_mut().push(format!("{:>7} {line}", self.now()));
    }

    pub(super) fn count(&self, situation: &'static str) {
        *self.reach.borrow_mut().0.entry(situation).or_default() += 1;
    }
}

impl Follower {
    /// Whether any event that its handler returns would match its query.
    pub(super) fn follows_all(&self) -> bool {
        self.query == Filter::all().into()
    }

    fn new(index: usize, query: Query, scenario: &Scenario) -> Self {
        let name = format!("f{index}");
        let settings = Settings::new(&name, query.clone(), After::Number(Seq::ZERO), PATIENCE_MS);
        let mut settings = settings.expect("the settings are valid").delay(scenario.delay_ms);
        if let Some(attempts) = scenario.attempts {
            settings = settings.set_aside_after(attempts).expect("the attempts are valid");
        }
        Self { name: Name::new(&name).expect("the name is valid"), query, settings, calls: Cell::new(0) }
    }
}

/// Returns the result of `work`, or `None` if `limit` ends first.
pub(super) async fn unless<T>(limit: impl Future, work: impl Future<Output = T>) -> Option<T> {
    let mut limit = pin!(limit);
    let mut work = pin!(work);
    let first = poll_fn(|context| match limit.as_mut().poll(context) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => work.as_mut().poll(context).map(Some),
    });
    first.await
}

fn pick<T: Copy>(random: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}
