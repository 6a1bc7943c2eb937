//! The error of opening a journal.

use strandline_core::directory::{BackupRefusal, Fault};
use strandline_core::storage::{InvalidName, RecoveryError, Verdict};
use strandline_core::{JournalName, Report};

use crate::directory::files::directory::{AlreadyOpen, DirectoryError};
use crate::directory::files::listing::ListingError;
use crate::directory::inspect::InspectError;

/// The error of opening a journal. The journal's records are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The name is not valid for a journal.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The journal is already open.
    #[error(transparent)]
    AlreadyOpen(#[from] AlreadyOpen),
    /// It is unclear which files of the directory belong to the journal.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// The journal is corrupt, or a disk operation failed.
    #[error("the journal {journal} cannot be opened: {source}")]
    Recovery {
        /// The name of the journal.
        journal: JournalName,
        /// The cause.
        source: RecoveryError,
    },
    /// The system could not start a thread.
    #[error("the thread of the journal could not be started: {0}")]
    Thread(std::io::Error),
    /// The directory has lost files, or has files of another one.
    #[error(transparent)]
    Incomplete(#[from] Fault),
    /// Another journal of the same bus or session cannot be read.
    #[error(transparent)]
    Unreadable(#[from] InspectError),
    /// The directory is a backup, and the caller would write to it or add a journal.
    #[error(transparent)]
    Backup(#[from] BackupRefusal),
}

/// Returns the report of a scan, unless its verdict keeps the journal closed.
pub(crate) fn unless_refused(journal: &JournalName, report: Report) -> Result<Report, OpenError> {
    let Verdict::Refused(refusal) = report.verdict else { return Ok(report) };
    let source = RecoveryError::Refused { refusal, report: Box::new(report) };
    Err(OpenError::Recovery { journal: journal.clone(), source })
}
