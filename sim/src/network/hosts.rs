//! The hosts of a simulated network: one server with its disk, and its clients. Also causes their faults: network
//! failures, killed processes, power losses and disk faults.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use strandline_http::{ConnectionLimits, Server, ServerSettings};
use tokio::sync::Notify;
use turmoil::Sim;

use super::backend::{SimBackend, Witness, now_ms};
use super::process::{Connections, Panics, Port, SERVER, Slot, lock};
use super::scenario::Fault;
use crate::bus::machine::{Machine, bytes};
use crate::bus::scenario::Limits;
use crate::disk::{Call, SimDisk, Survivors};
use crate::journal::driven::Stopped;

/// The length of one step of simulated time.
const TICK: Duration = Duration::from_millis(5);

/// The bus of the server's process. `None` while its machine is stopped.
pub(super) type RunningBus = Arc<Mutex<Option<SimBackend>>>;

/// The server's machine, which survives its process.
struct Machinery {
    disk: SimDisk,
    limits: Limits,
    starts: u64,
    /// Requests a clean shutdown of the running server.
    end: Arc<Notify>,
    /// The unsynced changes that survive the planned power loss, if there is one.
    survivors: Option<Survivors>,
    bus: RunningBus,
}

/// The settings of a network.
#[derive(Clone, Copy)]
pub(super) struct Links {
    pub(super) seed: u64,
    /// The maximum latency of a message, in milliseconds.
    pub(super) latency_ms: u64,
    /// The number of TCP segments that a connection buffers for a slow reader.
    pub(super) segments_in_flight: usize,
}

/// The hosts of a run.
pub(super) struct Hosts {
    pub(super) sim: Sim<'static>,
    machinery: Rc<RefCell<Machinery>>,
    witness: Arc<dyn Witness>,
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

impl Hosts {
    /// Creates a network without hosts. Add all clients, and then the server.
    pub(super) fn new(links: Links, limits: Limits, witness: Arc<dyn Witness>) -> Self {
        let sim = turmoil::Builder::new()
            .rng_seed(links.seed)
            .epoch(UNIX_EPOCH + Duration::from_secs(1_000_000_000))
            .simulation_duration(Duration::from_secs(100_000))
            .tick_duration(TICK)
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(links.latency_ms))
            .tcp_capacity(links.segments_in_flight)
            .build();
        let machinery = Machinery {
            disk: SimDisk::like_ext4(usize::try_from(limits.sector_bytes).unwrap_or(512)),
            limits,
            starts: 0,
            end: Arc::default(),
            survivors: None,
            bus: RunningBus::default(),
        };
        Self {
            sim,
            machinery: Rc::new(RefCell::new(machinery)),
            witness,
            clients: Vec::new(),
            processes: Vec::new(),
            is_running: true,
            is_healed: false,
            killed: BTreeMap::new(),
        }
    }

    /// Adds a host that runs this software in its process.
    pub(super) fn add_client<S: Future<Output = turmoil::Result> + 'static>(
        &mut self,
        name: &str,
        software: impl Fn(Connections) -> S + 'static,
    ) {
        self.processes.push(host(&mut self.sim, name, software));
        self.clients.push(name.to_string());
    }

    pub(super) fn add_server(&mut self) {
        let machinery = Rc::clone(&self.machinery);
        let witness = Arc::clone(&self.witness);
        let software = move |connections| serve(Rc::clone(&machinery), Arc::clone(&witness), connections);
        self.processes.push(host(&mut self.sim, SERVER, software));
    }

    pub(super) fn bus(&self) -> RunningBus {
        Arc::clone(&self.machinery.borrow().bus)
    }

    pub(super) fn disk(&self) -> SimDisk {
        self.machinery.borrow().disk.clone()
    }

    /// Cuts the power of the server's machine, and gives it another disk.
    pub(super) fn replace_disk(&mut self, disk: SimDisk) {
        self.lose_power(Survivors::None);
        let mut machinery = self.machinery.borrow_mut();
        machinery.disk = disk;
        // A real opening has a random seed. Otherwise, two restores of one backup would begin the same history.
        machinery.limits.salt = machinery.limits.salt.wrapping_add(1);
    }

    /// Returns the simulated time, in milliseconds.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Lets all hosts run for one tick. Fails if one of them panics or ends with an error.
    pub(super) fn step(&mut self, panics: &Panics) -> Result<(), String> {
        self.sim.step().map_err(|error| error.to_string())?;
        if let Some(panic) = panics.last() {
            return Err(panic);
        }
        self.reap();
        self.complete_power_loss();
        Ok(())
    }

    pub(super) fn inject_fault(&mut self, fault: Fault) {
        match fault {
            Fault::Partition { client } => self.sim.partition(SERVER, &*self.clients[client]),
            Fault::PartitionOneWay { client, to_server: true } => {
                self.sim.partition_oneway(&*self.clients[client], SERVER);
            }
            Fault::PartitionOneWay { client, .. } => {
                self.sim.partition_oneway(SERVER, &*self.clients[client]);
            }
            Fault::Hold { client } => self.sim.hold(SERVER, &*self.clients[client]),
            Fault::PartitionAll => self.clients.iter().for_each(|name| self.sim.partition(SERVER, &**name)),
            Fault::HoldAll => self.clients.iter().for_each(|name| self.sim.hold(SERVER, &**name)),
            Fault::Repair => self.repair(),
            Fault::Kill => self.kill_later(self.clients.len(), false),
            Fault::PowerLoss { after: 0, survivors } => self.lose_power(survivors),
            Fault::PowerLoss { after, survivors } => {
                let mut machinery = self.machinery.borrow_mut();
                machinery.survivors = Some(survivors);
                machinery.disk.crash_after(after);
            }
            Fault::End => self.machinery.borrow().end.notify_one(),
            Fault::SyncFails { survivors } => {
                let machinery = self.machinery.borrow();
                machinery.disk.plan_fault(Call::Sync, 0, false, crate::disk::Fault::Error(survivors));
            }
            Fault::Start => self.start(),
            Fault::RestartClients => (0..self.clients.len()).for_each(|client| self.kill_later(client, true)),
            Fault::KillClient { client } => self.kill_later(client, false),
            Fault::StartClient { client } => self.start_client(client),
            Fault::NoFiles(true) => {
                let disk = &self.machinery.borrow().disk;
                disk.plan_fault(Call::Create, 0, true, crate::disk::Fault::NoFile);
            }
            Fault::NoFiles(false) => self.machinery.borrow().disk.clear_faults(),
            Fault::Space(left) => self.limit_space(left),
        }
    }

    /// Cuts the power of the server's machine too, if a planned power loss has stopped its disk.
    fn complete_power_loss(&mut self) {
        let (is_crashed, survivors) = {
            let machinery = self.machinery.borrow();
            (machinery.disk.is_crashed(), machinery.survivors)
        };
        if is_crashed && self.is_running {
            self.lose_power(survivors.unwrap_or(Survivors::None));
        }
    }

    /// Ends all faults. Only the first call has an effect.
    pub(super) fn heal(&mut self) {
        if std::mem::replace(&mut self.is_healed, true) {
            return;
        }
        self.witness.note("all faults have ended");
        self.repair();
        self.limit_space(None);
        self.clear_disk_faults();
        // A server that is still running must continue without a restart.
        if !self.is_running {
            self.start();
        }
        for client in 0..self.clients.len() {
            self.start_client(client);
        }
    }

    /// Stops the hosts of the killed processes, and restarts those that are planned to run again.
    fn reap(&mut self) {
        for (who, restarts) in std::mem::take(&mut self.killed) {
            match self.clients.get(who) {
                Some(name) => {
                    self.sim.crash(&**name);
                    if restarts {
                        self.sim.bounce(&**name);
                    }
                }
                None => {
                    self.lose(None);
                    if restarts {
                        self.start();
                    }
                }
            }
        }
    }

    fn repair(&self) {
        for name in &self.clients {
            self.sim.release(SERVER, &**name);
            self.sim.repair(SERVER, &**name);
        }
    }

    /// Removes all planned faults of the server's disk.
    fn clear_disk_faults(&self) {
        let disk = &self.machinery.borrow().disk;
        disk.clear_faults();
        disk.crash_after(u64::from(u32::MAX));
    }

    fn limit_space(&self, left: Option<u64>) {
        let disk = &self.machinery.borrow().disk;
        disk.set_capacity(left.map(|left| bytes(disk) + left));
    }

    /// Kills a process. It ends in the next step of the simulation.
    fn kill_later(&mut self, who: usize, restarts: bool) {
        self.processes[who].kill();
        *self.killed.entry(who).or_default() |= restarts;
    }

    /// Stops the server's machine. After a power loss, `loss` states which unsynced changes survive. It is
    /// `None` if only the process was killed.
    fn lose(&mut self, loss: Option<Survivors>) {
        if !std::mem::replace(&mut self.is_running, false) {
            return;
        }
        self.sim.crash(SERVER);
        let mut machinery = self.machinery.borrow_mut();
        let state = machinery.disk.state();
        machinery.disk = SimDisk::from_state(match loss {
            Some(survivors) => state.power_loss(survivors),
            None => state,
        });
        machinery.survivors = None;
        *lock(&machinery.bus) = None;
    }

    /// Cuts the power of the server's machine. Its connections do not close, so that clients must detect the
    /// loss.
    fn lose_power(&mut self, survivors: Survivors) {
        self.witness.note(&format!("power loss, {survivors} survive"));
        self.clients.iter().for_each(|name| self.sim.partition(SERVER, &**name));
        self.lose(Some(survivors));
        self.killed.remove(&self.clients.len());
        self.repair();
    }

    /// Starts the server, or restarts a running one.
    fn start(&mut self) {
        if self.is_running {
            // The machine is running, but the server process on it may have ended by itself, or may still be
            // shutting down. Kill it in both cases.
            return self.kill_later(self.clients.len(), true);
        }
        self.machinery.borrow().disk.clear_faults();
        self.machinery.borrow_mut().end = Arc::default();
        self.is_running = true;
        self.sim.bounce(SERVER);
    }

    fn start_client(&mut self, client: usize) {
        if let Some(restarts) = self.killed.get_mut(&client) {
            *restarts = true;
        } else if !self.sim.is_host_running(&*self.clients[client]) {
            self.sim.bounce(&*self.clients[client]);
        }
    }
}

/// Runs the server after each of its starts.
async fn serve(
    machinery: Rc<RefCell<Machinery>>,
    witness: Arc<dyn Witness>,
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
    witness.starts(&machine, &disk);
    // Or during this read, which then shows nothing. The next start checks the events.
    if disk.is_crashed() {
        return std::future::pending().await;
    }
    let backend = SimBackend::new(machine, disk, witness, limits.turns ^ starts);
    *lock(&machinery.borrow().bus) = Some(backend.clone());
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
