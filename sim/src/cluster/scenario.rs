//! The scenario of a seed: the nodes, the clients, and the faults with their times.

use std::fmt;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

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
    /// The log is deleted. The node is restarted, and creates an empty one.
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
        Self { seed, nodes, clients: random.random_range(1..=6), loss, faults, healed_at: at + 8_000 }
    }
}

impl fmt::Display for ClusterScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, nodes, clients, loss, faults, .. } = self;
        write!(f, "seed {seed}: {nodes} nodes, {clients} clients, {:.0} % of messages lost", loss * 100.0)?;
        faults.iter().try_for_each(|(at, fault)| write!(f, "\n  at {at} ms: {fault:?}"))
    }
}
