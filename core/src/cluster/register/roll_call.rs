//! Decides which node begins an empty log, or first continues one that no running node serves.
//!
//! If a log was lost, any seat may be the only one with its last events. An answer also brings the roster of its
//! node, so the wait includes the seats that have joined while this directory was away.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::chain::{Chain, Epoch, Origin};
use super::messages::{Register, Report};
use super::roster::{Roster, Seat};
use crate::Seq;
use crate::cluster::lineage::Lineage;
use crate::cluster::record::{LogRecord, Role};

/// How many events or commands a new log repeats at most, for nodes that are behind.
const REPEATED_MAX: u64 = 10_000;

/// The contents of the first record of a log.
#[derive(Clone, Debug, Default)]
pub struct Beginning {
    pub(in crate::cluster) first: Seq,
    register: Register,
}

impl Beginning {
    /// Returns the first record of a log. Earlier releases accept a register only after a lineage.
    pub(in crate::cluster) fn record(&self, start: &LogRecord<'_>, lineage: Lineage) -> Bytes {
        let mut record = BytesMut::from(start.encode());
        let has_register = self.register != Register::default();
        if has_register || lineage != Lineage::default() {
            lineage.encode(&mut record);
        }
        if has_register {
            self.register.encode(&mut record);
        }
        record.freeze()
    }
}

impl From<Seq> for Beginning {
    /// Returns the beginning of a log without a register.
    fn from(first: Seq) -> Self {
        Self { first, register: Register::default() }
    }
}

/// A right that a directory has in addition to those of its seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Right {
    None,
    /// It belongs to no cluster, and so may begin a new one.
    Found,
    /// It has taken over, so on an empty log, only the nodes that were heard count.
    SkipMissing,
}

/// The newest report of another node.
#[derive(Clone, Copy)]
pub(super) struct Answer<'a> {
    pub(super) report: &'a Report,
    pub(super) is_running: bool,
    /// Whether the node runs, and waits for this log.
    pub(super) is_waiting: bool,
}

pub(super) struct RollCall<'a> {
    pub(super) own: &'a Report,
    pub(super) answers: Vec<Answer<'a>>,
    /// The register of the log, unless it is empty.
    pub(super) logged: Option<&'a Register>,
}

impl RollCall<'_> {
    /// Returns all seats that may have events.
    pub(super) fn roster(&self) -> Roster {
        let mut roster = self.roster_of_others();
        roster.merge(&self.own.stored_seat.register.roster);
        roster
    }

    /// Returns the seats that the log and the answers list. A roster from an earlier log has been replaced.
    fn roster_of_others(&self) -> Roster {
        let mut roster = Roster::default();
        for register in self.reports().map(|report| &report.stored_seat.register).chain(self.logged) {
            if register.chain.log().is_none_or(|log| Some(log) >= self.own.chain().log()) {
                roster.merge(&register.roster);
            }
        }
        roster
    }

    /// Whether a later roll call would wait for this directory, or the cluster has no roster yet.
    fn is_listed(&self, right: Right) -> bool {
        let own = &self.own.stored_seat;
        let others = self.roster_of_others();
        let is_of_earlier_release = self.logged.is_some() && own.register.chain.0.is_empty();
        let is_first = (right == Right::Found || is_of_earlier_release) && others.listed().next().is_none();
        is_first || own.served_log().is_some() || others.find(own.seat).is_some()
    }

    /// Returns the names of the seats that do not answer.
    pub(super) fn missing(&self) -> BTreeSet<Box<str>> {
        let roster = self.roster();
        roster.listed().filter(|seat| !self.has_answered(*seat)).map(|seat| seat.name.into()).collect()
    }

    pub(super) fn has_answered(&self, seat: Seat<'_>) -> bool {
        let holds_seat = |report: &Report| report.stored_seat.seat == seat.id;
        holds_seat(self.own)
            || self.answers.iter().any(|answer| answer.is_waiting && holds_seat(answer.report))
    }

    /// Returns the furthest of the nodes that have events which this one lacks.
    pub(super) fn with_more_events(&self) -> Option<&Report> {
        let further = self.reports().filter(|other| other.has_more_events_than(self.own));
        further.max_by_key(|other| other.rank())
    }

    fn further(&self) -> Option<&Report> {
        let is_equal = |other: &&Report| other.counted_end(self.own) == self.own.end();
        let best = self.reports().filter(is_equal).max_by_key(|other| other.rank());
        self.with_more_events().or(best.filter(|best| best.rank() > self.own.rank()))
    }

    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.answers.iter().map(|answer| answer.report)
    }

    /// Returns the reason to wait, if there is one.
    pub(super) fn obstacle(&self, right: Right) -> Option<String> {
        if let Some(busy) = self.answers.iter().find(|answer| answer.is_running && !answer.is_waiting) {
            return Some(format!(
                "node `{}` has not noticed that yet; wait, or restart it",
                busy.report.name()
            ));
        }

        if right != Right::SkipMissing || self.logged.is_some() {
            if let Some(reason) = self.wait_for_missing() {
                return Some(reason);
            }
            if !self.is_listed(right) && self.further().is_none() {
                return Some("no node lists this directory, because it is a copy or new; start the other nodes with their own directories. To restore the whole cluster from this one, stop all nodes, and run `strandline cluster takeover DIR --force` on it".into());
            }
        }

        let other = self.further()?;
        Some(match self.own.has_more_events_than(other) {
            true => format!(
                "node `{}` has other events than this one, after a restore, a takeover or a run without the cluster; keep the node stopped whose events you give up, and restart the others",
                other.name()
            ),
            false => format!(
                "node `{}` must begin it, because that node has more data; keep it running, and check the nodes with `strandline cluster status`. If it waits too, stop all nodes, and take over with its directory. To give up its events instead, keep it stopped, and restart this node",
                other.name()
            ),
        })
    }

    /// Whether an empty directory has begun the log, and this one, which has followed no log, has the most events.
    fn brings_first_events(&self) -> bool {
        let began_empty = self.logged.is_some_and(Register::began_empty);
        let is_new = self.own.chain().log().is_none();
        began_empty && is_new && self.own.end() > Seq::new(1) && self.further().is_none()
    }

    fn wait_for_missing(&self) -> Option<String> {
        let missing = Some(self.missing()).filter(|missing| !missing.is_empty())?;
        let furthest = self.further().unwrap_or(self.own);
        let nodes = if missing.len() == 1 { "node" } else { "nodes" };
        let stopped = if self.logged.is_some() { "all nodes" } else { "the furthest node" };
        let if_mistaken = if self.brings_first_events() {
            " If a node with an empty directory has begun the stream by mistake, and has stored no event, stop all nodes, delete the stream with `nats stream rm`, and start this node first."
        } else {
            ""
        };
        Some(format!(
            "the missing {nodes} {} may have acknowledged events that no other node has; start all nodes with their own directories, and check them with `strandline cluster status`.{if_mistaken} If a directory has already taken over, start that one instead, or stop this node if the cluster has gone back to one machine. So far, node `{}` is furthest, at number {}. Only if all surviving nodes run, and a directory is lost for good, stop {stopped}, and run `strandline cluster takeover DIR --force` on the furthest directory",
            quoted(&missing),
            furthest.name(),
            furthest.end().previous()
        ))
    }

    /// Returns the first record of a log that was created at this time.
    pub(super) fn beginning(&self, created: u64) -> Beginning {
        let end = self.own.end();
        let ends = self.reports().map(|other| other.end().min(other.chain().shared_end(self.own.chain())));
        let first = ends.filter(|other| other.until(end) <= REPEATED_MAX).fold(end, Seq::min);

        let mut chain = self.own.chain().clone();
        let newest = self.reports().map(Report::chain).max_by_key(|chain| chain.log());
        if let Some(newest) = newest
            && chain.log().is_none()
        {
            // The directory comes from an earlier release, and the others know the origin of its events.
            chain = Chain([&newest.without_lone().0[..], &chain.0].concat());
        }
        let previous = chain.log().max(newest.and_then(Chain::log)).unwrap_or_default();
        chain.push(Epoch { id: created.max(previous.saturating_add(1)), first: end, origin: Origin::Log });

        let mut roster = self.roster();
        roster.list(Seat { id: self.own.stored_seat.seat, name: &self.own.status.node });
        Beginning { first, register: Register { chain, roster } }
    }
}

/// Of two nodes with the same events, the one with the higher rank begins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    end: Seq,
    /// Such a node need not wait for the missing ones.
    is_claimed: bool,
    /// A copy may not begin.
    has_served: bool,
    log: Option<u64>,
    /// The record up to which a bus has the changes of subscriptions.
    position: Seq,
}

impl Report {
    pub(super) const fn chain(&self) -> &Chain {
        &self.stored_seat.register.chain
    }

    pub(super) const fn end(&self) -> Seq {
        self.status.journal_end
    }

    pub(super) fn name(&self) -> impl core::fmt::Display {
        self.status.node.escape_debug()
    }

    /// Whether the node may have followed an earlier log.
    pub(super) fn has_past(&self) -> bool {
        self.status.position > Seq::ZERO || self.chain().log().is_some()
    }

    fn rank(&self) -> Rank {
        let is_bus = matches!(self.status.role, Role::Peer | Role::WaitingPeer);
        let position = if is_bus { self.status.position } else { Seq::ZERO };
        let has_served = self.stored_seat.served_log().is_some();
        Rank {
            end: self.end(),
            is_claimed: self.chain().is_claimed(),
            has_served,
            log: self.chain().log(),
            position,
        }
    }

    /// Returns the end of the events that count against another node. The events that this one has stored alone do
    /// not, if the cluster has given their numbers to others.
    fn counted_end(&self, other: &Self) -> Seq {
        let own_from = self.chain().own_from(other.chain());
        let cluster_end = other.end().min(other.chain().own_from(self.chain()));
        if own_from < cluster_end { self.end().min(own_from) } else { self.end() }
    }

    fn has_more_events_than(&self, other: &Self) -> bool {
        self.counted_end(other) > other.end().min(self.chain().shared_end(other.chain()))
    }
}

pub(super) fn quoted<'a>(names: impl IntoIterator<Item = &'a Box<str>>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| format!("`{}`", name.escape_debug())).collect();
    names.join(", ")
}
