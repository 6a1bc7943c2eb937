//! Lets one directory take over a stopped cluster.
//!
//! The directory closes the log with a record. Each append names the last record, so no node can append without
//! reading that one.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec;
use alloc::vec::Vec;

use bytes::{BufMut as _, BytesMut};

use super::admission::{Survey, taken_over, unfinished};
use super::messages::{CLOSED, Label, Report, StoredSeat};
use super::roll_call::{Answer, RollCall, quoted};
use crate::Seq;
use crate::cluster::bus_record::EventBlock;
use crate::cluster::log::SharedLog;
use crate::cluster::position::LogEnd;
use crate::cluster::record::{Block, Checked, LogRecord, Role, SCHEMA, Status};

/// A directory that wants to take over.
#[derive(Clone, Copy, Debug)]
pub struct Takeover<'a> {
    /// Its stored seat, which must be [taken](StoredSeat::take_seat).
    pub stored_seat: &'a StoredSeat,
    /// The end of its events or commands.
    pub end: Seq,
    /// Whether it has a session instead of a bus.
    pub is_session: bool,
    /// Whether the operator gives up the events that only other directories have.
    pub is_forced: bool,
    /// The reports of the nodes that run.
    pub heard: &'a [Report],
    /// The label of the log, if its servers can keep one.
    pub label: Option<&'a Label>,
    /// A random number.
    pub random: u64,
}

/// The result of a takeover.
#[derive(Clone, Debug)]
pub struct Claim {
    /// What the directory must store.
    pub stored_seat: StoredSeat,
    /// The label to write afterwards.
    pub label: Option<Label>,
}

impl Takeover<'_> {
    /// Takes over a log that is missing or empty. Also returns the nodes whose events this gives up.
    ///
    /// # Errors
    /// Returns the refusal without force, or if a running node has more events.
    pub fn of_lost_log(&self) -> Result<(Claim, Vec<Box<str>>), String> {
        if !self.is_forced {
            return Err("the stream is lost, so any node may be the only one with its last events; start all nodes, which begin it again. If the cluster has moved to another stream, give this node its flags, or a copy of another node. Only if a directory is lost for good, add `--force`".into());
        }
        let status = Status {
            node: self.stored_seat.seat().map_or("", |seat| seat.name).into(),
            instance: 0,
            epoch: 0,
            role: Role::Follower,
            position: Seq::ZERO,
            journal_end: self.end,
            checked: Checked::default(),
        };
        let own = Report::of(status, self.stored_seat.clone());
        let answers = self.heard.iter().map(|report| Answer { report, is_running: true, is_waiting: true });
        let roll_call = RollCall { own: &own, answers: answers.collect() };
        if let Some(other) = roll_call.with_more_events() {
            return Err(format!(
                "node `{}` runs, and has events that this directory lacks, up to number {}; stop that node, and run this command on its directory",
                other.name(),
                other.end().previous()
            ));
        }

        let roster = roll_call.roster();
        let mut stored_seat = self.stored_seat.clone();
        stored_seat.register.roster = roster.clone();
        stored_seat
            .register
            .roster
            .retire(|id| roster.find(id).is_some_and(|seat| !roll_call.has_answered(seat)));
        stored_seat.claim(self.end, self.random);
        Ok((Claim { stored_seat, label: None }, roll_call.missing().into_iter().collect()))
    }

    /// Checks a log that has records. Afterwards, the directory may catch up as a node, and then [close](Self::close) it.
    /// Returns the node whose own takeover this gives up.
    ///
    /// # Errors
    /// Returns the refusal.
    pub async fn prepare<L: SharedLog>(&self, log: &L) -> Result<Option<Box<str>>, String> {
        let running: BTreeSet<_> = self.heard.iter().map(|report| &report.status.node).collect();
        if !running.is_empty() {
            return Err(format!(
                "nodes of the cluster are running ({}); stop all nodes first",
                quoted(running)
            ));
        }
        let survey = self.survey(log).await?;
        let register = &survey.register;
        if survey.end.next_command.max(self.end) < register.chain.floor() {
            return Err(format!("the stream is unfinished: {}", unfinished(&register.chain)));
        }

        if let Some(seat) = survey.closed_by().filter(|seat| *seat != self.stored_seat.seat) {
            if !self.is_forced {
                return Err(taken_over(register, seat));
            }
            self.append_closing(log, survey.end).await?;
            return Ok(Some(register.roster.find(seat).map_or("?", |seat| seat.name).into()));
        }

        // Once the closed log is deleted, only their rosters keep the other nodes from beginning a new one.
        let mut roster = self.stored_seat.register.roster.clone();
        roster.merge(&register.roster);
        let is_known = roster.find(self.stored_seat.seat).is_some();
        if !self.is_forced && (!is_known || roster.listed().any(|seat| seat.is_provisional())) {
            return Err("the other nodes would not wait for this directory, because it is a copy or was replaced, or because a node has not stored the roster yet; first run all nodes together, until `strandline cluster status` lists them as protected. If the others stay stopped for good, add `--force`".into());
        }
        Ok(None)
    }

    /// Closes a log of which the directory has all events.
    ///
    /// # Errors
    /// Returns the refusal.
    pub async fn close<L: SharedLog>(&self, log: &L) -> Result<Claim, String> {
        let survey = self.survey(log).await?;
        let own = &self.stored_seat.register.chain;
        let chain = &survey.register.chain;
        let needed = survey.end.next_command.max(chain.floor());
        let has_missed_log = own.log().is_some() && own.log() < chain.log();
        if has_missed_log || self.end.min(own.shared_end(chain)) < needed {
            return Err(format!(
                "the directory has not followed the stream up to number {}; start its node, wait until it is ready, stop it, and run this command again",
                needed.previous()
            ));
        }
        match survey.closed_by() {
            Some(seat) if seat == self.stored_seat.seat => {}
            Some(seat) => return Err(taken_over(&survey.register, seat)),
            None => self.append_closing(log, survey.end).await?,
        }

        let mut stored_seat = self.stored_seat.clone();
        stored_seat.register.roster.merge(&survey.register.roster);
        if self.is_forced {
            stored_seat.register.roster.retire(|seat| seat != self.stored_seat.seat);
        }
        stored_seat.claim(self.end, self.random);

        let mut register = survey.register;
        register.roster = stored_seat.register.roster.clone();
        let mark = survey.end.next_command;
        let label = self.label.map(|label| Label {
            created: label.created,
            mark,
            closed_by: stored_seat.seat,
            register,
        });
        Ok(Claim { stored_seat, label })
    }

    async fn survey<L: SharedLog>(&self, log: &L) -> Result<Survey, String> {
        let own = &self.stored_seat.register.chain;
        let survey = Survey::of(log, self.label, own, Seq::ZERO).await.map_err(|error| error.to_string())?;
        survey.check_not_older(own)?;
        if own.is_foreign_to(&survey.register.chain) {
            return Err(
                "the stream belongs to another cluster than the directory; check `--servers` and the login"
                    .into(),
            );
        }
        Ok(survey)
    }

    async fn append_closing<L: SharedLog>(&self, log: &L, after: LogEnd) -> Result<(), String> {
        let LogEnd { checksum: previous, epoch, next_command: first, .. } = after;
        let empty = match self.is_session {
            true => LogRecord::Block(Block {
                previous,
                epoch,
                first,
                checked: Checked::default(),
                commands: vec![],
            }),
            false => LogRecord::Events(EventBlock {
                previous,
                instance: 0,
                first,
                events: vec![],
                changes: vec![],
            }),
        };
        let mut record = BytesMut::new();
        SCHEMA.put_header(CLOSED, &mut record);
        record.put_u64_le(self.stored_seat.seat);
        record.put(empty.encode());
        let appended = log.append(after.id(), vec![record.freeze()]).await;
        appended
            .map_err(|error| format!("{error}; check that all nodes are stopped, and run this command again"))
    }
}
