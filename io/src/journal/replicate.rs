//! Reserves a journal for a node of a cluster, which keeps other writers out, and stores the records of its log.

use std::sync::Arc;

use strandline_core::Journal as Core;
use strandline_core::{Drafts, Framing, Seq};

use crate::clock::timestamp;
use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::journal::shared::Shared;
use crate::journal::side_files::RunningJournal as _;
use crate::journal::ticket::{Pending, Ticket};

/// Makes a journal refuse local writes until it is dropped. It does not keep the journal open.
#[doc(hidden)]
#[must_use = "the journal accepts local writes again when this is dropped"]
pub struct NodeGuard<F: Framing>(Arc<Shared<F>>);

impl<F: Framing> Drop for NodeGuard<F> {
    fn drop(&mut self) {
        self.0.with_core(&mut Core::detach_node);
    }
}

impl<F: Framing> Journal<F> {
    /// Reserves the journal for a node. Blocks until each earlier append is durable or has failed, so that only
    /// the node moves the end afterwards.
    #[doc(hidden)]
    pub fn attach_node(&self) -> NodeGuard<F> {
        self.shared().with_core(&mut Core::attach_node);
        // A rollback ends the pending appends too, and a poisoned journal stops the node at its first record.
        let _ = self.flush();
        NodeGuard(Arc::clone(self.shared()))
    }

    /// Stores atomic batches from the number `first` on, and blocks until they are acknowledged. They are accepted
    /// under one lock, so that they share a commit.
    ///
    /// # Errors
    /// Returns the errors of `append_replicated`. Earlier batches may be stored.
    #[doc(hidden)]
    pub fn store_replicated<'a>(
        &self,
        mut first: Seq,
        batches: impl Iterator<Item = impl Drafts<'a, F>>,
    ) -> Result<(), AppendError> {
        let mut batches = batches.peekable();
        while let Some(batch) = batches.next() {
            let mut state = self.shared().try_lock()?;
            state.check_next(first)?;
            let now = timestamp();
            let mut accept = |batch| {
                let accepted = state.core()?.append_replicated(now, batch)?;
                let commit = state.note_accepted(accepted.commit);
                Ok::<_, AppendError>(Pending::stored(accepted.seq, Arc::clone(commit)))
            };

            let mut last = accept(batch)?;
            // A refused batch begins the next round, when no other one waits for a commit.
            while let Some(Ok(pending)) = batches.peek().cloned().map(&mut accept) {
                last = pending;
                batches.next();
            }
            drop(state);
            first = Ticket::new(Arc::clone(self.shared()), last).wait()?.next();
        }
        Ok(())
    }
}
