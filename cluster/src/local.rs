//! The position of this node: its own journals, compared with the log.

use std::time::Duration;

use bytes::Bytes;
use strandline::session::{Session, SessionJournal};
use strandline::{Engine, ReadError, ReadStep, Seq};
use strandline_core::cluster::{
    LogEnd, LogRecord, LogUnavailable, Numbered, PositionError, SharedLog, begin_log, find_position, reread,
};

use crate::error::ClusterOpenError;

/// Reads up to `count` records of a journal. Returns fewer if the journal ends before, or if they were
/// trimmed.
pub(crate) fn read_records<E: Engine + Send + 'static>(
    session: &Session<Numbered<E>>,
    journal: SessionJournal,
    from: Seq,
    count: usize,
) -> Result<Vec<Bytes>, ReadError> {
    let (mut reader, mut records) = (session.reader(journal, from), Vec::new());
    while records.len() < count {
        let ReadStep::Records(batch) = reader.next_batch(Some(Duration::ZERO))? else { break };
        let missing = count - records.len();
        records.extend(batch.records().take(missing).map(|record| Bytes::copy_from_slice(record.payload)));
    }
    Ok(records)
}

/// Compares commands of the log with those in the journal. Ignores commands that were trimmed.
pub(crate) fn compare<E: Engine + Send + 'static>(
    session: &Session<Numbered<E>>,
    first: Seq,
    commands: &[Bytes],
) -> Result<(), ClusterOpenError> {
    let own = read_records(session, SessionJournal::Input, first, commands.len());
    let own = own.map_err(|error| ClusterOpenError::Session(Box::new(error)))?;
    match own.iter().zip(commands).position(|(own, command)| own != command) {
        Some(at) => {
            Err(ClusterOpenError::Differs { what: "command", number: Seq::new(first.get() + at as u64) })
        }
        None => Ok(()),
    }
}

/// Finds the last record of the log whose commands are all in the journal. Checks that the journal has the
/// same commands there. Otherwise, the log has lost commands and got others since.
pub(crate) async fn find<E: Engine + Send + 'static, L: SharedLog>(
    log: &L,
    session: &Session<Numbered<E>>,
) -> Result<LogEnd, ClusterOpenError> {
    let journal_end = session.durable_end(SessionJournal::Input);
    let end =
        find_position(log, journal_end).await?.ok_or_else(|| PositionError::from(LogUnavailable::empty()))?;
    if end.next_command < journal_end {
        // The record after the position may hold the end of the journal.
        match reread(log, end.position.next()).await.map_err(PositionError::from)? {
            None => _ = recall(session, end.next_command, end.next_command.next())?,
            Some(record) => {
                if let Ok(LogRecord::Block(block)) = LogRecord::decode(&record) {
                    compare(session, block.first, &block.commands)?;
                }
            }
        }
    }
    let mut position = end.position;
    loop {
        let (found, record) = log.fetch(position).await.map_err(PositionError::from)?;
        let decoded = LogRecord::decode(&record);
        match decoded.map_err(|error| PositionError::Foreign { position: found, error })? {
            LogRecord::Block(block) => {
                compare(session, block.first, &block.commands)?;
                return Ok(end);
            }
            // A record without commands.
            LogRecord::Lead { .. } if found == position && position > Seq::new(1) => {
                position = position.previous();
            }
            _ => return Ok(end),
        }
    }
}

/// Reads commands that the log lacks.
pub(crate) fn recall<E: Engine + Send + 'static>(
    session: &Session<Numbered<E>>,
    from: Seq,
    end: Seq,
) -> Result<Vec<Bytes>, ClusterOpenError> {
    let count = usize::try_from(from.until(end)).unwrap_or(usize::MAX);
    let commands = read_records(session, SessionJournal::Input, from, count);
    let commands = commands.map_err(|error| ClusterOpenError::Session(Box::new(error)))?;
    if commands.len() < count {
        return Err(ClusterOpenError::CannotAppend {
            number: from,
            why: "it was trimmed from the journal".into(),
        });
    }
    Ok(commands)
}

/// Begins an empty log with the command `first`, or after the journal if that one was trimmed. Returns
/// whether it did, and the oldest record.
pub(crate) async fn begin<E: Engine + Send + 'static, L: SharedLog>(
    log: &L,
    session: Option<&Session<Numbered<E>>>,
    setup: &[u8],
    first: Result<Seq, LogUnavailable>,
) -> Result<(bool, Bytes), ClusterOpenError> {
    let start = |first: Seq| {
        let trimmed = session.filter(|session| recall(session, first, first.next()).is_err());
        let next_command = trimmed.map_or(first, |session| session.durable_end(SessionJournal::Input));
        LogRecord::Start { next_command, setup }.encode()
    };
    Ok(begin_log(log, || first.map(start)).await.map_err(PositionError::from)?)
}

/// Returns the first record of the journal `input`. It is empty if it was trimmed.
pub(crate) fn setup_of<E: Engine + Send + 'static>(
    session: &Session<Numbered<E>>,
) -> Result<Bytes, ClusterOpenError> {
    let first = read_records(session, SessionJournal::Input, Seq::ZERO, 1);
    Ok(first.map_err(|error| ClusterOpenError::Session(Box::new(error)))?.pop().unwrap_or_default())
}

/// Returns the first command of a log that replaces another. It repeats a command that all nodes have, so
/// that each can compare it.
pub(crate) fn with_overlap(first: Seq) -> Seq {
    first.previous().max(Seq::new(1))
}
