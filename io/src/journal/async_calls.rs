//! The calls of a journal for async tasks. They work with any runtime.

use std::ops::Range;
use std::sync::Arc;

use strandline_core::{
    Condition, Drafts, EventDraft, EventFraming, Framing, OwnedDraft, ReadError, Seq, untagged,
};

use crate::journal::atomic::batch_range;
use crate::journal::error::AppendError;
use crate::journal::read::reader::forked;
use crate::journal::ticket::{Pending, Ticket};
use crate::journal::{EventJournal, Journal};
use crate::poisoned::Poisoned;

/// The most records that a worker collects before other work gets its turn.
const RECORDS_PER_TURN: usize = 1_024;

impl<F: Framing> Journal<F> {
    /// Works like [`append`](Self::append) without blocking the thread. It also waits for room, where
    /// [`append_nowait`](Self::append_nowait) returns [`AppendError::Full`].
    ///
    /// If the future is dropped after its first poll, the record may still be stored.
    ///
    /// # Errors
    /// Returns the errors of [`append`](Self::append).
    pub async fn append_async(&self, draft: F::Draft<'_>) -> Result<Seq, AppendError> {
        self.append_with_room(move || self.append_nowait(draft)).await
    }

    /// Works like [`append_atomic`](Self::append_atomic) without blocking the thread. If the future is dropped
    /// after its first poll, the whole batch may still be stored.
    ///
    /// # Errors
    /// Returns the errors of [`append_atomic`](Self::append_atomic).
    pub async fn append_atomic_async(&self, drafts: &[F::Draft<'_>]) -> Result<Range<Seq>, AppendError> {
        let last = self.append_with_room(|| self.append_atomic_nowait(drafts)).await?;
        Ok(batch_range(last, drafts.len()))
    }

    /// Collects the results of an iterator over this journal without blocking the thread. A thread of the
    /// journal runs the iterator, and stops soon after the future is dropped. A journal has four such threads.
    /// Each selection keeps one of them while a missing index is built, so set
    /// [`index_events`](crate::Config::index_events) if many tasks select at once.
    ///
    /// ```
    /// use strandline::{EventJournal, Filter, OwnedEvent, ReadError};
    ///
    /// async fn last_ten(journal: &EventJournal) -> Result<Vec<OwnedEvent>, ReadError> {
    ///     let account = journal.select(Filter::all().source("/accounts/7"));
    ///     journal.collect_async(account.rev().take(10)).await
    /// }
    /// ```
    ///
    /// # Errors
    /// Returns the first error of the iterator.
    pub async fn collect_async<T: Send + 'static>(
        &self,
        records: impl Iterator<Item = Result<T, ReadError>> + Send + 'static,
    ) -> Result<Vec<T>, ReadError> {
        self.shared().process.check().map_err(|_| forked(Seq::ZERO))?;
        let (mut rest, mut collected) = (Some(records), Vec::new());
        while let Some(mut records) = rest {
            let turn = self.shared().workers.run(move || {
                let end = collected.len() + RECORDS_PER_TURN;
                for record in records.by_ref().take(RECORDS_PER_TURN) {
                    collected.push(record?);
                }
                // The worker also drops a finished iterator, because that closes files.
                Ok::<_, ReadError>(((collected.len() == end).then_some(records), collected))
            });
            (rest, collected) = turn.await?;
        }
        Ok(collected)
    }

    /// Works like [`close`](Self::close) without blocking the thread. The close continues if the future is
    /// dropped after its first poll. Await this before you drop the last handle, because dropping an open
    /// journal blocks.
    ///
    /// # Errors
    /// Returns the errors of [`close`](Self::close).
    pub async fn close_async(&self) -> Result<(), Poisoned> {
        self.shared().process.check()?;
        let journal = self.clone();
        self.shared().workers.run(move || journal.close()).await
    }

    /// Repeats `append` until there is room, and waits for its ticket.
    async fn append_with_room(
        &self,
        append: impl Fn() -> Result<Ticket<F>, AppendError>,
    ) -> Result<Seq, AppendError> {
        let shared = self.shared();
        loop {
            match append() {
                Err(AppendError::Full { .. }) => {}
                ticket => return ticket?.await,
            }
            // The limit is exceeded only while other records are pending. So without a commit, there is room
            // by now.
            let Some(oldest) = shared.try_lock()?.commits.oldest().cloned() else { continue };
            // If the journal has stopped, the next attempt reports that.
            let _ = Ticket::new(Arc::clone(shared), Pending::stored(Seq::ZERO, oldest)).await;
        }
    }
}

impl EventJournal {
    /// Works like [`append_if`](Self::append_if) without blocking the thread. If the future is dropped after
    /// its first poll, the whole batch may still be stored.
    ///
    /// # Errors
    /// Returns the errors of [`append_if`](Self::append_if).
    pub async fn append_if_async(
        &self,
        condition: &Condition,
        drafts: &[EventDraft<'_>],
    ) -> Result<Range<Seq>, AppendError> {
        self.append_drafts_async(Some(condition), || untagged::<EventFraming>(drafts)).await
    }

    /// Works like [`append_tagged`](Self::append_tagged) without blocking the thread. If the future is dropped
    /// after its first poll, the whole batch may still be stored.
    ///
    /// # Errors
    /// Returns the errors of [`append_tagged`](Self::append_tagged).
    pub async fn append_tagged_async(
        &self,
        condition: Option<&Condition>,
        drafts: &[OwnedDraft],
    ) -> Result<Range<Seq>, AppendError> {
        self.append_drafts_async(condition, || drafts.iter().map(OwnedDraft::parts)).await
    }

    async fn append_drafts_async<'a, D: Drafts<'a, EventFraming>>(
        &self,
        condition: Option<&Condition>,
        drafts: impl Fn() -> D,
    ) -> Result<Range<Seq>, AppendError> {
        let searched = self.search_sealed_async(condition).await?;
        let condition = searched.condition.as_ref().or(condition);
        let append = || self.append_with_ticket(|state| state.append_if(condition, drafts()));
        let last = self.append_with_room(append).await?;
        Ok(batch_range(last, drafts().len()))
    }
}
