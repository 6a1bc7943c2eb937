//! Decides whether the events of a directory are the past of a log.
//!
//! Equal last events prove nothing, because clients repeat their calls after a restore. So all events from the point
//! at which the two chains part must be in the log.

use alloc::format;
use alloc::string::String;
use core::ops::Range;

use bytes::Bytes;

use super::chain::{Chain, Epoch, Origin};
use super::messages::{Label, Register, StoredSeat, split_closing};
use crate::Seq;
use crate::cluster::join::{JoinError, OwnBus, compare_record};
use crate::cluster::join_session::{OwnCommands, compare_block};
use crate::cluster::lineage::Lineage;
use crate::cluster::log::{LogUnavailable, SharedLog};
use crate::cluster::position::{LogEnd, PositionError, confirm_end, end_of, find_bus_position};
use crate::cluster::record::LogRecord;

/// The register and the end of a log that has records.
pub(super) struct Survey {
    pub(super) register: Register,
    pub(super) end: LogEnd,
    pub(super) last_record: Bytes,
}

impl Survey {
    /// Surveys a log that has the record `reached`. `own` is the chain of the directory.
    pub(super) async fn of<L: SharedLog>(
        log: &L,
        label: Option<&Label>,
        own: &Chain,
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
        Ok(Self { register: register_of(&oldest, label, own), end, last_record })
    }

    /// Returns the seat that has closed the log, unless a later record has opened it again.
    pub(super) fn closed_by(&self) -> Option<u64> {
        split_closing(&self.last_record).map(|(seat, _)| seat)
    }

    /// Refuses a log that the directory has left for a newer one.
    pub(super) fn check_not_older(&self, own: &Chain) -> Result<(), String> {
        if self.register.chain.log().is_none_or(|log| Some(log) >= own.log()) {
            return Ok(());
        }
        Err("the directory has followed a newer stream than this one, so the cluster has moved or was restored; start the node with the `--servers` and the `--cluster` of the newer stream. To return to this stream instead, save the newer events, and give the node a copy of a directory that has stayed here".into())
    }
}

/// Returns the register of a log. The first record is the authority, and the label has the later seats.
fn register_of(oldest: &Bytes, label: Option<&Label>, own: &Chain) -> Register {
    let started = register_in_start(oldest);
    let Some(label) = label else { return started.unwrap_or_default() };
    if let Some(mut register) = started {
        if register.chain.log() == label.register.chain.log() {
            register.roster.merge(&label.register.roster);
        }
        return register;
    }
    if label.register.chain.log().is_some() {
        return label.register.clone();
    }

    // An earlier release has begun the log. Nodes that are upgraded at once all find the same id.
    let mut chain = own.without_lone();
    if chain.log() != Some(label.created) {
        chain.push(Epoch { id: label.created, first: Seq::ZERO, origin: Origin::Log });
    }
    Register { chain, ..Register::default() }
}

fn register_in_start(record: &Bytes) -> Option<Register> {
    let start @ LogRecord::Start { .. } = LogRecord::decode(record).ok()? else { return None };
    let (_, rest) = Lineage::decode(record.get(start.encode().len()..)?).ok()?;
    Register::decode(rest).ok()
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

/// The permission to [join](super::Registrar::join) a log.
#[derive(Clone, Debug)]
pub struct Admitted {
    pub(super) register: Register,
    /// The time at which the log was created, if it has a label.
    pub(super) created: Option<u64>,
    pub(super) log_end: LogEnd,
    /// The events that the directory has stored alone, and that it still has to append.
    pub(super) unshared: Range<Seq>,
}

impl Candidate<'_> {
    /// Checks that a bus may join.
    ///
    /// # Errors
    /// Returns a [`JoinError`] if it may not, or has to try again.
    pub async fn admit_bus<L: SharedLog>(&self, log: &L, own: &impl OwnBus) -> Result<Admitted, JoinError> {
        let (admitted, doubtful) = self.admit(log, own.retained().end).await?;
        let is_retained = own.retained().start <= doubtful.start;
        compare_all(log, doubtful, is_retained, |record| compare_record(own, record)).await?;
        Ok(admitted)
    }

    /// Checks that a session may join.
    ///
    /// # Errors
    /// Returns a [`JoinError`] if it may not, or has to try again.
    pub async fn admit_session<L: SharedLog>(
        &self,
        log: &L,
        own: &impl OwnCommands,
    ) -> Result<Admitted, JoinError> {
        let (admitted, doubtful) = self.admit(log, own.end()).await?;
        let is_retained =
            doubtful.is_empty() || !own.read(doubtful.start, 1).map_err(JoinError::Read)?.is_empty();
        compare_all(log, doubtful, is_retained, |record| compare_block(own, record)).await?;
        Ok(admitted)
    }

    /// Returns the permission, and the events that must first equal those in the log.
    async fn admit<L: SharedLog>(&self, log: &L, end: Seq) -> Result<(Admitted, Range<Seq>), JoinError> {
        let own = &self.stored_seat.register.chain;
        let survey = Survey::of(log, self.label, own, self.position).await?;
        survey.check_not_older(own).map_err(JoinError::Refused)?;
        if let Some(seat) = survey.closed_by().filter(|seat| *seat != self.stored_seat.seat) {
            return Err(JoinError::Refused(taken_over(&survey.register, seat)));
        }

        let chain = &survey.register.chain;
        let log_end = survey.end.next_command;
        let mut shared_end = own.shared_end(chain);
        if self.is_from_other_log && own.log().is_none() && chain.floor() > Seq::ZERO {
            shared_end = shared_end.min(chain.floor());
        }
        if log_end.max(end.min(shared_end)) < chain.floor() {
            return Err(LogUnavailable::new(&unfinished(chain)).into());
        }

        // Only the events that the directory has stored alone may be missing in the log. A later log has given up the others.
        let own_from = own.own_from(chain).min(end);
        if shared_end.max(log_end) < own_from {
            return Err(JoinError::Differs(shared_end));
        }
        let admitted = Admitted {
            created: self.label.map(|label| label.created),
            log_end: survey.end,
            unshared: own_from.max(log_end)..end,
            register: survey.register,
        };
        Ok((admitted, shared_end..end.min(log_end)))
    }
}

pub(super) fn taken_over(register: &Register, seat: u64) -> String {
    let node = register.roster.find(seat).map_or("?", |seat| seat.name);
    format!(
        "node `{}` has taken over and closed the stream, so only its directory can continue the cluster; keep this node stopped, or give it the flags of the new stream if the cluster has moved. To continue on this stream, start that node here first. If that directory is lost for good, run `strandline cluster takeover --force` on this one. If the cluster has gone back to one machine, delete the stream",
        node.escape_debug()
    )
}

pub(super) fn unfinished(chain: &Chain) -> String {
    format!(
        "it still lacks numbers up to {}, which the node that has begun it must append again; start all nodes. If that node is lost for good, delete the stream, and run `strandline cluster takeover --force` on the furthest directory",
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
