//! The life of a cluster: full stops, lost and restored logs, copies, wrong flags and takeovers.
//!
//! The nodes run the production rules for beginning, joining and leaving a log, and exchange real reports. Between
//! these steps, they only append and read single events, because the other two worlds test the replicas.
//!
//! The operator avoids what the manual lists as undetectable:
//!
//! - After a takeover by force, no directory with an earlier permission runs, and one whose events were given up returns
//!   only to a log that exists.
//! - A directory whose seat was replaced sells nothing until another one lists it again.
//! - An empty directory that has heard no other one is stopped before it begins a log.
//! - No server and no directory returns from a snapshot of its disk.
//!
//! A restore of a log also takes longer than the time for which a node relies on its last look at the log.

mod directory;
mod episodes;
mod operator;
mod process;
mod repair;
mod site;
mod storm;
mod takeover;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::base::Monotonic;
use strandline_core::cluster::Membership;

use self::directory::Directory;
use self::process::Process;
use self::site::{LogBackup, Site};
use super::schedule::Schedule;
use crate::trace::Trace;

/// The time between two steps of a node, in milliseconds.
const TICK: u64 = 100;
const NODES: usize = 3;
const ALL: [usize; NODES] = [0, 1, 2];

/// A report on its way to the nodes of a site.
struct Message {
    site: usize,
    to: usize,
    bytes: Bytes,
    is_from_new_directory: bool,
}

/// What can go wrong at the moment.
#[derive(Clone, Copy, Default)]
struct Weather {
    /// Nodes and takeovers crash between their steps, and messages are late or lost.
    is_stormy: bool,
    loses_log: bool,
}

/// The things that the operator has put aside, and may use later.
#[derive(Default)]
struct Shelf {
    log: Option<LogBackup>,
    backup: Option<Directory>,
    /// A directory that another one has replaced, and its node.
    replaced: Option<(usize, Directory)>,
}

struct World<'a> {
    random: ChaCha8Rng,
    messages: Schedule<Message>,
    is_session: bool,
    directories: Vec<Directory>,
    processes: Vec<Option<Process>>,
    sites: [Site; 3],
    /// The site of the cluster. It moves with a directory that has taken over.
    home: usize,
    shelf: Shelf,
    weather: Weather,
    sells: bool,
    /// The number of steps after which the next takeover crashes.
    takeover_steps: Option<u32>,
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
            shelf: Shelf::default(),
            weather: Weather::default(),
            sells: true,
            takeover_steps: None,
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
        1_700_000_000_000_000 + self.messages.now * 1_000 + self.messages.new_number()
    }

    fn note(&mut self, node: usize, what: impl std::fmt::Display) {
        self.trace.line(&format!("{} ms: node {}: {what}", self.messages.now, self.directories[node].name));
    }

    fn note_log(&mut self, what: &str) {
        self.trace.line(&format!("{} ms: the log of site {} {what}", self.messages.now, self.home));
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
        for site in &mut self.sites {
            site.vary_creation(&mut self.random, self.weather.is_stormy);
        }
        (0..NODES).try_for_each(|node| self.step(node))
    }

    fn run_for(&mut self, ms: u64) -> Result<(), String> {
        (0..ms / TICK).try_for_each(|_| self.tick())
    }

    fn send(&mut self, from: usize, site: usize, bytes: &Bytes) {
        let is_from_new_directory = self.directories[from].is_new();
        for to in others_than(from) {
            let longest = if self.in_storm(0.01) { 5_000 } else { TICK };
            let delay = self.random.random_range(0..=longest);
            if !self.in_storm(0.02) {
                self.messages.add(delay, Message { site, to, bytes: bytes.clone(), is_from_new_directory });
            }
        }
    }

    /// Stores the file of a node, and notes which seats it retires or lists.
    fn store_membership(&mut self, node: usize, membership: &Membership) {
        let before = others_than(node).map(|other| self.directories[node].lists(&self.directories[other]));
        self.directories[node].store(membership);
        for (other, was_listed) in others_than(node).into_iter().zip(before) {
            if self.directories[node].lists(&self.directories[other]) != was_listed {
                self.directories[other].is_replaced = was_listed;
            }
        }
        for node in ALL {
            let lists_it = |other: &usize| self.directories[*other].lists(&self.directories[node]);
            let is_listed = others_than(node).iter().all(lists_it);
            self.directories[node].is_replaced &= !is_listed;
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

fn others_than(node: usize) -> [usize; NODES - 1] {
    [(node + 1) % NODES, (node + 2) % NODES]
}
