//! The handle of an open journal.

pub(crate) mod append_all;
mod async_calls;
pub(crate) mod atomic;
pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod commit;
pub(crate) mod decide;
pub(crate) mod error;
pub(crate) mod housekeeping;
mod index;
pub(crate) mod open;
pub(crate) mod read;
pub(crate) mod replicate;

#[cfg(test)]
mod idle_tests;
#[cfg(test)]
mod index_tests;
#[cfg(test)]
mod open_directory_tests;
pub(crate) mod shared;
pub(crate) mod side_files;
#[cfg(test)]
mod tests;
pub(crate) mod ticket;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use strandline_core::{
    EventFraming, Framing, JournalName, Poison, ReadUpTo, RecordFraming, SegmentId, Seq, Shortage, Tags,
    View, untagged,
};

use crate::journal::append_all::AppendAllError;
use crate::journal::commit::{CommitCounts, Outcome};
use crate::journal::error::{AppendError, FlushError};
use crate::journal::read::reader::Reader;
use crate::journal::shared::{Parked, Shared, State, Watch};
use crate::journal::ticket::{Pending, Ticket};
use crate::poisoned::Poisoned;
use crate::store::copy::backup::BackupReport;
use crate::store::copy::error::BackupError;
use crate::sync::thread;
use crate::threads::fork::empty_view;

/// An open journal. Clones are handles of the same journal, and many threads can use them at once.
///
/// Dropping the last handle closes the journal like [`close`](Self::close), but ignores a failure. Durable
/// records survive such a failure. A clean close also makes the next open faster and the last file shorter.
/// The drop blocks until all accepted records are written and synced.
pub struct Journal<F: Framing> {
    handle: Arc<Handle<F>>,
}

struct Handle<F: Framing> {
    shared: Arc<Shared<F>>,
    name: JournalName,
}

/// A journal of events.
pub type EventJournal = Journal<EventFraming>;

/// A journal of opaque records.
pub type RecordJournal = Journal<RecordFraming>;

/// The name of the journal that [`EventJournal::open`] opens, and that holds the events of a bus.
pub const EVENT_JOURNAL: &str = strandline_core::directory::EVENT_JOURNAL;

impl<F: Framing> Journal<F> {
    /// Appends a record and blocks until it is acknowledged. By default, a record is acknowledged when it is
    /// durable. Under a weaker [`SyncPolicy`](strandline_core::SyncPolicy), it is acknowledged when the
    /// operating system has accepted it. If too many bytes already wait for a commit
    /// ([`pending_bytes_max`](strandline_core::Config::pending_bytes_max)), the call first blocks until there
    /// is room.
    ///
    /// Returns the sequence number of the record. Threads that append at the same time share writes and
    /// syncs.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the record was not acknowledged. The record is then not in the journal,
    /// except perhaps after [`AppendError::Poisoned`].
    pub fn append(&self, draft: F::Draft<'_>) -> Result<Seq, AppendError> {
        self.append_waiting(|state| state.append_atomic(&[draft]))
    }

    /// Appends a record like [`append`](Self::append), but only if it gets the sequence number `seq`.
    ///
    /// Use this if a record depends on earlier ones that are not acknowledged yet. When the journal runs out
    /// of space, it rolls back unacknowledged records and reuses their numbers. Without the check of the
    /// number, a record could then be appended although the records that it depends on are lost.
    ///
    /// This does not protect against stale reads: [`next_seq`](Self::next_seq) also counts records that no
    /// reader can see yet. For that, use [`append_if`](EventJournal::append_if).
    ///
    /// # Errors
    /// Returns [`AppendError::NotNext`] if the next sequence number is not `seq`. Other errors are those of
    /// [`append`](Self::append).
    pub fn append_if_next(&self, seq: Seq, draft: F::Draft<'_>) -> Result<Seq, AppendError> {
        self.append_waiting(|state| state.append_if_next(seq, draft))
    }

    /// Calls `accept` under the lock until there is room, and waits for the outcome.
    fn append_waiting(
        &self,
        mut accept: impl FnMut(&mut State<F>) -> Result<Pending, AppendError>,
    ) -> Result<Seq, AppendError> {
        let shared = self.shared();
        let mut state = shared.try_lock()?;
        loop {
            match accept(&mut state) {
                Ok(pending) => return pending.result(shared.wait(state, &pending.commit)),
                Err(AppendError::Full { pending, max }) => {
                    // The limit is exceeded only while other records are pending, so there is a commit to
                    // wait for.
                    let Some(oldest) = state.commits.oldest().cloned() else {
                        return Err(AppendError::Full { pending, max });
                    };
                    shared.wait_for_room(state, &oldest)?;
                    state = shared.lock();
                }
                Err(refused) => return Err(shared.unless_forked(refused)),
            }
        }
    }

    /// Appends records in order and blocks until all of them are acknowledged. This is much faster than
    /// repeated calls of [`append`](Self::append), and somewhat faster than
    /// [`append_nowait`](Self::append_nowait) for each record. Records of other threads may come between
    /// these records, and a crash or a full disk may keep only the first ones. If that must not happen, use
    /// [`append_atomic`](Self::append_atomic).
    ///
    /// The iterator must not use the journal. The journal is locked while it takes drafts from the iterator,
    /// so the call would never return.
    ///
    /// Returns the sequence number of the last record, or `None` if there were no drafts.
    ///
    /// # Errors
    /// Returns an [`AppendAllError`] with the number of records that were acknowledged before the failure.
    pub fn append_all<'a>(
        &self,
        drafts: impl IntoIterator<Item = F::Draft<'a>>,
    ) -> Result<Option<Seq>, AppendAllError> {
        // The iterator may hold a large array. In a debug build, each move would copy it on the stack.
        self.append_tagged_batches(
            drafts.into_iter().by_ref().map(|draft| std::iter::once((draft, Tags::NONE))),
        )
    }

    /// Appends a record without waiting for its commit. The journal commits the record soon, even if no
    /// thread waits for the ticket. The ticket reports the outcome.
    ///
    /// # Errors
    /// Returns [`AppendError::Full`] where [`append`](Self::append) would block until there is room. Other
    /// errors are those of `append`.
    pub fn append_nowait(&self, draft: F::Draft<'_>) -> Result<Ticket<F>, AppendError> {
        self.append_atomic_nowait(&[draft])
    }

    /// Appends a record like [`append_nowait`](Self::append_nowait), but only if it gets the sequence number
    /// `seq`. [`append_if_next`](Self::append_if_next) explains when to use this.
    ///
    /// # Errors
    /// Returns [`AppendError::NotNext`] if the next sequence number is not `seq`. Other errors are those of
    /// [`append_nowait`](Self::append_nowait).
    pub fn append_nowait_if_next(&self, seq: Seq, draft: F::Draft<'_>) -> Result<Ticket<F>, AppendError> {
        self.append_with_ticket(|state| state.append_if_next(seq, draft))
    }

    /// Appends a record like [`append_nowait`](Self::append_nowait), but only if the record of `earlier` was
    /// not rolled back. So a record that depends on another one never survives without it.
    ///
    /// # Errors
    /// Returns the error of the earlier record if it was rolled back. Other errors are those of
    /// [`append_nowait`](Self::append_nowait).
    pub fn append_nowait_after(
        &self,
        earlier: &Ticket<F>,
        draft: F::Draft<'_>,
    ) -> Result<Ticket<F>, AppendError> {
        self.append_tagged_after(Some(earlier), untagged::<F>(&[draft]))
    }

    /// Calls `accept` under the lock, and lets the housekeeping thread commit.
    fn append_with_ticket(
        &self,
        accept: impl FnOnce(&mut State<F>) -> Result<Pending, AppendError>,
    ) -> Result<Ticket<F>, AppendError> {
        let shared = self.shared();
        let mut state = shared.try_lock()?;
        let pending = accept(&mut state).map_err(|refused| shared.unless_forked(refused))?;
        if !state.leading && (state.parked != Parked::Linger || state.commits.has_full_one()) {
            shared.wake_housekeeping(&mut state);
        }
        drop(state);
        Ok(Ticket::new(Arc::clone(shared), pending))
    }

    /// Checks a record without appending it.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the journal can never store the record, or does not accept records anymore.
    pub fn check(&self, draft: F::Draft<'_>) -> Result<(), AppendError> {
        self.check_tagged(untagged::<F>(&[draft]))
    }

    /// Blocks until all appends and trims so far are durable, whatever the sync policy. This includes the
    /// records of other threads. On a closed journal, the call returns at once, because closing made every
    /// record durable.
    ///
    /// # Errors
    /// Returns a [`FlushError`] if pending records were rolled back or the journal is poisoned.
    pub fn flush(&self) -> Result<(), FlushError> {
        self.shared().process.check()?;
        self.flush_records()?;
        self.store_trim()
    }

    /// Blocks until all trims so far are durable.
    pub(crate) fn store_trim(&self) -> Result<(), FlushError> {
        let shared = self.shared();
        let state = shared.lock();
        let first = state.view().trimmed();
        if first <= state.stored_trim {
            return Ok(());
        }
        if let Some(poisoned) = state.poisoned() {
            return Err(poisoned.into());
        }
        drop(state);
        let Err(failure) = shared.performer.note(|keeper| keeper.note_trim(first)) else {
            // The manifest is released without this trim if the journal has stopped meanwhile.
            let mut state = shared.lock();
            state.poisoned().map_or(Ok(()), Err)?;
            state.stored_trim = state.stored_trim.max(first);
            return Ok(());
        };
        Err(match failure.shortage() {
            Some(Shortage::Space) => FlushError::NoSpace,
            Some(Shortage::Files) => FlushError::TooManyFiles,
            None => {
                let poisoned = Poisoned::Disk(Poison { segment: SegmentId(first), failure });
                shared.stop(poisoned);
                poisoned.into()
            }
        })
    }

    pub(crate) fn flush_records(&self) -> Result<(), FlushError> {
        let shared = self.shared();
        let state = shared.lock();
        if let Some(newest) = state.commits.newest().cloned() {
            match shared.wait(state, &newest) {
                Outcome::Acknowledged => {}
                Outcome::RolledBack(Shortage::Space) => return Err(FlushError::NoSpace),
                Outcome::RolledBack(Shortage::Files) => return Err(FlushError::TooManyFiles),
                Outcome::Poisoned(poisoned) => return Err(poisoned.into()),
            }
        } else {
            drop(state);
        }
        self.sync_written()
    }

    /// Blocks until the records that are written now are durable.
    pub(crate) fn sync_written(&self) -> Result<(), FlushError> {
        let shared = self.shared();
        let mut state = shared.lock();
        if let Some(poisoned) = state.poisoned() {
            return Err(poisoned.into());
        }
        let written = state.written;
        if state.durable >= written || state.closed {
            return Ok(());
        }
        state.core()?.request_sync();
        let durable = state.watch(Watch::Durable(written));
        match shared.wait(state, &durable) {
            Outcome::Poisoned(poisoned) => Err(poisoned.into()),
            Outcome::Acknowledged | Outcome::RolledBack(_) => Ok(()),
        }
    }

    /// Trims all durable records before `seq`. Readers see the new start at once. In the background, the
    /// journal then removes each segment that contains only trimmed records, oldest first. Trimming a closed
    /// journal has no effect. If `seq` is inside an atomic batch, the [whole batch](View::batch_start) stays.
    ///
    /// The trim is durable after [`flush`](Self::flush) or [`close`](Self::close). Until then, a crash can
    /// undo it, and trimmed records reappear if their segment still exists.
    ///
    /// # Errors
    /// Returns [`Poisoned`] if the journal stopped after a failure.
    pub fn trim_to(&self, seq: Seq) -> Result<(), Poisoned> {
        self.shared().process.check()?;
        self.trim_prepared(self.shared().before_trim.get().map_or(seq, |prepare| prepare(seq)))
    }

    /// Works like [`trim_to`](Self::trim_to), for a bus whose subscriptions are prepared for this trim.
    pub(crate) fn trim_prepared(&self, seq: Seq) -> Result<(), Poisoned> {
        let shared = self.shared();
        let mut state = shared.lock();
        if let Some(poisoned) = state.poisoned() {
            return Err(poisoned);
        }
        state.core()?.trim_to(seq);
        state.dirty = true;
        if !state.leading {
            shared.wake_housekeeping(&mut state);
        }
        Ok(())
    }

    /// Writes all accepted records and a mark that proves them durable, removes preallocated space, and
    /// syncs. After that, the journal can be opened again. Its other handles can still read, but no longer
    /// append. On a full disk, it omits a mark that does not fit; the records are durable without it.
    ///
    /// # Errors
    /// Returns [`Poisoned`] if the journal stopped after a failure. The journal is closed in this case too.
    pub fn close(&self) -> Result<(), Poisoned> {
        self.handle.close()
    }

    /// Returns a reader that starts at record `from`. At the end of the journal, it waits for new records.
    /// `until` selects whether it also returns records that are written but not durable.
    #[must_use]
    pub fn reader(&self, from: Seq, until: ReadUpTo) -> Reader<F> {
        Reader::new(Arc::clone(self.shared()), from, until)
    }

    /// Copies the journal to another directory while other threads append. The copy contains all records that
    /// are durable now, and opens as a sound journal. A second backup to the same directory copies only the
    /// segments that have changed.
    ///
    /// ```
    /// use strandline::{RecordFraming, RecordJournal, ScanOptions, inspect};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let root = tempfile::tempdir()?;
    /// let journal = RecordJournal::open(root.path().join("live"))?;
    /// journal.append(b"first")?;
    /// let copy = root.path().join("copy");
    /// journal.backup(&copy)?;
    /// let inspection = inspect::<RecordFraming>(&copy, journal.name(), ScanOptions::default())?;
    /// assert_eq!((inspection.report.records(), inspection.report.unproven()), (1, 0));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns a [`BackupError`] if a segment cannot be read or copied, or if the directory holds
    /// another journal of this name.
    pub fn backup(&self, destination: impl AsRef<Path>) -> Result<BackupReport, BackupError> {
        let disk = self.durable_on(self.shared().performer.disk())?;
        backup::backup_open(&disk, [self.name()], destination.as_ref()).map(|[report]| report)
    }

    /// Returns a view of the current segments, and of the ends of the written and the durable records.
    #[must_use]
    pub fn view(&self) -> View<F> {
        self.shared().try_lock().map_or_else(|_| empty_view(), |state| state.view().detached())
    }

    /// Returns the durable watermark: every record before it is durable.
    #[must_use]
    pub fn durable_end(&self) -> Seq {
        let shared = self.shared();
        shared.try_lock().map_or_else(|_| shared.last_ends.durable_end(), |state| state.view().durable_end())
    }

    /// Returns statistics of the commits since the journal was opened.
    #[must_use]
    pub fn commit_counts(&self) -> CommitCounts {
        self.shared().try_lock().map(|state| state.counted.counts).unwrap_or_default()
    }

    /// Returns the sequence number of the oldest retained record.
    #[must_use]
    pub fn first(&self) -> Seq {
        let shared = self.shared();
        shared.try_lock().map_or_else(|_| shared.last_ends.first(), |state| state.view().first())
    }

    /// Returns the sequence number of the next record, unless another thread appends first.
    #[must_use]
    pub fn next_seq(&self) -> Seq {
        let shared = self.shared();
        shared.try_lock().map_or_else(|_| shared.last_ends.durable_end(), |state| state.next_seq())
    }

    /// Returns the failure that stopped the journal, if any.
    #[must_use]
    pub fn poisoned(&self) -> Option<Poisoned> {
        self.shared().process.check().err().or_else(|| self.shared().lock().poisoned())
    }

    /// Returns the name of the journal.
    #[must_use]
    pub fn name(&self) -> &JournalName {
        &self.handle.name
    }

    /// Whether the housekeeping thread sleeps without a deadline.
    #[cfg(test)]
    pub(crate) fn is_asleep(&self) -> bool {
        self.shared().lock().parked == Parked::Forever
    }

    /// Whether no thread does the housekeeping.
    #[cfg(test)]
    pub(crate) fn is_retired(&self) -> bool {
        self.shared().lock().housekeeping.is_retired
    }

    /// Whether the journal is closing and only background work of the housekeeping thread is left.
    #[cfg(test)]
    pub(crate) fn close_waits_for_background(&self) -> bool {
        let state = self.shared().lock();
        state.closing && !state.leading && !state.has_work()
    }

    /// Whether the calling thread can wait for this journal. The housekeeping thread and the leader, which
    /// writes the current commit, cannot: they would wait for themselves. They can get here when they wake a
    /// task, because the task's waker may use the journal.
    pub(crate) fn can_be_waited_for(&self) -> bool {
        !self.handle.is_housekeeping() && !self.handle.is_led_by_us()
    }

    /// Begins to close the journal, and waits for nothing.
    pub(crate) fn close_later(&self) {
        self.handle.close_later();
    }

    pub(crate) fn shared(&self) -> &Arc<Shared<F>> {
        &self.handle.shared
    }
}

impl<F: Framing> fmt::Debug for Journal<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, durable_end) = (self.first(), self.durable_end());
        let mut out = f.debug_struct("Journal");
        out.field("name", &self.handle.name).field("first", &first).field("durable_end", &durable_end);
        out.finish_non_exhaustive()
    }
}

impl<F: Framing> Clone for Journal<F> {
    fn clone(&self) -> Self {
        Self { handle: Arc::clone(&self.handle) }
    }
}

impl<F: Framing> Handle<F> {
    fn close(&self) -> Result<(), Poisoned> {
        if self.shared.is_forked() {
            return Err(Poisoned::Forked);
        }
        if self.is_housekeeping() || self.is_led_by_us() {
            self.close_later();
            return Ok(());
        }
        let result = self.finish();
        // If the journal is already closed, the caller still waits here until the housekeeping thread has
        // ended and the journal's name is free.
        self.shared.await_housekeeping();
        self.shared.end_lease();
        result
    }

    /// Whether the caller runs on the housekeeping thread or the standby thread. These wake tasks, and a
    /// task's waker may drop the last handle. The close must then not wait, because the thread would wait for
    /// itself, or for a close that already waits for it.
    fn is_housekeeping(&self) -> bool {
        self.shared.lock().housekeeping.needs_this_thread()
    }

    /// Whether the caller's thread is the leader. The leader wakes tasks too, so a waker can also drop the
    /// last handle there.
    fn is_led_by_us(&self) -> bool {
        self.shared.lock().leader == Some(thread::current().id())
    }

    /// Lets the housekeeping thread close the journal after its current work.
    fn close_later(&self) {
        let mut state = self.shared.lock();
        state.closing = true;
        state.dirty = true;
        if let Ok(core) = state.core() {
            core.close();
        }
        self.shared.wake_housekeeping(&mut state);
    }

    fn finish(&self) -> Result<(), Poisoned> {
        let mut state = self.shared.lock();
        if let Some(poisoned) = state.poisoned() {
            return Err(poisoned);
        }
        if state.closed {
            return Ok(());
        }
        state.closing = true;
        state.core()?.close();
        let closed = state.watch(Watch::Closed);
        match self.shared.wait(state, &closed) {
            Outcome::Poisoned(poisoned) => Err(poisoned),
            Outcome::Acknowledged | Outcome::RolledBack(_) => Ok(()),
        }
    }
}

impl<F: Framing> Drop for Handle<F> {
    fn drop(&mut self) {
        if self.shared.is_forked() {
            // Dropping the shared state takes locks.
            return std::mem::forget(Arc::clone(&self.shared));
        }
        // There is no caller that could receive an error.
        let _ = self.close();
    }
}
