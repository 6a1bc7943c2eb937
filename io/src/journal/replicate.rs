//! The append with which a node of a cluster records a batch of the shared log.

use strandline_core::{Drafts, Framing, Seq};

use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::journal::ticket::Ticket;

impl<F: Framing> Journal<F> {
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
