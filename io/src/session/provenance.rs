//! Reads what the core must know about a session's directory before any journal is opened.

use strandline_core::directory::{EVENTS, INPUT, STATE};
use strandline_core::session::{OpenRequest, Provenance};
use strandline_core::{JournalName, Seq};

use crate::directory::files::listing::{ListingError, files_of};
use crate::directory::files::manifest::read_manifest;
use crate::disk::Disk;

/// Returns the request to open the session.
///
/// # Errors
/// Returns a [`ListingError`] if the directory or the manifest of the commands cannot be read.
pub(super) fn open_request(
    disk: &dyn Disk,
    rebuild_events: bool,
    skip: Option<Seq>,
) -> Result<OpenRequest, ListingError> {
    let exists = |name| files_of(disk, &JournalName::own(name)).map(|files| files.listing.bytes() > 0);
    Ok(OpenRequest {
        has_input: exists(INPUT)?,
        has_events: exists(EVENTS)?,
        has_state: exists(STATE)?,
        provenance: provenance(disk)?,
        rebuild_events,
        skip,
    })
}

/// Returns the origin of the directory. Call this before any journal is opened.
///
/// # Errors
/// Returns a [`ListingError`] if the manifest of the commands cannot be read.
pub fn provenance(disk: &dyn Disk) -> Result<Provenance, ListingError> {
    let manifest = read_manifest(disk, &JournalName::own(INPUT))?;
    // A corrupt manifest keeps its journal closed.
    let manifest = manifest.and_then(Result::ok).unwrap_or_default();
    Ok(Provenance {
        is_copy: manifest.copied_from.is_some(),
        is_salvaged: manifest.is_salvaged,
        lost_commands: manifest.lost,
    })
}
