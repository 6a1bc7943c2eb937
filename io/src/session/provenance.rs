//! Reads the origin of a session's directory.

use strandline_core::session::Provenance;

use crate::disk::Disk;

/// Returns the origin of the directory. Call this before any journal is opened.
pub(super) fn provenance(_disk: &dyn Disk) -> Provenance {
    Provenance::default()
}
