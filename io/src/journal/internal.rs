//! The calls on a journal that only the server, the nodes of a cluster, the command line and the Python module need.

use std::iter::once;
use std::ops::Range;
use std::sync::Arc;

use strandline_core::Journal as Core;
use strandline_core::directory::{Accepts, Intent};
use strandline_core::storage::receipt::Receipt;
use strandline_core::storage::{Condition, EventDraft, OwnedDraft, Position};
use strandline_core::store::{Failure, LookedUp, Place, Request};
use strandline_core::{Config, EventFraming, Framing, Report, Seq};

use crate::clock::timestamp;
use crate::directory::files::directory::Directory;
use crate::directory::open::error::OpenError;
use crate::journal::append::all::{AppendAllError, append_batches};
use crate::journal::append::batch_range;
use crate::journal::commit::CommitCounts;
use crate::journal::error::AppendError;
use crate::journal::index::Searched;
use crate::journal::shared::Shared;
use crate::journal::side_files::RunningJournal as _;
use crate::journal::ticket::Ticket;
use crate::journal::{EventJournal, Journal};
use crate::threads::effort::Effort;

/// A task searches the index itself only for a request with up to this many tags, types and sources.
const TASK_VALUES_MAX: usize = 64;

/// Makes a journal refuse local writes until it is dropped. It does not keep the journal open.
#[must_use = "the journal may accept local writes again when this is dropped"]
pub struct NodeGuard<F: Framing>(Arc<Shared<F>>);

impl<F: Framing> Drop for NodeGuard<F> {
    fn drop(&mut self) {
        // The directory may have joined a cluster since the journal was opened.
        if self.0.process.check().is_ok() {
            self.0.check_membership();
        }
        self.0.with_core(&mut Core::detach_node);
    }
}

#[doc(hidden)]
impl<F: Framing> Journal<F> {
    /// Works like [`open_with`](Self::open_with) for a tool, which may accept some faults.
    pub fn open_as_stored(
        directory: &Directory,
        name: &str,
        config: Config,
        accepts: Accepts,
    ) -> Result<(Self, Report), OpenError> {
        Self::open_for(directory, name, config, Intent::new(accepts))
    }

    /// Whether the journal belongs to a backup, and can only be read.
    #[must_use]
    pub fn is_backup(&self) -> bool {
        self.shared().process.check().is_ok()
            && self.shared().lock().core().is_ok_and(|core| core.is_backup())
    }

    /// Returns statistics of the commits since the journal was opened.
    #[must_use]
    pub fn commit_counts(&self) -> CommitCounts {
        self.shared().try_lock().map(|state| state.counted.counts).unwrap_or_default()
    }

    /// Checks an atomic batch without appending it.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the journal can never store the batch, or has stopped.
    pub fn check<'a>(
        &self,
        drafts: impl ExactSizeIterator<Item = F::Draft<'a>> + Clone,
    ) -> Result<(), AppendError> {
        self.shared().process.check()?;
        let mut state = self.shared().lock();
        state.check_poison()?;
        Ok(state.core()?.check(drafts)?)
    }

    /// Works like [`append_all`](Self::append_all), but each item is an atomic batch.
    ///
    /// # Errors
    /// Returns an [`AppendAllError`] with the number of records that were acknowledged before the failure.
    pub fn append_batches<'a>(
        &self,
        batches: impl Iterator<Item = impl ExactSizeIterator<Item = F::Draft<'a>> + Clone>,
    ) -> Result<Option<Seq>, AppendAllError> {
        append_batches(self.shared(), batches)
    }

    /// Appends a record like [`append_nowait`](Self::append_nowait), but only if it gets the sequence number
    /// `seq`. [`append_if_next`](Self::append_if_next) explains when to use this.
    ///
    /// # Errors
    /// Returns [`AppendError::NotNext`] if the next sequence number is not `seq`. Other errors are those of
    /// [`append_nowait`](Self::append_nowait).
    pub fn append_nowait_if_next(&self, seq: Seq, draft: F::Draft<'_>) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| {
            state.check_next(seq)?;
            state.append_atomic(once(draft))
        })
    }

    /// Reserves the journal for a node. Blocks until each earlier append is durable or has failed, so that only
    /// the node moves the end afterwards.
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
    pub fn store_replicated<'a>(
        &self,
        mut first: Seq,
        batches: impl Iterator<Item = impl ExactSizeIterator<Item = F::Draft<'a>> + Clone>,
    ) -> Result<(), AppendError> {
        let mut batches = batches.peekable();
        while let Some(batch) = batches.next() {
            let mut state = self.shared().try_lock()?;
            state.check_next(first)?;
            let now = timestamp();
            let mut accept = |batch| {
                let accepted = state.core()?.append_replicated(now, batch)?;
                Ok::<_, AppendError>(state.pending(accepted))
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

#[doc(hidden)]
impl EventJournal {
    /// Returns a retained event that is known to be corrupt or lost.
    #[must_use]
    pub fn corrupt_event(&self) -> Option<Seq> {
        self.shared().corrupt_event()
    }

    /// Whether a read or the scrubber has found corruption since the opening. This takes no lock.
    #[must_use]
    pub fn has_found_corruption(&self) -> bool {
        self.shared().newest_corrupt.load(std::sync::atomic::Ordering::Relaxed) > 0
    }

    /// Works like [`append_tagged`](Self::append_tagged) without waiting for the commit. The ticket has the number
    /// of the last event. If the conflicting event is not durable yet, the ticket reports the conflict. Without
    /// [`Config::index_events`](crate::Config::index_events), the first condition blocks while it builds the index.
    ///
    /// # Errors
    /// Returns [`AppendError::Full`] where `append_tagged` would block until there is room. Other errors are those
    /// of `append_tagged`.
    pub fn append_if_nowait<'a>(
        &self,
        condition: Option<&Condition>,
        drafts: impl ExactSizeIterator<Item = EventDraft<'a>> + Clone,
    ) -> Result<Ticket<EventFraming>, AppendError> {
        let searched = self.search_sealed(condition)?;
        let condition = searched.condition.as_ref().or(condition);
        self.append_with_ticket(|state| state.append_if(condition, drafts))
    }

    /// Works like [`append_tagged`](Self::append_tagged), and passes a receipt to `announce` before the events can be
    /// written. That runs under the journal's lock. Receipts are exact only if all appends use this call.
    ///
    /// # Errors
    /// Returns the errors of `append_tagged`.
    pub fn append_with_receipt(
        &self,
        condition: Option<&Condition>,
        drafts: &[OwnedDraft],
        announce: impl Fn(Receipt),
    ) -> Result<Range<Seq>, AppendError> {
        let searched = self.search_sealed(condition)?;
        let condition = searched.condition.as_ref().or(condition);
        let last = self.append_waiting(|state| {
            if let Some(pause) = state.core()?.take_reuse_pause() {
                std::thread::sleep(pause);
            }

            let receipt = Receipt { first: state.core()?.next_seq(), time: timestamp() };
            let pending =
                state.append_at(receipt.time, condition, drafts.iter().map(OwnedDraft::as_draft))?;
            if !pending.is_conflict {
                announce(receipt);
            }
            Ok(pending)
        })?;
        Ok(batch_range(last, drafts.len()))
    }

    /// Returns a position without a digest, which is enough while the journal stays open. This reads nothing.
    #[must_use]
    pub fn position_in_history(&self, seq: Seq) -> Position {
        self.shared().history.position(seq, self.durable_end().previous())
    }

    /// Works like [`search_sealed`](Self::search_sealed), but leaves all reads and long searches to a worker.
    pub async fn search_sealed_async(&self, condition: Option<&Condition>) -> Result<Searched, AppendError> {
        let Some(condition) = condition else { return Ok(Searched::default()) };
        if self.needs_index()? {
            self.shared().ensure_index_on_worker().await?;
        }
        if let Ok(searched) = self.shared().try_search(condition, |_| None)? {
            return Ok(searched);
        }
        self.shared().process.check()?;
        let shared = Arc::clone(self.shared());
        let condition = condition.clone();
        self.shared().workers.search(move |effort| shared.search_sealed(&condition, effort)).await
    }

    /// Looks a request up among all acknowledged events. `stored` is the first event that its append has stored.
    ///
    /// # Errors
    /// Fails if the result could be incomplete or outdated.
    pub fn look_up(&self, place: Place, request: &Request, stored: Option<Seq>) -> Result<LookedUp, Failure> {
        let found = self.try_look_up(Effort::OF_CALLER, place, request, stored)?;
        Ok(found.expect("this thread declines no work"))
    }

    /// Works like [`look_up`](Self::look_up) without blocking the thread. Most requests need only the newest events,
    /// which are in memory, so they save the way to a worker. Dropping the future ends the lookup.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn look_up_async(
        &self,
        place: Place,
        request: &Arc<Request>,
        stored: Option<Seq>,
    ) -> Result<LookedUp, Failure> {
        if request.items().max(request.values()) <= TASK_VALUES_MAX
            && let Some(found) = self.try_look_up(Effort::OF_TASK, place, request, stored)?
        {
            return Ok(found);
        }
        self.is_ready_for_lookup(place)?;
        self.shared().ensure_index_on_worker().await?;

        let journal = self.clone();
        let request = Arc::clone(request);
        let look_up = move |effort| journal.try_look_up(effort, place, &request, stored).transpose();
        self.shared().workers.search(look_up).await
    }
}
