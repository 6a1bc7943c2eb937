//! The journals of this node's session, for the rules that compare them with the log.

use std::time::Duration;

use bytes::Bytes;
use strandline::session::{Session, SessionJournal};
use strandline::{Engine, ReadError, ReadStep, Reader, RecordFraming, Seq};
use strandline_core::cluster::{
    Beginning, Candidate, JoinError, LogEnd, LogUnavailable, Numbered, OwnCommands, PositionError, SharedLog,
    Status, StoredSeat, begin_session_log, compare_commands, join_session, recall_commands,
};

use crate::error::{ClusterOpenError, unusable};
use crate::link::{Attempt, Entry, Link};
use crate::network::Network;

/// The session of this node.
pub(crate) struct LocalSession<'a, E: Engine>(pub(crate) &'a Session<Numbered<E>>);

impl<E: Engine + Send + 'static> LocalSession<'_, E> {
    /// Compares commands of the log with those in the journal. Ignores commands that were trimmed.
    pub(crate) fn compare(&self, first: Seq, commands: &[Bytes]) -> Result<(), ClusterOpenError> {
        compare_commands(self, first, commands).map_err(about_commands)
    }

    /// Finds the position of the session in the log, and checks that it may join.
    async fn find_in(
        self,
        log: &impl SharedLog,
        network: &impl Network,
        stored_seat: StoredSeat,
    ) -> Result<Entry<LogEnd>, ClusterOpenError> {
        let label = network.label().await.map_err(PositionError::from)?;
        let found = async {
            let end = join_session(log, &self).await?;
            let candidate = Candidate {
                stored_seat: &stored_seat,
                label: label.as_ref(),
                position: end.position,
                is_from_other_log: false,
            };
            let admitted = candidate.admit_session(log, &self).await?;
            Ok(Entry { found: end, admitted })
        };
        match found.await {
            Ok(entry) => Ok(entry),
            Err(error) => Err(about_commands(stored_seat.explain(log, label.as_ref(), error).await)),
        }
    }

    /// Reads commands that the log lacks.
    pub(crate) fn recall(&self, from: Seq, end: Seq) -> Result<Vec<Bytes>, ClusterOpenError> {
        recall_commands(self, from..end).map_err(about_commands)
    }

    /// Returns the first record of the journal `input`. It is empty if it was trimmed.
    pub(crate) fn setup(&self) -> Result<Bytes, ClusterOpenError> {
        Ok(self.read(Seq::ZERO, 1).map_err(unusable)?.pop().unwrap_or_default())
    }
}

impl<E: Engine + Send + 'static> OwnCommands for LocalSession<'_, E> {
    fn end(&self) -> Seq {
        self.0.durable_end(SessionJournal::Input)
    }

    fn read(&self, from: Seq, count: usize) -> Result<Vec<Bytes>, ReadError> {
        read_records(self.0.reader(SessionJournal::Input, from), count)
    }
}

pub(crate) fn about_commands(error: JoinError) -> ClusterOpenError {
    match error {
        JoinError::Differs(number) => ClusterOpenError::Differs { what: "command", number },
        error => error.into(),
    }
}

/// Reads up to `count` records of a journal. Returns fewer if the journal ends before, or if they were
/// trimmed.
pub(crate) fn read_records(mut reader: Reader<RecordFraming>, count: usize) -> Result<Vec<Bytes>, ReadError> {
    let mut records = Vec::new();
    while records.len() < count {
        let ReadStep::Records(batch) = reader.next_batch(Some(Duration::ZERO))? else { break };
        let missing = count - records.len();
        records.extend(batch.records().take(missing).map(|record| Bytes::copy_from_slice(record.payload)));
    }
    Ok(records)
}

/// The beginning of a log.
pub(crate) struct Begun {
    /// Whether this node has begun the log.
    pub(crate) is_first: bool,
    pub(crate) oldest_record: Bytes,
}

/// Begins the log if it is empty. `replaces` states whether it takes the place of an earlier log.
pub(crate) async fn begin<E: Engine + Send + 'static, L: SharedLog>(
    log: &L,
    session: Option<&Session<Numbered<E>>>,
    setup: &[u8],
    first: Result<Beginning, LogUnavailable>,
    replaces: bool,
) -> Result<Begun, ClusterOpenError> {
    let own = session.map(LocalSession);
    let begun = begin_session_log(log, (own.as_ref(), setup), first, replaces).await;
    let (is_first, oldest_record) = begun.map_err(PositionError::from)?;
    Ok(Begun { is_first, oldest_record })
}

/// Joins the log with a session that has recorded all that it has read. Returns the record after which it continues.
pub(crate) async fn rejoin<E: Engine + Send + 'static, L: SharedLog, N: Network>(
    link: &mut Link<L, N>,
    session: &Session<Numbered<E>>,
    replaces: bool,
    status: impl FnMut() -> Option<Status>,
) -> Result<LogEnd, ClusterOpenError> {
    let log = &link.log.clone();
    let network = &link.network.clone();
    let setup = &LocalSession(session).setup()?;
    let find = |Attempt { first, stored_seat }| async move {
        begin(log, Some(session), setup, first, replaces).await?;
        LocalSession(session).find_in(log, network, stored_seat).await
    };
    link.join(find, status).await
}
