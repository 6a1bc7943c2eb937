//! Decides whether the events of a directory are the past of a log.
//!
//! Equal last events prove nothing, because clients repeat their calls after a restore. So all events from the point
//! at which the two chains part must be in the log.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::chain::{Chain, Epoch, Origin};
use super::closing::{Closer, closer_of, split_closing};
use super::messages::{Label, Register};
use super::roster::Seat;
use super::stored_seat::{StoredSeat, is_same_time};
use crate::Seq;
use crate::cluster::join::{JoinError, OwnBus, compare_record, recall};
use crate::cluster::join_session::{OwnCommands, compare_block, recall_block};
use crate::cluster::lineage::Lineage;
use crate::cluster::log::{LogUnavailable, SharedLog};
use crate::cluster::position::{LogEnd, PositionError, confirm_end, end_of, find_bus_position};
use crate::cluster::record::LogRecord;
use crate::remote::StoreIdentity;

/// The register and the end of a log that has records.
#[derive(Clone, Debug)]
pub(super) struct Survey {
    pub(super) register: Register,
    /// The time at which the log was created, if it has a label.
    pub(super) created: Option<u64>,
    pub(super) end: LogEnd,
    last_record: Bytes,
}

impl Survey {
    /// Surveys a log that has the record `reached`.
    pub(super) async fn of<L: SharedLog>(
        log: &L,
        label: Option<&Label>,
        own: &StoredSeat,
        reached: Seq,
    ) -> Result<Self, PositionError> {
        let last = log.last().await?.max(reached);
        if last == Seq::ZERO {
            return Err(LogUnavailable::empty().into());
        }
        let (_, oldest) = log.fetch(Seq::new(1)).await?;
        let (position, record) = log.fetch(last).await?;
        let end = confirm_end(log, end_of(position, &record)?).await?;
        let (position, last_record) = log.fetch(end.position).await?;
        let end = end_of(position, &last_record)?;
        let created = label.map(|label| label.created);
        Ok(Self { register: register_of(&oldest, label, own), created, end, last_record })
    }

    /// Returns the seat that has closed the log, unless a later record has opened it again.
    pub(super) fn closed_by(&self) -> Option<u64> {
        split_closing(&self.last_record).map(|(seat, _)| seat)
    }

    /// Refuses a log that another directory has closed.
    pub(super) fn check_open_to(&self, own: &StoredSeat) -> Result<(), String> {
        if self.closed_by() == Some(own.seat) {
            return Ok(());
        }
        let mut known = self.register.clone();
        known.roster.merge(&own.register.roster);
        let Some(closer) = closer_of(&self.last_record, &known) else { return Ok(()) };
        Err(format!(
            "{closer} has taken over and closed the stream, so only its directory can continue the cluster; to continue on this stream, start that directory as a node, and when it is ready, this one. If the cluster has moved, start this node with the flags of the new stream. If it has gone back to one machine, or has run `cluster leave`, keep this node stopped, or, to begin a new cluster from that machine, delete the stream with `nats stream rm`, and give the other nodes copies of its directory. If that directory is lost for good, run `strandline cluster takeover DIR --force` on another node's directory or a restored copy"
        ))
    }

    /// Refuses a log that the directory has left for a newer one.
    pub(super) fn check_not_older(&self, own: &Chain) -> Result<(), String> {
        let logged = &self.register.chain;
        if logged.log().is_none_or(|log| Some(log) >= own.log()) {
            return Ok(());
        }
        if own.is_foreign_to(logged) {
            return Err(OTHER_CLUSTER.into());
        }
        Err("the directory has followed a newer stream than this one; if the cluster has moved, start the node with the `--servers` and the `--cluster` of the newer stream. If this stream comes from an old backup, delete it with `nats stream rm`, and start all nodes. To return to this stream instead, save the newer events, and give the node a copy of a directory that has stayed here".into())
    }
}

/// The refusal of a log that shares no past with the directory.
pub(in crate::cluster) const OTHER_CLUSTER: &str = "the stream belongs to another cluster than the directory; check `--cluster`, `--servers` and the login. If a node with an empty directory has begun the stream by mistake, stop all nodes, and move aside the directories that have joined that stream. Then delete the stream with `nats stream rm`, start the nodes that have the store, and restart any program that was refused. If the moved directories have events, save them as in docs/cluster-reference.md#save-the-events-of-a-refused-node. If this directory is the wrong one, move it aside, and give the node a copy of a running one (`strandline backup`)";

/// Returns the register of a log. The first record is the authority, and the label has the later seats.
fn register_of(oldest: &Bytes, label: Option<&Label>, own: &StoredSeat) -> Register {
    let started = register_in_start(oldest);
    let Some(label) = label else { return started.unwrap_or_default() };
    // A label can be missing or outdated, so a directory that has served this log knows better.
    let has_served = own.served_log().is_some_and(|served| is_same_time(served, label.created));
    let labelled = Some(&label.register).filter(|register| register.chain.log().is_some() && !has_served);

    let mut register = started.or_else(|| labelled.cloned()).unwrap_or_else(|| {
        let mut chain = own.register.chain.without_lone();
        if chain.log().is_none() {
            // An earlier release has begun the log. Nodes that are upgraded at once all find the same id.
            chain.push(Epoch { id: label.created, first: Seq::ZERO, origin: Origin::Log });
        }
        Register { chain, ..Register::default() }
    });
    if register.chain.log() == label.register.chain.log() {
        register.roster.merge(&label.register.roster);
    }
    register
}

pub(in crate::cluster) fn register_in_start(record: &Bytes) -> Option<Register> {
    let start @ LogRecord::Start { .. } = LogRecord::decode(record).ok()? else { return None };
    let (_, rest) = Lineage::decode(record.get(start.encode().len()..)?).ok()?;
    let (register, _) = Register::decode(rest).ok()?;
    Some(register)
}

impl StoredSeat {
    /// Returns a better error if the directory does not fit because the log is the wrong one: it belongs to another
    /// cluster, or the directory has left it for a newer one. Such a log proves nothing about the directory's events,
    /// so no difference may be noted, and the advice to copy another node would lose them.
    pub async fn explain<L: SharedLog>(&self, log: &L, label: Option<&Label>, error: JoinError) -> JoinError {
        if !matches!(error, JoinError::Differs(_) | JoinError::Position(PositionError::Trimmed { .. })) {
            return error;
        }
        let own = &self.register.chain;
        match Survey::of(log, label, self, Seq::ZERO).await {
            Ok(survey) if own.is_foreign_to(&survey.register.chain) => {
                JoinError::Refused(OTHER_CLUSTER.into())
            }
            Ok(survey) => survey.check_not_older(own).map_or_else(JoinError::Refused, |()| error),
            Err(PositionError::Unavailable(reason)) => PositionError::from(reason).into(),
            Err(_) => error,
        }
    }
}

/// A directory that has found its position in a log.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Its [stored seat](super::Registrar::stored_seat).
    pub stored_seat: &'a StoredSeat,
    /// The label of the log, if its servers can keep one.
    pub label: Option<&'a Label>,
    /// The record after which it would read.
    pub position: Seq,
    /// Whether its lineage shows that it has not followed this log. Only a directory without a chain needs that.
    pub is_from_other_log: bool,
}

/// The proof that a directory has the past of a log. Pass it to [`Registrar::join`](super::Registrar::join).
#[derive(Clone, Debug)]
pub struct Admitted {
    pub(super) register: Register,
    /// The time at which the log was created, if it has a label.
    pub(super) created: Option<u64>,
    pub(super) log_end: LogEnd,
    /// The events that the directory has stored alone, and that it still has to append.
    pub(super) unshared: Range<Seq>,
    /// The identity that the node states, and keeps in the label. The caller sets it for a bus.
    pub identity: Option<StoreIdentity>,
    /// Whether the directory must wait until the log has reached its floor. Nothing is compared until then.
    pub(super) is_early: bool,
}

impl Admitted {
    /// Checks that the log or the directory has all that the node had which has begun the log.
    pub(super) fn check_floor(&self) -> Result<(), LogUnavailable> {
        if self.is_early { Err(LogUnavailable::new(&unfinished(&self.register.chain))) } else { Ok(()) }
    }

    /// Returns the register that the directory has once it follows the log.
    pub(super) fn register_for(&self, own: &StoredSeat, node: &str) -> Register {
        let mut register = self.register.clone();
        if register.roster.0.is_empty() || register.chain.log() == own.register.chain.log() {
            register.roster.merge(&own.register.roster);
        }
        register.roster.list(Seat { id: own.seat, name: node });
        if !self.unshared.is_empty() {
            register.chain.push_own(self.unshared.start);
        }
        register
    }

    /// Appends the events that a closed log lacks, and keeps it closed meanwhile. Otherwise, a crash would leave their
    /// numbers to the other nodes.
    async fn hand_back<L: SharedLog>(
        &mut self,
        log: &L,
        closer: Closer,
        end: Seq,
        recall: impl Fn(Range<Seq>) -> Result<Vec<Bytes>, JoinError>,
    ) -> Result<(), JoinError> {
        self.check_floor()?;
        while self.log_end.next_command < end {
            let events = recall(self.log_end.next_command..end)?;
            let appended = closer.append(log, self.log_end, events).await;
            self.log_end = appended.map_err(|error| LogUnavailable::new(&error))?;
        }
        self.unshared = end..end;
        Ok(())
    }
}

impl Candidate<'_> {
    /// Checks that a bus may join. If it has closed the log, first appends the events that it has stored since.
    ///
    /// # Errors
    /// Returns a [`JoinError`] if it may not, or has to try again.
    pub async fn admit_bus<L: SharedLog>(&self, log: &L, own: &impl OwnBus) -> Result<Admitted, JoinError> {
        let survey = self.survey(log).await?;
        let mut admitted = self.compare_bus(log, &survey, own).await?;
        if let Some(seat) = survey.closed_by() {
            let closer = Closer { seat, is_session: false };
            admitted.hand_back(log, closer, own.retained().end, |range| recall(own, range)).await?;
        }
        Ok(admitted)
    }

    /// Works like [`admit_bus`](Self::admit_bus) for a session.
    ///
    /// # Errors
    /// Returns a [`JoinError`] if it may not join, or has to try again.
    pub async fn admit_session<L: SharedLog>(
        &self,
        log: &L,
        own: &impl OwnCommands,
    ) -> Result<Admitted, JoinError> {
        let survey = self.survey(log).await?;
        let mut admitted = self.compare_session(log, &survey, own).await?;
        if let Some(seat) = survey.closed_by() {
            let closer = Closer { seat, is_session: true };
            admitted.hand_back(log, closer, own.end(), |range| recall_block(own, range)).await?;
        }
        Ok(admitted)
    }

    async fn survey<L: SharedLog>(&self, log: &L) -> Result<Survey, JoinError> {
        let survey = Survey::of(log, self.label, self.stored_seat, self.position).await?;
        survey.check_not_older(&self.stored_seat.register.chain).map_err(JoinError::Refused)?;
        survey.check_open_to(self.stored_seat).map_err(JoinError::Refused)?;
        Ok(survey)
    }

    pub(super) async fn compare_bus<L: SharedLog>(
        &self,
        log: &L,
        survey: &Survey,
        own: &impl OwnBus,
    ) -> Result<Admitted, JoinError> {
        let (admitted, doubtful) = self.compare_chains(survey, own.retained().end)?;
        let is_retained = own.retained().start <= doubtful.start;
        compare_all(log, doubtful, is_retained, |record| compare_record(own, record)).await?;
        Ok(admitted)
    }

    pub(super) async fn compare_session<L: SharedLog>(
        &self,
        log: &L,
        survey: &Survey,
        own: &impl OwnCommands,
    ) -> Result<Admitted, JoinError> {
        let (admitted, doubtful) = self.compare_chains(survey, own.end())?;
        let is_retained =
            doubtful.is_empty() || !own.read(doubtful.start, 1).map_err(JoinError::Read)?.is_empty();
        compare_all(log, doubtful, is_retained, |record| compare_block(own, record)).await?;
        Ok(admitted)
    }

    /// Returns the proof, and the events that must first equal those in the log.
    fn compare_chains(&self, survey: &Survey, end: Seq) -> Result<(Admitted, Range<Seq>), JoinError> {
        let own = &self.stored_seat.register.chain;
        let chain = &survey.register.chain;
        let log_end = survey.end.next_command;
        let mut shared_end = own.shared_end(chain);
        if self.is_from_other_log && own.log().is_none() && chain.floor() > Seq::ZERO {
            shared_end = shared_end.min(chain.floor());
        }
        let own_from = own.own_from(chain).min(end);
        let admitted = Admitted {
            created: survey.created,
            log_end: survey.end,
            unshared: own_from.max(log_end)..end,
            is_early: log_end.max(end.min(shared_end)) < chain.floor(),
            register: survey.register.clone(),
            identity: None,
        };
        if admitted.is_early {
            return Ok((admitted, end..end));
        }

        // Only the events that the directory has stored alone may be missing in the log. A later log has given up the others.
        if shared_end.max(log_end) < own_from {
            return Err(JoinError::Differs(shared_end));
        }
        Ok((admitted, shared_end..end.min(log_end)))
    }
}

fn unfinished(chain: &Chain) -> String {
    format!(
        "it still lacks numbers up to {}, which the node that has begun it must append again; start all nodes. If that node is lost for good, stop all nodes, delete the stream with `nats stream rm`, and run `strandline cluster takeover DIR --force` on the furthest directory",
        chain.floor().previous()
    )
}

/// Compares each record that has one of these events. An event that either side no longer has counts as different.
async fn compare_all<L: SharedLog>(
    log: &L,
    doubtful: Range<Seq>,
    is_retained: bool,
    compare: impl Fn(&LogRecord<'_>) -> Result<(), JoinError>,
) -> Result<(), JoinError> {
    if doubtful.is_empty() {
        return Ok(());
    }
    let mut end = match find_bus_position(log, doubtful.start.next()).await {
        Err(PositionError::Trimmed { .. }) => None,
        found => Some(found?.ok_or_else(LogUnavailable::empty)?),
    }
    .filter(|end| is_retained && end.next_command <= doubtful.start)
    .ok_or(JoinError::Differs(doubtful.start))?;

    while end.next_command < doubtful.end {
        let (position, record) = log.fetch(end.position.next()).await?;
        if position != end.position.next() {
            return Err(LogUnavailable::new(&"it was trimmed during a search").into());
        }
        end = end_of(position, &record)?;
        compare(&LogRecord::decode(&record).map_err(|error| PositionError::Foreign { position, error })?)?;
    }
    Ok(())
}
