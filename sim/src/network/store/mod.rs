//! Runs the store of `strandline-http`, with its client and its route, on a simulated network. Several clients append,
//! decide, read and follow in several tasks each. Their store is one server, or two or three nodes that lag behind a
//! shared log. Meanwhile, links fail, answers are lost, requests arrive after their repetition, calls are cancelled,
//! machines crash, and the disk fills up. A single server is also restored from a backup, or gets older files.
//!
//! Some decisions come in crowds, and share their appends. Their folds read the numbers of a few events.
//!
//! Clients have a list of the nodes, or one address with a [balancer]. A node can be frozen, not ready or full, and only
//! the first one knows the history of the cluster's founder. So one node can refuse a request that another one stores.
//! A proxy can answer 404 for a while.
//!
//! The checks compare each answer with a plain fold of the durable events.
//!
//! | invariant | |
//! |---|---|
//! | R0 | nothing panics, the server starts, and only a restore removes a durable event |
//! | R1 | a call is stored at most once and as a whole: under the numbers that it returns, and never after another answer than `Unconfirmed` |
//! | R2 | the events of a rule or a condition directly follow the state that it has seen |
//! | R3 | a refusal, an empty answer, a state or a selection results from the events up to some point, which include all that were durable when the call began |
//! | R4 | a call fails only for a true reason; in particular, it gives up only after its timeout, and not while a server works |
//! | R5 | a feed gets every match once, in whole batches, or `StalePosition` if a restore has removed its position |
//! | R6 | once all faults have ended, every call ends, and every feed gets every match |
//! | R7 | if [its server is replaced](replacement), a handle appends nothing to another store, another cluster or a history that it has left; it continues after a restart, and with a warning after a restore |
//! | R8 | once all faults have ended, the clients with a list meet at its first node |
//!
//! A seed determines the whole run.

mod balancer;
mod calls;
mod client;
mod ledger;
mod model;
pub(super) mod node;
mod reach;
mod reads;
mod relay;
mod replacement;
mod scenario;
mod world;

use std::fmt;

use ledger::{Ledger, SharedLedger};
use scenario::Scenario;
use world::World;

use super::BrokenNetwork;
use crate::journal::explorer::guarded;
use crate::trace::Trace;
use crate::violation::Broken;

/// Runs the scenario of a seed, and traces everything that happens. Returns the first invariant that fails.
pub(crate) fn run_store(seed: u64, smoke: bool, trace: &mut Trace) -> Result<StoreStatistics, BrokenNetwork> {
    let scenario = Scenario::from_seed(seed, smoke);
    trace.line(&scenario.to_string());
    let taken = std::mem::replace(trace, Trace::silent());
    let ledger = SharedLedger::new(Ledger::new(&scenario, taken));
    let run = || {
        World::new(&scenario, ledger.clone()).run()?;
        replacement::run(&scenario, ledger.clone())
    };
    let result = guarded(|| Ok::<_, Broken>(run()));
    let mut ledger = ledger.lock();
    *trace = std::mem::replace(&mut ledger.trace, Trace::silent());
    trace.line(&ledger.statistics.to_string());
    let detail = match result {
        Ok(Ok(())) => return Ok(ledger.statistics),
        Ok(Err(detail)) => detail,
        Err(Broken { detail, .. }) => format!("R0: {detail}"),
    };
    Err(BrokenNetwork { at_ms: ledger.now, detail })
}

/// The counts of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoreStatistics {
    calls: u64,
    events: u64,
    /// The decisions that were stored in the append of an earlier one.
    shared: u64,
    /// The decisions and conditions that have stored nothing.
    refusals: u64,
    /// The calls that have ended with `Unconfirmed` or `Unavailable`.
    timeouts: u64,
    /// The positions that were refused after a restore.
    stale: u64,
    /// The selections that were too long for one answer.
    long_selections: u64,
    /// The requests that came late, and the answers that were lost.
    mishaps: u64,
    probes: u64,
    /// The requests that went to another node than the previous one of their client.
    moves: u64,
    /// The requests that a proxy has answered with 404.
    unrouted: u64,
    /// The appends that have met a node without space, or without the history of their position.
    node_refusals: u64,
    /// The calls that such refusals have ended with `Unconfirmed`.
    kept_doubts: u64,
    restores: u64,
    /// The other servers that were put behind the addresses of a handle.
    replacements: u64,
    faults: u64,
}

impl StoreStatistics {
    /// Adds the counts of another run.
    pub(crate) fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.events += other.events;
        self.shared += other.shared;
        self.refusals += other.refusals;
        self.timeouts += other.timeouts;
        self.stale += other.stale;
        self.long_selections += other.long_selections;
        self.mishaps += other.mishaps;
        self.probes += other.probes;
        self.moves += other.moves;
        self.unrouted += other.unrouted;
        self.node_refusals += other.node_refusals;
        self.kept_doubts += other.kept_doubts;
        self.restores += other.restores;
        self.replacements += other.replacements;
        self.faults += other.faults;
    }
}

impl fmt::Display for StoreStatistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            calls,
            events,
            shared,
            refusals,
            timeouts,
            stale,
            long_selections,
            mishaps,
            probes,
            moves,
            unrouted,
            node_refusals,
            kept_doubts,
            restores,
            replacements,
            faults,
        } = self;
        write!(f, "{calls} calls, {events} events, {shared} shared appends, ")?;
        write!(f, "{refusals} refusals, {timeouts} timeouts, ")?;
        write!(f, "{stale} stale positions, {long_selections} long selections, ")?;
        write!(f, "{probes} probes, {moves} changes of node, {unrouted} requests without a route, ")?;
        write!(f, "{node_refusals} appends at an unfit node, {kept_doubts} doubts after a refusal, ")?;
        write!(
            f,
            "{mishaps} lost or late messages, {restores} restores, {replacements} replacements, {faults} faults"
        )
    }
}
