//! Keeps the commands that write out of a backup, and out of a directory that has not taken over its cluster.

use std::path::Path;

use strandline::tools::check_no_node;
use strandline::{Directory, DraftError, EventJournal};
use strandline_core::cluster::Membership;

use crate::outcome::{Failure, cannot_run};

/// Refuses a backup.
pub(crate) fn check_no_backup(path: &Path, journal: &EventJournal) -> Result<(), Failure> {
    if journal.is_backup() { Err(refusal(path, &DraftError::Backup)) } else { Ok(()) }
}

/// Refuses a backup, and a journal whose cluster may give the next numbers to other events.
pub(crate) fn check_writable(
    directory: &Directory,
    path: &Path,
    journal: &EventJournal,
) -> Result<(), Failure> {
    check_no_backup(path, journal)?;
    if !Membership::covers(journal.name()) {
        return Ok(());
    }
    check_no_node(&**directory.disk()).map_err(|why| refusal(path, &why))
}

fn refusal(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    cannot_run!("{}: {why}", path.display())
}
