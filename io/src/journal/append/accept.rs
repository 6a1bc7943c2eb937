//! Passes records to the core, under the journal's lock.

use std::sync::Arc;

use strandline_core::storage::{Accepted, Condition, ConditionError, EventDraft};
use strandline_core::{EventFraming, Framing, Seq, Timestamp};

use crate::clock::timestamp;
use crate::journal::error::AppendError;
use crate::journal::shared::{JournalState, Watch};
use crate::journal::ticket::Pending;

impl<F: Framing> JournalState<F> {
    /// Fails unless the next record gets the `expected` number.
    pub(in crate::journal) fn check_next(&self, expected: Seq) -> Result<(), AppendError> {
        let next = self.next_seq();
        // If the journal is poisoned or closed, the append reports that instead. The caller could not append
        // with another number either.
        if expected != next && self.poisoned().is_none() && !self.closing {
            return Err(AppendError::NotNext { expected, next });
        }
        Ok(())
    }

    pub(in crate::journal) fn append_atomic<'a>(
        &mut self,
        drafts: impl ExactSizeIterator<Item = F::Draft<'a>> + Clone,
    ) -> Result<Pending, AppendError> {
        // The clock is read under the lock, so that timestamps rise with the sequence numbers.
        let now = timestamp();
        let accepted = self.core()?.append_atomic(now, drafts)?;
        Ok(self.pending(accepted))
    }

    /// Returns the handle with which a caller waits for records that the core has accepted.
    pub(in crate::journal) fn pending(&mut self, accepted: Accepted) -> Pending {
        Pending::stored(accepted.seq, Arc::clone(self.note_accepted(accepted.commit)))
    }
}

impl JournalState<EventFraming> {
    pub(in crate::journal) fn append_if<'a>(
        &mut self,
        condition: Option<&Condition>,
        drafts: impl ExactSizeIterator<Item = EventDraft<'a>> + Clone,
    ) -> Result<Pending, AppendError> {
        self.append_at(timestamp(), condition, drafts)
    }

    pub(in crate::journal) fn append_at<'a>(
        &mut self,
        now: Timestamp,
        condition: Option<&Condition>,
        drafts: impl ExactSizeIterator<Item = EventDraft<'a>> + Clone,
    ) -> Result<Pending, AppendError> {
        let Some(condition) = condition else {
            let accepted = self.core()?.append_atomic(now, drafts)?;
            return Ok(self.pending(accepted));
        };
        match self.core()?.append_if(now, condition, drafts) {
            Ok(accepted) => Ok(self.pending(accepted)),
            Err(ConditionError::Pending { seq, commit }) => {
                // The conflict is reported only when its event is durable, so that the caller can read it.
                let durable = self.watch(Watch::Durable(commit));
                Ok(Pending::conflict(seq, durable))
            }
            Err(error) => Err(AppendError::of_condition(error)),
        }
    }
}
