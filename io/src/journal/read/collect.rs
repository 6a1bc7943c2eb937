//! Runs a blocking iterator on the journal's workers, for an async task.

use strandline_core::{Framing, ReadError, Seq};

use crate::journal::Journal;
use crate::journal::read::reader::forked;

/// The most records that a worker collects before other work gets its turn.
const RECORDS_PER_TURN: usize = 1_024;

impl<F: Framing> Journal<F> {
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
        let mut rest = Some(records);
        let mut collected = Vec::new();
        while let Some(mut records) = rest {
            let turn = self.shared().workers.run(move || {
                let end = collected.len() + RECORDS_PER_TURN;
                for record in records.by_ref().take(RECORDS_PER_TURN) {
                    collected.push(record?);
                }
                // The worker also drops a finished iterator, because that closes files.
                let may_have_more = collected.len() == end;
                let rest = may_have_more.then_some(records);
                Ok::<_, ReadError>((rest, collected))
            });
            (rest, collected) = turn.await?;
        }
        Ok(collected)
    }
}
