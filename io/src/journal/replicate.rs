//! The calls with which a node of a cluster records the shared log, and keeps other writers out.

use std::sync::Arc;

use strandline_core::{Drafts, Framing, Seq};

use crate::clock::timestamp;
use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::journal::shared::Shared;
use crate::journal::ticket::{Pending, Ticket};

/// Makes a journal refuse local writes until it is dropped. It does not keep the journal open.
#[doc(hidden)]
#[must_use = "the journal accepts local writes again when this is dropped"]
pub struct NodeGuard<F: Framing>(Arc<Shared<F>>);

impl<F: Framing> Drop for NodeGuard<F> {
    fn drop(&mut self) {
        if let Ok(mut state) = self.0.try_lock()
            && let Ok(core) = state.core()
        {
            core.detach_node();
        }
    }
}

impl<F: Framing> Journal<F> {
    /// Reserves the journal for a node. Blocks until each earlier append is durable or has failed, so that only
    /// the node moves the end afterwards.
    #[doc(hidden)]
    pub fn attach_node(&self) -> NodeGuard<F> {
        if let Ok(mut state) = self.shared().try_lock()
            && let Ok(core) = state.core()
        {
            core.attach_node();
        }
        // A rollback ends the pending appends too, and a poisoned journal stops the node at its first record.
        let _ = self.flush();
        NodeGuard(Arc::clone(self.shared()))
    }

    /// Works like [`append_tagged_at`](Self::append_tagged_at) for a batch of the shared log.
    ///
    /// # Errors
    /// Returns the errors of that call.
    #[doc(hidden)]
    pub fn append_replicated<'a>(
        &self,
        expected: Seq,
        drafts: impl Drafts<'a, F>,
    ) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| {
            state.check_next(expected)?;
            let accepted = state.core()?.append_replicated(timestamp(), drafts)?;
            Ok(Pending::stored(accepted.seq, Arc::clone(state.note_accepted(accepted.commit))))
        })
    }

    /// Works like [`append_atomic_nowait`](Self::append_atomic_nowait), but only if the first record gets the
    /// number `expected`.
    ///
    /// # Errors
    /// Returns the errors of [`append_nowait_if_next`](Self::append_nowait_if_next).
    #[doc(hidden)]
    pub fn append_tagged_at<'a>(
        &self,
        expected: Seq,
        drafts: impl Drafts<'a, F>,
    ) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| state.check_next(expected).and_then(|()| state.append_tagged(drafts)))
    }
}
