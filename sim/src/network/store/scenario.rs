//! The scenario of a seed: its clients, its server or nodes, and the faults that they meet.

use std::fmt;
use std::ops::Range;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::bus::BusSettings;
use strandline_core::bus::BusConfig;

use super::model::{ENTITIES, Topic};
use crate::bus::scenario::Limits;
use crate::disk::Survivors;
use crate::network::process::SERVER;
use crate::network::scenario::Fault as HostFault;

/// The plan of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientPlan {
    pub(super) tasks: usize,
    /// The mean time between two calls of a task, in milliseconds.
    pub(super) pause_ms: u64,
    /// The capacity of its cache.
    pub(super) cached_states: usize,
    pub(super) followed: Topic,
    pub(super) seed: u64,
}

/// The way in which an operator returns to a copy of the server's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restores {
    Never,
    /// With a backup and a restore, which begins a new history.
    FromBackup,
    /// By replacing the files, so that the history stays the same.
    ByReplacing,
}

/// A fault, or the end of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A fault of a process or of the server's disk. The nodes are numbered after the clients.
    Host(HostFault),
    /// Disturbs the messages between a server or node and one client, or all of them.
    Cut { client: Option<usize>, way: usize, how: Cut },
    /// Ends all cuts.
    Repair,
    /// Sets the percentage of a client's requests that are late, and of its answers that are lost.
    Mishaps { client: usize, percent: u32 },
    /// Sets or ends the outage of a server or node.
    Outage { way: usize, outage: Option<Outage> },
    /// Copies the server's files as soon as it is idle.
    Copy,
    /// Stops the server, and returns to the newest copy.
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    LosesAll,
    LosesAnswers,
    Holds,
}

/// A fault of a server or node that still accepts connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Its proxy answers 404.
    NoRoute,
    /// The node reads and answers nothing, and continues later.
    Frozen,
    /// The node waits for the log, and fails its probes.
    NotReady,
    /// The node refuses appends, and fails its probes.
    Full,
}

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) limits: Limits,
    /// The number of nodes, or 0 if the clients use the server itself.
    pub(super) nodes: usize,
    /// Whether all nodes are behind one address.
    pub(super) has_balancer: bool,
    /// Whether some conditions have a position with the history of the cluster's founder.
    pub(super) has_founder_positions: bool,
    pub(super) restores: Restores,
    /// Whether some selections need several answers.
    pub(super) has_large_events: bool,
    pub(super) timeout_ms: u64,
    /// The maximum latency of a message, in milliseconds.
    pub(super) latency_ms: u64,
    pub(super) clients: Vec<ClientPlan>,
    /// The faults in order, with their times in milliseconds.
    pub(super) faults: Vec<(u64, Fault)>,
    /// The time after which there are no more faults, in milliseconds.
    pub(super) quiet_from: u64,
}

impl Scenario {
    /// Creates the scenario of a seed. A smoke run has a shorter one.
    pub(super) fn from_seed(seed: u64, smoke: bool) -> Self {
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let (nodes, restores) = match seed % 4 {
            0 => (0, Restores::Never),
            1 => (0, Restores::FromBackup),
            2 => (0, Restores::ByReplacing),
            _ => (choice.random_range(2..4), Restores::Never),
        };
        let has_large_events = seed % 7 == 5;
        let length = if smoke { 12_000 } else { 60_000 };
        let mut scenario = Self {
            seed,
            limits: limits(has_large_events, &mut choice),
            nodes,
            has_balancer: seed % 8 == 7,
            has_founder_positions: nodes > 0 && !seed.is_multiple_of(3),
            restores,
            has_large_events,
            timeout_ms: [12_000, 20_000, 60_000][choice.random_range(0..3)],
            latency_ms: [1, 5, 50][choice.random_range(0..3)],
            clients: (0..choice.random_range(2..4)).map(|_| client(&mut choice)).collect(),
            faults: Vec::new(),
            quiet_from: length,
        };
        for _ in 0..choice.random_range(if smoke { 3..8 } else { 8..25 }) {
            let at = choice.random_range(100..length);
            let lasts = match choice.random_range(0..10) {
                0..3 => choice.random_range(1..100),
                3..9 => choice.random_range(100..3_000),
                _ => choice.random_range(3_000..25_000),
            };
            let (fault, end) = scenario.fault(&mut choice);
            scenario.faults.extend([(at, fault), (at + lasts, end)]);
        }
        if restores == Restores::Never {
            scenario.add_outages(length, &mut choice);
        } else {
            scenario.add_restores(length, &mut choice);
        }
        scenario.faults.sort_by_key(|(at, _)| *at);
        scenario.quiet_from = scenario.faults.last().map_or(0, |(at, _)| at + 1).max(length);
        scenario
    }

    /// Returns the ways behind each address of a client.
    pub(super) fn addresses(&self) -> impl Iterator<Item = Range<usize>> {
        let width = if self.has_balancer { self.nodes } else { 1 };
        (0..self.ways()).step_by(width).map(move |first| first..first + width)
    }

    /// The number of servers or nodes that a client can reach.
    pub(super) fn ways(&self) -> usize {
        self.nodes.max(1)
    }

    pub(super) fn host_of(&self, way: usize) -> String {
        if self.nodes == 0 { SERVER.to_string() } else { format!("n{way}") }
    }

    /// The time after which the tasks begin no more calls.
    pub(super) const fn calls_until(&self) -> u64 {
        self.quiet_from + 2_000
    }

    /// A request must succeed if one server works for this long during its timeout. The client cannot use all of the
    /// timeout, because it first has to give up an attempt at each other node, or an earlier one at the same server.
    pub(super) fn enough_ms(&self) -> u64 {
        let silent_ms = match self.addresses().count() {
            // Attempts of 5, 10 and 20 s leave 25 s of the longest timeout.
            1 => (self.timeout_ms / 2).min(25_000),
            2 => self.timeout_ms / 2,
            _ => self.timeout_ms * 3 / 4,
        };
        silent_ms + 2_500
    }

    /// Draws a fault, and the entry that ends it.
    fn fault(&self, choice: &mut ChaCha8Rng) -> (Fault, Fault) {
        let client = choice.random_range(0..self.clients.len());
        let way = choice.random_range(0..self.ways());
        let survivors = [Survivors::None, Survivors::All, Survivors::Random(choice.random())];
        let survivors = survivors[choice.random_range(0..survivors.len())];
        let killed = |client| (HostFault::KillClient { client }, HostFault::StartClient { client });
        let (fault, end) = match choice.random_range(0..100) {
            0..25 => {
                let how = [Cut::LosesAll, Cut::LosesAnswers, Cut::Holds][choice.random_range(0..3)];
                return (
                    Fault::Cut { client: choice.random_bool(0.5).then_some(client), way, how },
                    Fault::Repair,
                );
            }
            25..50 => {
                let percent = choice.random_range(10..50);
                return (Fault::Mishaps { client, percent }, Fault::Mishaps { client, percent: 0 });
            }
            50..72 if self.nodes > 0 => killed(self.clients.len() + way),
            50..62 => (HostFault::Kill, HostFault::Start),
            62..76 => {
                let after = if choice.random_bool(0.3) { 0 } else { choice.random_range(0..2_000) };
                (HostFault::PowerLoss { after, survivors }, HostFault::Start)
            }
            76..80 => (HostFault::End, HostFault::Start),
            80..84 => (HostFault::SyncFails { survivors }, HostFault::Start),
            84..89 => killed(client),
            _ => (HostFault::Space(Some(choice.random_range(0..1_000))), HostFault::Space(None)),
        };
        (Fault::Host(fault), Fault::Host(end))
    }

    /// Most outages hit the first node, which clients prefer.
    fn add_outages(&mut self, length: u64, choice: &mut ChaCha8Rng) {
        let mut outages = vec![Outage::NoRoute];
        if self.nodes > 0 {
            outages.extend([Outage::Frozen, Outage::NotReady, Outage::Full]);
        }
        for outage in outages {
            for _ in 0..choice.random_range(1..=length / 12_000) {
                let way = if choice.random() { 0 } else { choice.random_range(0..self.ways()) };
                let longest_ms = if choice.random_bool(0.2) { length / 2 } else { 3_000 };
                let lasts = choice.random_range(100..longest_ms);
                let at = choice.random_range(0..length - lasts);
                self.faults.push((at, Fault::Outage { way, outage: Some(outage) }));
                self.faults.push((at + lasts, Fault::Outage { way, outage: None }));
            }
        }
    }

    /// Most restores remove only a few events, so that new ones soon pass the old end.
    fn add_restores(&mut self, length: u64, choice: &mut ChaCha8Rng) {
        for _ in 0..choice.random_range(1..4) {
            let copied_at = choice.random_range(100..length - 3_000);
            let age_ms = if choice.random_bool(0.7) { 600 } else { 3_000 };
            let restored_at = copied_at + choice.random_range(100..age_ms);
            let started_at = restored_at + choice.random_range(1..300);
            self.faults.push((copied_at, Fault::Copy));
            self.faults.push((restored_at, Fault::Restore));
            self.faults.push((started_at, Fault::Host(HostFault::Start)));
        }
    }
}

fn limits(has_large_events: bool, choice: &mut ChaCha8Rng) -> Limits {
    let scale = if has_large_events { 200 } else { 1 };
    Limits {
        sector_bytes: 512,
        event_segment: scale * choice.random_range(4_000..20_000),
        record_segment: 4_000,
        preallocates: !has_large_events && choice.random(),
        has_side_files: false,
        commit_bytes: usize::try_from(scale).unwrap_or(1) * choice.random_range(2_000..8_000),
        turns: choice.random(),
        salt: choice.random(),
        bus: BusConfig { subscriptions_bytes_max: 1_500, ..BusSettings::keep_all().bus },
    }
}

fn client(choice: &mut ChaCha8Rng) -> ClientPlan {
    ClientPlan {
        tasks: choice.random_range(1..4),
        pause_ms: choice.random_range(50..700),
        cached_states: [2, 100, 100][choice.random_range(0..3)],
        followed: topic(choice),
        seed: choice.random(),
    }
}

pub(super) fn topic(choice: &mut ChaCha8Rng) -> Topic {
    let first = choice.random_range(0..ENTITIES);
    let second = (first + 1) % ENTITIES;
    match choice.random_range(0..20) {
        0..15 => Topic::One(first),
        15..17 => Topic::Either(first, second),
        17..19 => Topic::Both(first, second),
        _ => Topic::All,
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limits { event_segment, preallocates, commit_bytes, .. } = &self.limits;
        writeln!(f, "seed              {}", self.seed)?;
        writeln!(f, "nodes             {}", self.nodes)?;
        writeln!(f, "balancer          {}", self.has_balancer)?;
        writeln!(f, "founder positions {}", self.has_founder_positions)?;
        writeln!(f, "restores          {:?}", self.restores)?;
        writeln!(f, "large events      {}", self.has_large_events)?;
        writeln!(f, "segments          {event_segment} bytes, preallocation {preallocates}")?;
        writeln!(f, "commits           at most {commit_bytes} bytes")?;
        writeln!(f, "timeout           {} ms", self.timeout_ms)?;
        writeln!(f, "network           up to {} ms", self.latency_ms)?;
        for client in &self.clients {
            writeln!(f, "client            {client:?}")?;
        }
        for (at, fault) in &self.faults {
            writeln!(f, "fault             at {at} ms {fault:?}")?;
        }
        write!(f, "quiet             from {} ms", self.quiet_from)
    }
}
