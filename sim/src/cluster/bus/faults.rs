//! The faults of a simulated bus, and its operator.

use rand::RngExt as _;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::bus::SubscribeRequest;
use strandline_core::cluster::GroupStep;

use super::batches::Order;
use super::node::{BusNode, WALL};
use super::{BusWorld, Event, TICK};
use crate::cluster::scenario::{Fault, Operation};

/// The fewest records that a trim keeps of those that a node has applied.
const KEPT: u64 = 100;

/// The longest time for which a kill waits for a record with several events, in milliseconds.
const DOOMED_FOR: u64 = 500;

/// The time for which a node stays down after the log was deleted, in milliseconds.
const MISSING_FOR: u64 = 6_000;

/// A kill that waits until its node records several events. A kill at a random time rarely hits a batch.
pub(super) struct Doomed {
    node: usize,
    for_ms: u64,
    latest: u64,
}

impl BusWorld<'_> {
    /// Carries out the kill that waits, if its time has come. It lapses if the operator has begun meanwhile.
    pub(super) fn kill_doomed(&mut self) {
        let is_due = |doomed: &mut Doomed| {
            let has_several = |step: &_| matches!(step, GroupStep::Events(block) if block.events.len() > 1);
            let records_several = self.nodes[doomed.node].work.iter().any(has_several);
            records_several || self.schedule.now >= doomed.latest
        };
        if let Some(Doomed { node, for_ms, .. }) = self.doomed.take_if(is_due).filter(|_| !self.is_operating)
        {
            self.kill(node, for_ms);
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Result<(), String> {
        let now = self.schedule.now;
        let is_well = !self.log.is_down()
            && self.nodes.iter_mut().all(|node| node.joined().is_some() && node.frozen_until <= now);
        self.is_operating &= !is_well;
        // The nodes that have lost events must be there to append them again.
        let needs_all = matches!(fault, Fault::LogLoses { .. } | Fault::Operator(..));
        if self.is_operating || needs_all && !is_well {
            return Ok(());
        }
        self.is_operating = needs_all;
        self.trace.line(&format!("{now} ms: {fault:?}"));
        self.statistics.faults += 1;
        // There is no leader. So these faults hit the node that has an append in flight.
        let appends = |node: &BusNode| node.member.as_ref().is_some_and(|member| member.replica.appends());
        let busy = self.nodes.iter().position(appends).unwrap_or_default();
        match fault {
            Fault::Kill { node, for_ms } if self.doomed.is_none() && self.random.random() => {
                self.doomed = Some(Doomed { node, for_ms, latest: now + DOOMED_FOR });
            }
            Fault::Kill { node, for_ms } => self.kill(node, for_ms),
            Fault::KillLeader { for_ms } => self.kill(busy, for_ms),
            Fault::Freeze { node, for_ms } => self.nodes[node].frozen_until = now + for_ms,
            Fault::FreezeLeader { for_ms } => self.nodes[busy].frozen_until = now + for_ms,
            Fault::LogDown { for_ms } => {
                self.log.set_down(true);
                self.schedule.add(for_ms, Event::LogUp);
            }
            Fault::LogLoses { records } => {
                let end = self.nodes.iter().map(|node| node.end().get()).max().unwrap_or_default();
                self.log.lose(records, self.scenario.may_lose_from(end));
                self.restart_servers();
            }
            Fault::TrimLog => {
                let applied =
                    self.nodes.iter().filter_map(|node| Some(node.bus.log_place()?.position.get())).max();
                self.log
                    .trim(Seq::new(self.random.random_range(0..=applied.unwrap_or(0).saturating_sub(KEPT))));
            }
            Fault::StaleAnswers { is_empty, for_ms } => {
                self.log.set_stale(Some(if is_empty { Seq::ZERO } else { self.log.end() }));
                self.schedule.add(for_ms, Event::LogFresh);
            }
            Fault::Operator(operation, node) => return self.operate(operation, node),
        }
        Ok(())
    }

    fn restart_servers(&mut self) {
        self.schedule.retain(|event| !matches!(event, Event::Append { .. } | Event::LogUp));
        self.log.set_down(true);
        self.schedule.add(1_000, Event::LogUp);
        self.forget_acknowledgements();
    }

    pub(super) fn kill(&mut self, node: usize, for_ms: u64) {
        if self.nodes[node].member.is_some() {
            self.nodes[node].crash(self.random.random_range(0..5));
            self.schedule.add(for_ms, Event::Start(node));
        }
    }

    /// Kills the node with the most events, apart from the one that the operator restarts.
    fn kill_longest(&mut self, restarted: usize) {
        let others = (0..self.nodes.len()).filter(|node| *node != restarted);
        let longest = others.max_by_key(|node| self.nodes[*node].end()).expect("there are other nodes");
        self.kill(longest, MISSING_FOR);

        // Its reports do not outlast the restart of the servers.
        let name = &*self.nodes[longest].name;
        self.schedule.retain(|event| !matches!(event, Event::Status { status, .. } if *status.node == *name));
    }

    fn operate(&mut self, operation: Operation, node: usize) -> Result<(), String> {
        match operation {
            // A lost seat would need a takeover, which the world `life` tests.
            Operation::DeleteLog
                if !self.nodes.iter().all(|it| it.registration.has_seats(self.nodes.len())) => {}
            Operation::DeleteLog => {
                self.log.delete();
                self.restart_servers();
                self.schedule.add(1_000 - TICK, Event::Kill(node));
                if self.nodes.len() >= 2 && self.random.random() {
                    self.kill_longest(node);
                }
            }
            Operation::LeaveAndReturn => {
                self.poll(node)?;
                while self.nodes[node].has_work() {
                    self.record(node)?;
                }
                if self.nodes[node].searches {
                    return Ok(());
                }
                self.schedule.retain(|event| !matches!(event, Event::Append { .. }));
                self.nodes.iter_mut().for_each(|node| node.crash(0));
                if self.nodes[node].take_over(&self.log, self.random.random()) {
                    self.publish_alone(node);
                }
                self.change_stopped(node);
                self.schedule.add(TICK, Event::Follow(node));
            }
            Operation::ChangeStopped | Operation::Replace if self.nodes.len() == 1 => {}
            Operation::ChangeStopped => {
                self.nodes[node].crash(0);
                self.change_stopped(node);
            }
            Operation::Replace => {
                self.nodes[node].replace(&[], Seq::ZERO, Vec::new());
                self.schedule.add(TICK, Event::Start(node));
                if let older @ 0..3 = self.random.random_range(0..6) {
                    self.copy_to(node, older);
                }
            }
        }
        Ok(())
    }

    fn publish_alone(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for _ in 0..self.random.random_range(0..3) {
            let (len, tags) = (self.random.random_range(1..4), self.random.random_range(0..8));
            let order = Order { source: "/shop", len: Some(len), tags, condition: None, retained: 0 };
            node.append(&order.encode(&format!("alone {}", node.end()), WALL));
        }
    }

    /// Changes the subscriptions of a stopped node, which needs no takeover, and starts it again. It may be killed while
    /// it returns.
    fn change_stopped(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for _ in 0..4 {
            let (name, mut last) = (
                format!("o{}", self.random.random_range(0..3)),
                self.random.random_range(0..node.end().get()),
            );
            match node.bus.find(&name) {
                Some(_) if self.random.random() => {
                    node.bus.remove(&name);
                    self.operated.remove(&*name);
                    continue;
                }
                Some(id) => node
                    .bus
                    .force_acknowledge(WALL, id, Seq::new(last), node.index.view())
                    .expect("the event exists"),
                None => {
                    let connection = node.bus.subscribe(
                        WALL,
                        SubscribeRequest::durable(&name).after(last),
                        node.index.view(),
                    );
                    node.bus.disconnect(
                        Monotonic::default(),
                        WALL,
                        connection.expect("the request is valid"),
                    );
                    // 0 stands for all retained events.
                    if last == 0 {
                        last = node.first().previous().get();
                    }
                }
            }
            let position = self.operated.entry(name.into()).or_default();
            *position = last.max(*position);
        }
        node.flush();
        node.crash(0);
        self.schedule.add(500, Event::Start(at));
        if self.random.random() {
            self.schedule.add(self.random.random_range(1_100..1_150), Event::Kill(at));
        }
    }

    /// Starts all nodes once this one has returned.
    pub(super) fn follow(&mut self, node: usize) {
        match self.nodes[node].joined().filter(|_| !self.log.is_closed()) {
            Some(_) => (0..self.nodes.len()).for_each(|other| self.start(other)),
            None => self.schedule.add(TICK, Event::Follow(node)),
        }
    }

    /// Gives a node a copy of the one that knows most. Its subscriptions lack the newest `older` records.
    pub(super) fn copy_to(&mut self, node: usize, older: usize) {
        let best = self
            .nodes
            .iter()
            .max_by_key(|node| (node.end(), node.bus.log_place().map(|place| place.position)));
        let (journal, first, mut records) =
            best.map(|node| (node.journal.clone(), node.first(), node.records.clone())).unwrap_or_default();
        records.truncate(records.len().saturating_sub(older));
        self.note(node, "gets a copy");
        self.nodes[node].replace(&journal, first, records);
        self.schedule.add(TICK, Event::Start(node));
    }
}
