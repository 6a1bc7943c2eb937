//! The process of a node. It takes the same steps as `cluster/src/link/`, and can crash between any two.

use bytes::Bytes;
use rand::RngExt as _;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, Admitted, Beginning, Block, Candidate, Checked, Condition, EventBlock, Health, JoinError,
    Label, LogRecord, LogUnavailable, Membership, PositionError, RecordId, Registrar, Report, Role, Status,
    begin_session_log, join_bus, join_session,
};

use super::directory::Refusal;
use super::site::Place;
use super::{Message, World};
use crate::cluster::node::run;

/// The time between two requests for the state of the log, in milliseconds.
const STATE_EVERY: u64 = 1_000;

pub(super) struct Process {
    pub(super) site: usize,
    pub(super) registrar: Registrar,
    pub(super) phase: Phase,
    /// The file, apart from the seat.
    membership: Membership,
    instance: u64,
    steps: u64,
    place: Place,
    /// The creation of the log that the process has joined.
    pub(super) follows: Option<u64>,
    next_poll: Monotonic,
    /// The answer of the servers, which arrives with the next step.
    polled: Option<Polled>,
    /// The last report that it has sent.
    pub(super) report: Option<Bytes>,
    /// The last reason to wait.
    pub(super) waiting: Option<LogUnavailable>,
    pub(super) is_frozen: bool,
    /// Whether its directory had taken over at the start, and it has not joined since.
    has_permission: bool,
    has_heard_of_cluster: bool,
    has_sold: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Searching,
    Entering,
    Serving,
}

struct Polled {
    asked: Monotonic,
    last: Seq,
    /// `None` if there is no log.
    label: Option<Label>,
}

impl Process {
    pub(super) fn new(site: usize, registrar: Registrar, membership: Membership, instance: u64) -> Self {
        Self {
            site,
            registrar,
            phase: Phase::Searching,
            has_permission: membership.is_writable() && !membership.is_outside,
            membership,
            instance,
            steps: 0,
            place: Place::default(),
            follows: None,
            next_poll: Monotonic::default(),
            polled: None,
            report: None,
            waiting: None,
            is_frozen: false,
            has_heard_of_cluster: false,
            has_sold: false,
        }
    }

    pub(super) fn hear(&mut self, now: Monotonic, message: &Message) {
        if self.is_frozen {
            return;
        }
        self.has_heard_of_cluster |= !message.is_from_new_directory;
        let report = Report::decode(&message.bytes).expect("a node has sent the report");
        self.registrar.handle_report(now, report);
    }

    fn take_state(&mut self, now: Monotonic, Polled { asked, last, label }: Polled) {
        let Some(label) = label else { return self.registrar.handle_unavailable() };
        let is_same_log = self.registrar.confirm_log(asked, &label);
        self.registrar.handle_log(now, last, Some(label));
        if !is_same_log && self.phase == Phase::Serving {
            self.search_again();
        }
    }

    fn search_again(&mut self) {
        self.phase = Phase::Searching;
        self.registrar.leave_log();
    }
}

/// The reason why a step has ended its process.
enum Ended {
    Crashed,
    Refused(JoinError),
    /// A blackout follows, before the other nodes can hear of the last event.
    Blackout,
    Violation(String),
}

impl From<JoinError> for Ended {
    fn from(error: JoinError) -> Self {
        Self::Refused(error)
    }
}

impl World<'_> {
    pub(super) fn step(&mut self, node: usize) -> Result<(), String> {
        let Some(mut process) = self.processes[node].take_if(|it| !it.is_frozen) else { return Ok(()) };
        match self.run_step(node, &mut process) {
            Ok(()) => self.processes[node] = Some(process),
            Err(Ended::Crashed) => self.note(node, "crashes"),
            Err(Ended::Refused(error)) => self.refuse(node, &process, &error),
            Err(Ended::Blackout) => self.blackout(),
            Err(Ended::Violation(violation)) => return Err(violation),
        }
        Ok(())
    }

    fn refuse(&mut self, node: usize, process: &Process, error: &JoinError) {
        self.note(node, format_args!("is refused: {error:?}"));
        let directory = &mut self.directories[node];
        if let JoinError::Differs(number) = error
            && process.follows.is_none()
            && !self.is_session
            && !directory.membership.is_outside
            && directory.membership.address.may_be(&self.sites[process.site].address)
        {
            directory.membership.note_difference(*number);
        }
        directory.refusal = Some(match error {
            JoinError::Position(PositionError::Trimmed { .. }) | JoinError::ChangesTrimmed => Refusal::Behind,
            error => Refusal::Other(format!("{error:?}")),
        });
    }

    fn may_crash(&mut self, probability: f64) -> Result<(), Ended> {
        if self.in_storm(probability) { Err(Ended::Crashed) } else { Ok(()) }
    }

    fn run_step(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let now = self.now();
        if let Some(polled) = process.polled.take() {
            process.take_state(now, polled);
        } else if now >= process.next_poll {
            let site = &self.sites[process.site];
            process.polled = Some(Polled { asked: now, last: site.log.end(), label: site.label() });
            process.next_poll = now.after(STATE_EVERY);
        }
        process.steps += 1;

        match process.phase {
            Phase::Searching => self.search(node, process)?,
            Phase::Entering => self.await_witnesses(node, process)?,
            Phase::Serving => self.serve(node, process)?,
        }
        if process.steps.is_multiple_of(2) && (process.report.is_some() || process.registrar.is_waiting()) {
            self.announce(node, process)?;
        }
        Ok(())
    }

    fn status(&self, node: usize, process: &Process) -> Status {
        Status {
            node: self.directories[node].name.as_str().into(),
            instance: process.instance,
            epoch: 0,
            role: if self.is_session { Role::Follower } else { Role::Peer },
            position: process.place.position,
            journal_end: self.directories[node].end(),
            checked: Checked::default(),
        }
    }

    fn announce(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let now = self.now();
        let status = self.status(node, process);
        if process.registrar.is_joined() {
            let is_joined = process.phase == Phase::Serving;
            let activity = Activity { read_end: process.place.end, is_joined, ..Activity::default() };
            process.registrar.handle_progress(now, &status, &activity);
            self.store(node, process)?;
            self.sites[process.site].write_label(process.registrar.poll_label());
        }

        let report = process.registrar.report(now, &status, &mut Health::new(Condition::Ready, ""));
        self.send(node, process.site, &report);
        process.report = Some(report);
        Ok(())
    }

    fn store(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        if process.registrar.is_unstored() || process.membership != self.directories[node].membership {
            self.may_crash(0.05)?;
            process.membership.stored_seat = process.registrar.stored_seat().clone();
            self.store_membership(node, &process.membership);
            process.registrar.handle_stored();
            self.may_crash(0.05)?;
        }
        Ok(())
    }

    fn search(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let first = process.registrar.beginning(self.now(), &self.status(node, process));
        if first.is_ok() {
            let has_cluster = self.directories.iter().any(|directory| !directory.is_new());
            let is_alone = has_cluster && !process.has_heard_of_cluster && self.sites[process.site].is_lost();
            if self.directories[node].is_new() && is_alone {
                return Err(Ended::Crashed);
            }
            self.store(node, process)?;
        }
        let site = &self.sites[process.site];
        if site.created.is_none() {
            return Ok(());
        }

        let log = site.log.clone();
        let end = log.end();
        let crashes = self.in_storm(0.3);
        log.fail_after_append(crashes);
        let found = self.find_entry(node, process, first);
        log.fail_after_append(false);
        log.set_down(false);
        let label = self.sites[process.site].label();
        let stored_seat = process.registrar.stored_seat();
        let found = found.map_err(|error| run(stored_seat.explain(&log, label.as_ref(), error)));
        if log.end() != end {
            let what = if end == Seq::ZERO { "begins a log" } else { "hands back events" };
            self.note(node, format_args!("{what} at site {}", process.site));
            if crashes {
                return Err(Ended::Crashed);
            }
        }
        match found {
            Err(JoinError::Position(PositionError::Unavailable(reason))) => self.pause(node, process, reason),
            found => self.enter(node, process, found?),
        }
    }

    fn pause(&mut self, node: usize, process: &mut Process, reason: LogUnavailable) -> Result<(), Ended> {
        process.search_again();
        if reason.0 == LogUnavailable::empty().0 {
            return Ok(());
        }
        if process.waiting.as_ref().is_none_or(|last| last.0 != reason.0) {
            self.note(node, format_args!("waits: {}", reason.0.split(';').next().unwrap_or_default()));
        }
        process.waiting = Some(reason);
        if process.registrar.is_waiting() { self.store(node, process) } else { Ok(()) }
    }

    fn find_entry(
        &self,
        node: usize,
        process: &Process,
        first: Result<Beginning, LogUnavailable>,
    ) -> Result<(Seq, Admitted), JoinError> {
        let own = &self.directories[node];
        let site = &self.sites[process.site];
        let label = site.label();
        let stored_seat = process.registrar.stored_seat();
        let candidate =
            |position| Candidate { stored_seat, label: label.as_ref(), position, is_from_other_log: false };
        if !self.is_session {
            let position = run(join_bus(&site.log, own, first))?.position();
            return Ok((position, run(candidate(position).admit_bus(&site.log, own))?));
        }

        let replaces = !own.membership.is_outside;
        run(begin_session_log(&site.log, (Some(own), b""), first, replaces))?;
        let position = run(join_session(&site.log, own))?.position;
        Ok((position, run(candidate(position).admit_session(&site.log, own))?))
    }

    fn enter(&mut self, node: usize, process: &mut Process, found: (Seq, Admitted)) -> Result<(), Ended> {
        let (position, admitted) = found;
        let status = self.status(node, process);
        if let Err(reason) = process.registrar.join(self.now(), &status, admitted) {
            return self.pause(node, process, reason);
        }

        self.note(node, format_args!("joins site {} before {}", process.site, status.journal_end));
        let site = &self.sites[process.site];
        process.place = site.place(position).expect("the search has found the record");
        process.follows = site.created;
        process.phase = Phase::Entering;
        process.membership = Membership::new(site.address.clone());
        self.may_crash(0.05)?;
        if std::mem::take(&mut process.has_permission) {
            self.home = process.site;
        }
        process.membership.stored_seat = process.registrar.stored_seat().clone();
        self.store_membership(node, &process.membership);
        process.registrar.handle_stored();
        self.may_crash(0.05)?;
        self.announce(node, process)
    }

    fn await_witnesses(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        match process.registrar.may_serve(self.now()) {
            Ok(false) => Ok(()),
            Ok(true) => {
                process.phase = Phase::Serving;
                process.waiting = None;
                self.store(node, process)
            }
            Err(reason) => self.pause(node, process, reason),
        }
    }

    fn serve(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let site = &self.sites[process.site];
        if site.place(process.place.position) != Some(process.place) {
            // A replica notices that the log lacks its last record, but not at once.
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

        // The first record of a node opens the log that it has closed.
        let lacking = self.directories[node].slice(process.place.end..Seq::LAST).take(4);
        let lacking: Vec<_> = lacking.map(|(_, event)| event).collect();
        if !lacking.is_empty() || self.sites[process.site].log.is_closed() {
            self.append(process, lacking);
            return self.may_crash(0.1);
        }
        let is_due = !process.has_sold || self.random.random_bool(0.1);
        if self.sells && is_due && !self.directories[node].is_replaced {
            self.sell(node, process)?;
        }
        Ok(())
    }

    fn sell(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let event = self.next_event(node);
        if !self.append(process, vec![event]) {
            return Ok(());
        }
        self.may_crash(0.02)?;
        self.read(node, process)?;
        self.note(node, format_args!("sells {}", self.directories[node].events.len()));
        self.acknowledge(node).map_err(Ended::Violation)?;
        let risk = if std::mem::replace(&mut process.has_sold, true) { 0.02 } else { 0.2 };
        if self.weather.loses_log && self.in_storm(risk) { Err(Ended::Blackout) } else { Ok(()) }
    }

    /// Records all new events of the log.
    fn read(&mut self, node: usize, process: &mut Process) -> Result<(), Ended> {
        let site = &self.sites[process.site];
        while let Some((position, record)) = site.log.get(process.place.position.next()) {
            if process.registrar.is_closed_by(position, &record) {
                process.search_again();
                return Ok(());
            }
            self.directories[node].record(&record)?;
            process.place = site.place(position).expect("the log has the record");
        }
        Ok(())
    }

    /// Appends a record after the last one, which the process has read. Returns false if the log was replaced.
    fn append(&self, process: &Process, events: Vec<Bytes>) -> bool {
        let site = &self.sites[process.site];
        if let Some(expected) = process.registrar.unconfirmed_label(self.now())
            && !site.label().is_some_and(|found| expected.is_of_same_log(&found))
        {
            return false;
        }

        let Place { position: number, checksum: previous, end: first } = process.place;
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
        site.log.try_append(RecordId { number, checksum: previous }, vec![record.encode()])
    }
}
