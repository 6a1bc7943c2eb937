//! The simulated network, clock and processes.

mod faults;

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, AppendFailure, Condition, Health, JoinError, NumberedCommand, PositionError, RecordId,
    ReplicaError, ReplicaStep, SharedLog as _, Status, recall_commands, reread,
};

use super::ClusterStatistics;
use super::client::Client;
use super::log::ModelLog;
use super::node::{Node, run};
use super::registration::Registration;
use super::scenario::{ClusterScenario, Fault};
use super::schedule::Schedule;
use crate::trace::Trace;

/// The time between two polls of a node, in milliseconds.
const TICK: u64 = 50;
/// The time after which an append without an answer counts as unknown, in milliseconds.
const APPEND_TIMEOUT: u64 = 2_000;

/// Everything that a run consists of.
pub(super) struct World<'a> {
    pub(super) scenario: &'a ClusterScenario,
    random: ChaCha8Rng,
    schedule: Schedule<Event>,
    pub(super) log: ModelLog,
    pub(super) nodes: Vec<Node>,
    pub(super) clients: Vec<Client>,
    /// Appends without an outcome, by their numbers.
    appends: BTreeMap<u64, (RecordId, Vec<Bytes>)>,
    /// Whether the operator waits until the log has all commands. No other fault begins meanwhile.
    is_operating: bool,
    pub(super) statistics: ClusterStatistics,
    trace: &'a mut Trace,
}

/// Something that happens at a certain time. Most events concern the process `instance` of a node, and
/// nothing happens if the node has restarted.
#[derive(Clone, Debug)]
enum Event {
    Tick(usize),
    /// An append reaches the log.
    Append {
        node: usize,
        instance: u64,
        append: u64,
        after: RecordId,
        records: Vec<Bytes>,
    },
    /// The node learns the outcome of an append.
    Appended {
        node: usize,
        instance: u64,
        append: u64,
        outcome: Outcome,
    },
    Status {
        to: usize,
        status: Status,
        report: Bytes,
    },
    Forward {
        to: usize,
        command: Bytes,
    },
    /// The journal of a node is synced.
    Sync {
        node: usize,
        instance: u64,
    },
    /// A client sends its command, or sends it again.
    Send {
        client: usize,
        number: u64,
    },
    /// A command reaches a node.
    Submit {
        client: usize,
        number: u64,
        node: usize,
    },
    Answer {
        client: usize,
        number: u64,
        command: u64,
    },
    Start(usize),
    LogUp,
    LogFresh,
    /// The other nodes start once this one has opened the log again.
    Follow(usize),
    Fault(Fault),
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    Done,
    NotNext,
    Unknown,
}

impl<'a> World<'a> {
    pub(super) fn new(scenario: &'a ClusterScenario, trace: &'a mut Trace) -> Self {
        let mut world = Self {
            scenario,
            random: ChaCha8Rng::seed_from_u64(!scenario.seed),
            schedule: Schedule::default(),
            log: ModelLog::default(),
            nodes: (0..scenario.nodes).map(|node| Node::new(format!("node {node}"))).collect(),
            clients: (0..scenario.clients).map(|client| Client::new(format!("client {client}"))).collect(),
            appends: BTreeMap::new(),
            is_operating: false,
            statistics: ClusterStatistics::default(),
            trace,
        };
        (0..scenario.nodes).for_each(|node| world.schedule.add(0, Event::Start(node)));
        (0..scenario.clients).for_each(|client| world.schedule.add(1, Event::Send { client, number: 1 }));
        scenario.faults.iter().for_each(|(at, fault)| world.schedule.add(*at, Event::Fault(*fault)));
        world
    }

    /// Schedules a message between two machines, unless it gets lost. A few messages are very late.
    fn send(&mut self, event: Event) {
        let is_healed = self.schedule.now > self.scenario.healed_at;
        // An append is sent again only after its timeout. So the connection to the log is better than the
        // others.
        let is_append = matches!(event, Event::Append { .. } | Event::Appended { .. });
        let loss = if is_append { self.scenario.loss / 5.0 } else { self.scenario.loss };
        if !is_healed && self.random.random_bool(loss) {
            return;
        }
        let delay = if !is_healed && self.random.random_bool(0.01) { 5_000 } else { 3 };
        let delay = self.random.random_range(0..=delay);
        self.schedule.add(delay, event);
    }

    /// Runs until `end`, in milliseconds.
    pub(super) fn run(&mut self, end: u64) -> Result<(), String> {
        while let Some(event) = self.schedule.next(end) {
            self.handle(event)?;
        }
        self.statistics.elapsed_ms = end;
        Ok(())
    }

    fn time(&self) -> Monotonic {
        Monotonic::from_millis(self.schedule.now)
    }

    /// The node that an event concerns.
    fn node_of(event: &Event) -> Option<usize> {
        match event {
            Event::Tick(node)
            | Event::Appended { node, .. }
            | Event::Sync { node, .. }
            | Event::Submit { node, .. } => Some(*node),
            Event::Status { to, .. } | Event::Forward { to, .. } => Some(*to),
            _ => None,
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        let frozen_until = Self::node_of(&event).map_or(0, |node| self.nodes[node].frozen_until);
        if frozen_until > self.schedule.now {
            // The process handles everything when it continues.
            self.schedule.add(frozen_until - self.schedule.now, event);
            return Ok(());
        }
        match event {
            Event::Start(node) => self.start(node)?,
            Event::Tick(node) => self.tick(node)?,
            Event::Append { node, instance, append, after, records } => {
                let outcome = self.append(after, records);
                self.send(Event::Appended { node, instance, append, outcome });
            }
            Event::Appended { node, instance, append, outcome } => {
                self.handle_outcome((node, instance), append, outcome)?;
            }
            Event::Status { to, status, report } => {
                let now = self.time();
                if self.nodes[to].registration.hear(now, &report) {
                    self.tell(to, |replica| replica.handle_status(now, &status))?;
                }
            }
            Event::Forward { to, command } => self.tell(to, |replica| {
                replica.handle_forwarded(command);
                Ok(())
            })?,
            Event::Sync { node, instance } if self.nodes[node].instance == instance => {
                for (client, number, command) in self.nodes[node].sync() {
                    let client =
                        self.clients.iter().position(|known| known.name == client).unwrap_or_default();
                    self.send(Event::Answer { client, number, command });
                }
            }
            Event::Sync { .. } => {}
            Event::Send { client, number } => self.send_command(client, number),
            Event::Submit { client, number, node } => self.submit(client, number, node)?,
            Event::Answer { client, number, command } => {
                if self.clients[client].answer(number, command)? {
                    self.statistics.orders += 1;
                    let pause = self.random.random_range(0..100);
                    self.schedule.add(pause, Event::Send { client, number: number + 1 });
                }
            }
            Event::LogUp => self.log.set_down(false),
            Event::LogFresh => self.log.set_stale(None),
            Event::Follow(node) => self.follow(node),
            Event::Fault(fault) => self.inject(fault),
        }
        Ok(())
    }

    fn tick(&mut self, node: usize) -> Result<(), String> {
        let now = self.time();
        let Some(replica) = &mut self.nodes[node].replica else { return Ok(()) };
        let state = run(self.log.state());
        if let Ok(state) = &state {
            replica.handle_last(now, state.last);
        }
        self.nodes[node].registration.handle_state(now, &state);
        if self.scenario.retentions[node].is_some() && self.random.random_bool(0.02) {
            self.nodes[node].trim_and_save();
        }
        self.schedule.add(TICK, Event::Tick(node));
        self.poll(node)
    }

    /// Appends records to the log. If the log is down, it appends them later or never.
    fn append(&mut self, after: RecordId, records: Vec<Bytes>) -> Outcome {
        if self.log.is_down() {
            let (node, instance, append) = (0, u64::MAX, 0);
            if self.random.random_bool(0.5) {
                let delay = self.random.random_range(0..4_000);
                self.schedule.add(delay, Event::Append { node, instance, append, after, records });
            }
            return Outcome::Unknown;
        }
        let count = records.len() as u64;
        if !self.log.try_append(after, records) {
            return Outcome::NotNext;
        }
        if count > 1 && self.random.random_bool(0.05) {
            // The log fails before it confirms the records, and loses some of them.
            let kept = self.random.random_range(1..count);
            self.log.lose_after(Seq::new(after.number.get() + kept));
            return Outcome::Unknown;
        }
        Outcome::Done
    }

    fn handle_outcome(
        &mut self,
        (node, instance): (usize, u64),
        append: u64,
        outcome: Outcome,
    ) -> Result<(), String> {
        // The first outcome counts. If the log does not answer, that is the timeout.
        if self.nodes.get(node).is_none_or(|node| node.instance != instance) {
            return Ok(());
        }
        let Some((after, records)) = self.appends.remove(&append) else { return Ok(()) };
        let outcome = match outcome {
            Outcome::Done => Ok(()),
            Outcome::NotNext => Err(AppendFailure::NotNext),
            Outcome::Unknown => Err(AppendFailure::Unknown("no answer".into())),
        };
        let now = self.time();
        self.tell(node, |replica| replica.handle_appended(now, (after, &records), &outcome))
    }

    /// Passes something to the replica of a node, and then carries out its requests.
    fn tell(
        &mut self,
        node: usize,
        tell: impl FnOnce(&mut strandline_core::cluster::Replica) -> Result<(), ReplicaError>,
    ) -> Result<(), String> {
        let Some(replica) = &mut self.nodes[node].replica else { return Ok(()) };
        match tell(replica) {
            Ok(()) => self.poll(node),
            Err(error) => self.recover(node, &error),
        }
    }

    /// Continues after an error that a node can handle.
    fn recover(&mut self, node: usize, error: &ReplicaError) -> Result<(), String> {
        self.trace.line(&format!("{} ms: {}: {error}", self.schedule.now, self.nodes[node].name));
        match error {
            ReplicaError::Lost(_) | ReplicaError::Missing { .. } => {
                self.nodes[node].replica = None;
                self.schedule.add(TICK, Event::Start(node));
                Ok(())
            }
            error => Err(format!("C0: {}: {error}", self.nodes[node].name)),
        }
    }

    /// Starts a node. If the log no longer has its next command, copies the journal of another node first.
    fn start(&mut self, node: usize) -> Result<(), String> {
        let now = self.time();
        if self.log.is_down() {
            self.schedule.add(TICK, Event::Start(node));
            return Ok(());
        }
        match self.nodes[node].start(now, &self.log) {
            Ok(()) => {
                let end = self.nodes[node].replica.as_ref().map(|replica| replica.log_end());
                self.trace.line(&format!(
                    "{} ms: {} starts after {end:?}",
                    self.schedule.now, self.nodes[node].name
                ));
                self.schedule.add(0, Event::Tick(node));
                if !self.nodes[node].unsynced.is_empty() {
                    let instance = self.nodes[node].instance;
                    self.schedule.add(1, Event::Sync { node, instance });
                }
                Ok(())
            }
            Err(JoinError::Position(PositionError::Unavailable(_))) => {
                self.schedule.add(TICK, Event::Start(node));
                self.perform(node, ReplicaStep::Announce(self.nodes[node].waiting_status()))
            }
            Err(JoinError::Position(PositionError::Trimmed { .. })) => {
                let longest = self.nodes.iter().max_by_key(|node| node.journal.len());
                (self.nodes[node].journal, self.nodes[node].saved) =
                    longest.map(|node| (node.journal.clone(), node.saved.clone())).unwrap_or_default();
                self.nodes[node].registration = Registration::new();
                self.nodes[node].crash(0);
                self.schedule.add(TICK, Event::Start(node));
                Ok(())
            }
            // The log can lose the records after a takeover. The node that has closed it then opens it again.
            Err(JoinError::Refused(_)) if self.log.is_closed() => {
                self.nodes[node].crash(usize::MAX);
                self.schedule.add(500, Event::Start(node));
                Ok(())
            }
            Err(error @ JoinError::Differs(_)) => Err(format!("C3: {}: {error:?}", self.nodes[node].name)),
            Err(error) => Err(format!("C0: {error:?}")),
        }
    }

    /// Reads new records, and carries out all requests of a node.
    fn poll(&mut self, node: usize) -> Result<(), String> {
        let now = self.time();
        loop {
            let Some(replica) = &mut self.nodes[node].replica else { return Ok(()) };
            let next = replica.log_end().position.next();
            let record = self.log.get(next).filter(|_| !self.log.is_down());
            if let Some((position, record)) = &record
                && let Err(error) = replica.handle_record(now, *position, record)
            {
                return self.recover(node, &error);
            }
            match replica.poll(now) {
                Some(step) => self.perform(node, step)?,
                None if record.is_some() => {}
                None => return Ok(()),
            }
        }
    }

    fn perform(&mut self, node: usize, step: ReplicaStep) -> Result<(), String> {
        let instance = self.nodes[node].instance;
        match step {
            ReplicaStep::Append { after, records } => {
                let append = self.schedule.new_number();
                self.appends.insert(append, (after, records.clone()));
                self.send(Event::Append { node, instance, append, after, records });
                let outcome = Outcome::Unknown;
                self.schedule.add(APPEND_TIMEOUT, Event::Appended { node, instance, append, outcome });
            }
            ReplicaStep::Execute(block) => {
                self.nodes[node].take(&block)?;
                let delay = self.random.random_range(0..10);
                self.schedule.add(delay, Event::Sync { node, instance });
            }
            ReplicaStep::Forward(command) => {
                for to in (0..self.nodes.len()).filter(|to| *to != node) {
                    self.send(Event::Forward { to, command: command.clone() });
                }
            }
            ReplicaStep::Announce(status) => self.announce(node, &status),
            ReplicaStep::Recall { from, end } => {
                let commands = recall_commands(&self.nodes[node], from..end)
                    .map_err(|error| format!("C0: {error:?}"))?;
                self.statistics.recalled += commands.len() as u64;
                if let Some(replica) = &mut self.nodes[node].replica {
                    replica.handle_recalled(commands);
                }
            }
            ReplicaStep::Reread(position) => {
                if let Ok(record) = run(reread(&self.log, position)) {
                    self.tell(node, |it| it.handle_reread(position, record.as_ref()))?;
                }
            }
            ReplicaStep::LeaderChanged { node: leader, epoch, .. } => {
                self.statistics.leaders = self.statistics.leaders.max(epoch);
                self.trace
                    .line(&format!("{} ms: {}: {leader} leads", self.schedule.now, self.nodes[node].name));
            }
        }
        Ok(())
    }

    fn announce(&mut self, node: usize, status: &Status) {
        let now = self.time();
        let own = &mut self.nodes[node];
        let read_end = own.replica.as_ref().map(|replica| replica.log_end().next_command);
        let activity = Activity {
            read_end: read_end.unwrap_or_default(),
            is_joined: read_end.is_some(),
            ..Activity::default()
        };
        let report = own.registration.report(now, status, &activity, Health::new(Condition::Ready, ""));
        for to in (0..self.nodes.len()).filter(|to| *to != node) {
            self.send(Event::Status { to, status: status.clone(), report: report.clone() });
        }
    }

    /// Sends the command of a client to one of the nodes, and again after some time.
    fn send_command(&mut self, client: usize, number: u64) {
        if !self.clients[client].is_waiting_for(number) {
            return;
        }
        self.statistics.repeats += u64::from(self.clients[client].sends(number));
        let node = self.random.random_range(0..self.nodes.len());
        self.send(Event::Submit { client, number, node });
        self.schedule.add(1_500, Event::Send { client, number });
    }

    fn submit(&mut self, client: usize, number: u64, node: usize) -> Result<(), String> {
        let name = self.clients[client].name.clone();
        let order = format!("{name}, {number}");
        let command = NumberedCommand { client: &name, number, command: order.as_bytes() }.encode();
        let now = self.time();
        let Some(replica) = &mut self.nodes[node].replica else { return Ok(()) };
        replica.submit(now, command);
        self.nodes[node].waiting.insert(name, number);
        self.poll(node)
    }
}
