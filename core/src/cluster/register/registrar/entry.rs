//! Decides when a node may begin a log, join it, and serve.
//!
//! A log can lack acknowledged events, because it is empty or comes from a backup. A *member* is a directory that knows
//! that its log does not: it has passed a roll call and appended what the log lacked, or another member has admitted it.

use alloc::format;

use super::super::admission::Admitted;
use super::super::messages::{Register, Report};
use super::super::roll_call::{Answer, Beginning, Right, RollCall};
use super::super::stored_seat::{StoredSeat, UNLABELLED, is_later, is_same_time};
use super::{AwaitedLog, Joined, LISTEN_FOR, PeerReport, Registrar};
use crate::Seq;
use crate::base::Monotonic;
use crate::cluster::log::LogUnavailable;
use crate::cluster::peers::RUNNING_FOR;
use crate::cluster::record::Status;

/// The time for which a node listens before it replaces a lost log. The others notice the loss meanwhile.
const LISTEN_AFTER_LOSS: u64 = RUNNING_FOR + LISTEN_FOR;

/// The reason to wait for a directory that has taken over. A restored log has the id of its original, so nothing would
/// tell the events that were given up from the next ones.
const RESTORED_AFTER_TAKEOVER: &str = "it was restored from a backup, and a directory that has taken over needs a new one; stop all nodes, delete the stream with `nats stream rm`, and start them again. If the other nodes have continued without this directory, start those instead";

impl Registrar {
    pub(super) fn own_report(&self, status: &Status) -> Report {
        Report::of(status.clone(), self.own.clone())
    }

    pub(super) fn roll_call<'a>(
        &'a self,
        now: Monotonic,
        own: &'a Report,
        awaited: AwaitedLog,
        logged: Option<&'a Register>,
    ) -> RollCall<'a> {
        let answer = |peer: &'a PeerReport| {
            let is_running = peer.is_running(now);
            let waits = peer.report.waits_for.is_some_and(|created| is_same_time(created, awaited.created));
            Answer { report: &peer.report, is_running, is_waiting: is_running && waits }
        };
        RollCall { own, answers: self.peers.values().map(answer).collect(), logged }
    }

    /// Checks that this node may be the first one on a log. `logged` is its register, unless it is empty.
    fn check_first(
        &self,
        now: Monotonic,
        status: &Status,
        awaited: AwaitedLog,
        logged: Option<&Register>,
    ) -> Result<(), LogUnavailable> {
        let own = self.own_report(status);
        let knows_past = |peer: &PeerReport| peer.report.has_past() || peer.report.end() > Seq::new(1);
        let may_replace_log = own.has_past() || logged.is_some() || self.peers.values().any(knows_past);
        let listen_for = if may_replace_log { LISTEN_AFTER_LOSS } else { LISTEN_FOR };
        if now < awaited.since.after(listen_for) {
            return Err(LogUnavailable::empty());
        }

        let is_restored = logged.is_some_and(|logged| self.own.has_log_of(logged))
            && is_later(awaited.created, self.own.served_log().unwrap_or(0));
        if is_restored && self.right == Right::SkipMissing {
            return Err(LogUnavailable::new(&RESTORED_AFTER_TAKEOVER));
        }
        let obstacle = match &self.moved_from {
            // The answers of all seats prove nothing while each of them can return to the old log.
            Some(old) => Some(format!(
                "the directory belongs to {old}, where a missing node may still give out numbers; start the directory that has taken over, or correct `--servers` and `--cluster`. To rename or move the cluster, stop all nodes, run `strandline cluster takeover DIR` on one directory, and start all nodes again. If the old servers are lost, choose the directory that `strandline cluster status` now shows as the furthest"
            )),
            None => self.roll_call(now, &own, awaited, logged).obstacle(self.right),
        };
        let Some(obstacle) = obstacle else { return Ok(()) };
        Err(LogUnavailable::new(&match (logged, self.own.served_log()) {
            (None, _) => format!("it is empty, and {obstacle}"),
            (Some(_), None) => format!("no running node can admit this directory, and {obstacle}"),
            (Some(_), Some(_)) => format!(
                "it is not the stream that this directory has last served, and {obstacle}. If one of the other nodes cannot join this stream, delete the stream with `nats stream rm`, and start all nodes"
            ),
        }))
    }

    /// Returns the first record with which this node may begin an empty log. Store the seat before you append it.
    ///
    /// # Errors
    /// Returns the reason to wait.
    pub fn beginning(&mut self, now: Monotonic, status: &Status) -> Result<Beginning, LogUnavailable> {
        let empty = self.awaited.filter(|awaited| awaited.is_empty).ok_or_else(LogUnavailable::empty)?;
        self.check_first(now, status, empty, None)?;
        self.may_begin = Some(empty.created);

        // Others can follow the log from its first record on, so the claim must not survive a crash.
        if self.own.is_claimed() {
            self.own.register.chain.push_own(status.journal_end);
        }
        self.own.register.chain.name_epochs(self.random);
        let own = self.own_report(status);
        let created = if empty.created == UNLABELLED { self.started } else { empty.created };
        Ok(self.roll_call(now, &own, empty, None).beginning(created))
    }

    /// Returns the reports of the running members of a log.
    fn members<'a>(&'a self, now: Monotonic, log: &'a Admitted) -> impl Iterator<Item = &'a Report> {
        let is_member = |report: &&Report| {
            let stored = &report.stored_seat;
            // The report of an earlier release has no time, and its node serves each log that it does not wait for.
            let created = if stored.served.is_some() { log.created } else { None };
            report.waits_for.is_none() && stored.is_member_of(&log.register, created)
        };
        let running = self.peers.values().filter(move |peer| peer.is_running(now));
        running.map(|peer| &peer.report).filter(is_member)
    }

    /// Follows a log. Store the seat, send a report, and wait until the node [may serve](Self::may_serve).
    ///
    /// # Errors
    /// Returns the reason to wait, and to search again.
    pub fn join(
        &mut self,
        now: Monotonic,
        status: &Status,
        mut admitted: Admitted,
    ) -> Result<(), LogUnavailable> {
        let created = admitted.created.unwrap_or(UNLABELLED);
        let is_member = self.own.is_member_of(&admitted.register, admitted.created)
            && !(self.moved_from.is_some() && self.own.has_left(created));
        let is_known = is_member || self.may_begin.is_some_and(|begun| is_same_time(begun, created));
        let needs_witness = !is_known && self.members(now, &admitted).next().is_some();
        // A node that is early answers roll calls too, because the one that has begun the log may hold one after a crash.
        if admitted.is_early || !is_known && !needs_witness {
            let is_empty = false;
            let awaited =
                self.known_log(created, is_empty).unwrap_or(AwaitedLog { created, is_empty, since: now });
            self.awaited = Some(awaited);
            admitted.check_floor()?;
            self.check_first(now, status, awaited, Some(&admitted.register))?;
        }

        self.own.register = admitted.register_for(&self.own, &self.node);
        match is_member {
            true => admitted.created = admitted.created.and(admitted.created.max(self.own.served)),
            // An earlier log makes it no member of this one, but still shows that the roster counts on this seat.
            false if !needs_witness && is_later(created, self.own.served.unwrap_or(0)) => {}
            false => self.own.served = Some(0),
        }
        self.right = Right::None;
        self.moved_from = None;
        self.may_begin = None;
        self.awaited = None;
        self.joined = Some(Joined {
            end: status.journal_end.min(admitted.log_end.next_command),
            own_end: status.journal_end,
            admitted,
            since: now,
            needs_witness,
            confirmed: None,
            label: None,
            replacement: None,
        });
        self.note_served();
        Ok(())
    }

    /// Whether the running nodes have stored this seat. A node that cannot, for lack of space, delays that only briefly.
    /// Afterwards, store the seat again.
    ///
    /// # Errors
    /// Returns the reason to search again, if a newcomer has no witness. No later roll call would wait for it.
    pub fn may_serve(&mut self, now: Monotonic) -> Result<bool, LogUnavailable> {
        let Some(joined) = &self.joined else { return Ok(false) };
        let entry = |stored_seat: &StoredSeat| stored_seat.register.roster.0.get(&self.own.seat).cloned();
        let is_witness = |report: &Report| entry(&report.stored_seat) == entry(&self.stored);
        let is_late = now >= joined.since.after(RUNNING_FOR);
        if joined.needs_witness && !self.members(now, &joined.admitted).any(is_witness) {
            let reason =
                "no running node has stored this one in its roster; check their logs and their disks";
            return if is_late { Err(LogUnavailable::new(&reason)) } else { Ok(false) };
        }

        let mut running = self.peers.values().filter(|peer| peer.is_running(now));
        let is_known = running.all(|peer| is_witness(&peer.report) || peer.report.waits_for.is_some());
        let may_serve = self.has_listened(now) && is_known || is_late;
        if let Some(joined) = &mut self.joined {
            joined.needs_witness = false;
        }
        self.note_served();
        Ok(may_serve)
    }

    /// Makes the directory a member, once the log has its events. The floor of a new log keeps the others out until then.
    pub(super) fn note_served(&mut self) {
        if let Some(joined) = &self.joined
            && !joined.needs_witness
            && joined.end.max(self.own.register.chain.floor()) >= joined.own_end
        {
            self.own.served = Some(joined.admitted.created.unwrap_or(UNLABELLED));
        }
    }
}
