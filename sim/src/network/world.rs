//! Runs a scenario with its hosts on the simulated network.

use std::sync::Arc;

use super::eventsource::EventSource;
use super::follower::{Follower, stall, usurp};
use super::hosts::{Hosts, Links};
use super::ledger::SharedLedger;
use super::process::Panics;
use super::publisher::Publisher;
use super::scenario::{FollowerKind, FollowerPlan, NetworkScenario};

/// The time without progress after which a run fails, in milliseconds. No pause of a client is that long, and
/// a client detects a dead connection sooner.
const SETTLES_MS: u64 = 400_000;

/// The run of a scenario.
pub(super) struct World<'a> {
    scenario: &'a NetworkScenario,
    hosts: Hosts,
    ledger: SharedLedger,
}

impl<'a> World<'a> {
    pub(super) fn new(scenario: &'a NetworkScenario, ledger: SharedLedger) -> Self {
        let NetworkScenario { seed, latency_ms, segments_in_flight, limits, .. } = *scenario;
        let links = Links { seed, latency_ms, segments_in_flight };
        let mut hosts = Hosts::new(links, limits, Arc::new(ledger.clone()));
        for (who, plan) in scenario.followers.iter().enumerate() {
            follow(&mut hosts, who, plan, &ledger);
        }
        for (number, plan) in scenario.publishers.iter().enumerate() {
            let publisher = Publisher::new(number, *plan, ledger.clone());
            hosts.add_client(&format!("p{number}"), move |connections| publisher.clone().run(connections));
        }
        hosts.add_server();
        Self { scenario, hosts, ledger }
    }

    /// Runs the scenario until its end, and then until every subscriber has every event.
    pub(super) fn run(mut self) -> Result<(), String> {
        let panics = Panics::watch();
        let mut faults = self.scenario.faults.iter().copied().peekable();
        loop {
            let now = self.hosts.now();
            self.ledger.lock().now = now;
            while let Some((_, fault)) = faults.next_if(|(at, _)| *at <= now) {
                self.ledger.lock().statistics.faults += 1;
                self.ledger.lock().note(format_args!("{fault:?}"));
                self.hosts.inject_fault(fault);
            }
            if now >= self.scenario.quiet_from {
                self.hosts.heal();
            }
            self.hosts.step(&panics).map_err(|error| format!("N0: {error}"))?;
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

/// Adds the host of a subscriber.
fn follow(hosts: &mut Hosts, who: usize, plan: &FollowerPlan, ledger: &SharedLedger) {
    let name = &*plan.name;
    match plan.kind {
        FollowerKind::Client => {
            let follower = Follower::new(who, plan.clone(), ledger.clone());
            hosts.add_client(name, move |connections| follower.clone().run(connections));
        }
        FollowerKind::EventSource => {
            let source = EventSource::new(who, plan.clone(), ledger.clone());
            hosts.add_client(name, move |connections| source.clone().run(connections));
        }
        FollowerKind::Staller => hosts.add_client(name, stall),
        FollowerKind::Usurper => {
            let plan = plan.clone();
            hosts.add_client(name, move |connections| usurp(plan.clone(), connections));
        }
    }
}
