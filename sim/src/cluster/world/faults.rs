//! The faults of a simulated session, and its operator.

use rand::RngExt as _;
use strandline_core::Seq;
use strandline_core::cluster::{LogRecord, NumberedCommand, OwnCommands as _};

use super::{Event, TICK, World};
use crate::cluster::node::{Node, Saved};
use crate::cluster::registration::Registration;
use crate::cluster::scenario::{Fault, Operation};

impl World<'_> {
    pub(super) fn inject(&mut self, fault: Fault) {
        self.is_operating &= !self.is_well();
        if self.is_operating
            || matches!(fault, Fault::LogLoses { .. } | Fault::Operator(..)) && !self.is_well()
        {
            return;
        }
        self.trace.line(&format!("{} ms: {fault:?}", self.schedule.now));
        self.statistics.faults += 1;
        let leads = |node: &Node| node.replica.as_ref().is_some_and(|replica| replica.leads());
        let leader = self.nodes.iter().position(leads).unwrap_or_default();
        match fault {
            Fault::Kill { node, for_ms } => self.kill(node, for_ms),
            Fault::KillLeader { for_ms } => self.kill(leader, for_ms),
            Fault::Freeze { node, for_ms } => self.nodes[node].frozen_until = self.schedule.now + for_ms,
            Fault::FreezeLeader { for_ms } => self.nodes[leader].frozen_until = self.schedule.now + for_ms,
            Fault::LogDown { for_ms } => {
                self.log.set_down(true);
                self.schedule.add(for_ms, Event::LogUp);
            }
            Fault::LogLoses { records } => {
                let end = self.nodes.iter().map(|node| node.end().get()).max().unwrap_or_default();
                self.log.lose(records, self.scenario.may_lose_from(end));
            }
            Fault::StaleAnswers { is_empty, for_ms } => {
                self.log.set_stale(Some(if is_empty { Seq::ZERO } else { self.log.end() }));
                self.schedule.add(for_ms, Event::LogFresh);
            }
            Fault::Operator(operation, node) => self.operate(operation, node),
            Fault::TrimLog => self.trim_log(),
        }
    }

    /// Trims the log, but keeps the commands that no journal has yet. No node could continue without them.
    fn trim_log(&mut self) {
        let drawn = self.random.random_range(0..=self.log.end().get());
        let durable_end = self.nodes.iter().map(Node::durable_end).max();
        let is_recorded = |position: &Seq| self.end_after(*position) <= durable_end;
        let first = (0..=drawn).rev().map(Seq::new).find(is_recorded);
        self.log.trim(first.unwrap_or_default());
    }

    fn kill(&mut self, node: usize, for_ms: u64) {
        if self.nodes[node].replica.is_some() {
            let survive = self.random.random_range(0..=self.nodes[node].unsynced.len());
            self.nodes[node].crash(survive);
            self.schedule.add(for_ms, Event::Start(node));
        }
    }

    /// Returns the number after the last command in the log.
    fn log_end(&self) -> Option<Seq> {
        self.end_after(self.log.end())
    }

    fn end_after(&self, position: Seq) -> Option<Seq> {
        Some(LogRecord::decode(&self.log.get(position)?.1).ok()?.next_number())
    }

    /// Whether the log may lose records now. The node with the longest journal must be there to append them
    /// again, and all others must know the newest leader.
    fn is_well(&self) -> bool {
        let epoch = |node: &Node| node.replica.as_ref().map(|replica| replica.log_end().epoch);
        let (newest, end) = (self.nodes.iter().map(epoch).max().flatten(), self.log_end());
        let is_well = |node: &Node| {
            node.replica.is_some()
                && epoch(node) == newest
                && node.frozen_until <= self.schedule.now
                && Some(node.end()) <= end
        };
        !self.log.is_down() && self.nodes.iter().all(is_well)
    }

    fn operate(&mut self, operation: Operation, node: usize) {
        self.is_operating = true;
        match operation {
            // A lost seat would need a takeover, which the world `life` tests.
            Operation::DeleteLog
                if self.nodes.iter().all(|it| it.registration.has_seats(self.nodes.len())) =>
            {
                self.log.delete();
                self.kill(node, 500);
            }
            Operation::LeaveAndReturn if Some(self.nodes[node].end()) == self.log_end() => {
                self.schedule.retain(|event| !matches!(event, Event::Append { .. }));
                let command = format!("alone {}", self.schedule.now);
                let alone = NumberedCommand {
                    client: "alone",
                    number: self.schedule.now,
                    command: command.as_bytes(),
                };
                self.nodes.iter_mut().for_each(|node| node.crash(usize::MAX));
                if self.nodes[node].take_over(&self.log, self.random.random()) {
                    self.nodes[node].unsynced.push_back(alone.encode());
                    self.nodes[node].crash(usize::MAX);
                }
                self.schedule.add(500, Event::Start(node));
                self.schedule.add(500, Event::Follow(node));
            }
            Operation::Replace if self.nodes.len() > 1 => {
                self.kill(node, 500);
                self.nodes[node].journal.clear();
                self.nodes[node].saved = Saved::default();
                self.nodes[node].registration = Registration::new();
                self.nodes[node].crash(0);
            }
            _ => self.kill(node, 500),
        }
    }

    pub(super) fn follow(&mut self, node: usize) {
        if self.log.is_closed() {
            return self.schedule.add(TICK, Event::Follow(node));
        }
        (0..self.nodes.len())
            .filter(|other| *other != node)
            .for_each(|other| self.schedule.add(0, Event::Start(other)));
    }
}
