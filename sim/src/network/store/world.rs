//! Runs a scenario of the store, and causes its faults.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use strandline::tools::{CopyKind, CopyRequest, Destination};

use super::client::Program;
use super::ledger::SharedLedger;
use super::node::Node;
use super::relay::Risk;
use super::scenario::{Cut, Fault, Outage, Restores, Scenario};
use crate::disk::{DiskState, SimDisk};
use crate::network::hosts::{Hosts, Links};
use crate::network::process::{Panics, lock};
use crate::network::scenario::Fault as HostFault;

/// The time after the last fault by which everything must have ended, in milliseconds.
const SETTLES_MS: u64 = 200_000;
/// The same for the return to the first node. A client avoids a node for up to a minute after its last failed attempt,
/// and an idle follower needs one request to probe it, and another one to move.
const RETURNS_MS: u64 = 100_000;

pub(super) struct World<'a> {
    scenario: &'a Scenario,
    hosts: Hosts,
    ledger: SharedLedger,
    /// The risk of each client.
    risks: Vec<Risk>,
    /// The pairs of a client and a way that are cut.
    cuts: BTreeSet<(usize, usize)>,
    is_space_limited: bool,
    /// Whether a write can still fail for lack of space. Its rollback takes along the events that wait behind it.
    may_roll_back: bool,
    wants_copy: bool,
    /// The newest copy of the server's files.
    copy: Option<DiskState>,
}

impl<'a> World<'a> {
    pub(super) fn new(scenario: &'a Scenario, ledger: SharedLedger) -> Self {
        let Scenario { seed, latency_ms, limits, .. } = *scenario;
        let links = Links { seed, latency_ms, segments_in_flight: 1_024 };
        let mut hosts = Hosts::new(links, limits, Arc::new(ledger.clone()));
        let risks: Vec<_> = scenario.clients.iter().map(|plan| Risk::new(plan.seed)).collect();
        for (number, risk) in risks.iter().enumerate() {
            let program = Rc::new(Program::new(number, scenario.clone(), ledger.clone(), risk.clone()));
            hosts.add_client(&format!("c{number}"), move |connections| Rc::clone(&program).run(connections));
        }
        for way in 0..scenario.nodes {
            let node = Node::new(way, hosts.bus(), ledger.clone(), limits.salt ^ way as u64);
            hosts
                .add_client(&scenario.host_of(way), move |connections| node.clone().run(limits, connections));
        }
        hosts.add_server();
        Self {
            scenario,
            hosts,
            ledger,
            risks,
            cuts: BTreeSet::new(),
            is_space_limited: false,
            may_roll_back: false,
            wants_copy: false,
            copy: None,
        }
    }

    /// Runs the scenario until its end, and then until every call has ended, every follower has every match, and every
    /// client with a list is at the first node.
    pub(super) fn run(mut self) -> Result<(), String> {
        let panics = Panics::watch();
        let mut faults = self.scenario.faults.iter().copied().peekable();
        loop {
            let now = self.hosts.now();
            self.ledger.lock().now = now;
            while let Some((_, fault)) = faults.next_if(|(at, _)| *at <= now) {
                self.inject_fault(fault)?;
            }
            if now >= self.scenario.quiet_from {
                self.hosts.heal();
            }
            self.copy_if_idle();
            self.note_trouble(now);
            self.hosts.step(&panics).map_err(|error| format!("R0: {error}"))?;
            let ledger = self.ledger.lock();
            if let Some(broken) = &ledger.broken {
                return Err(broken.clone());
            }
            let absent = ledger.clients.iter().position(|progress| progress.way > 0);
            let (check, reason, limit_ms) = match (ledger.unfinished(), absent) {
                (Some(reason), _) => ("R6", reason, SETTLES_MS),
                (None, Some(client)) if !self.scenario.has_balancer => {
                    ("R8", format!("c{client} has not returned to the first node"), RETURNS_MS)
                }
                (None, _) => return Ok(()),
            };
            if now > self.scenario.quiet_from + limit_ms {
                return Err(format!("{check}: {reason}, although no fault is active"));
            }
        }
    }

    fn inject_fault(&mut self, fault: Fault) -> Result<(), String> {
        self.ledger.lock().statistics.faults += 1;
        self.ledger.lock().note(format_args!("{fault:?}"));
        match fault {
            Fault::Host(fault) => {
                match fault {
                    HostFault::Space(left) => self.is_space_limited = left.is_some(),
                    HostFault::KillClient { .. } | HostFault::StartClient { .. } => {}
                    _ => self.ledger.lock().is_serving = false,
                }
                if fault == HostFault::Start {
                    // A server cannot start on a full disk.
                    self.hosts.inject_fault(HostFault::Space(None));
                }
                self.hosts.inject_fault(fault);
            }
            Fault::Cut { client: Some(client), way, how } => self.cut(client, way, how),
            Fault::Cut { client: None, way, how } => {
                (0..self.risks.len()).for_each(|client| self.cut(client, way, how));
            }
            Fault::Repair => self.repair(),
            Fault::Mishaps { client, percent } => self.risks[client].set(percent),
            Fault::Outage { way, outage } => self.ledger.lock().outages[way] = outage,
            Fault::Copy => self.wants_copy = true,
            Fault::Restore => self.restore()?,
        }
        Ok(())
    }

    fn cut(&mut self, client: usize, way: usize, how: Cut) {
        self.cuts.insert((client, way));
        let client = format!("c{client}");
        let server = self.scenario.host_of(way);
        match how {
            Cut::LosesAll => self.hosts.sim.partition(server, client),
            Cut::LosesAnswers => self.hosts.sim.partition_oneway(server, client),
            Cut::Holds => self.hosts.sim.hold(server, client),
        }
    }

    fn repair(&mut self) {
        for (client, way) in std::mem::take(&mut self.cuts) {
            let client = format!("c{client}");
            let server = self.scenario.host_of(way);
            self.hosts.sim.release(&*server, &*client);
            self.hosts.sim.repair(server, client);
        }
    }

    fn has_unwritten_events(&self) -> bool {
        lock(&self.hosts.bus()).as_ref().is_some_and(|bus| {
            let journal = &bus.inner.lock().machine.events.journal;
            journal.next_seq() > journal.view().written_end()
        })
    }

    /// Tells the ledger which ways have a fault now.
    fn note_trouble(&mut self, now: u64) {
        self.may_roll_back = self.is_space_limited || (self.may_roll_back && self.has_unwritten_events());
        let mut ledger = self.ledger.lock();
        if self.may_roll_back {
            ledger.full_at = Some(now);
        }
        if ledger.outages.contains(&Some(Outage::Full)) {
            ledger.node_full_at = Some(now);
        }
        if !ledger.is_serving {
            ledger.down_at = now;
        }
        let is_able = ledger.is_serving && !self.is_space_limited && lock(&self.hosts.bus()).is_some();
        for way in 0..self.scenario.ways() {
            let is_running = self.hosts.sim.is_host_running(self.scenario.host_of(way));
            let has_outage = ledger.outages[way].is_some();
            for (client, progress) in ledger.clients.iter_mut().enumerate() {
                if !is_able || !is_running || has_outage || self.cuts.contains(&(client, way)) {
                    progress.reach.note_trouble(way, now);
                }
            }
        }
        ledger.clients.iter_mut().for_each(|progress| progress.reach.tick(now));
    }

    /// Takes the requested copy at a moment at which the files have exactly the durable events.
    fn copy_if_idle(&mut self) {
        if !self.wants_copy {
            return;
        }
        let Some(bus) = lock(&self.hosts.bus()).clone() else { return };
        let state = bus.inner.lock();
        let has_pending = state.machine.events.journal.next_seq().get() > state.machine.end();
        if state.is_over || has_pending || !state.machine.is_quiet() {
            return;
        }
        let mut ledger = self.ledger.lock();
        let last = ledger.eras.current().last();
        ledger.note(format_args!("the copy ends with event {last}"));
        ledger.copied = Some(last);
        self.copy = Some(self.hosts.disk().state());
        self.wants_copy = false;
    }

    fn restore(&mut self) -> Result<(), String> {
        let Some((files, last)) = self.copy.clone().zip(self.ledger.lock().copied) else { return Ok(()) };
        let mut disk = SimDisk::from_state(files);
        if self.scenario.restores == Restores::FromBackup {
            disk = restored(disk)?;
        }
        self.hosts.replace_disk(disk);
        let mut ledger = self.ledger.lock();
        ledger.eras.restore(last);
        ledger.statistics.restores += 1;
        Ok(())
    }
}

/// Returns a new disk with the restored backup of another one.
pub(super) fn restored(disk: SimDisk) -> Result<SimDisk, String> {
    let backup = copy(CopyKind::Backup, disk)?;
    copy(CopyKind::Restore(None), backup)
}

/// Makes or restores a backup, on a new disk.
fn copy(kind: CopyKind, from: SimDisk) -> Result<SimDisk, String> {
    let to = SimDisk::new(512);
    let mut request = CopyRequest::new(kind);
    request.waits_for_writer = false;
    let destination = Destination::on(Arc::new(to.clone()), "copy");
    request.run(&(Arc::new(from) as _), &destination).map_err(|error| format!("R0: {error}"))?;
    Ok(to)
}
