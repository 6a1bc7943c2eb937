//! The state machine that keeps the register of one node.

mod entry;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::admission::Admitted;
use super::closing::split_closing;
use super::messages::{Label, Report, put_answer};
use super::roll_call::Right;
use super::roster::Seat;
use super::stored_seat::{StoredSeat, UNLABELLED, is_later, is_same_time};
use crate::Seq;
use crate::base::Monotonic;
use crate::cluster::health::Health;
use crate::cluster::membership::{ClusterAddress, Membership};
use crate::cluster::monitor::Activity;
use crate::cluster::peers::RUNNING_FOR;
use crate::cluster::record::Status;

/// The time in which a node hears all running ones, in milliseconds.
const LISTEN_FOR: u64 = 700;

/// The time for which a node relies on its last look at the log, in milliseconds. Then it looks again before it appends.
const CONFIRMED_FOR: u64 = 3_000;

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
    /// The right of the directory when the process started. It ends when the node joins.
    right: Right,
    /// The stored address, if the node has started with a different one.
    moved_from: Option<ClusterAddress>,
    /// The creation of the log that this process was allowed to begin.
    may_begin: Option<u64>,
    /// Since when the log has answered. The reports of the others come through the same servers.
    listening_since: Option<Monotonic>,
    awaited: Option<AwaitedLog>,
    /// The newest report of each other node, by its name and its seat.
    peers: BTreeMap<(Box<str>, u64), PeerReport>,
    joined: Option<Joined>,
}

/// A log that the node may not use yet. It gives out no number meanwhile, and answers the roll calls of the others.
#[derive(Clone, Copy, Debug)]
struct AwaitedLog {
    created: u64,
    is_empty: bool,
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
    /// The end of the journal when the node joined.
    own_end: Seq,
    /// Whether the node may not serve until a member has stored its seat.
    needs_witness: bool,
    /// When the node has last requested the label, if that showed the same log.
    confirmed: Option<Monotonic>,
    /// A label that was read, and is not checked yet.
    label: Option<Label>,
    replacement: Option<Replacement>,
}

impl Joined {
    fn is_of(&self, label: &Label) -> bool {
        self.admitted.created.is_some_and(|created| !is_later(label.created, created))
    }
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
    /// Creates the registrar of a process that uses the log at `address`. It has started at this time, in microseconds.
    #[must_use]
    pub fn new(
        node: &str,
        membership: &Membership,
        address: &ClusterAddress,
        started: u64,
        random: u64,
    ) -> Self {
        let mut own = membership.stored_seat.clone();
        own.take_seat(random);
        let right = match own.is_claimed() {
            true => Right::SkipMissing,
            false if membership.is_outside => Right::Found,
            false => Right::None,
        };
        let has_moved = right == Right::None && !membership.address.may_be(address);
        Self {
            node: node.into(),
            started,
            random,
            is_new: !own.register.roster.0.contains_key(&own.seat),
            right,
            moved_from: has_moved.then(|| membership.address.clone()),
            may_begin: None,
            stored: StoredSeat { served: own.served, ..membership.stored_seat.clone() },
            own,
            listening_since: None,
            awaited: None,
            peers: BTreeMap::new(),
            joined: None,
        }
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
        let has_lost_membership = self.own.served == Some(0) && self.stored.served != Some(0);
        self.own.seat != self.stored.seat
            || self.own.register.chain != self.stored.register.chain
            || has_lost_membership
    }

    /// Notes that the stored seat is durable.
    pub fn handle_stored(&mut self) {
        self.stored = self.own.clone();
    }

    /// Takes the last record and the label of the log. Call this about once a second.
    pub fn handle_log(&mut self, now: Monotonic, last: Seq, label: Option<Label>) {
        self.listening_since.get_or_insert(now);
        let created = label.as_ref().map_or(UNLABELLED, |label| label.created);
        let is_empty = last == Seq::ZERO;
        self.awaited = self.known_log(created, is_empty);
        if is_empty {
            self.awaited.get_or_insert(AwaitedLog { created, is_empty, since: now });
        }

        let replaced = self.replaced_seat(now);
        let Some(joined) = &mut self.joined else { return };
        if last < joined.admitted.log_end.position {
            return;
        }
        joined.replacement.take_if(|replacement| Some(replacement.seat) != replaced);
        if let Some(seat) = replaced {
            joined.replacement.get_or_insert(Replacement { seat, position: last, end: None });
        }
        joined.label = label.filter(|label| joined.is_of(label));
        if let Some(Label { register, .. }) = &joined.label
            && register.chain.log() == self.own.register.chain.log()
        {
            self.own.register.roster.merge(&register.roster);
            self.keep_listed();
        }
    }

    /// Returns the log for which the node waits, if it is still the same one.
    fn known_log(&self, created: u64, is_empty: bool) -> Option<AwaitedLog> {
        self.awaited.filter(|known| is_same_time(known.created, created) && known.is_empty == is_empty)
    }

    /// Takes a label that the node has requested at the time `asked`. Returns false if the log was created again, for
    /// example from a backup. The node must then search its position again.
    pub fn confirm_log(&mut self, asked: Monotonic, label: &Label) -> bool {
        let Some(joined) = self.joined.as_mut().filter(|joined| asked >= joined.since) else { return true };
        joined.confirmed = joined.is_of(label).then_some(asked);
        joined.confirmed.is_some()
    }

    /// Returns a label if the node must first check that it [belongs to the log](Label::is_of_same_log) before it appends.
    /// While the node was stalled or cut off, the log may have been restored to exactly the last record that it has read.
    #[must_use]
    pub fn unconfirmed_label(&self, now: Monotonic) -> Option<Label> {
        let confirmed = self.joined.as_ref()?.confirmed;
        if confirmed.is_some_and(|asked| now < asked.after(CONFIRMED_FOR)) {
            return None;
        }
        self.label()
    }

    /// Notes that the log does not answer.
    pub const fn handle_unavailable(&mut self) {
        self.listening_since = None;
        self.awaited = None;
        if let Some(joined) = &mut self.joined {
            joined.confirmed = None;
        }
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
        if self.own.has_log_of(&report.stored_seat.register) {
            self.own.register.roster.merge(&report.stored_seat.register.roster);
        }
        // One of the two directories is a raw copy of the other.
        if report.stored_seat.seat == self.own.seat && report.status.node < self.node {
            self.own.seat = Seat::draw(self.random);
        }
        self.keep_listed();
    }

    fn keep_listed(&mut self) {
        self.own.register.roster.keep_listed(Seat { id: self.own.seat, name: &self.node });
    }

    /// Notes that the node searches its position in a log. It must have recorded all that it has read, and give out
    /// no number until it [joins](Self::join).
    pub fn leave_log(&mut self) {
        self.joined = None;
    }

    /// Whether the node waits for a log, and must report that although it has not joined.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether the node follows a log.
    #[must_use]
    pub const fn is_joined(&self) -> bool {
        self.joined.is_some()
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
        let replaced = self.replaced_seat(now);
        let has_listened = self.has_listened(now);
        let Some(joined) = &mut self.joined else { return };
        if !activity.is_joined {
            return;
        }

        joined.end = joined.end.max(status.journal_end.min(activity.read_end));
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
        self.peers.retain(|_, peer| peer.is_running(now) || !has_listened || self.awaited.is_some());
        self.note_served();
    }

    /// Returns the message for the other nodes. Puts the missing seats into the health.
    pub fn report(&self, now: Monotonic, status: &Status, health: &mut Health) -> Bytes {
        let awaited = if self.is_joined() { None } else { self.awaited };
        let missing = match awaited {
            Some(awaited) if self.has_listened(now) => {
                self.roll_call(now, &self.own_report(status), awaited, None).missing()
            }
            _ => self.silent_seats(now).into_iter().map(|seat| seat.name.into()).collect(),
        };
        health.missing = missing.into_iter().collect();

        let mut message = BytesMut::from(health.encode_after(status));
        put_answer(awaited.map(|awaited| awaited.created), &self.stored, &mut message);
        message.freeze()
    }

    fn label(&self) -> Option<Label> {
        let mut register = self.own.register.clone();
        register.chain = register.chain.without_lone();
        let admitted = &self.joined.as_ref()?.admitted;
        Some(Label { created: admitted.created?, register, identity: admitted.identity })
    }

    /// Returns the label to write, if the last one that was read has another chain or lists other seats.
    pub fn poll_label(&mut self) -> Option<Label> {
        let found = self.joined.as_mut()?.label.take()?;
        self.label()?.written_over(&found)
    }

    /// Whether this record closes the log, as far as the node knows. It must then not read it, but join again.
    #[must_use]
    pub fn is_closed_by(&self, position: Seq, record: &[u8]) -> bool {
        let is_new = self.joined.as_ref().is_some_and(|joined| position > joined.admitted.log_end.position);
        is_new && split_closing(record).is_some()
    }
}
