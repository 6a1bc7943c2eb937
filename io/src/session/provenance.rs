//! Reads the origin of a session's directory.

use strandline_core::JournalName;
use strandline_core::directory::INPUT;
use strandline_core::session::Provenance;

use crate::disk::Disk;
use crate::disk::listing::ListingError;
use crate::disk::manifest::read_manifest;

/// Returns the origin of the directory. Call this before any journal is opened.
///
/// # Errors
/// Returns a [`ListingError`] if the manifest of the commands cannot be read.
pub fn provenance(disk: &dyn Disk) -> Result<Provenance, ListingError> {
    let manifest = read_manifest(disk, &JournalName::parse(INPUT).expect("the name is valid"))?;
    // A corrupt manifest keeps its journal closed.
    let manifest = manifest.and_then(Result::ok).unwrap_or_default();
    Ok(Provenance {
        is_copy: manifest.copied_from.is_some(),
        is_salvaged: manifest.is_salvaged,
        lost_commands: manifest.lost,
    })
}
