//! The state of the log after one of its records, and the record at which a node must begin to read.

use bytes::Bytes;

use super::log::{AppendFailure, LogUnavailable, RecordId, SharedLog};
use super::record::{LogRecord, checksum};
use crate::Seq;
use crate::base::sbe::SbeError;

/// The state of the log after one of its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// The number of the record.
    pub position: Seq,
    /// The [checksum](super::checksum()) of the record.
    pub checksum: u32,
    /// The epoch of the leader. 0 if no node has led yet.
    pub epoch: u64,
    /// The number of the next command.
    pub next_command: Seq,
}

impl LogEnd {
    /// Returns the identity of the record.
    #[must_use]
    pub const fn id(&self) -> RecordId {
        RecordId { number: self.position, checksum: self.checksum }
    }
}

/// The reason why [`find_position`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PositionError {
    /// The log did not answer.
    #[error(transparent)]
    Unavailable(#[from] LogUnavailable),
    /// The log has a record of another program.
    #[error(
        "record {position} of the log is not a record of Strandline: {error}; choose another name for the log"
    )]
    Foreign {
        /// The number of the record.
        position: Seq,
        /// The reason.
        error: SbeError,
    },
    /// The log no longer has commands that this node needs.
    #[error(
        "the log begins with number {first}, but this node needs number {needed}; move its directory aside, because it may have other events if any node ran alone, and copy the directory of another node (`strandline backup`)"
    )]
    Trimmed {
        /// The first command in the log.
        first: Seq,
        /// The first command that the node needs.
        needed: Seq,
    },
    /// The directory has had other erasures than the one that began the log.
    #[error(
        "the directory has had other erasures than the one that began the log, so the nodes could serve different payloads; start the erased node first, on a new stream, and give the others copies of its directory (`strandline backup`). This directory ends with event {last}. Before you delete a directory or the stream, check that the erased node has all its events, except those that a restore was meant to leave out. Otherwise, erase again in the directory that has them"
    )]
    #[non_exhaustive]
    OtherErasure {
        /// The last event of the directory.
        last: Seq,
    },
}

/// Finds the last record of the log whose commands, and all earlier ones, are in a journal that ends at
/// `journal_end`. Returns `None` if the log is empty.
///
/// # Errors
/// Returns a [`PositionError`] if the log cannot be read, or if it no longer has the next command.
pub async fn find_position<L: SharedLog>(log: &L, journal_end: Seq) -> Result<Option<LogEnd>, PositionError> {
    find(log, journal_end, |next| next <= journal_end).await
}

/// Finds the record after which a node of an event bus must begin to read. Its journal of events ends at
/// `journal_end`.
///
/// The node reads the record with its last event again, and all records after that. So it misses no change of
/// a subscription. Returns `None` if the log is empty.
///
/// # Errors
/// Returns a [`PositionError`] if the log cannot be read, or if it no longer has the next event.
pub async fn find_bus_position<L: SharedLog>(
    log: &L,
    journal_end: Seq,
) -> Result<Option<LogEnd>, PositionError> {
    find(log, journal_end, |next| next < journal_end).await
}

/// Finds the last record for which `is_before` is true. Its argument is the number of the next command.
async fn find<L: SharedLog>(
    log: &L,
    journal_end: Seq,
    is_before: impl Fn(Seq) -> bool,
) -> Result<Option<LogEnd>, PositionError> {
    let last = log.last().await?;
    if last == Seq::ZERO {
        return Ok(None);
    }
    let end = end_at(log, last).await?;
    if is_before(end.next_command) {
        return Ok(Some(end));
    }

    let (first, record) = log.fetch(Seq::new(1)).await?;
    let mut found = end_of(first, &record)?;
    if let Ok(LogRecord::Events(block)) = LogRecord::decode(&record)
        && !is_before(found.next_command)
    {
        // The log was trimmed. Begin before this record, because its changes may be missing in the journal.
        let position = first.previous();
        let checksum = block.previous;
        found = LogEnd { position, checksum, epoch: 0, next_command: block.first };
    }
    if found.next_command > journal_end {
        return Err(PositionError::Trimmed { first: found.next_command, needed: journal_end });
    }

    let mut beyond = last.get();
    while beyond.saturating_sub(found.position.get()) > 1 {
        let position = Seq::new(found.position.get().midpoint(beyond));
        let middle = end_at(log, position).await?;
        if middle.position != position {
            return Err(LogUnavailable::new(&"it was trimmed during a search").into());
        }
        if is_before(middle.next_command) {
            found = middle;
        } else {
            beyond = middle.position.get();
        }
    }
    Ok(Some(found))
}

/// Asks for the end of the log again, and returns the later of the two answers. After one stale answer, the log would
/// seem to have lost records, and a sound node could refuse to join.
pub(super) async fn confirm_end<L: SharedLog>(log: &L, found: LogEnd) -> Result<LogEnd, PositionError> {
    let last = log.last().await?;
    if last > found.position { end_at(log, last).await } else { Ok(found) }
}

async fn end_at<L: SharedLog>(log: &L, position: Seq) -> Result<LogEnd, PositionError> {
    let (position, record) = log.fetch(position).await?;
    end_of(position, &record)
}

pub(super) fn end_of(position: Seq, record: &Bytes) -> Result<LogEnd, PositionError> {
    let decoded = LogRecord::decode(record).map_err(|error| PositionError::Foreign { position, error })?;
    let epoch = match &decoded {
        LogRecord::Lead { epoch, .. } => *epoch,
        LogRecord::Block(block) => block.epoch,
        LogRecord::Start { .. } | LogRecord::Events(_) => 0,
    };
    let next_command = decoded.next_number();
    Ok(LogEnd { position, checksum: checksum(record), epoch, next_command })
}

/// Returns a record that a node has read before, or `None` if the log ends before it.
///
/// # Errors
/// Returns an error if the log does not answer.
pub async fn reread<L: SharedLog>(log: &L, position: Seq) -> Result<Option<Bytes>, LogUnavailable> {
    if log.last().await? < position.max(Seq::new(1)) {
        return Ok(None);
    }
    let (found, record) = log.fetch(position).await?;
    // After a trim, only the next record can tell.
    if found == position { Ok(Some(record)) } else { Err(LogUnavailable::new(&"it was trimmed meanwhile")) }
}

/// Appends the first record if the log is empty. `start` returns it, or the reason to wait. Returns whether
/// this call has appended it, and the oldest record of the log.
///
/// # Errors
/// Returns an error if the caller has to try again.
pub async fn begin_log<L: SharedLog>(
    log: &L,
    start: impl FnOnce() -> Result<Bytes, LogUnavailable>,
) -> Result<(bool, Bytes), LogUnavailable> {
    if log.last().await? == Seq::ZERO {
        let start = start()?;
        match log.append(RecordId::default(), alloc::vec![start.clone()]).await {
            Ok(()) => return Ok((true, start)),
            // Another node was faster.
            Err(AppendFailure::NotNext) => {}
            Err(error) => return Err(LogUnavailable::new(&error)),
        }
    }
    let (_, oldest) = log.fetch(Seq::new(1)).await?;
    Ok((false, oldest))
}
