//! The output of a journal, and the reasons why it refuses records or stops.

use crate::base::{CommitId, EffectId, IoFailure, Shortage};
use crate::{Effect, SegmentId, Seq};

/// An effect to perform or a change to report. Call [`Journal::poll_output`](crate::Journal::poll_output)
/// until it returns `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The caller must perform this effect and return a [`Completion`](crate::Completion) with the same id.
    Effect {
        /// The identity of the effect.
        id: EffectId,
        /// The operation to perform.
        effect: Effect,
    },
    /// Every record before `end` is written. This output acknowledges the records. The journal emits it only
    /// under [`SyncPolicy::Interval`](crate::base::SyncPolicy::Interval) and
    /// [`SyncPolicy::Never`](crate::base::SyncPolicy::Never).
    Written {
        /// The exclusive end of the written records.
        end: Seq,
        /// The newest commit whose records are all before `end`.
        commit: CommitId,
    },
    /// Every record before `end` is durable.
    Durable {
        /// The exclusive end of the durable records.
        end: Seq,
        /// The newest commit whose records are all before `end`.
        commit: CommitId,
    },
    /// The journal ran out of space or of file descriptors, and rolled back all records starting at `from`.
    /// Their numbers are reused. Every unacknowledged commit up to `commit` has failed.
    RolledBack {
        /// The first sequence number to be reused.
        from: Seq,
        /// The newest commit that failed.
        commit: CommitId,
        /// The missing resource.
        shortage: Shortage,
    },
    /// Records before `first` were trimmed.
    Trimmed {
        /// The new start of the journal: the oldest retained sequence number.
        first: Seq,
    },
    /// The journal stopped after a failure with an unknown outcome. Reopen it to recover. Reported once.
    Poisoned(Poison),
    /// The journal is closed.
    Closed,
}

/// Why a journal is poisoned: an operation failed, and its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the journal stopped: segment {segment}: {failure}. {}", next_step(failure))]
pub struct Poison {
    /// The segment of the failed operation.
    pub segment: SegmentId,
    /// The failed operation and its cause.
    pub failure: IoFailure,
}

const fn next_step(failure: &IoFailure) -> &'static str {
    if failure.is_removed() {
        "Acknowledged records may be missing; restore the files or a backup, and reopen the journal"
    } else {
        "Acknowledged records are safe; reopen the journal to continue"
    }
}

/// Why an append was refused. The journal accepted no part of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The record cannot be stored.
    #[error(transparent)]
    Draft(#[from] crate::storage::DraftError),
    /// Too many bytes are waiting to be committed.
    #[error(
        "{pending} bytes already wait for a commit, and this record would exceed the limit of {max}; wait for a commit and try again"
    )]
    Full {
        /// The number of waiting bytes.
        pending: usize,
        /// The limit, `pending_bytes_max`.
        max: usize,
    },
    /// The highest sequence number is in use.
    #[error("the journal has used its last sequence number, {}; start a new journal", Seq::LAST)]
    SequenceExhausted,
    /// The journal is poisoned.
    #[error(transparent)]
    Poisoned(#[from] Poison),
    /// The journal is closed or closing.
    #[error("the journal is closed; open it again to append")]
    Closed,
}

/// An accepted record. Wait for its commit, not for its sequence number. After a rollback, another record
/// gets the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The record's sequence number.
    pub seq: Seq,
    /// The commit that contains the record.
    pub commit: CommitId,
}

/// The parts of a consistent copy of a journal. All copied records are durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPlan {
    /// Each segment, with the number of bytes to copy from its beginning.
    pub segments: alloc::vec::Vec<(SegmentId, u64)>,
    /// The mark to write after the bytes of the last segment: its offset and its bytes. `None` for version 1.
    pub mark: Option<(u64, bytes::Bytes)>,
    /// The exclusive end of the copied records.
    pub end: Seq,
}
