//! Gives the copy of a node its membership, so that it serves no second history beside its cluster.

use strandline_core::JournalName;
use strandline_core::base::IoFailure;
use strandline_core::cluster::Membership;
use strandline_core::directory::copy::Switch;

use crate::directory::copy::destination::Destination;
use crate::directory::files::manifest::manifest_of;
use crate::directory::files::membership::read_file;
use crate::disk::Disk;
use crate::disk::whole_file::{create_anew, write_synced};

/// The events that the user wants a copy to have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    All,
    /// Only those before an earlier point.
    Earlier,
}

/// Stages the membership of `from`, after the manifests of the copied `journals`. Returns it if it has a cluster.
pub(super) fn stage_membership(
    from: &dyn Disk,
    to: &Destination,
    journals: &[JournalName],
    wanted: Wanted,
    switch: &mut Switch,
) -> Result<Option<Membership>, IoFailure> {
    let Some(shared) = journals.iter().find(|name| Membership::covers(name)) else { return Ok(None) };
    let Some(mut bytes) = read_file(from)? else {
        if read_file(&*to.disk)?.is_some() {
            switch.add(Membership::FILE.into(), None);
        }
        return Ok(None);
    };

    // A corrupt file is copied as it is, so that the copy is refused like the original.
    let staging = to.staging();
    let original = Membership::decode(&bytes);
    if let Some(original) = &original {
        let end = manifest_of(&staging, shared).unwrap_or_default().end;
        bytes = original.of_copy(end, wanted == Wanted::Earlier).encode().into();
    }
    let file = create_anew(&staging, Membership::FILE)?;
    write_synced(&staging, &file, 0, &bytes)?;
    Ok(original.filter(|original| !original.is_outside))
}
