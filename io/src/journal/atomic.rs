//! Appends atomic batches, with or without a condition.

use std::ops::Range;
use std::sync::Arc;

use strandline_core::receipt::Receipt;
use strandline_core::{
    Condition, ConditionError, Drafts, EventDraft, EventFraming, Framing, OwnedDraft, Seq, Timestamp,
    untagged,
};

use crate::clock::timestamp;
use crate::journal::error::AppendError;
use crate::journal::shared::{State, Watch};
use crate::journal::ticket::{Pending, Ticket};
use crate::journal::{EventJournal, Journal};

impl<F: Framing> Journal<F> {
    /// Appends an atomic batch, and blocks until it is acknowledged. Returns the numbers of its records. They
    /// are adjacent, and after any crash or full disk the journal has all of them or none.
    ///
    /// A batch may have [`payload_bytes_max`](crate::Config::payload_bytes_max) bytes, including 16 bytes for
    /// each record, or 34 bytes, the type and the source for each event. The first batch of several records
    /// changes the journal to format version 3, which releases without this call refuse to open.
    ///
    /// # Errors
    /// Returns the errors of [`append`](Self::append). If one record is invalid, none is appended.
    pub fn append_atomic(&self, drafts: &[F::Draft<'_>]) -> Result<Range<Seq>, AppendError> {
        let last = self.append_waiting(|state| state.append_atomic(drafts))?;
        Ok(batch_range(last, drafts.len()))
    }

    /// Appends an [atomic batch](Self::append_atomic) without waiting for its commit. The ticket has the
    /// number of the last record.
    ///
    /// # Errors
    /// Returns the errors of [`append_nowait`](Self::append_nowait).
    pub fn append_atomic_nowait(&self, drafts: &[F::Draft<'_>]) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| state.append_atomic(drafts))
    }

    /// Checks an atomic batch without appending it.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the journal can never store the batch, or has stopped.
    #[doc(hidden)]
    pub fn check_tagged<'a>(&self, drafts: impl Drafts<'a, F>) -> Result<(), AppendError> {
        self.shared().process.check()?;
        let mut state = self.shared().lock();
        if let Some(poisoned) = state.poisoned() {
            return Err(poisoned.into());
        }
        Ok(state.core()?.check_tagged(drafts)?)
    }

    /// Works like [`append_nowait_after`](Self::append_nowait_after) for an atomic batch.
    ///
    /// # Errors
    /// Returns the errors of that call.
    #[doc(hidden)]
    pub fn append_tagged_after<'a>(
        &self,
        earlier: Option<&Ticket<F>>,
        drafts: impl Drafts<'a, F>,
    ) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| {
            // Rollbacks happen under the lock, so the earlier record cannot be rolled back between this check
            // and the append.
            earlier.and_then(Ticket::has_failed).map_or(Ok(()), Err)?;
            state.append_tagged(drafts)
        })
    }
}

impl EventJournal {
    /// Appends an [atomic batch](Self::append_atomic) only if the condition holds, and blocks until it is
    /// acknowledged. The check and the append are one step, and the check includes the events of other
    /// threads that are not durable yet. Writers whose events do not match each other's conditions still
    /// share syncs.
    ///
    /// # Errors
    /// Returns [`AppendError::Conflict`] if a matching event came after the number of the condition. That
    /// event is then durable, so read the events again and decide again. Returns
    /// [`AppendError::Undecidable`] if events that the condition covers are trimmed or lost. Other errors are
    /// those of [`append_atomic`](Self::append_atomic).
    pub fn append_if(
        &self,
        condition: &Condition,
        drafts: &[EventDraft<'_>],
    ) -> Result<Range<Seq>, AppendError> {
        self.append_drafts(Some(condition), untagged::<EventFraming>(drafts))
    }

    /// Appends events that can have tags as one [atomic batch](Self::append_atomic). With a condition, it works
    /// like [`append_if`](Self::append_if). Most programs call [`decide_on`](Self::decide_on) instead.
    ///
    /// The first tag changes the journal to format version 4, which releases without tags refuse to open.
    ///
    /// # Errors
    /// Returns the errors of `append_if`. If a tag is invalid, no event is appended.
    pub fn append_tagged(
        &self,
        condition: Option<&Condition>,
        drafts: &[OwnedDraft],
    ) -> Result<Range<Seq>, AppendError> {
        self.append_drafts(condition, drafts.iter().map(OwnedDraft::parts))
    }

    /// Works like [`append_tagged`](Self::append_tagged), and passes a receipt to `announce` before the events can be
    /// written. That runs under the journal's lock. Receipts are exact only if all appends use this call.
    ///
    /// # Errors
    /// Returns the errors of `append_tagged`.
    #[doc(hidden)]
    pub fn append_with_receipt(
        &self,
        condition: Option<&Condition>,
        drafts: &[OwnedDraft],
        announce: impl Fn(Receipt),
    ) -> Result<Range<Seq>, AppendError> {
        let searched = self.search_sealed(condition)?;
        let last = self.append_waiting(|state| {
            state.core()?.take_reuse_pause().into_iter().for_each(std::thread::sleep);
            let receipt = Receipt { first: state.core()?.next_seq(), time: timestamp() };
            let pending = state.append_at(
                receipt.time,
                searched.condition.as_ref().or(condition),
                drafts.iter().map(OwnedDraft::parts),
            )?;
            if !pending.is_conflict {
                announce(receipt);
            }
            Ok(pending)
        })?;
        Ok(batch_range(last, drafts.len()))
    }

    /// Returns the first exclusive end at or after `end` that does not divide an atomic batch.
    #[doc(hidden)]
    #[must_use]
    pub fn batch_end(&self, end: Seq) -> Seq {
        self.with_view(|view| view.batch_end(end))
    }

    fn append_drafts<'a>(
        &self,
        condition: Option<&Condition>,
        drafts: impl Drafts<'a, EventFraming>,
    ) -> Result<Range<Seq>, AppendError> {
        let searched = self.search_sealed(condition)?;
        let condition = searched.condition.as_ref().or(condition);
        let last = self.append_waiting(|state| state.append_if(condition, drafts.clone()))?;
        Ok(batch_range(last, drafts.len()))
    }

    /// Works like [`append_if`](Self::append_if) without waiting for the commit. The ticket has the number of
    /// the last event. If the conflicting event is not durable yet, the ticket reports the conflict.
    /// Without [`Config::index_events`](crate::Config::index_events), the first call blocks while it builds the
    /// index. [`append_if_async`](Self::append_if_async) does not.
    ///
    /// # Errors
    /// Returns [`AppendError::Full`] where `append_if` would block until there is room. Other errors are those
    /// of `append_if`.
    pub fn append_if_nowait(
        &self,
        condition: &Condition,
        drafts: &[EventDraft<'_>],
    ) -> Result<Ticket<EventFraming>, AppendError> {
        self.append_tagged_nowait(Some(condition), untagged::<EventFraming>(drafts))
    }

    /// Works like [`append_tagged`](Self::append_tagged) without waiting for the commit.
    ///
    /// # Errors
    /// Returns the errors of [`append_if_nowait`](Self::append_if_nowait).
    #[doc(hidden)]
    pub fn append_tagged_nowait<'a>(
        &self,
        condition: Option<&Condition>,
        drafts: impl Drafts<'a, EventFraming>,
    ) -> Result<Ticket<EventFraming>, AppendError> {
        let searched = self.search_sealed(condition)?;
        let condition = searched.condition.as_ref().or(condition);
        self.append_with_ticket(|state| state.append_if(condition, drafts))
    }
}

/// Returns the numbers of a batch of `len` records.
pub(crate) const fn batch_range(last: Seq, len: usize) -> Range<Seq> {
    Seq::new(last.next().get() - len as u64)..last.next()
}

impl<F: Framing> State<F> {
    pub(crate) fn append_atomic(&mut self, drafts: &[F::Draft<'_>]) -> Result<Pending, AppendError> {
        self.append_tagged(untagged::<F>(drafts))
    }

    pub(crate) fn append_tagged<'a>(&mut self, drafts: impl Drafts<'a, F>) -> Result<Pending, AppendError> {
        // The clock is read under the lock, so that timestamps rise with the sequence numbers.
        let (last, commit) = self.append_with_timestamp(timestamp(), drafts)?;
        Ok(Pending::stored(last, Arc::clone(commit)))
    }
}

impl State<EventFraming> {
    pub(crate) fn append_if<'a>(
        &mut self,
        condition: Option<&Condition>,
        drafts: impl Drafts<'a, EventFraming>,
    ) -> Result<Pending, AppendError> {
        self.append_at(timestamp(), condition, drafts)
    }

    fn append_at<'a>(
        &mut self,
        now: Timestamp,
        condition: Option<&Condition>,
        drafts: impl Drafts<'a, EventFraming>,
    ) -> Result<Pending, AppendError> {
        let Some(condition) = condition else {
            return self
                .append_with_timestamp(now, drafts)
                .map(|(last, commit)| Pending::stored(last, Arc::clone(commit)));
        };
        match self.core()?.append_tagged_if(now, condition, drafts) {
            Ok(accepted) => {
                Ok(Pending::stored(accepted.seq, Arc::clone(self.note_accepted(accepted.commit))))
            }
            Err(ConditionError::Pending { seq, commit }) => {
                Ok(Pending::conflict(seq, self.watch(Watch::Durable(commit))))
            }
            Err(error) => Err(AppendError::of_condition(error)),
        }
    }
}
