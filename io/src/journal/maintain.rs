//! Flushes, trims, backs up and closes an open journal.

use std::path::Path;

use strandline_core::base::Shortage;
use strandline_core::storage::Poison;
use strandline_core::{Framing, SegmentId, Seq};

use crate::directory::copy::backup::BackupReport;
use crate::directory::copy::error::BackupError;
use crate::journal::commit::Outcome;
use crate::journal::error::FlushError;
use crate::journal::shared::Watch;
use crate::journal::{Journal, backup};
use crate::poisoned::Poisoned;

impl<F: Framing> Journal<F> {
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

    /// Trims all durable records before `seq`. Readers see the new start at once. In the background, the
    /// journal then removes each segment that contains only trimmed records, oldest first. Trimming a closed
    /// journal has no effect. If `seq` is inside an atomic batch, the [whole batch](crate::maintenance::View::batch_start) stays.
    ///
    /// The trim is durable after [`flush`](Self::flush) or [`close`](Self::close). Until then, a crash can
    /// undo it, and trimmed records reappear if their segment still exists.
    ///
    /// # Errors
    /// Returns [`Poisoned`] if the journal stopped after a failure, or belongs to a backup.
    pub fn trim_to(&self, seq: Seq) -> Result<(), Poisoned> {
        self.shared().process.check()?;
        if self.is_backup() {
            return Err(Poisoned::Backup);
        }
        let allowed = match self.shared().before_trim.get() {
            Some(prepare) => prepare(seq),
            None => seq,
        };
        self.trim_prepared(allowed)
    }

    /// Copies the journal to another directory while other threads append. The copy contains all records that
    /// are durable now, and opens for reading. A second backup to the same directory copies only the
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
        let [report] = backup::backup_open(&disk, [self.name()], destination.as_ref())?;
        Ok(report)
    }

    /// Writes all accepted records and a mark that proves them durable, removes preallocated space, and
    /// syncs. After that, the journal can be opened again. Its other handles can still read, but no longer
    /// append. On a full disk, it omits a mark that does not fit; the records are durable without it.
    ///
    /// # Errors
    /// Returns [`Poisoned`] if the journal stopped after a failure. The journal is closed in this case too.
    pub fn close(&self) -> Result<(), Poisoned> {
        self.shared().close()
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
        state.check_poison()?;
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

    /// Works like [`trim_to`](Self::trim_to), for a bus whose subscriptions are prepared for this trim.
    pub(crate) fn trim_prepared(&self, seq: Seq) -> Result<(), Poisoned> {
        let shared = self.shared();
        let mut state = shared.lock();
        state.check_poison()?;
        state.core()?.trim_to(seq);
        state.dirty = true;
        if !state.leading {
            shared.wake_housekeeping(&mut state);
        }
        Ok(())
    }

    /// Blocks until all trims so far are durable.
    pub(crate) fn store_trim(&self) -> Result<(), FlushError> {
        let shared = self.shared();
        let state = shared.lock();
        let first = state.view().trimmed();
        if first <= state.stored_trim {
            return Ok(());
        }
        state.check_poison()?;
        drop(state);

        let Err(failure) = shared.performer.note(|state| state.note_trim(first)) else {
            // The manifest is released without this trim if the journal has stopped meanwhile.
            let mut state = shared.lock();
            state.check_poison()?;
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
}
