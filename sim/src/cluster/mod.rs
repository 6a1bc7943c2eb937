//! Runs a session and an event bus on several simulated machines with a shared log. Machines are killed and
//! frozen, messages are late or lost, and the log fails.
//!
//! | invariant | |
//! |---|---|
//! | C0 | nothing panics, and every node can continue after every fault |
//! | C1 | every answered order or event is in the journals of all nodes, under the number in the client's answer |
//! | C2 | every order is executed once, however often it is repeated; an event is recorded again only through a node that had dropped it |
//! | C3 | all nodes have the same commands with the same digest, and the same events |
//! | C4 | once all faults have ended, every client gets answers |
//! | C5 | a subscriber that connects to another node continues after the events that it has acknowledged, and gets each later one, or a gap if that node has dropped some |
//! | C6 | no record moves a subscription past its own place, and all nodes get the changes that one made alone |
//! | C7 | a node never says that an answered event does not exist |
//! | C8 | a node without a log is not ready, and all are ready after the last fault |
//! | C9 | at every moment, each journal has all events of an atomic batch next to each other, or none |
//! | C10 | no condition passes on stale state; a conflict names an event that its node has, and never follows a retained copy of the batch; only dropped events leave a condition undecided |
//! | C11 | every event has the tags that its publisher gave it, and each node finds it by them |
//! | C12 | a directory that acknowledges has everything that was acknowledged before, unless a takeover by force has given it up |
//! | C13 | a refused takeover has closed nothing, and the documented steps make the cluster ready; force is needed only if a seat is lost, and a copy only for a directory that is behind or outdated |
//!
//! The replicas, the subscriptions, joining and health are the code that runs in production. The log is a
//! model. It loses answers, appends records after their senders have given up, and gives stale answers. It
//! can lose records that it had confirmed, or be deleted. An operator leaves, returns, and replaces or
//! changes nodes. A third world, in `life/`, has full stops, copies, restored logs, wrong flags
//! and takeovers.
//!
//! With an odd seed, most nodes drop old data, each at its own pace. A bus has its own limits of size and age. A
//! session takes snapshots, trims their commands, and starts from the newest one.

mod bus;
mod client;
mod life;
mod log;
mod node;
mod registration;
mod scenario;
mod schedule;
mod world;

use std::fmt;

use bytes::Bytes;
use strandline_core::Engine as _;
use strandline_core::cluster::NumberedCommand;
use strandline_core::session::Setup;

pub use log::{ModelLog, ModelReader};
pub use scenario::ClusterScenario;

use crate::BrokenPromise;
use crate::journal::explorer::guarded;
use crate::trace::Trace;
use crate::violation::Broken;
use bus::BusWorld;
use world::World;

/// The time that the machines get after the last fault, in milliseconds. Within it, every client must get an
/// answer to an order that it sent after the fault.
const SETTLE: u64 = 15_000;

fn setup() -> Bytes {
    Setup { engine: strandline_core::cluster::Numbered::<node::Book>::ID, setup: b"" }.encode()
}

/// Runs a scenario, and traces everything that happens.
///
/// # Errors
/// Returns the first invariant that fails.
pub fn run_cluster(
    scenario: &ClusterScenario,
    trace: &mut Trace,
) -> Result<ClusterStatistics, BrokenPromise> {
    trace.line(&scenario.to_string());
    let result = guarded(|| {
        let mut world = World::new(scenario, trace);
        let outcome = run(&mut world);
        let mut statistics = world.statistics;
        Ok::<_, Broken>(outcome.and_then(|()| {
            statistics.add(&run_bus(scenario, trace)?);
            life::run_life(scenario.seed, trace)?;
            Ok(statistics)
        }))
    });
    let detail = match result {
        Ok(Ok(statistics)) => {
            trace.line(&statistics.to_string());
            return Ok(statistics);
        }
        Ok(Err(detail)) => detail,
        // The engine panics if it gets an order twice.
        Err(Broken { detail, .. }) => match detail.split_once("C2: ") {
            Some((_, twice)) => format!("C2: {twice}"),
            None => format!("C0: {detail}"),
        },
    };
    Err(BrokenPromise { promised: 0, crashes: Vec::new(), detail })
}

fn run(world: &mut World<'_>) -> Result<(), String> {
    world.run(world.scenario.healed_at)?;
    let before: Vec<usize> = world.clients.iter().map(|client| client.answers.len()).collect();
    world.run(world.scenario.healed_at + SETTLE)?;
    for (client, before) in world.clients.iter().zip(before) {
        if client.answers.len() < before + 2 {
            return Err(format!("C4: {} gets no answers {SETTLE} ms after the last fault", client.name));
        }
    }
    check_journals(world)
}

/// Runs the scenario with an event bus in place of the session.
fn run_bus(scenario: &ClusterScenario, trace: &mut Trace) -> Result<ClusterStatistics, String> {
    let mut world = BusWorld::new(scenario, trace);
    world.run(scenario.healed_at)?;
    let before = world.progress();
    world.run(scenario.healed_at + SETTLE)?;
    if let Some(client) = world.progress().iter().zip(before).position(|(after, before)| *after < before + 2)
    {
        return Err(format!("C4: client {client} of the bus gets nothing {SETTLE} ms after the last fault"));
    }
    world.check()?;
    Ok(world.statistics)
}

/// Compares the journals of all nodes with each other, and with the answers that the clients got.
fn check_journals(world: &World<'_>) -> Result<(), String> {
    let Some(longest) = world.nodes.iter().max_by_key(|node| node.journal.len()) else { return Ok(()) };
    for node in &world.nodes {
        if !longest.journal.starts_with(&node.journal) {
            return Err(format!("C3: {} and {} have different commands", node.name, longest.name));
        }
        if node.journal.len() + 100 < longest.journal.len() {
            return Err(format!("C4: {} has only {} commands", node.name, node.journal.len()));
        }
    }
    for client in &world.clients {
        for (command, number) in client.answers.iter().zip(1..) {
            let index = usize::try_from(*command).unwrap_or_default().wrapping_sub(1);
            let recorded = longest.journal.get(index).and_then(|record| NumberedCommand::decode(record).ok());
            if recorded.is_none_or(|found| (found.client, found.number) != (&*client.name, number)) {
                return Err(format!("C1: command {command} is not order {number} of {}", client.name));
            }
        }
    }
    Ok(())
}

/// The counts of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatistics {
    /// The orders that were answered.
    pub orders: u64,
    /// The events that were published.
    pub events: u64,
    /// How often a subscriber connected to a node.
    pub moves: u64,
    /// The orders and events that clients sent again.
    pub repeats: u64,
    /// The number of leaders, one after the other.
    pub leaders: u64,
    /// The commands and events that the log had lost, and a node appended again.
    pub recalled: u64,
    /// The faults of machines and of the log.
    pub faults: u64,
    /// The simulated time, in milliseconds.
    pub elapsed_ms: u64,
}

impl ClusterStatistics {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.orders += other.orders;
        self.events += other.events;
        self.moves += other.moves;
        self.repeats += other.repeats;
        self.leaders += other.leaders;
        self.recalled += other.recalled;
        self.faults += other.faults;
        self.elapsed_ms += other.elapsed_ms;
    }
}

impl fmt::Display for ClusterStatistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { orders, events, moves, repeats, leaders, recalled, faults, elapsed_ms } = self;
        write!(
            f,
            "{orders} orders, {events} events, {repeats} repeats, {leaders} leaders, {moves} moves of subscribers, {recalled} commands and events that the log had lost, {faults} faults in {} simulated seconds",
            elapsed_ms / 1_000
        )
    }
}

#[cfg(test)]
mod tests {
    use super::scenario::Fault;
    use super::*;

    #[test]
    fn a_session_node_that_has_trimmed_commands_returns_from_its_snapshot() {
        let scenario = ClusterScenario::dropping(vec![(12_000, Fault::Kill { node: 0, for_ms: 1_000 })]);
        let mut trace = Trace::silent();
        let mut world = World::new(&scenario, &mut trace);
        world.run(12_500).unwrap();
        assert!(world.nodes[0].replica.is_none() && world.nodes[0].saved.trimmed > 0);
        run(&mut world).unwrap();
    }
}
