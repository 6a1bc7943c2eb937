//! Reads a directory without opening its journals.

use std::path::Path;
use std::sync::Arc;

use strandline::Disk;
use strandline::tools::{known_journals, open_to_read};
use strandline_core::JournalName;

use crate::outcome::{Failure, cannot_run};

/// Returns the journals of a directory, including those that have lost all segments.
pub(crate) fn journals_of(disk: &dyn Disk, path: &Path) -> Result<Vec<JournalName>, Failure> {
    let names = known_journals(disk).map_err(|error| Failure::cannot_run(error).at(path))?;
    if names.is_empty() {
        return Err(cannot_run!("there is no journal in {}", path.display()));
    }
    Ok(names)
}

/// Opens a directory for reading.
pub(crate) fn open_disk(path: &Path) -> Result<Arc<dyn Disk>, Failure> {
    open_to_read(path).map_err(|error| Failure::from(error).at(path))
}
