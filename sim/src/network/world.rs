//! Runs a scenario with its hosts on the simulated network.

mod faults;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use strandline_http::{ConnectionLimits, Server, ServerSettings};
use tokio::sync::Notify;
use turmoil::Sim;

use super::backend::{SimBackend, now_ms};
use super::eventsource::EventSource;
use super::follower::{Follower, stall, usurp};
use super::ledger::{Retained, SharedLedger};
use super::process::{Connections, Panics, Port, SERVER, Slot};
use super::publisher::Publisher;
use super::scenario::{FollowerKind, FollowerPlan, NetworkScenario};
use crate::bus::machine::Machine;
use crate::bus::scenario::Limits;
use crate::disk::{SimDisk, Survivors};
use crate::journal::driven::Stopped;

/// The length of one step of simulated time.
const TICK: Duration = Duration::from_millis(5);
/// The time without progress after which a run fails, in milliseconds. No pause of a client is that long, and
/// a client detects a dead connection sooner.
const SETTLES_MS: u64 = 400_000;

/// The server's machine, which survives its process.
struct Machinery {
    disk: SimDisk,
    limits: Limits,
    starts: u64,
    /// Requests a clean shutdown of the running server.
    end: Arc<Notify>,
    /// The unsynced changes that survive the planned power loss, if there is one.
    survivors: Option<Survivors>,
}

/// The run of a scenario.
pub(super) struct World<'a> {
    scenario: &'a NetworkScenario,
    sim: Sim<'static>,
    machinery: Rc<RefCell<Machinery>>,
    ledger: SharedLedger,
    /// The names of the clients.
    clients: Vec<String>,
    /// The processes of the clients, followed by that of the server.
    processes: Vec<Slot>,
    /// Whether the server's machine is running.
    is_running: bool,
    /// Whether all faults have ended.
    is_healed: bool,
    /// The processes that end in the next step, by their index in `processes`. The value is whether the
    /// process restarts.
    killed: BTreeMap<usize, bool>,
}

impl<'a> World<'a> {
    pub(super) fn new(scenario: &'a NetworkScenario, ledger: SharedLedger) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(scenario.seed)
            .epoch(UNIX_EPOCH + Duration::from_secs(1_000_000_000))
            .simulation_duration(Duration::from_secs(100_000))
            .tick_duration(TICK)
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(scenario.latency_ms))
            .tcp_capacity(scenario.segments_in_flight)
            .build();
        let machinery = Rc::new(RefCell::new(Machinery {
            disk: SimDisk::new(usize::try_from(scenario.limits.sector_bytes).unwrap_or(512)),
            limits: scenario.limits,
            starts: 0,
            end: Arc::default(),
            survivors: None,
        }));
        let (mut clients, mut processes) = (Vec::new(), Vec::new());
        for (who, plan) in scenario.followers.iter().enumerate() {
            processes.push(follow(&mut sim, who, plan, &ledger));
            clients.push(plan.name.clone());
        }
        for (number, plan) in scenario.publishers.iter().enumerate() {
            let name = format!("p{number}");
            let publisher = Publisher::new(number, *plan, ledger.clone());
            processes.push(host(&mut sim, &name, move |connections| publisher.clone().run(connections)));
            clients.push(name);
        }
        let (of_server, for_server) = (Rc::clone(&machinery), ledger.clone());
        processes.push(host(&mut sim, SERVER, move |connections| {
            serve(Rc::clone(&of_server), for_server.clone(), connections)
        }));
        let killed = BTreeMap::new();
        Self {
            scenario,
            sim,
            machinery,
            ledger,
            clients,
            processes,
            is_running: true,
            is_healed: false,
            killed,
        }
    }

    /// Runs the scenario until its end, and then until every subscriber has every event.
    pub(super) fn run(mut self) -> Result<(), String> {
        let panics = Panics::watch();
        let mut faults = self.scenario.faults.iter().copied().peekable();
        loop {
            let now = u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.ledger.lock().now = now;
            while let Some((_, fault)) = faults.next_if(|(at, _)| *at <= now) {
                self.inject_fault(fault);
            }
            if now >= self.scenario.quiet_from && !std::mem::replace(&mut self.is_healed, true) {
                self.heal();
            }
            self.sim.step().map_err(|error| format!("N0: {error}"))?;
            if let Some(panic) = panics.last() {
                return Err(format!("N0: {panic}"));
            }
            self.reap();
            self.complete_power_loss();
            let mut ledger = self.ledger.lock();
            ledger.statistics.elapsed_ms = now;
            if let Some(broken) = ledger.broken() {
                return Err(broken.clone());
            }
            if now > self.scenario.quiet_from && ledger.unfinished().is_none() {
                return Ok(());
            }
            if now > self.scenario.quiet_from.max(ledger.moved_at) + SETTLES_MS {
                ledger.report_stall();
            }
        }
    }
}

/// Runs the server after each of its starts.
async fn serve(
    machinery: Rc<RefCell<Machinery>>,
    ledger: SharedLedger,
    connections: Connections,
) -> turmoil::Result {
    let (disk, limits, starts, end) = {
        let mut machinery = machinery.borrow_mut();
        machinery.starts += 1;
        (machinery.disk.clone(), machinery.limits, machinery.starts, Arc::clone(&machinery.end))
    };
    // The wall clock jumps at each start.
    let wall_offset = i64::try_from(starts * 7_919 % 60_000).unwrap_or(0) - 30_000;
    let machine = match Machine::open(disk.clone(), limits, now_ms(), wall_offset) {
        Ok(machine) => machine,
        // A planned power loss can also happen during a start.
        Err(_) if disk.is_crashed() => return std::future::pending().await,
        // A planned disk fault can prevent the start. The scenario starts the server again later.
        Err(_) if disk.take_failure() => return Ok(()),
        Err(Stopped(why)) => return Err(format!("cannot open the bus: {why}").into()),
    };
    let retained = Retained::read(&machine, 0);
    // Or during this read, which then shows nothing. The next start checks the events.
    if disk.is_crashed() {
        return std::future::pending().await;
    }
    ledger.lock().starts(&retained);
    let backend = SimBackend::new(machine, disk, ledger, limits.turns ^ starts);
    let drives = tokio::spawn(backend.clone().drive());
    let server = Server::on(backend.clone(), ServerSettings::default()).await?;
    let port = Port::bind(connections).await?;
    server.serve(port, ConnectionLimits::default(), async move { end.notified().await }).await?;
    backend.close();
    drives.abort();
    Ok(())
}

/// Adds a host that runs this software in its process.
fn host<S: Future<Output = turmoil::Result> + 'static>(
    sim: &mut Sim<'static>,
    name: &str,
    software: impl Fn(Connections) -> S + 'static,
) -> Slot {
    let slot = Slot::default();
    let place = slot.clone();
    sim.host(name, move || {
        let process = place.start();
        let software = software(process.connections.clone());
        process.run(software)
    });
    slot
}

/// Adds the host of a subscriber.
fn follow(sim: &mut Sim<'static>, who: usize, plan: &FollowerPlan, ledger: &SharedLedger) -> Slot {
    let name = &*plan.name;
    match plan.kind {
        FollowerKind::Client => {
            let follower = Follower::new(who, plan.clone(), ledger.clone());
            host(sim, name, move |connections| follower.clone().run(connections))
        }
        FollowerKind::EventSource => {
            let source = EventSource::new(who, plan.clone(), ledger.clone());
            host(sim, name, move |connections| source.clone().run(connections))
        }
        FollowerKind::Staller => host(sim, name, stall),
        FollowerKind::Usurper => {
            let plan = plan.clone();
            host(sim, name, move |connections| usurp(plan.clone(), connections))
        }
    }
}
