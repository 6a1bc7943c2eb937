//! The result of a backup or a restore.

use strandline_core::directory::Fault;
use strandline_core::{JournalName, Seq};

/// The result of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupReport {
    /// The number of segment files in the copy.
    pub segments: usize,
    /// The size of the copy in bytes.
    pub bytes: u64,
    /// The number of bytes that this backup wrote. Segments that the destination already has are not copied
    /// again.
    pub copied_bytes: u64,
    /// The number of segments that this backup removed from the destination, because the journal no longer
    /// has them.
    pub removed: usize,
    /// The end of the copied records (exclusive).
    pub end: Seq,
}

/// The result of [`backup_directory`](crate::backup_directory) for one journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalBackup {
    /// The name of the journal.
    pub journal: JournalName,
    /// The result for this journal.
    pub report: BackupReport,
}

/// The result of a complete and durable copy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CopyOutcome {
    /// The copied journals.
    pub journals: Vec<JournalBackup>,
    /// The faults of the original that do not prevent a copy, such as oldest files that are gone without a trim.
    pub faults: Vec<Fault>,
    /// Warnings for the user, such as changes of the earlier backup, or a restore that ends early.
    pub notes: Vec<String>,
}

impl CopyOutcome {
    /// Logs the faults and the notes, and returns the copied journals.
    pub(crate) fn logged(self) -> Vec<JournalBackup> {
        self.log();
        self.journals
    }

    pub(super) fn log(&self) {
        for fault in &self.faults {
            tracing::error!("{fault}");
        }
        for note in &self.notes {
            tracing::warn!("{note}");
        }
    }
}
