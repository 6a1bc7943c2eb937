//! Backups and restores: consistent copies of journals, even while this or another process writes them.
//!
//! An open journal writes marks, which state the records that are durable. A manual copy of its files can
//! contain a mark without these records. Opening such a copy fails, because it looks corrupt. A backup copies
//! only bytes that no longer change, and verifies every frame. At the end of the copy, it writes a new mark.
//!
//! A restore is the same kind of copy, from a backup to a new directory. In both cases, the directory that is
//! read is called the original. [`CopyRequest::run`] takes these steps:
//!
//! 1. **Prepare** the [`Destination`]. Finish an interrupted switch, and mark an empty directory as incomplete.
//! 2. **[Scan](super::scan)** the original, and compare it with the earlier backup in the destination. If another
//!    process may write several journals of events, first find their ends at one [`moment`].
//! 3. **[Plan](super::plan)** which bytes of each journal belong to the copy. Refuse a corrupt original.
//! 4. **[Stage](super::stage)** the files that the destination lacks: write them under temporary names.
//! 5. **[Read back](super::read_back)** the destination as it will be, and check that it would open.
//! 6. **Switch** to the new files: store the list of all renames and removals, and then perform it. After a
//!    crash, the stored list lets the next program finish the work.
//!
//! Steps 2 to 5 are one [attempt](super::attempt), which does not change the earlier backup. The copy takes no
//! lock on the original, so a writer can make an attempt fail. The attempt is then repeated.
//!
//! Opaque records have no times, so no moment can cut their journal. If it changes meanwhile, and the order of
//! the scans does not keep it consistent with the others, the backup only [warns](super::opaque).

use std::path::Path;
use std::sync::Arc;

use strandline_core::base::Verify;
use strandline_core::directory::copy::Clocks;
use strandline_core::{JournalName, Seq, Timestamp};

use crate::directory::copy::attempt::{CopyAttempt, StagedCopy};
use crate::directory::copy::destination::{AfterFailure, Destination};
use crate::directory::copy::error::BackupError;
use crate::directory::copy::held::HeldSegments;
use crate::directory::copy::moment;
pub use crate::directory::copy::outcome::{BackupReport, CopyOutcome, JournalBackup};
use crate::directory::files::contents::settle_removals;
use crate::directory::inspect::as_opened::as_opened;
use crate::directory::inspect::reread::{ATTEMPTS_MAX, reread};
use crate::directory::inspect::survey::known_journals;
use crate::directory::inspect::{PAUSE, TRIES, open_directory};
use crate::disk::Disk;

/// Copies all journals of a directory to another one, even while another process writes them. The copy can be
/// opened like the original: as a journal, a bus or a session. A second backup to the same directory copies
/// only the segments that have changed. It removes only records that the journal has provably trimmed.
///
/// # Errors
/// Returns a [`BackupError`] if a journal is corrupt, or a file cannot be read or copied. These errors do not
/// change an earlier backup in the destination. After [`BackupError::Name`], the destination has either the
/// earlier backup or the new one. After [`BackupError::NotErased`], it has the new one.
pub fn backup_directory(
    from: impl AsRef<Path>,
    to: impl AsRef<Path>,
) -> Result<Vec<JournalBackup>, BackupError> {
    CopyRequest::new(CopyKind::Backup)
        .run_between(from.as_ref(), to.as_ref(), &|disk| disk)
        .map(CopyOutcome::logged)
}

/// Copies a backup to a new directory. With `until`, the copy contains only the events before event `until`,
/// and no part of an atomic batch.
/// A bus that opens this copy reports a gap to each subscriber that has received later events. Of several
/// journals, `until` applies only to `event-journal`; the others are copied whole.
///
/// If the backup ends before `until`, this copies all of it and logs a warning. [`BackupReport::end`] is the
/// real end.
///
/// # Errors
/// Returns a [`BackupError`] if a journal is corrupt, or a file cannot be read or copied. It also fails if the
/// new directory already has any journal, unless an interrupted copy into an empty directory has left it.
pub fn restore_directory(
    from: impl AsRef<Path>,
    to: impl AsRef<Path>,
    until: Option<Seq>,
) -> Result<Vec<JournalBackup>, BackupError> {
    CopyRequest::new(CopyKind::Restore(until))
        .run_between(from.as_ref(), to.as_ref(), &|disk| disk)
        .map(CopyOutcome::logged)
}

/// The purpose of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyKind {
    /// It creates or updates a backup.
    Backup,
    /// It fills a new directory, with the events before this one or with all.
    Restore(Option<Seq>),
    /// It fills a new directory, in which each journal of events ends before this time.
    RestoreBefore(Timestamp),
}

/// A backup or a restore.
#[derive(Clone, Debug)]
pub struct CopyRequest {
    pub(super) kind: CopyKind,
    /// Whether to pause for a writer, and to repeat a scan that may have met an unfinished commit. With `false`,
    /// a failed attempt is still repeated, but without a pause.
    pub waits_for_writer: bool,
    /// With any value but [`Verify::All`], an update may skip a sealed segment if the backup's file has the same
    /// length, and the same first and last 4 KiB. It still verifies all that it copies.
    pub verify: Verify,
    /// Reads the clocks of the writer's machine.
    pub clocks: fn() -> Clocks,
    /// Formats a time for the notes of the outcome.
    pub format_time: fn(Timestamp) -> String,
    /// A random id, if a restore makes a separate store that belongs to no cluster.
    pub separate_as: Option<u64>,
    /// The journals to copy, if this process has them open. All their listed bytes are then durable.
    pub(crate) open_journals: Option<Vec<JournalName>>,
}

impl CopyRequest {
    /// Creates a request for all journals of a directory.
    #[must_use]
    pub const fn new(kind: CopyKind) -> Self {
        Self {
            kind,
            waits_for_writer: true,
            verify: Verify::All,
            clocks: moment::clocks,
            format_time: |time| time.to_string(),
            separate_as: None,
            open_journals: None,
        }
    }

    /// Copies between two real directories, with a layer over each.
    ///
    /// # Errors
    /// Returns a [`BackupError`] like [`run`](Self::run).
    pub fn run_between(
        &self,
        from: &Path,
        to: &Path,
        layer: &dyn Fn(Arc<dyn Disk>) -> Arc<dyn Disk>,
    ) -> Result<CopyOutcome, BackupError> {
        let disk = layer(Arc::new(open_directory(from)?));
        let original = as_opened(Arc::clone(&disk))?;
        if known_journals(&*original)?.is_empty() {
            return Err(BackupError::NoJournal { path: from.to_path_buf() });
        }

        let opened = Destination::open(to, Some(from.to_path_buf()));
        let destination =
            opened.map_err(|error| if self.is_backup() { error } else { error.or_exists(to) })?;
        self.run(&disk, &destination.through(layer))
    }

    /// Copies the journals, verifies the result as a whole, and then switches to it.
    ///
    /// # Errors
    /// Returns a [`BackupError`] if the copy would lose records or not open. An earlier backup is then
    /// unchanged. After [`BackupError::Name`], the switch may be stored, so the destination has either the
    /// earlier copy or the new one. After [`BackupError::NotErased`], it has the new one.
    pub fn run(&self, from: &Arc<dyn Disk>, to: &Destination) -> Result<CopyOutcome, BackupError> {
        let prepared = to.begin()?;
        // A restore replaces only the journals that an interrupted copy has left.
        let may_replace = self.is_backup() || prepared.is_replaceable;
        if !may_replace && let Some(journal) = prepared.journals.first() {
            return Err(BackupError::Exists { path: to.path.clone(), journal: journal.clone() });
        }

        let copied = self.stage_and_switch(from, to, &prepared.journals);
        if copied.is_err() {
            let after = if self.is_backup() { AfterFailure::Unmark } else { AfterFailure::StayRefused };
            to.abandon(&prepared, after);
        }
        let StagedCopy { outcome, unreached, .. } = copied?;
        if unreached.is_empty() {
            return Ok(outcome);
        }
        outcome.log();
        Err(BackupError::NotErased { path: to.path.clone(), files: unreached, outcome: Box::new(outcome) })
    }

    /// Takes steps 2 to 6. `earlier` are the journals that the destination already has.
    fn stage_and_switch(
        &self,
        from: &Arc<dyn Disk>,
        to: &Destination,
        earlier: &[JournalName],
    ) -> Result<StagedCopy, BackupError> {
        let attempt = CopyAttempt { request: self, to, earlier };
        let mut staged = self.stage_with_retries(from, &attempt)?;
        to.staging().commit(&staged.switch).map_err(BackupError::Name)?;
        if staged.has_erasure {
            staged.unreached.extend(settle_removals(&*to.disk).map_err(BackupError::Name)?);
        }
        Ok(staged)
    }

    /// Repeats the attempt while a writer of the original may be the cause of its failure. For example:
    ///
    /// 1. The attempt lists a segment.
    /// 2. The writer trims the journal, and removes the segment.
    /// 3. The attempt cannot open the segment.
    ///
    /// So each further attempt opens the oldest segments as soon as it lists them. The first attempt does not,
    /// because open files cost descriptors and keep trimmed bytes on disk.
    fn stage_with_retries(
        &self,
        from: &Arc<dyn Disk>,
        attempt: &CopyAttempt<'_>,
    ) -> Result<StagedCopy, BackupError> {
        let mut attempts = 0;
        // The closure returns `Err` to request another attempt, and wraps a final result in `Ok`. `reread` gives
        // up after `TRIES` failures that no change of the directory explains, or after `ATTEMPTS_MAX` in all.
        let last = reread(&**from, || {
            attempts += 1;
            let mut from = Arc::clone(from);
            if attempts > 1 {
                if self.waits_for_writer {
                    std::thread::sleep(PAUSE);
                }
                from = Arc::new(HeldSegments::new(from));
            }

            match attempt.run(&from) {
                // The search for a moment has many rounds of its own, so it gets only a few attempts.
                Err(error) if error.is_no_moment() && attempts >= TRIES => Ok(Err(error)),
                Err(error) if error.may_be_transient() => Err(error),
                final_result => Ok(final_result),
            }
        });

        match last {
            Ok(final_result) => final_result,
            Err(error) if attempts == ATTEMPTS_MAX => Err(error.or_overtaken(&attempt.to.path)),
            Err(error) => Err(error),
        }
    }

    pub(super) fn is_backup(&self) -> bool {
        self.kind == CopyKind::Backup
    }

    /// Whether this is a backup of a directory that another process may be writing.
    pub(super) fn may_have_other_writer(&self) -> bool {
        self.is_backup() && self.open_journals.is_none()
    }

    /// Whether this is a backup that compares only the ends of the sealed segments that it already has.
    pub(super) fn is_quick(&self) -> bool {
        self.is_backup() && self.verify != Verify::All
    }

    /// Whether this is a restore up to an event or a time.
    pub(super) const fn is_cut(&self) -> bool {
        matches!(self.kind, CopyKind::Restore(Some(_)) | CopyKind::RestoreBefore(_))
    }

    /// The event before which a restore is to end.
    pub(super) const fn until(&self) -> Option<Seq> {
        match self.kind {
            CopyKind::Restore(until) => until,
            CopyKind::Backup | CopyKind::RestoreBefore(_) => None,
        }
    }
}
