//! The scenario of a seed: its clients, and the faults that they meet.

use std::fmt;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::bus::{BusConfig, Retention};

use crate::bus::scenario::Limits;
use crate::disk::Survivors;

/// The sources of events.
pub(super) const SOURCES: [&str; 2] = ["/a", "/b"];

/// The plan of a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FollowerPlan {
    /// The name of its host on the network.
    pub(super) name: String,
    pub(super) kind: FollowerKind,
    /// The name of its durable subscription, if it has one.
    pub(super) subscription: Option<String>,
    /// The source that its filter matches. `None` for all sources.
    pub(super) source: Option<&'static str>,
    /// Whether it requests only new events.
    pub(super) begins_live: bool,
    /// The mean time that it needs to process an event, in milliseconds.
    pub(super) pause_ms: u64,
    /// The percentage of events that it acknowledges immediately.
    pub(super) acknowledges: Percent,
    /// The time at which a [`FollowerKind::Usurper`] stops, in milliseconds.
    pub(super) until_ms: u64,
    pub(super) seed: u64,
}

/// The kinds of subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowerKind {
    /// Uses the client of the bus.
    Client,
    /// Reads the stream with its own HTTP code, as a browser does.
    EventSource,
    /// Connects and never reads.
    Staller,
    /// Sometimes takes over the subscription of another subscriber.
    Usurper,
}

/// A percentage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Percent(pub(super) u32);

/// The plan of a publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PublisherPlan {
    /// The time at which it stops sending events, in milliseconds.
    pub(super) until_ms: u64,
    /// The mean time between two events, in milliseconds.
    pub(super) pause_ms: u64,
    pub(super) seed: u64,
}

/// A fault, or the end of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Loses all messages between the server and this client.
    Partition { client: usize },
    /// Loses the messages between the server and this client in one direction.
    PartitionOneWay { client: usize, to_server: bool },
    /// Delays all messages between the server and this client until a repair.
    Hold { client: usize },
    /// Loses all messages between the server and all clients.
    PartitionAll,
    /// Delays all messages between the server and all clients until a repair.
    HoldAll,
    /// Ends all faults of the network.
    Repair,
    /// Kills the server's process.
    Kill,
    /// Cuts the power of the server's machine after this many steps of its disk.
    PowerLoss { after: u64, survivors: Survivors },
    /// Shuts down the server cleanly.
    End,
    /// Fails a sync of the server's disk, which stops the server.
    SyncFails { survivors: Survivors },
    /// Starts the server again.
    Start,
    /// Kills all clients and restarts them at the same moment.
    RestartClients,
    /// Kills a client.
    KillClient { client: usize },
    /// Starts a client again.
    StartClient { client: usize },
    /// Whether the server's disk fails to create files from now on, because too many are open.
    NoFiles(bool),
    /// Limits the free space of the server's disk, in bytes. `None` removes the limit.
    Space(Option<u64>),
}

/// A scenario of the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkScenario {
    pub(super) seed: u64,
    pub(super) limits: Limits,
    pub(super) followers: Vec<FollowerPlan>,
    pub(super) publishers: Vec<PublisherPlan>,
    /// The faults in order, with their times in milliseconds.
    pub(super) faults: Vec<(u64, Fault)>,
    /// The time after which there are no more faults, in milliseconds.
    pub(super) quiet_from: u64,
    /// The maximum latency of a message, in milliseconds.
    pub(super) latency_ms: u64,
    /// The number of TCP segments that a connection buffers for a slow reader.
    pub(super) segments_in_flight: usize,
}

impl NetworkScenario {
    /// Creates the scenario of a seed. A smoke run has a shorter one.
    #[must_use]
    pub fn from_seed(seed: u64, smoke: bool) -> Self {
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let limits = limits(&mut choice);
        let length = if smoke { 20_000 } else { 90_000 };
        let mut followers: Vec<_> =
            (0..choice.random_range(3..7)).map(|n| follower(n, length, &mut choice)).collect();
        followers.extend(usurper(&followers, &mut choice));
        let publishers: Vec<_> =
            (0..choice.random_range(1..4)).map(|_| publisher(length, &mut choice)).collect();
        let clients = followers.len() + publishers.len();
        let mut faults = Vec::new();
        let count = choice.random_range(if smoke { 2..8 } else { 5..25 });
        for _ in 0..count {
            let at = choice.random_range(100..length);
            let lasts = match choice.random_range(0..3) {
                0 => choice.random_range(1..100),
                1 => choice.random_range(100..3_000),
                _ => choice.random_range(3_000..20_000),
            };
            let (fault, end) = fault(clients, &mut choice);
            faults.push((at, fault));
            faults.extend(end.map(|end| (at + lasts, end)));
        }
        faults.sort_by_key(|(at, _)| *at);
        let quiet_from = faults.last().map_or(0, |(at, _)| at + 1).max(length);
        let latency_ms = [1, 5, 50, 200].choose(&mut choice).copied().unwrap_or(1);
        let segments_in_flight = [24, 64].choose(&mut choice).copied().unwrap_or(64);
        Self { seed, limits, followers, publishers, faults, quiet_from, latency_ms, segments_in_flight }
    }
}

fn limits(choice: &mut ChaCha8Rng) -> Limits {
    let event_segment = choice.random_range(3_000..6_000);
    let record_segment = choice.random_range(3_000..5_000);
    let least = 3 * record_segment + 2 * 1_500 + 10 * event_segment;
    let retention = Retention {
        age_ms_max: choice.random_bool(0.3).then_some(30_000),
        compact_above: least - choice.random_range(0..event_segment),
        bytes_max: least + choice.random_range(0..10) * event_segment,
    };
    let bus = BusConfig {
        replay_events_max: choice.random_range(10..200),
        retention,
        subscriptions_bytes_max: 1_500,
        ..BusConfig::default()
    };
    Limits {
        sector_bytes: 512,
        event_segment,
        record_segment,
        preallocates: choice.random_bool(0.5),
        has_side_files: false,
        commit_bytes: choice.random_range(1_000..4_000),
        turns: choice.random(),
        salt: choice.random(),
        bus,
    }
}

fn follower(number: usize, until_ms: u64, choice: &mut ChaCha8Rng) -> FollowerPlan {
    let kind = match choice.random_range(0..10) {
        0..6 => FollowerKind::Client,
        6..9 => FollowerKind::EventSource,
        _ => FollowerKind::Staller,
    };
    let is_durable = kind != FollowerKind::Staller && choice.random_bool(0.7);
    let mut plan = FollowerPlan {
        name: format!("f{number}"),
        kind,
        subscription: is_durable.then(|| format!("sub{number}")),
        source: choice.random_bool(0.4).then(|| SOURCES[choice.random_range(0..SOURCES.len())]),
        begins_live: kind == FollowerKind::EventSource && !is_durable && choice.random_bool(0.5),
        pause_ms: if choice.random_bool(0.2) { choice.random_range(20..400) } else { 0 },
        acknowledges: Percent([100, 50, 5].choose(choice).copied().unwrap_or(100)),
        until_ms,
        seed: choice.random(),
    };
    if !is_durable && plan.seed.is_multiple_of(2) {
        // Only the position of this stream moves.
        plan.source = plan.source.map(|_| "/silent");
    }
    plan
}

/// Returns the plan of a client that competes for a durable subscription. Only some scenarios have such a
/// client.
fn usurper(followers: &[FollowerPlan], choice: &mut ChaCha8Rng) -> Option<FollowerPlan> {
    let durable: Vec<_> = followers.iter().filter(|plan| plan.subscription.is_some()).collect();
    let victim = durable.choose(choice).copied().filter(|_| choice.random_bool(0.4))?;
    let name = format!("f{}", followers.len());
    Some(FollowerPlan { name, kind: FollowerKind::Usurper, seed: choice.random(), ..victim.clone() })
}

fn publisher(length: u64, choice: &mut ChaCha8Rng) -> PublisherPlan {
    let pause_ms = choice.random_range(20..300);
    PublisherPlan { until_ms: length, pause_ms, seed: choice.random() }
}

/// Draws a fault. If it lasts for some time, also returns the entry that ends it.
fn fault(clients: usize, choice: &mut ChaCha8Rng) -> (Fault, Option<Fault>) {
    let client = choice.random_range(0..clients);
    let survivors = match choice.random_range(0..4) {
        0 => Survivors::None,
        1 => Survivors::All,
        _ => Survivors::Random(choice.random()),
    };
    match choice.random_range(0..100) {
        0..15 => (Fault::Partition { client }, Some(Fault::Repair)),
        15..25 => {
            (Fault::PartitionOneWay { client, to_server: choice.random_bool(0.5) }, Some(Fault::Repair))
        }
        25..35 => (Fault::Hold { client }, Some(Fault::Repair)),
        35..42 => (Fault::PartitionAll, Some(Fault::Repair)),
        42..46 => (Fault::HoldAll, Some(Fault::Repair)),
        46..56 => (Fault::Kill, Some(Fault::Start)),
        56..72 => {
            let after = if choice.random_bool(0.3) { 0 } else { choice.random_range(0..5_000) };
            (Fault::PowerLoss { after, survivors }, Some(Fault::Start))
        }
        72..77 => (Fault::End, Some(Fault::Start)),
        77..81 => (Fault::SyncFails { survivors }, Some(Fault::Start)),
        81..85 => (Fault::RestartClients, None),
        85..94 => (Fault::KillClient { client }, Some(Fault::StartClient { client })),
        94..97 => (Fault::NoFiles(true), Some(Fault::NoFiles(false))),
        _ => (Fault::Space(Some(choice.random_range(0..3_000))), Some(Fault::Space(None))),
    }
}

impl fmt::Display for NetworkScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limits { event_segment, record_segment, preallocates, commit_bytes, bus, .. } = &self.limits;
        writeln!(f, "seed              {}", self.seed)?;
        writeln!(f, "segments          events {event_segment}, records {record_segment}")?;
        writeln!(f, "preallocation     {preallocates}")?;
        writeln!(f, "commits           at most {commit_bytes} bytes")?;
        writeln!(f, "retention         {:?}", bus.retention)?;
        writeln!(f, "replay            at most {} events", bus.replay_events_max)?;
        let (latency, segments) = (self.latency_ms, self.segments_in_flight);
        writeln!(f, "network           up to {latency} ms, {segments} segments in flight")?;
        for follower in &self.followers {
            writeln!(f, "subscriber        {follower:?}")?;
        }
        for publisher in &self.publishers {
            writeln!(f, "publisher         {publisher:?}")?;
        }
        for (at, fault) in &self.faults {
            writeln!(f, "fault             at {at} ms {fault:?}")?;
        }
        write!(f, "quiet             from {} ms", self.quiet_from)
    }
}
