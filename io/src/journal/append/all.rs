//! Appends many records with one lock, one reading of the clock and one wait.

use std::sync::Arc;

use strandline_core::storage::Accepted;
use strandline_core::{Framing, Seq};

use crate::clock::timestamp;
use crate::journal::Journal;
use crate::journal::commit::SharedOutcome;
use crate::journal::error::AppendError;
use crate::journal::shared::Shared;

/// The error of [`Journal::append_all`](crate::Journal::append_all).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("only {appended} records were appended: {source}")]
pub struct AppendAllError {
    /// The number of acknowledged records. These are the first records of the call.
    pub appended: u64,
    /// The cause. The journal contains none of the remaining records, except perhaps after
    /// [`AppendError::Poisoned`].
    pub source: AppendError,
}

/// Records of one call that share a commit.
struct CommitShare {
    commit: Arc<SharedOutcome>,
    records: u64,
    last: Seq,
}

impl<F: Framing> Journal<F> {
    /// Appends records in order and blocks until all of them are acknowledged. This is much faster than
    /// repeated calls of [`append`](Self::append), and somewhat faster than
    /// [`append_nowait`](Self::append_nowait) for each record. Records of other threads may come between
    /// these records, and a crash or a full disk may keep only the first ones. If that must not happen, use
    /// [`append_atomic`](Self::append_atomic).
    ///
    /// The iterator must not use the journal. The journal is locked while it takes drafts from the iterator,
    /// so the call would never return.
    ///
    /// Returns the sequence number of the last record, or `None` if there were no drafts.
    ///
    /// # Errors
    /// Returns an [`AppendAllError`] with the number of records that were acknowledged before the failure.
    pub fn append_all<'a>(
        &self,
        drafts: impl IntoIterator<Item = F::Draft<'a>>,
    ) -> Result<Option<Seq>, AppendAllError> {
        // The iterator may hold a large array. In a debug build, each move would copy it on the stack.
        append_batches(self.shared(), drafts.into_iter().by_ref().map(std::iter::once))
    }
}

/// Appends atomic batches in order, and blocks until all of them are acknowledged.
pub(in crate::journal) fn append_batches<'a, F: Framing>(
    shared: &Shared<F>,
    batches: impl Iterator<Item = impl ExactSizeIterator<Item = F::Draft<'a>> + Clone>,
) -> Result<Option<Seq>, AppendAllError> {
    let mut shares = Vec::new();
    let accepted = accept(shared, batches, &mut shares);

    // Even after a refusal, wait for the earlier records, because the error reports how many are acknowledged.
    let mut appended = 0;
    let mut last = None;
    for share in shares {
        let outcome = shared.wait(shared.lock(), &share.commit);
        let seq = outcome.into_result(share.last).map_err(|source| AppendAllError { appended, source })?;
        last = Some(seq);
        appended += share.records;
    }
    accepted.map(|()| last).map_err(|source| AppendAllError { appended, source })
}

/// Passes the records to the core. If too many bytes wait for a commit, this blocks until there is room.
fn accept<'a, F: Framing>(
    shared: &Shared<F>,
    batches: impl Iterator<Item = impl ExactSizeIterator<Item = F::Draft<'a>> + Clone>,
    shares: &mut Vec<CommitShare>,
) -> Result<(), AppendError> {
    let mut state = shared.try_lock()?;
    let mut now = timestamp();
    for batch in batches {
        loop {
            match state.core()?.append_atomic(now, batch.clone()).map_err(AppendError::from) {
                Ok(Accepted { seq, commit }) => {
                    add_to_shares(shares, batch.len() as u64, seq, state.note_accepted(commit));
                    break;
                }
                Err(refused @ AppendError::Full { .. }) => {
                    let oldest = state.commits.oldest().cloned().ok_or(refused)?;
                    shared.wait_for_room(state, &oldest)?;
                }
                Err(refused) => return Err(refused),
            }
            state = shared.lock();
            now = timestamp();
            check_not_failed(shares)?;
        }

        if shared.leader_waits() {
            shared.process.check()?;
            shared.let_leader_pass(state);
            state = shared.lock();
            check_not_failed(shares)?;
        }
        if state.commits.has_full_one() && !state.leading {
            shared.process.check()?;
            // The housekeeping thread writes the full commit while this thread encodes more records.
            shared.wake_housekeeping(&mut state);
            drop(state);
            state = shared.lock();
            check_not_failed(shares)?;
        }
    }
    Ok(())
}

fn add_to_shares(shares: &mut Vec<CommitShare>, records: u64, last: Seq, commit: &Arc<SharedOutcome>) {
    match shares.last_mut() {
        Some(share) if Arc::ptr_eq(&share.commit, commit) => {
            share.records += records;
            share.last = last;
        }
        _ => shares.push(CommitShare { commit: Arc::clone(commit), records, last }),
    }
}

/// Fails if an earlier record of this call failed while this thread did not hold the lock. A rollback
/// discards all waiting records, including those of this call. The later records must not be appended without
/// them.
fn check_not_failed(shares: &[CommitShare]) -> Result<(), AppendError> {
    if let Some(share) = shares.last()
        && let Some(outcome) = share.commit.outcome()
    {
        outcome.into_result(share.last)?;
    }
    Ok(())
}
