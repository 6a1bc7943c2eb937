//! Decides whether a directory may continue without its log, alone or under another name.
//!
//! The monitoring port of a server counts records, and even reads append records. So the evidence is the mark in the
//! label, which the nodes write when they stop, and when they pass a seat that is silent or lags.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use super::admission::taken_over;
use super::messages::{Label, Register, StoredSeat};
use crate::Seq;
use crate::cluster::membership::{ClusterAddress, Membership};

/// What the monitors show of the log that a directory has last followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogObservation {
    /// No monitor answers.
    Unknown,
    /// The log is missing or empty.
    Lost,
    /// The log has records.
    Found(Label),
}

impl Membership {
    /// Returns the stored seat of the directory. Earlier releases note their own events only in `left_at`.
    #[must_use]
    pub fn stored_seat(&self) -> StoredSeat {
        let mut stored_seat = self.stored_seat.clone();
        if let Some(left_at) = self.left_at
            && stored_seat.register.chain.lone().is_empty()
        {
            stored_seat.register.chain.push_own(left_at);
        }
        stored_seat
    }

    /// Returns the stored seat of a copy that ends at `end`. It has the past of its original, but the id 0.
    pub(in crate::cluster) fn stored_seat_of_copy(&self, end: Seq) -> StoredSeat {
        if self.stored_seat == StoredSeat::NONE {
            return StoredSeat::NONE;
        }
        let mut chain = self.stored_seat().register.chain;
        chain.push_own(end);
        StoredSeat { seat: 0, register: Register { chain, ..Register::default() } }
    }

    /// Notes that a log has refused the directory, because its events differ from this number on.
    pub fn note_difference(&mut self, number: Seq) {
        self.stored_seat = self.stored_seat();
        self.stored_seat.register.chain.push_own(number);
        self.left_at = Some(self.first_own(number));
    }

    /// Whether a label is known to belong to another cluster.
    pub(in crate::cluster) fn is_foreign(&self, label: &Label) -> bool {
        self.stored_seat.register.chain.is_foreign_to(&label.register.chain)
    }

    /// Whether the connected nodes can only wait or be refused, because this directory continues their cluster.
    #[must_use]
    pub fn has_shut_out(&self, log: &LogObservation) -> bool {
        let is_shut = match log {
            LogObservation::Unknown => false,
            LogObservation::Lost => true,
            LogObservation::Found(label) => label.closed_by != 0 && label.closed_by == self.stored_seat.seat,
        };
        is_shut && self.stored_seat.register.chain.is_claimed()
    }

    /// Returns the events that the log is known to have, and that a directory with this end lacks.
    #[must_use]
    pub fn lacking_from(&self, log: &LogObservation, end: Seq) -> Option<Range<Seq>> {
        let LogObservation::Found(label) = log else { return None };
        let end = end.min(self.stored_seat().register.chain.shared_end(&label.register.chain));
        (end < label.mark).then_some(end..label.mark)
    }

    /// Checks that the log does not contradict a directory that continues without it, from `end` on.
    ///
    /// # Errors
    /// Returns the refusal, unless a restore has left out the later events on purpose.
    pub fn check_departure(&self, log: &LogObservation, end: Seq) -> Result<(), String> {
        let LogObservation::Found(label) = log else { return Ok(()) };
        if self.lineage.restored_end.is_some() {
            return Ok(());
        }
        if label.closed_by != 0 && label.closed_by != self.stored_seat.seat {
            return Err(taken_over(&label.register, label.closed_by));
        }
        let Some(lacking) = self.lacking_from(log, end) else { return Ok(()) };
        let name = self.address.name.escape_debug();
        let servers = self.address.servers.join(",");
        Err(format!(
            "the directory has the events of its cluster up to {}, but the stream `{name}` has events up to {}; start it as a node (`--servers {servers} --cluster {name} --node NAME`), or get them with `strandline cluster takeover`. To give them up, delete that stream first. For a separate store, copy the directory with `strandline restore --separate`",
            lacking.start.previous(),
            lacking.end.previous()
        ))
    }

    /// Works like [`leave`](Self::leave) for a writer of events, which then continues the cluster alone.
    ///
    /// # Errors
    /// Also returns the refusal of [`check_departure`](Self::check_departure), and refuses a node whose log is lost.
    pub fn go_alone(
        &mut self,
        running: Result<Vec<Box<str>>, String>,
        log: &LogObservation,
        end: Seq,
        random: u64,
    ) -> Result<String, String> {
        self.check_stopped(running.as_deref().unwrap_or_default())?;
        self.check_departure(log, end)?;
        if *log == LogObservation::Lost
            && self.waits_for_seats()
            && self.stored_seat.register.seats().count() > 1
        {
            return Err(format!(
                "the stream `{}` is lost, so another node may have acknowledged later events; start all nodes with `--servers`, which begin it again. Only if a directory is lost for good, run `strandline cluster takeover --force` on the furthest one",
                self.address.name.escape_debug()
            ));
        }
        self.stored_seat = self.stored_seat();
        self.stored_seat.claim(end, random);
        self.leave(running, end)
    }

    /// Whether the directory would hold a roll call before it begins a log.
    fn waits_for_seats(&self) -> bool {
        self.stored_seat.seat().is_some() && !self.stored_seat.is_claimed()
    }

    /// Checks a node that finds an empty log at another address. Returns whether its cluster only gets a new name.
    /// The other nodes refuse the old log once they see the new one, so the node need not wait for them. A mark can be
    /// stale, so that needs `old_end`, the end of the events in the old log's last record.
    ///
    /// # Errors
    /// Returns the refusal if the directory would begin without the others, although its `old` log contradicts that.
    pub fn check_move(
        &self,
        joined: &ClusterAddress,
        old: &LogObservation,
        old_end: Option<Seq>,
        end: Seq,
    ) -> Result<bool, String> {
        let chain = &self.stored_seat.register.chain;
        if let Err(refusal) = self.check_departure(old, end) {
            return if self.waits_for_seats() { Ok(false) } else { Err(refusal) };
        }
        let has_followed = matches!(old, LogObservation::Found(label) if label.register.chain.log() == chain.log())
            && chain.lone().is_empty()
            && old_end.is_some_and(|old_end| old_end <= end);
        Ok(has_followed && self.address.shares_server(joined) && self.lineage.identity.is_some())
    }
}
