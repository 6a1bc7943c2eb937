//! The handle of an open journal.

// The reference of `Journal` lists its methods in the order of these modules. The blank lines keep rustfmt from
// sorting them.
pub(crate) mod open;

pub(crate) mod append;
pub(crate) mod decide;
pub(crate) mod read;
mod reader_wakers;

mod maintain;
pub(crate) mod membership;

mod alarms;
pub(crate) mod backup;
mod cache;
pub(crate) mod changes;
pub(crate) mod commit;
pub(crate) mod error;
mod gather;
pub(crate) mod housekeeping;
pub(crate) mod index;
pub(crate) mod internal;
pub(crate) mod scrub;
pub(crate) mod shared;
pub(crate) mod side_files;
mod size_limit;
pub(crate) mod summaries;
pub(crate) mod ticket;

#[cfg(test)]
mod idle_tests;
#[cfg(test)]
mod index_tests;
#[cfg(test)]
mod open_directory_tests;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use strandline_core::{EventFraming, Framing, JournalName, RecordFraming, Seq, View};

use crate::journal::commit::Outcome;
use crate::journal::shared::{Shared, Watch};
use crate::poisoned::Poisoned;
use crate::sync::thread;
use crate::threads::fork::empty_view;

/// An open journal. Clones are handles of the same journal, and many threads can use them at once.
///
/// An [`EventJournal`] holds events, and a [`RecordJournal`] holds opaque records.
///
/// ```
/// use strandline::RecordJournal;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// # let path = root.path();
/// let journal = RecordJournal::open(path)?;
///
/// // Each append blocks until its record is durable.
/// journal.append(b"first")?;
/// let second = journal.append(b"second")?;
///
/// for record in journal.records(..) {
///     let (seq, payload) = record?;
///     println!("{seq} {}", String::from_utf8_lossy(&payload));
/// }
///
/// journal.trim_to(second)?;
/// assert_eq!(journal.first(), second);
/// journal.close()?;
/// # Ok(())
/// # }
/// ```
///
/// Dropping the last handle closes the journal like [`close`](Self::close), but ignores a failure. Durable
/// records survive such a failure. A clean close also makes the next open faster and the last file shorter.
/// The drop blocks until all accepted records are written and synced.
#[derive(Clone)]
pub struct Journal<F: Framing> {
    handle: Arc<Handle<F>>,
}

/// Closes the journal when the last handle is dropped.
struct Handle<F: Framing> {
    shared: Arc<Shared<F>>,
}

/// A journal of events.
pub type EventJournal = Journal<EventFraming>;

/// A journal of opaque records.
pub type RecordJournal = Journal<RecordFraming>;

/// The name of the journal that [`EventJournal::open`] opens, and that holds the events of a bus.
pub const EVENT_JOURNAL: &str = strandline_core::directory::EVENT_JOURNAL;

impl<F: Framing> Journal<F> {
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
        self.shared().performer.journal()
    }

    pub(crate) fn shared(&self) -> &Arc<Shared<F>> {
        &self.handle.shared
    }
}

impl<F: Framing> fmt::Debug for Journal<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first();
        let durable_end = self.durable_end();
        let mut out = f.debug_struct("Journal");
        out.field("name", self.name()).field("first", &first).field("durable_end", &durable_end);
        out.finish_non_exhaustive()
    }
}

impl<F: Framing> Shared<F> {
    fn close(&self) -> Result<(), Poisoned> {
        if self.is_forked() {
            return Err(Poisoned::Forked);
        }
        if !self.can_be_waited_for() {
            self.close_later();
            return Ok(());
        }
        let result = self.finish();
        // If the journal is already closed, the caller still waits here until the housekeeping thread has
        // ended and the journal's name is free.
        self.await_housekeeping();
        self.end_lease();
        result
    }

    /// Whether the calling thread can wait for this journal. The housekeeping thread, the standby thread and the
    /// leader cannot: they would wait for themselves, or for a close that already waits for them. They get here
    /// when they wake a task, because its waker may use the journal, or drop the last handle.
    pub(crate) fn can_be_waited_for(&self) -> bool {
        let state = self.lock();
        !state.housekeeping.needs_this_thread() && state.leader != Some(thread::current().id())
    }

    /// Lets the housekeeping thread close the journal after its current work.
    pub(crate) fn close_later(&self) {
        let mut state = self.lock();
        state.closing = true;
        state.dirty = true;
        if let Ok(core) = state.core() {
            core.close();
        }
        self.wake_housekeeping(&mut state);
    }

    fn finish(&self) -> Result<(), Poisoned> {
        let mut state = self.lock();
        state.check_poison()?;
        if state.closed {
            return Ok(());
        }
        state.closing = true;
        state.core()?.close();
        let closed = state.watch(Watch::Closed);
        match self.wait(state, &closed) {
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
        let _ = self.shared.close();
    }
}
