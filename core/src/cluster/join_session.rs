//! Decides whether the commands of a session belong to a log, and where its node continues.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::join::{JoinError, earliest_difference};
use super::lineage::Lineage;
use super::log::{LogUnavailable, SharedLog};
use super::position::{
    LogEnd, PositionError, begin_log, confirm_end, find_bus_position, find_position, reread,
};
use super::record::LogRecord;
use super::register::Beginning;
use super::tail::BLOCK_BYTES;
use crate::{ReadError, Seq};

/// The number of commands that [`recall_block`] reads. Each can be almost as long as a record.
const BLOCK_COMMANDS_MAX: u64 = 256;

/// The journal `input` of a node.
pub trait OwnCommands {
    /// Returns the number after the last command.
    fn end(&self) -> Seq;

    /// Returns up to `count` commands. Returns fewer if the journal ends before, or if they were trimmed.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the journal cannot be read.
    fn read(&self, from: Seq, count: usize) -> Result<Vec<Bytes>, ReadError>;
}

/// Finds the last record of the log whose commands are all in the journal. Checks that the journal has the
/// same commands there. Otherwise, the log has lost commands and got others since.
///
/// # Errors
/// Returns a [`JoinError`] if the session does not belong to the log, or the log does not answer.
pub async fn join_session<L: SharedLog>(log: &L, own: &impl OwnCommands) -> Result<LogEnd, JoinError> {
    let found = match find_and_compare(log, own).await {
        Err(found) => found,
        end => return end,
    };
    Err(earliest_difference(log, found, Seq::new(1), |record| compare_block(own, record)).await)
}

pub(super) fn compare_block(own: &impl OwnCommands, record: &LogRecord<'_>) -> Result<(), JoinError> {
    match record {
        LogRecord::Block(block) => compare_commands(own, block.first, &block.commands),
        _ => Ok(()),
    }
}

async fn find_and_compare<L: SharedLog>(log: &L, own: &impl OwnCommands) -> Result<LogEnd, JoinError> {
    let journal_end = own.end();
    let end = find_position(log, journal_end).await?.ok_or_else(LogUnavailable::empty)?;
    if end.next_command < journal_end {
        // The record after the position may hold the end of the journal.
        match reread(log, end.position.next()).await? {
            None => check_appendable(log, own, end).await?,
            Some(record) => _ = compare_record(own, end.position.next(), record)?,
        }
    }

    let (found, record) = log.fetch(end.position).await?;
    let has_commands = compare_record(own, found, record)?;
    if !has_commands {
        // Any number of elections can follow the last command.
        let before = find_bus_position(log, end.next_command).await?.ok_or_else(LogUnavailable::empty)?;
        let position =
            if before.next_command < end.next_command { before.position.next() } else { before.position };
        let (found, record) = log.fetch(position).await?;
        compare_record(own, found, record)?;
    }
    Ok(end)
}

/// Checks that the journal still has the command after the end of the log.
async fn check_appendable<L: SharedLog>(
    log: &L,
    own: &impl OwnCommands,
    end: LogEnd,
) -> Result<(), JoinError> {
    let Err(refusal) = recall_commands(own, end.next_command..end.next_command.next()) else { return Ok(()) };
    if confirm_end(log, end).await? != end {
        return Err(LogUnavailable::new(&"its end changed during a search").into());
    }
    Err(refusal)
}

/// Compares a record with the journal. Returns whether it has commands.
fn compare_record(own: &impl OwnCommands, position: Seq, record: Bytes) -> Result<bool, JoinError> {
    match LogRecord::decode(&record).map_err(|error| PositionError::Foreign { position, error })? {
        LogRecord::Block(block) => {
            compare_commands(own, block.first, &block.commands)?;
            Ok(!block.commands.is_empty())
        }
        _ => Ok(false),
    }
}

/// Compares commands of the log with those in the journal. Ignores commands that the journal lacks.
///
/// # Errors
/// Returns a [`JoinError`] if a command differs or cannot be read.
pub fn compare_commands(own: &impl OwnCommands, first: Seq, commands: &[Bytes]) -> Result<(), JoinError> {
    let own = own.read(first, commands.len()).map_err(JoinError::Read)?;
    for ((own, command), number) in own.iter().zip(commands).zip(first.get()..) {
        if own != command {
            return Err(JoinError::Differs(Seq::new(number)));
        }
    }
    Ok(())
}

/// Reads commands that the log lacks.
///
/// # Errors
/// Returns a [`JoinError`] if the journal no longer has them.
pub fn recall_commands(own: &impl OwnCommands, range: Range<Seq>) -> Result<Vec<Bytes>, JoinError> {
    let count = usize::try_from(range.start.until(range.end)).unwrap_or(usize::MAX);
    let commands = own.read(range.start, count).map_err(JoinError::Read)?;
    if commands.len() < count {
        return Err(JoinError::CannotAppend(range.start, "it was trimmed from the journal".into()));
    }
    Ok(commands)
}

/// Reads commands that the log lacks: at least one, and as many as fit into a record.
pub(super) fn recall_block(own: &impl OwnCommands, range: Range<Seq>) -> Result<Vec<Bytes>, JoinError> {
    let end = range.end.min(Seq::new(range.start.get().saturating_add(BLOCK_COMMANDS_MAX)));
    let mut commands = recall_commands(own, range.start..end)?;
    let mut bytes = 0;
    let fitting = commands.iter().take_while(|command| {
        bytes += command.len() + 4;
        bytes <= BLOCK_BYTES
    });
    commands.truncate(fitting.count().max(1));
    Ok(commands)
}

/// Begins an empty log with the command `first`, or after the journal if that one was trimmed. If the log
/// `replaces` another, it repeats one more command, so that each node has one to compare. Returns whether
/// this call has begun the log, and the oldest record.
///
/// # Errors
/// Returns an error if the caller has to try again.
pub async fn begin_session_log<L: SharedLog>(
    log: &L,
    (own, setup): (Option<&impl OwnCommands>, &[u8]),
    first: Result<Beginning, LogUnavailable>,
    replaces: bool,
) -> Result<(bool, Bytes), LogUnavailable> {
    let start = |beginning: Beginning| {
        let first = beginning.first;
        let first = if replaces { first.previous().max(Seq::new(1)) } else { first };
        let next_command = match own {
            Some(own) if recall_commands(own, first..first.next()).is_err() => own.end(),
            _ => first,
        };
        beginning.record(&LogRecord::Start { next_command, setup }, Lineage::default())
    };
    begin_log(log, || first.map(start)).await
}
