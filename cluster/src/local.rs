//! The position of this node: its own journals, compared with the log.

use std::time::Duration;

use bytes::Bytes;
use strandline::session::{Session, SessionJournal};
use strandline::{Engine, ReadError, ReadStep, Seq};
use strandline_core::cluster::{
    LogEnd, LogRecord, LogUnavailable, Numbered, PositionError, SharedLog, find_position,
};
use tokio::time::{sleep, timeout};

use crate::error::ClusterOpenError;

/// The time after which a request to the log counts as failed.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which [`reread`] gives up. The node asks again later.
const REREAD_TIMEOUT: Duration = Duration::from_secs(1);
/// The time before the next attempt if the log does not answer.
const LOG_RETRY: Duration = Duration::from_millis(200);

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

/// Waits until the log answers `request`.
pub(crate) async fn until_available<T, F: Future<Output = Result<T, ClusterOpenError>>>(
    mut request: impl FnMut() -> F,
) -> Result<T, ClusterOpenError> {
    let mut reported = None;
    loop {
        let error = match timeout(LOG_TIMEOUT, request()).await {
            Ok(Err(ClusterOpenError::Position(PositionError::Unavailable(error)))) => error.to_string(),
            Ok(answered) => return answered,
            Err(_) => "the log does not answer".to_owned(),
        };
        if reported.as_ref() != Some(&error) {
            tracing::warn!("{error}; trying again");
            reported = Some(error);
        }
        sleep(LOG_RETRY).await;
    }
}

/// Finds the last record of the log whose commands are all in the journal. Checks that the journal has the
/// same commands there. Otherwise, the log has lost commands and got others since.
pub(crate) async fn find<E: Engine + Send + 'static, L: SharedLog>(
    log: &L,
    session: &Session<Numbered<E>>,
) -> Result<LogEnd, ClusterOpenError> {
    let journal_end = session.durable_end(SessionJournal::Input);
    let end = find_position(log, journal_end).await?.ok_or(ClusterOpenError::LogMissing)?;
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

/// Returns a record, or `None` if the log no longer has it.
pub(crate) async fn reread<L: SharedLog>(log: &L, position: Seq) -> Result<Option<Bytes>, LogUnavailable> {
    let read = async {
        if log.last().await? < position {
            return Ok(None);
        }
        let (found, record) = log.fetch(position).await?;
        Ok((found == position).then_some(record))
    };
    timeout(REREAD_TIMEOUT, read).await.unwrap_or_else(|_| Err(LogUnavailable::new(&"it took too long")))
}
