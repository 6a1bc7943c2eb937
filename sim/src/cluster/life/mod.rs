//! The life of a cluster: full stops, lost logs, copies, wrong flags and takeovers.
//!
//! The nodes run the production rules for beginning, joining and leaving a log, and exchange real reports. Between
//! these steps, they only append and read single events, because the other two worlds test the replicas.
//!
//! The operator avoids what the manual lists as undetectable. A newcomer that no listed node could have seen sells
//! nothing, and a copy is stopped before it begins a log unasked.

mod directory;
mod episodes;
mod operator;
mod process;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::base::Monotonic;

use self::directory::{Directory, Site};
use self::process::Process;
use super::schedule::Schedule;
use crate::trace::Trace;

/// The time between two steps of a node, in milliseconds.
const TICK: u64 = 100;
const NODES: usize = 3;

/// A report on its way to the nodes of a site.
struct Message {
    site: usize,
    to: usize,
    bytes: Bytes,
    is_from_holder: bool,
}

/// What can go wrong at the moment.
#[derive(Clone, Copy, Default)]
struct Weather {
    /// Nodes crash between their steps, and messages are late or lost.
    is_stormy: bool,
    loses_log: bool,
}

struct World<'a> {
    random: ChaCha8Rng,
    messages: Schedule<Message>,
    is_session: bool,
    directories: Vec<Directory>,
    processes: Vec<Option<Process>>,
    sites: [Site; 3],
    /// The site at which the operator wants the cluster.
    home: usize,
    weather: Weather,
    sells: bool,
    /// The events up to the last acknowledged one.
    acknowledged: Vec<Bytes>,
    /// Whether a roster may list a seat that will never answer.
    has_lost_seat: bool,
    trace: &'a mut Trace,
}

/// Runs the episodes of a seed.
pub(super) fn run_life(seed: u64, trace: &mut Trace) -> Result<(), String> {
    let mut world = World::new(seed, seed.is_multiple_of(3), trace);
    world.found()?;
    (0..4).try_for_each(|_| world.episode())
}

impl<'a> World<'a> {
    fn new(seed: u64, is_session: bool, trace: &'a mut Trace) -> Self {
        Self {
            random: ChaCha8Rng::seed_from_u64(seed ^ 0x11fe),
            messages: Schedule::default(),
            is_session,
            directories: ["a", "b", "c"].map(Directory::empty).into(),
            processes: (0..NODES).map(|_| None).collect(),
            sites: [Site::new("bus", "n"), Site::new("bus-2", "n"), Site::new("bus", "m")],
            home: 0,
            weather: Weather::default(),
            sells: true,
            acknowledged: Vec::new(),
            has_lost_seat: false,
            trace,
        }
    }

    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.messages.now)
    }

    /// Returns the wall clock, in microseconds. No two calls get the same time.
    fn micros(&mut self) -> u64 {
        1_000_000 + self.messages.now * 1_000 + self.messages.new_number()
    }

    fn note(&mut self, node: usize, what: impl std::fmt::Display) {
        self.trace.line(&format!("{} ms: node {}: {what}", self.messages.now, self.directories[node].name));
    }

    fn in_storm(&mut self, probability: f64) -> bool {
        self.weather.is_stormy && self.random.random_bool(probability)
    }

    fn tick(&mut self) -> Result<(), String> {
        let end = self.messages.now + TICK;
        while let Some(message) = self.messages.next(end) {
            let now = self.now();
            if let Some(process) = self.processes[message.to].as_mut().filter(|it| it.site == message.site) {
                process.hear(now, &message);
            }
        }
        (0..NODES).try_for_each(|node| self.step(node))
    }

    fn run_for(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / TICK).try_for_each(|_| self.tick())
    }

    fn send(&mut self, from: usize, site: usize, bytes: &Bytes) {
        let is_from_holder = self.directories[from].stored_seat().seat().is_some();
        for to in (0..NODES).filter(|to| *to != from) {
            let longest = if self.in_storm(0.01) { 5_000 } else { TICK };
            let delay = self.random.random_range(0..=longest);
            if !self.in_storm(0.02) {
                self.messages.add(delay, Message { site, to, bytes: bytes.clone(), is_from_holder });
            }
        }
    }

    /// Returns the next event of a directory. Clients repeat their calls, so it often equals one of another history.
    fn next_event(&mut self, node: usize) -> Bytes {
        let number = self.directories[node].end();
        let buyer = if self.random.random_bool(0.6) { 0 } else { self.messages.new_number() };
        format!("{number} {buyer}").into()
    }

    /// Acknowledges the last event of a directory.
    fn acknowledge(&mut self, node: usize) -> Result<(), String> {
        let directory = &self.directories[node];
        if !directory.events.starts_with(&self.acknowledged)
            || directory.events.len() == self.acknowledged.len()
        {
            return Err(format!(
                "C12: node {} acknowledges number {}, but lacks some of the {} that were acknowledged before",
                directory.name,
                directory.events.len(),
                self.acknowledged.len()
            ));
        }
        self.acknowledged.clone_from(&directory.events);
        Ok(())
    }
}
