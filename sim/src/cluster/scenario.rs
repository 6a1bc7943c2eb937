//! The scenario of a seed: the nodes, the clients, and the faults with their times.

use std::fmt;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::bus::Retention;

/// The number of newest events or commands that every node retains. If nodes drop older ones, the log loses at
/// most this many, because no node could append dropped ones again.
pub(super) const RETAINED_MIN: u64 = 40;

/// The machines of a run, and everything that happens to them.
#[derive(Clone, Debug)]
pub struct ClusterScenario {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) clients: usize,
    /// The probability that a message between two machines is lost.
    pub(super) loss: f64,
    /// The faults, with their times in milliseconds.
    pub(super) faults: Vec<(u64, Fault)>,
    /// When the last fault ends, in milliseconds.
    pub(super) healed_at: u64,
    /// The retention of each node's bus. The session of a node with one takes snapshots and trims.
    pub(super) retentions: Vec<Option<Retention>>,
}

/// Something that happens to a machine or to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process of a node is killed, and starts again after this time.
    Kill { node: usize, for_ms: u64 },
    /// The process of a node does nothing for this time.
    Freeze { node: usize, for_ms: u64 },
    /// The leader is killed.
    KillLeader { for_ms: u64 },
    /// The leader does nothing for this time.
    FreezeLeader { for_ms: u64 },
    /// The log does not answer for this time, as when its servers elect a leader.
    LogDown { for_ms: u64 },
    /// The log loses its last records, although it had confirmed them.
    LogLoses { records: u64 },
    /// The log removes its oldest records.
    TrimLog,
    /// A server that does not lead answers for this time. It is empty, or stays behind.
    StaleAnswers { is_empty: bool, for_ms: u64 },
    /// The operator does something to this node, unless another fault lasts.
    Operator(Operation, usize),
}

/// A procedure of the guide, or a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// The log is deleted. The node is restarted, and creates an empty one. Another node of a bus may be down.
    DeleteLog,
    /// All nodes stop. This one runs alone, and returns first.
    LeaveAndReturn,
    /// The node stops, and its subscriptions are changed while the others run.
    ChangeStopped,
    /// The node gets an empty directory, or a copy of a running node.
    Replace,
}

impl ClusterScenario {
    /// Returns the scenario of a seed. If `is_short`, it has fewer faults.
    #[must_use]
    pub fn from_seed(seed: u64, is_short: bool) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let nodes = random.random_range(1..=5);
        let count = random.random_range(1..=if is_short { 6 } else { 20 });
        let (mut at, mut faults) = (4_000, Vec::new());
        for _ in 0..count {
            let for_ms = random.random_range(100..8_000);
            let node = random.random_range(0..nodes);
            let fault = match random.random_range(0..19) {
                0..=1 => Fault::Kill { node, for_ms },
                2..=3 => Fault::Freeze { node, for_ms },
                4..=6 => Fault::KillLeader { for_ms },
                7..=9 => Fault::FreezeLeader { for_ms },
                10..=11 => Fault::LogDown { for_ms },
                12 => Fault::LogLoses { records: random.random_range(1..20) },
                13 => Fault::TrimLog,
                14 => Fault::StaleAnswers { is_empty: random.random(), for_ms },
                15 => Fault::Operator(Operation::DeleteLog, node),
                16 => Fault::Operator(Operation::LeaveAndReturn, node),
                17 => Fault::Operator(Operation::ChangeStopped, node),
                _ => Fault::Operator(Operation::Replace, node),
            };
            at += if matches!(fault, Fault::Operator(..)) { 4_000 } else { 0 };
            faults.push((at, fault));
            // Many faults overlap. But if the log loses confirmed records, the node with the longest journal
            // needs time to append them again.
            let is_loss = matches!(fault, Fault::LogLoses { .. } | Fault::Operator(..));
            at += if is_loss { 8_000 } else { random.random_range(0..8_000) };
        }
        let loss = if random.random_bool(0.5) { 0.0 } else { random.random_range(0.0..0.3) };
        let clients = random.random_range(1..=6);
        let retention = |_| {
            let compact_above = random.random_range(12..32) << 10;
            let bytes_max = compact_above + (random.random_range(2..32) << 10);
            let age_ms = random.random_range(500..10_000);
            let age_ms_max = random.random::<bool>().then_some(age_ms);
            (seed % 2 == 1 && random.random_bool(0.8)).then_some(Retention {
                age_ms_max,
                compact_above,
                bytes_max,
            })
        };
        let retentions = (0..nodes).map(retention).collect();
        Self { seed, nodes, clients, loss, faults, healed_at: at + 8_000, retentions }
    }

    /// Returns the lowest number of an event or a command that the log may lose, if the next one is `end`.
    pub(super) fn may_lose_from(&self, end: u64) -> u64 {
        if self.retentions.iter().any(Option::is_some) { end.saturating_sub(RETAINED_MIN) } else { 0 }
    }
}

impl fmt::Display for ClusterScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, nodes, clients, loss, faults, .. } = self;
        write!(f, "seed {seed}: {nodes} nodes, {clients} clients, {:.0} % of messages lost", loss * 100.0)?;
        for (node, retention) in self.retentions.iter().enumerate() {
            retention.iter().try_for_each(|retention| write!(f, "\n  node {node}: {retention:?}"))?;
        }
        faults.iter().try_for_each(|(at, fault)| write!(f, "\n  at {at} ms: {fault:?}"))
    }
}

#[cfg(test)]
impl ClusterScenario {
    /// Returns a scenario with these faults. Two nodes have different retentions, and the third drops nothing.
    pub(super) fn dropping(faults: Vec<(u64, Fault)>) -> Self {
        let retention =
            |kib: u64| Retention { age_ms_max: Some(500), compact_above: kib << 10, bytes_max: 64 << 10 };
        let retentions = vec![Some(retention(12)), Some(retention(30)), None];
        Self { seed: 1, nodes: 3, clients: 6, loss: 0.0, faults, healed_at: 30_000, retentions }
    }
}
