//! The append with which a node of a cluster records a batch of the shared log.

use strandline_core::{Framing, Seq};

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
    pub fn append_atomic_at(&self, expected: Seq, drafts: &[F::Draft<'_>]) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| match drafts.first() {
            // This appends nothing, and chooses the error.
            Some(first) if state.next_seq() != expected => state.append_if_next(expected, *first),
            _ => state.append_atomic(drafts),
        })
    }
}
