//! The error of a journal that has stopped.

use strandline_core::storage::Poison;

/// The error of a journal that stopped after a failure with an unknown outcome. Durable records can still be
/// read. To append again, reopen the journal: recovery then finds out which records are on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Poisoned {
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] Poison),
    /// A thread panicked during a commit.
    #[error(
        "the journal stopped because a thread panicked during a commit; acknowledged records are safe; \
         reopen the journal to continue"
    )]
    Panicked,
    /// The journal `subscriptions` of an event bus stopped. The bus then stops its journal of events too.
    #[error("the event bus stopped because its journal `subscriptions` stopped: {0}")]
    Subscriptions(Poison),
    /// This process was forked from the one that opened the journal. The fork has neither the journal's
    /// threads nor its lock.
    #[error("this process was forked after the journal was opened; open the journal after the fork")]
    Forked,
    /// The journal belongs to a backup, which cannot be trimmed. It can still be read.
    #[error("{}", strandline_core::storage::DraftError::Backup)]
    Backup,
}
