//! Passes records to the core, under the journal's lock.

use std::sync::Arc;

use strandline_core::storage::{Condition, ConditionError, EventDraft};
use strandline_core::{EventFraming, Framing, Seq, Timestamp};

use crate::clock::timestamp;
use crate::journal::commit::SharedOutcome;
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
        let (last, commit) = self.append_with_timestamp(timestamp(), drafts)?;
        Ok(Pending::stored(last, Arc::clone(commit)))
    }

    /// Appends an atomic batch with the timestamp `now` to the core. Returns the number of its last record.
    pub(super) fn append_with_timestamp<'a>(
        &mut self,
        now: Timestamp,
        drafts: impl ExactSizeIterator<Item = F::Draft<'a>> + Clone,
    ) -> Result<(Seq, &Arc<SharedOutcome>), AppendError> {
        let accepted = self.core()?.append_atomic(now, drafts)?;
        Ok((accepted.seq, self.note_accepted(accepted.commit)))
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
            let (last, commit) = self.append_with_timestamp(now, drafts)?;
            return Ok(Pending::stored(last, Arc::clone(commit)));
        };
        match self.core()?.append_if(now, condition, drafts) {
            Ok(accepted) => {
                let commit = self.note_accepted(accepted.commit);
                Ok(Pending::stored(accepted.seq, Arc::clone(commit)))
            }
            Err(ConditionError::Pending { seq, commit }) => {
                // The conflict is reported only when its event is durable, so that the caller can read it.
                let durable = self.watch(Watch::Durable(commit));
                Ok(Pending::conflict(seq, durable))
            }
            Err(error) => Err(AppendError::of_condition(error)),
        }
    }
}
