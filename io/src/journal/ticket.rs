//! The ticket of a record that is accepted but not acknowledged yet.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use strandline_core::{Framing, Seq};

use crate::journal::commit::{Outcome, SharedOutcome};
use crate::journal::error::AppendError;
use crate::journal::gather::Writer;
use crate::journal::shared::{Parked, Shared};
use crate::poisoned::Poisoned;
use crate::threads::fork::Process;

/// The result of [`append_nowait`](crate::Journal::append_nowait), which reports whether the record was
/// acknowledged.
///
/// A clone of a ticket reports the same result. A thread can block on the ticket with [`wait`](Self::wait),
/// and a task can await it. The journal commits the record even if the ticket is dropped.
///
/// ```
/// use strandline::RecordJournal;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// let journal = RecordJournal::open(root.path())?;
/// let tickets = [b"a", b"b", b"c"].map(|payload| journal.append_nowait(payload));
/// for ticket in tickets {
///     let seq = ticket?.wait()?; // or, in a task, `ticket?.await?`
///     assert!(journal.durable_end() > seq);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "the record is acknowledged only when the ticket reports success"]
pub struct Ticket<F: Framing> {
    shared: Arc<Shared<F>>,
    pending: Pending,
    /// Whether a task has begun to wait.
    is_awaited: bool,
}

/// An append whose result depends on a commit.
#[derive(Clone)]
pub(crate) struct Pending {
    pub(crate) commit: Arc<SharedOutcome>,
    seq: Seq,
    /// Whether `seq` is the event of another writer, which contradicts the condition of this append.
    pub(super) is_conflict: bool,
}

impl Pending {
    pub(crate) const fn stored(seq: Seq, commit: Arc<SharedOutcome>) -> Self {
        Self { commit, seq, is_conflict: false }
    }

    pub(crate) const fn conflict(seq: Seq, commit: Arc<SharedOutcome>) -> Self {
        Self { commit, seq, is_conflict: true }
    }

    pub(crate) fn result(&self, outcome: Outcome) -> Result<Seq, AppendError> {
        let seq = outcome.into_result(self.seq)?;
        if self.is_conflict { Err(AppendError::Conflict { seq }) } else { Ok(seq) }
    }
}

impl<F: Framing> Ticket<F> {
    pub(crate) const fn new(shared: Arc<Shared<F>>, pending: Pending) -> Self {
        Self { shared, pending, is_awaited: false }
    }

    /// Returns the sequence number that the record gets if it is committed. After [`AppendError::NoSpace`] or
    /// [`AppendError::TooManyFiles`], another record gets this number. If the ticket will report a conflict,
    /// this is the number of the conflicting event.
    #[must_use]
    pub const fn seq(&self) -> Seq {
        self.pending.seq
    }

    pub(crate) const fn commit(&self) -> &Arc<SharedOutcome> {
        &self.pending.commit
    }

    pub(crate) fn process(&self) -> &Process {
        &self.shared.process
    }

    /// Works like [`try_wait`](Self::try_wait) without a system call, so it may not notice a fork.
    fn result(&self) -> Option<Result<Seq, AppendError>> {
        self.commit().outcome_in(self.process()).map(|outcome| self.pending.result(outcome))
    }

    /// Returns the error if it is already certain that the record is not stored.
    pub(crate) fn has_failed(&self) -> Option<AppendError> {
        if let Some(Err(error)) = self.result() {
            return Some(error);
        }
        self.pending.is_conflict.then_some(AppendError::Conflict { seq: self.seq() })
    }

    /// Blocks until the record is acknowledged according to the journal's sync policy.
    ///
    /// # Errors
    /// Returns [`AppendError::NoSpace`] or [`AppendError::TooManyFiles`] if the record was rolled back, and
    /// [`AppendError::Poisoned`] if the journal stopped.
    pub fn wait(self) -> Result<Seq, AppendError> {
        let outcome = match self.commit().outcome_in(self.process()) {
            Some(outcome) => outcome,
            None => self.shared.wait(self.shared.try_lock()?, self.commit()),
        };
        self.pending.result(outcome)
    }

    /// Returns the outcome, or `None` if the record is still waiting.
    pub fn try_wait(&self) -> Option<Result<Seq, AppendError>> {
        self.result().or_else(|| self.process().check().err().map(|forked| Err(forked.into())))
    }
}

impl<F: Framing> Future for Ticket<F> {
    type Output = Result<Seq, AppendError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ticket = self.get_mut();
        let writer = Writer::task(ticket.shared.id, context.waker());
        if let Some(outcome) = ticket.commit().register(ticket.process(), context.waker()) {
            writer.note_return();
            return Poll::Ready(ticket.pending.result(outcome));
        }
        if ticket.shared.is_forked() {
            return Poll::Ready(Err(AppendError::Poisoned(Poisoned::Forked)));
        }

        let mut state = ticket.shared.lock();
        if !ticket.is_awaited {
            ticket.is_awaited = true;
            state.gathering.arrive(writer, &ticket.pending.commit);
        }
        // A task must not lead, because it may run on a thread that must not block. So the housekeeping
        // thread commits the record.
        let is_gathering = matches!(state.parked, Parked::Gather(_)) && state.time_to_gather().is_some();
        if !state.leading && !is_gathering {
            ticket.shared.wake_housekeeping(&mut state);
        }
        Poll::Pending
    }
}

impl<F: Framing> fmt::Debug for Ticket<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = self.commit().outcome_in(self.process());
        f.debug_struct("Ticket").field("seq", &self.seq()).field("outcome", &outcome).finish_non_exhaustive()
    }
}
