//! The process of a node. It takes the same steps as `cluster/src/link.rs`, and can crash between any two.

use bytes::Bytes;
use rand::Rng as _;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, Admitted, Beginning, Block, Candidate, Checked, Condition, EventBlock, Health, JoinError,
    LogRecord, LogUnavailable, Membership, PositionError, RecordId, Registrar, Report, Role, Status,
    begin_session_log, checksum, join_bus, join_session,
};

use super::directory::Refusal;
use super::{Message, World};
use crate::cluster::node::run;

/// The identity of every simulated bus.
const IDENTITY: &str = "0000000000000001/0000000000000001/0000000000000001/node/0000000000000001";

pub(super) struct Process {
    pub(super) site: usize,
    pub(super) registrar: Registrar,
    pub(super) phase: Phase,
    instance: u64,
    steps: u64,
    /// The creation of the log that the process follows.
    pub(super) follows: Option<u64>,
    /// The last record that it has read.
    position: Seq,
    read_end: Seq,
    /// Whether the other nodes have had the chance to learn of its seat.
    is_known: bool,
    /// Whether the operator wants it to begin a log, although it is a copy.
    pub(super) may_begin: bool,
    has_sold: bool,
    /// The step at which it last began to serve.
    serves_since: u64,
    /// The last report that it has sent.
    pub(super) report: Option<Bytes>,
    /// Whether the log was empty at the last look. The process then reports although it has not joined.
    sees_empty_log: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Searching,
    Entering,
    Serving,
}

impl Process {
    pub(super) fn new(site: usize, registrar: Registrar, instance: u64) -> Self {
        Self {
            site,
            registrar,
            phase: Phase::Searching,
            instance,
            steps: 0,
            follows: None,
            position: Seq::ZERO,
            read_end: Seq::ZERO,
            is_known: false,
            may_begin: false,
            has_sold: false,
            serves_since: 0,
            report: None,
            sees_empty_log: false,
        }
    }

    pub(super) fn hear(&mut self, now: Monotonic, message: &Message) {
        self.may_begin |= message.is_from_holder;
        self.registrar
            .handle_report(now, Report::decode(&message.bytes).expect("a node has sent the report"));
    }

    fn search_again(&mut self) {
        self.phase = Phase::Searching;
        self.registrar.leave_log();
    }

    /// Whether a node that has just joined must have heard this one.
    pub(super) fn has_served_for_a_while(&self) -> bool {
        self.phase == Phase::Serving && self.is_known && self.steps >= self.serves_since + 10
    }
}

/// The reason why a step has ended its process.
enum Ended {
    Crashed,
    Refused(Refusal),
    /// A blackout follows, before the other nodes can hear of the last event.
    Blackout,
    Violation(String),
}

impl From<JoinError> for Ended {
    fn from(error: JoinError) -> Self {
        Self::Refused(match error {
            JoinError::Position(PositionError::Trimmed { .. }) | JoinError::ChangesTrimmed => Refusal::Behind,
            error => Refusal::Other(format!("{error:?}")),
        })
    }
}

impl World<'_> {
    pub(super) fn step(&mut self, node: usize) -> Result<(), String> {
        let Some(mut process) = self.processes[node].take() else { return Ok(()) };
        match self.run_step(node, &mut process) {
            Ok(()) => self.processes[node] = Some(process),
            Err(Ended::Crashed) => self.note(node, "crashes"),
            Err(Ended::Refused(refusal)) => self.refuse(node, refusal),
            Err(Ended::Blackout) => self.blackout(),
            Err(Ended::Violation(violation)) => return Err(violation),
        }
        Ok(())
    }

    pub(super) fn refuse(&mut self, node: usize, refusal: Refusal) {
        self.note(node, format_args!("is refused: {refusal:?}"));
        self.directories[node].refusal = Some(refusal);
    }

    fn may_crash(&mut self, probability: f64) -> Result<(), Ended> {
        if self.in_storm(probability) { Err(Ended::Crashed) } else { Ok(()) }
    }

    fn run_step(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let now = self.now();
        let site = &self.sites[process.site];
        if process.steps.is_multiple_of(10) {
            process.sees_empty_log = site.created.is_some() && site.is_lost();
            match site.label() {
                Some(label) => process.registrar.handle_log(now, site.log.end(), Some(label)),
                None => process.registrar.handle_unavailable(),
            }
        }
        process.steps += 1;

        match process.phase {
            Phase::Searching => self.search(node, process)?,
            Phase::Entering if !process.registrar.may_serve(now) => {}
            Phase::Entering | Phase::Serving => self.serve(node, process)?,
        }
        if process.steps.is_multiple_of(2) {
            self.announce(node, process)?;
        }
        Ok(())
    }

    pub(super) fn status(&self, node: usize, process: &Process) -> Status {
        Status {
            node: self.directories[node].name.as_str().into(),
            instance: process.instance,
            epoch: 0,
            role: if self.is_session { Role::Follower } else { Role::Peer },
            position: process.position,
            journal_end: self.directories[node].end(),
            checked: Checked::default(),
        }
    }

    pub(super) fn note_progress(&self, node: usize, process: &mut Process) {
        let is_joined = process.phase == Phase::Serving;
        let activity = Activity { read_end: process.read_end, is_joined, ..Activity::default() };
        process.registrar.handle_progress(self.now(), &self.status(node, process), &activity);
    }

    fn announce(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        if process.registrar.is_joined() {
            self.note_progress(node, process);
            self.store(node, process)?;
            let label = process.registrar.poll_label();
            self.sites[process.site].write_label(label);
        }
        if process.report.is_none() && process.phase == Phase::Searching && !process.sees_empty_log {
            return Ok(());
        }

        let status = self.status(node, process);
        let mut health = Health::new(Condition::Ready, "");
        let report = process.registrar.report(self.now(), &status, &mut health);
        self.send(node, process.site, &report);
        process.report = Some(report);
        Ok(())
    }

    fn store(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        if process.registrar.is_unstored() {
            self.may_crash(0.05)?;
            self.directories[node].store(process.registrar.stored_seat());
            process.registrar.handle_stored();
            self.may_crash(0.05)?;
        }
        Ok(())
    }

    fn search(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let now = self.now();
        let status = self.status(node, process);
        let first = process.registrar.beginning(now, &status);
        let first = first.and_then(|first| {
            self.sites[process.site].created.map(|_| first).ok_or_else(LogUnavailable::empty)
        });
        let begins = first.is_ok() && self.sites[process.site].is_lost();
        if begins {
            if !process.may_begin {
                return Err(Ended::Crashed);
            }
            self.store(node, process)?;
        }

        let (position, admitted) = match self.find_entry(node, process, first) {
            Err(JoinError::Position(PositionError::Unavailable(_))) => return Ok(()),
            found => found?,
        };
        if begins {
            self.note(
                node,
                format_args!("begins a log at site {}, before {}", process.site, status.journal_end),
            );
            process.is_known = true;
            self.may_crash(0.2)?;
        }
        self.enter(node, process, admitted)?;
        process.position = position;
        process.read_end = self.end_after(process.site, position).unwrap_or(status.journal_end);
        Ok(())
    }

    fn find_entry(
        &self,
        node: usize,
        process: &Process,
        first: Result<Beginning, LogUnavailable>,
    ) -> Result<(Seq, Admitted), JoinError> {
        let own = &self.directories[node];
        let site = &self.sites[process.site];
        let position = if self.is_session {
            let replaces = own.membership.is_some();
            run(begin_session_log(&site.log, (Some(own), b""), first, replaces))?;
            run(join_session(&site.log, own))?.position
        } else {
            run(join_bus(&site.log, own, first))?.position()
        };

        let label = site.label();
        let stored_seat = process.registrar.stored_seat();
        let candidate = Candidate { stored_seat, label: label.as_ref(), position, is_from_other_log: false };
        let admitted = match self.is_session {
            true => run(candidate.admit_session(&site.log, own)),
            false => run(candidate.admit_bus(&site.log, own)),
        };
        Ok((position, admitted?))
    }

    fn enter(&mut self, node: usize, process: &mut Process, admitted: Admitted) -> Result<(), Ended> {
        self.note(node, format_args!("joins site {} before {}", process.site, self.directories[node].end()));
        let site = &self.sites[process.site];
        process.follows = site.created;
        process.sees_empty_log = false;
        let mut membership = Membership::new(site.address.clone());
        membership.lineage.identity = IDENTITY.parse().ok().filter(|_| !self.is_session);

        process.phase = Phase::Entering;
        let label = process.registrar.join(self.now(), admitted, self.directories[node].end());
        membership.stored_seat = process.registrar.stored_seat().clone();
        self.directories[node].membership = Membership::decode(&membership.encode());
        process.registrar.handle_stored();
        self.may_crash(0.05)?;
        // Another node can overwrite the label.
        if !self.in_storm(0.2) {
            self.sites[process.site].write_label(label);
        }
        Ok(())
    }

    fn end_after(&self, site: usize, position: Seq) -> Option<Seq> {
        let (_, record) = self.sites[site].log.get(position).filter(|(found, _)| *found == position)?;
        Some(LogRecord::decode(&record).ok()?.next_number())
    }

    fn serve(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        if std::mem::replace(&mut process.phase, Phase::Serving) != Phase::Serving {
            process.serves_since = process.steps;
        }
        process.is_known |= self.could_be_known(node, process.site);
        let site = &self.sites[process.site];
        if site.created != process.follows {
            // A node notices the loss a little after another one has created the next log.
            if site.created.is_some() && self.random.random_bool(0.2) {
                process.search_again();
            }
            return Ok(());
        }
        if self.in_storm(0.5) {
            return Ok(());
        }
        self.read(node, process)?;
        if process.phase != Phase::Serving {
            return Ok(());
        }

        let end = self.directories[node].end();
        if process.read_end < end {
            let lacking = self.directories[node].slice(process.read_end..end).take(4);
            let lacking = lacking.map(|(_, event)| event).collect();
            self.append(process, lacking);
            return Ok(());
        }
        let is_due = !process.has_sold || self.random.random_bool(0.1);
        if self.sells && is_due && process.is_known {
            self.sell(node, process)?;
        }
        Ok(())
    }

    fn sell(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let event = self.next_event(node);
        self.append(process, vec![event]);
        self.may_crash(0.02)?;
        self.read(node, process)?;
        self.acknowledge(node).map_err(Ended::Violation)?;
        let risk = if std::mem::replace(&mut process.has_sold, true) { 0.02 } else { 0.2 };
        if self.weather.loses_log && self.in_storm(risk) { Err(Ended::Blackout) } else { Ok(()) }
    }

    /// Records all new events of the log.
    fn read(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        while let Some((position, record)) = self.sites[process.site].log.get(process.position.next()) {
            if position != process.position.next() {
                return Err(Ended::Refused(Refusal::Behind));
            }
            if process.registrar.is_closed_by(position, &record) {
                process.search_again();
                return Ok(());
            }
            let (first, events) = match LogRecord::decode(&record).expect("a node has appended the record") {
                LogRecord::Events(EventBlock { first, events, .. }) => (first, events),
                LogRecord::Block(Block { first, commands, .. }) => (first, commands),
                record => (record.next_number(), Vec::new()),
            };
            process.position = position;
            process.read_end = Seq::new(first.get() + events.len() as u64);

            let own = &mut self.directories[node];
            let known: Vec<_> = own.slice(first..process.read_end).map(|(_, event)| event).collect();
            let new = events.strip_prefix(&known[..]).ok_or(JoinError::Differs(first))?;
            own.events.extend_from_slice(new);
        }
        Ok(())
    }

    /// Appends a record after the last one, which the process has read.
    fn append(&self, process: &Process, events: Vec<Bytes>) {
        let log = &self.sites[process.site].log;
        let (number, last) = log.get(log.end()).expect("the log has begun");
        let previous = checksum(&last);
        let first = process.read_end;
        let record = match self.is_session {
            true => LogRecord::Block(Block {
                previous,
                epoch: 0,
                first,
                checked: Checked::default(),
                commands: events,
            }),
            false => {
                LogRecord::Events(EventBlock { previous, instance: 0, first, events, changes: Vec::new() })
            }
        };
        assert!(log.try_append(RecordId { number, checksum: previous }, vec![record.encode()]));
    }
}
