//! The interface of a log that several machines share.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::error::Error;
use core::future::Future;

use bytes::Bytes;

use crate::Seq;

/// A log that several machines share. Its records are numbered from 1, without gaps.
///
/// The tests in `cluster/tests/cluster/contract.rs` run on every implementation.
pub trait SharedLog: Clone + Send + Sync + 'static {
    /// The result of [`read`](Self::read).
    type Reader: LogReader;

    /// Appends records after the record `after`. Fails if another record is the last one, so only one of
    /// several machines gets each number. The log has all records durably when this succeeds. When it
    /// fails with [`NotNext`](AppendFailure::NotNext), this call has appended none of them. After any other
    /// failure, the log has all of them or none.
    fn append(
        &self,
        after: RecordId,
        records: Vec<Bytes>,
    ) -> impl Future<Output = Result<(), AppendFailure>> + Send;

    /// Reads all records from `from` on, in order, and then waits for new ones.
    fn read(&self, from: Seq) -> Self::Reader;

    /// Returns the number of the last record, or 0 if there is none.
    fn last(&self) -> impl Future<Output = Result<Seq, LogUnavailable>> + Send;

    /// Returns one record, or the first later one if the log no longer has it. The caller knows that the log
    /// has reached `position`. Implement this if a reader costs more than one record.
    fn fetch(&self, position: Seq) -> impl Future<Output = Result<(Seq, Bytes), LogUnavailable>> + Send {
        async move { self.read(position).next().await }
    }

    /// Returns the state of the log, for the health of a node. Each node calls this once a second.
    fn state(&self) -> impl Future<Output = Result<LogState, LogUnavailable>> + Send {
        async { self.last().await.map(LogState::new) }
    }
}

/// The state of a [`SharedLog`] that answers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogState {
    /// The number of the last record, or 0 if there is none.
    pub last: Seq,
    /// Why the log accepts no records, and what to do.
    pub refusal: Option<Box<str>>,
    /// A problem that does not stop the log, and its remedy.
    pub warning: Option<Box<str>>,
    /// The age of the oldest record, if the log knows it. A node that is absent for longer cannot catch up from the log.
    pub covered_ms: Option<u64>,
}

impl LogState {
    /// Returns the state of a log without trouble.
    #[must_use]
    pub const fn new(last: Seq) -> Self {
        Self { last, refusal: None, warning: None, covered_ms: None }
    }
}

/// Identifies a record of a [`SharedLog`]. If a log loses its last records, it gives their numbers to others.
/// So the number is not enough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordId {
    /// The number of the record. 0 is the beginning of an empty log.
    pub number: Seq,
    /// The [checksum](super::checksum()) of the record. A log may compare only a part of it.
    pub checksum: u32,
}

impl RecordId {
    /// Returns the records that follow this one, with their numbers.
    pub(super) fn numbered(self, records: &[Bytes]) -> impl Iterator<Item = (Seq, &Bytes)> {
        (self.number.next().get()..).map(Seq::new).zip(records)
    }
}

/// Reads the records of a [`SharedLog`].
pub trait LogReader: Send + 'static {
    /// Waits for the next record. Dropping the future loses no record. If the log no longer has the next
    /// record, returns the first later one. After an error, the next call tries again.
    fn next(&mut self) -> impl Future<Output = Result<(Seq, Bytes), LogUnavailable>> + Send;
}

/// The reason why [`SharedLog::append`] failed.
#[derive(Debug, thiserror::Error)]
pub enum AppendFailure {
    /// The last record of the log has another number. An earlier attempt to append the same records may be
    /// the reason.
    #[error("the log has a different last record")]
    NotNext,
    /// The log may have the records or not, or may still append them later. Read the log to find out.
    #[error("the log did not answer, so the outcome is unknown: {0}")]
    Unknown(Box<dyn Error + Send + Sync>),
    /// The log refused the records, for example because it is full.
    #[error("the log refused the records: {0}")]
    Refused(Box<dyn Error + Send + Sync>),
}

/// The log did not answer.
#[derive(Debug, thiserror::Error)]
#[error("the log does not answer: {0}")]
pub struct LogUnavailable(pub Box<str>);

impl LogUnavailable {
    /// Returns the error for a log that a node may not use until it has heard the others.
    #[must_use]
    pub fn empty() -> Self {
        Self("it is empty or new to this node, so the nodes first compare their journals".into())
    }

    /// Creates the error from its cause.
    #[must_use]
    pub fn new(cause: &dyn core::fmt::Display) -> Self {
        Self(cause.to_string().into())
    }
}
