//! The state machine that keeps the register of one node.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::admission::Admitted;
use super::messages::{Label, Report, StoredSeat, put_answer, split_closing};
use super::roll_call::{Answer, Beginning, RollCall};
use super::roster::Seat;
use crate::Seq;
use crate::base::Monotonic;
use crate::cluster::health::Health;
use crate::cluster::log::LogUnavailable;
use crate::cluster::monitor::Activity;
use crate::cluster::peers::RUNNING_FOR;
use crate::cluster::record::Status;

/// The time in which a node hears all running ones, in milliseconds.
const LISTEN_FOR: u64 = 700;

/// The time for which a node listens before it replaces a lost log. The others notice the loss meanwhile.
const LISTEN_AFTER_LOSS: u64 = RUNNING_FOR + LISTEN_FOR;

/// Stands for each log that has no label.
const UNLABELLED: u64 = 1;

/// Decides when a node may begin a log and serve, and what its directory and the label of the log must store.
#[derive(Debug)]
pub struct Registrar {
    node: Box<str>,
    /// The start of the process, in microseconds.
    started: u64,
    random: u64,
    own: StoredSeat,
    /// What the directory has. The others rely on a report, so it states nothing else.
    stored: StoredSeat,
    /// Whether the seat is new, and may still replace a silent one.
    is_new: bool,
    /// Whether this process may begin a log without the missing seats, after a claim or under a new name.
    skips_missing: bool,
    /// Since when the log has answered. The reports of the others come through the same servers.
    listening_since: Option<Monotonic>,
    empty_log: Option<EmptyLog>,
    /// The newest report of each other node, by its name and its seat.
    peers: BTreeMap<(Box<str>, u64), PeerReport>,
    joined: Option<Joined>,
}

#[derive(Clone, Copy, Debug)]
struct EmptyLog {
    created: u64,
    since: Monotonic,
}

#[derive(Debug)]
struct PeerReport {
    report: Report,
    at: Monotonic,
}

impl PeerReport {
    fn is_running(&self, now: Monotonic) -> bool {
        now < self.at.after(RUNNING_FOR)
    }
}

/// The state of a node that follows a log.
#[derive(Debug)]
struct Joined {
    admitted: Admitted,
    since: Monotonic,
    /// The end of the events that both the journal and the log have.
    end: Seq,
    /// A label that was read, and is not checked yet.
    label: Option<Label>,
    /// The number of seats that are silent or lag.
    slow_seats: usize,
    /// The own end when that number last grew. A mark beyond it shows that the seat is behind.
    passed: Seq,
    replacement: Option<Replacement>,
}

/// What a node must have before it retires a seat: all that the log had while the seat was silent.
#[derive(Clone, Copy, Debug)]
struct Replacement {
    seat: u64,
    position: Seq,
    /// The end of the events, once the node has read that far.
    end: Option<Seq>,
}

impl Registrar {
    /// Creates the registrar of a process that has started at this time, in microseconds.
    #[must_use]
    pub fn new(node: &str, stored: StoredSeat, started: u64, random: u64) -> Self {
        let mut own = stored.clone();
        own.take_seat(random);
        Self {
            node: node.into(),
            started,
            random,
            is_new: !own.register.roster.0.contains_key(&own.seat),
            skips_missing: own.is_claimed(),
            own,
            stored,
            listening_since: None,
            empty_log: None,
            peers: BTreeMap::new(),
            joined: None,
        }
    }

    /// Lets the node begin its first log without the other seats. See [`check_move`](crate::cluster::Membership::check_move).
    pub const fn allow_new_name(&mut self) {
        self.skips_missing = true;
    }

    /// Returns the stored seat that the directory should have.
    #[must_use]
    pub const fn stored_seat(&self) -> &StoredSeat {
        &self.own
    }

    /// Whether the directory lacks a part of the [stored seat](Self::stored_seat).
    #[must_use]
    pub fn is_unstored(&self) -> bool {
        self.own != self.stored
    }

    /// Whether it lacks more than news of the roster. The node must then neither begin a log nor serve.
    #[must_use]
    pub fn must_store(&self) -> bool {
        self.own.seat != self.stored.seat || self.own.register.chain != self.stored.register.chain
    }

    /// Notes that the stored seat is durable.
    pub fn handle_stored(&mut self) {
        self.stored = self.own.clone();
    }

    /// Takes the last record and the label of the log. Call this about once a second.
    pub fn handle_log(&mut self, now: Monotonic, last: Seq, label: Option<Label>) {
        self.listening_since.get_or_insert(now);
        let created = label.as_ref().map_or(UNLABELLED, |label| label.created);
        let known = self.empty_log.filter(|empty| empty.created == created);
        self.empty_log = (last == Seq::ZERO).then(|| known.unwrap_or(EmptyLog { created, since: now }));

        let replaced = self.replaced_seat(now);
        let Some(joined) = &mut self.joined else { return };
        if last < joined.admitted.log_end.position {
            return;
        }
        joined.replacement.take_if(|replacement| Some(replacement.seat) != replaced);
        if let Some(seat) = replaced {
            joined.replacement.get_or_insert(Replacement { seat, position: last, end: None });
        }
        joined.label = label.filter(|label| Some(label.created) == joined.admitted.created);
        if let Some(Label { register, .. }) = &joined.label
            && register.chain.log() == self.own.register.chain.log()
        {
            self.own.register.roster.merge(&register.roster);
            self.keep_listed();
        }
    }

    /// Notes that the log does not answer.
    pub const fn handle_unavailable(&mut self) {
        self.listening_since = None;
        self.empty_log = None;
    }

    /// Takes the report of another node.
    pub fn handle_report(&mut self, now: Monotonic, report: Report) {
        let key = (report.status.node.clone(), report.stored_seat.seat);
        // The journal of a process never gets shorter.
        let is_late = |known: &PeerReport| {
            report.status.instance <= known.report.status.instance && report.end() < known.report.end()
        };
        if self.peers.get(&key).is_some_and(is_late) {
            return;
        }
        // A process can get its seat between two reports.
        self.peers.retain(|(node, _), known| {
            *node != key.0 || known.report.status.instance != report.status.instance
        });
        if self.joined.is_some() && report.waits_for.is_none() {
            self.learn_seats(&report);
        }
        self.peers.insert(key, PeerReport { report, at: now });
    }

    /// Whether the replica must get this report. A node with events that this log has given up can join only after
    /// this one has appended, so the replica must not wait for it.
    #[must_use]
    pub fn is_of_peer(&self, report: &Report) -> bool {
        let chain = &self.own.register.chain;
        let shared_end = chain.shared_end(report.chain());
        shared_end >= chain.floor() || report.end() <= shared_end
    }

    fn learn_seats(&mut self, report: &Report) {
        if self.shares_log(report) {
            self.own.register.roster.merge(&report.stored_seat.register.roster);
        }
        // One of the two directories is a raw copy of the other.
        if report.stored_seat.seat == self.own.seat && report.status.node < self.node {
            self.own.seat = Seat::draw(self.random);
        }
        self.keep_listed();
    }

    fn shares_log(&self, report: &Report) -> bool {
        let logs = self.own.register.chain.log().zip(report.chain().log());
        logs.is_none_or(|(own, other)| own == other)
    }

    fn keep_listed(&mut self) {
        self.own.register.roster.keep_listed(Seat { id: self.own.seat, name: &self.node });
    }

    /// Notes that the node searches its position in a log. It must have recorded all that it has read, and give out
    /// no number until it [joins](Self::join).
    pub fn leave_log(&mut self) {
        self.joined = None;
    }

    /// Whether the node follows a log.
    #[must_use]
    pub const fn is_joined(&self) -> bool {
        self.joined.is_some()
    }

    fn own_report(&self, status: &Status) -> Report {
        Report::of(status.clone(), self.own.clone())
    }

    fn roll_call<'a>(&'a self, now: Monotonic, own: &'a Report, empty: EmptyLog) -> RollCall<'a> {
        let answer = |peer: &'a PeerReport| {
            let is_running = peer.is_running(now);
            let waits = peer.report.waits_for == Some(empty.created);
            Answer { report: &peer.report, is_running, is_waiting: is_running && waits }
        };
        RollCall { own, answers: self.peers.values().map(answer).collect() }
    }

    /// Returns the first record with which this node may begin an empty log. Store the seat before you append it.
    ///
    /// # Errors
    /// Returns the reason to wait.
    pub fn beginning(&mut self, now: Monotonic, status: &Status) -> Result<Beginning, LogUnavailable> {
        let empty = self.empty_log.ok_or_else(LogUnavailable::empty)?;
        let own = self.own_report(status);
        let knows_past = |peer: &PeerReport| peer.report.has_past() || peer.report.end() > Seq::new(1);
        let may_replace_log = own.has_past() || self.peers.values().any(knows_past);
        let listen_for = if may_replace_log { LISTEN_AFTER_LOSS } else { LISTEN_FOR };
        if now < empty.since.after(listen_for) {
            return Err(LogUnavailable::empty());
        }

        if let Some(obstacle) = self.roll_call(now, &own, empty).obstacle(self.skips_missing) {
            return Err(LogUnavailable::new(&format_args!("it is empty, and {obstacle}")));
        }

        // Others can follow the log from its first record on, so the right to skip them must not survive a crash.
        let chain = &self.own.register.chain;
        if self.skips_missing && (chain.is_claimed() || chain.lone().is_empty()) {
            self.own.register.chain.push_own(status.journal_end);
        }
        self.own.register.chain.name_epochs(self.random);
        let own = self.own_report(status);
        let created = if empty.created == UNLABELLED { self.started } else { empty.created };
        Ok(self.roll_call(now, &own, empty).beginning(created))
    }

    /// Follows a log with a journal that ends at `end`. Store the seat, send a report, and wait until the node
    /// [may serve](Self::may_serve). Returns the label to write.
    pub fn join(&mut self, now: Monotonic, admitted: Admitted, end: Seq) -> Option<Label> {
        let mut register = admitted.register.clone();
        if register.roster.0.is_empty() || register.chain.log() == self.own.register.chain.log() {
            register.roster.merge(&self.own.register.roster);
        }
        register.roster.list(Seat { id: self.own.seat, name: &self.node });
        if !admitted.unshared.is_empty() {
            register.chain.push_own(admitted.unshared.start);
        }

        self.own.register = register;
        self.skips_missing = false;
        self.empty_log = None;
        self.joined = Some(Joined {
            end: end.min(admitted.log_end.next_command),
            admitted,
            since: now,
            label: None,
            slow_seats: 0,
            passed: Seq::ZERO,
            replacement: None,
        });
        self.label()
    }

    /// Whether the running nodes have stored this seat. A node that cannot, for lack of space, delays that only briefly.
    #[must_use]
    pub fn may_serve(&self, now: Monotonic) -> bool {
        let Some(joined) = &self.joined else { return false };
        let entry = |stored_seat: &StoredSeat| stored_seat.register.roster.0.get(&self.own.seat).cloned();
        let is_witness = |report: &Report| entry(&report.stored_seat) == entry(&self.stored);
        let mut running = self.peers.values().filter(|peer| peer.is_running(now));
        let is_known = running.all(|peer| is_witness(&peer.report) || peer.report.waits_for.is_some());
        self.has_listened(now) && is_known || now >= joined.since.after(RUNNING_FOR)
    }

    fn has_listened(&self, now: Monotonic) -> bool {
        self.listening_since.is_some_and(|since| now >= since.after(LISTEN_FOR))
    }

    fn silent_seats(&self, now: Monotonic) -> Vec<Seat<'_>> {
        let is_running = |seat: &Seat<'_>| {
            self.peers.values().any(|peer| peer.is_running(now) && peer.report.stored_seat.seat == seat.id)
        };
        let others = self.own.register.seats().filter(|seat| seat.id != self.own.seat);
        others.filter(|seat| self.has_listened(now) && !is_running(seat)).collect()
    }

    fn replaced_seat(&self, now: Monotonic) -> Option<u64> {
        let silent = self.silent_seats(now);
        let namesake = silent.iter().find(|seat| *seat.name == *self.node);
        let stranger = if self.is_new { silent.first() } else { None };
        namesake.or(stranger).map(|seat| seat.id)
    }

    /// Whether the node still has to retire a seat. It is not ready until then.
    #[must_use]
    pub fn is_replacing(&self, now: Monotonic) -> bool {
        self.joined.is_some() && self.replaced_seat(now).is_some()
    }

    /// Takes the progress of the node. Call this before each report.
    pub fn handle_progress(&mut self, now: Monotonic, status: &Status, activity: &Activity) {
        let lagging = self.peers.values().filter(|peer| peer.is_running(now) && peer.report.lags);
        let slow_seats = self.silent_seats(now).len() + lagging.count();
        let replaced = self.replaced_seat(now);
        let has_listened = self.has_listened(now);
        let Some(joined) = &mut self.joined else { return };
        if !activity.is_joined {
            return;
        }

        joined.end = joined.end.max(status.journal_end.min(activity.read_end));
        if slow_seats > joined.slow_seats {
            joined.passed = joined.end;
        }
        joined.slow_seats = slow_seats;
        if joined.end >= joined.admitted.unshared.end {
            self.own.register.chain = self.own.register.chain.without_lone();
        }

        self.is_new &= replaced.is_some() || !has_listened;
        if let Some(replacement) = &mut joined.replacement
            && Some(replacement.seat) == replaced
            && status.position >= replacement.position
            && status.journal_end >= *replacement.end.get_or_insert(activity.read_end)
        {
            self.own.register.roster.retire(|seat| seat == replacement.seat);
            self.is_new = false;
        }
        // While the log does not answer, it may be lost, and the last report of a silent node is evidence.
        self.peers.retain(|_, peer| peer.is_running(now) || !has_listened || self.empty_log.is_some());
    }

    /// Returns the message for the other nodes. While the log is empty, adds the missing seats to the health.
    pub fn report(&self, now: Monotonic, status: &Status, health: &mut Health) -> Bytes {
        let empty = if self.is_joined() { None } else { self.empty_log };
        if let Some(empty) = empty
            && self.has_listened(now)
        {
            let mut missing = self.roll_call(now, &self.own_report(status), empty).missing();
            missing.extend(health.missing.drain(..));
            health.missing = missing.into_iter().collect();
        }
        let mut message = BytesMut::from(health.encode_after(status));
        put_answer(empty.map(|empty| empty.created), &self.stored, &mut message);
        message.freeze()
    }

    /// Returns the label as this node knows it. Write it when the node stops, so that its mark is current.
    #[must_use]
    pub fn label(&self) -> Option<Label> {
        let joined = self.joined.as_ref()?;
        let mut register = self.own.register.clone();
        register.chain = register.chain.without_lone();
        Some(Label { created: joined.admitted.created?, mark: joined.end, closed_by: 0, register })
    }

    /// Returns the label to write, if the last one that was read lacks a seat, or does not show that a slow seat is behind.
    pub fn poll_label(&mut self) -> Option<Label> {
        let found = self.joined.as_mut()?.label.take()?;
        let joined = self.joined.as_ref()?;
        let label = self.label()?;
        let lacks_mark = joined.slow_seats > 0 && found.mark <= joined.passed && found.mark < label.mark;
        (lacks_mark || found.register != label.register || found.closed_by != 0).then_some(label)
    }

    /// Whether this record closes the log, as far as the node knows. It must then not read it, but join again.
    #[must_use]
    pub fn is_closed_by(&self, position: Seq, record: &[u8]) -> bool {
        let is_new = self.joined.as_ref().is_some_and(|joined| position > joined.admitted.log_end.position);
        is_new && split_closing(record).is_some()
    }
}
