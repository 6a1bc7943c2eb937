//! The file in which a directory remembers its cluster.

use strandline_core::base::IoFailure;
use strandline_core::cluster::{Lineage, Membership, StoredSeat};
use strandline_core::directory::EVENT_JOURNAL;
use strandline_core::storage::HistoryId;
use strandline_core::{JournalName, Seq};

use crate::directory::files::manifest::{manifest_of, unless_short};
use crate::directory::files::monitors::{check_not_renamed, connected_nodes, observe_log, rival_nodes};
use crate::disk::Disk;
use crate::disk::whole_file::{read_whole, replace_whole, sync_directory};

const FILE: &str = Membership::FILE;

/// Returns the cluster of a directory, if it has one.
///
/// # Errors
/// Returns a message if the file cannot be read.
pub fn read_membership(disk: &dyn Disk) -> Result<Option<Membership>, String> {
    Ok(read_any(disk)?.filter(|membership| !membership.is_of_custom_log()))
}

/// Returns the stored seat of a directory, also on a custom log. `None` if it has never had a cluster.
///
/// # Errors
/// Returns a message if the file cannot be read.
pub fn read_stored_seat(disk: &dyn Disk) -> Result<Option<StoredSeat>, String> {
    Ok(read_any(disk)?.map(|membership| membership.stored_seat()))
}

/// Stores the seat and the register of a directory, unless it has never had a cluster.
///
/// # Errors
/// Returns a message if the file cannot be written.
pub fn write_stored_seat(disk: &dyn Disk, stored_seat: &StoredSeat) -> Result<(), String> {
    let Some(mut membership) = read_any(disk)? else { return Ok(()) };
    membership.stored_seat = stored_seat.clone();
    replace_membership(disk, &membership)
}

/// Works like [`write_membership`], but a full disk is an error too.
///
/// # Errors
/// Returns a message if the file cannot be written.
pub fn replace_membership(disk: &dyn Disk, membership: &Membership) -> Result<(), String> {
    replace_whole(disk, FILE, &membership.encode()).map_err(explain)
}

fn explain(failure: IoFailure) -> String {
    format!("{FILE}: {failure}; {}", failure.remedy())
}

fn read_any(disk: &dyn Disk) -> Result<Option<Membership>, String> {
    let bytes = read_file(disk).map_err(explain)?;
    let corrupt = || {
        format!(
            "{FILE}: the file is corrupt, so the cluster of the directory is unknown; delete the file, and start the node with its servers, or alone if no other node runs"
        )
    };
    let Some(bytes) = bytes else { return Ok(None) };
    let membership = Membership::decode(&bytes).ok_or_else(corrupt)?;
    Ok(Some(membership))
}

pub(crate) fn read_file(disk: &dyn Disk) -> Result<Option<Vec<u8>>, IoFailure> {
    read_whole(disk, FILE, 1 << 20)
}

/// Returns the id of the store that a journal of events holds. `None` until a writer of this release has opened it,
/// if it has no manifest or is the journal of a node.
pub fn store_id_of(disk: &dyn Disk, journal: &JournalName) -> Option<HistoryId> {
    let history = manifest_of(disk, journal).filter(|manifest| manifest.has_events)?.history;
    if journal.as_str() != EVENT_JOURNAL {
        return history.first();
    }
    match read_membership(disk).ok()? {
        Some(Membership { lineage: Lineage { identity: None, .. }, left_at: None, .. }) => None,
        Some(membership) => membership.lineage.store(&history),
        None => history.first(),
    }
}

/// Checks that a writer may use a directory without being a node. For a copy of a node, or a node that has continued
/// alone, this asks whether the cluster runs.
///
/// # Errors
/// Returns the refusal.
pub fn check_no_node(disk: &dyn Disk) -> Result<(), String> {
    let Some(membership) = read_membership(disk)? else { return Ok(()) };
    membership.check_left()?;
    check_not_renamed(&membership)?;
    match rival_nodes(&membership, connected_nodes(&membership.address)) {
        Ok(running) => membership.check_stopped(&running),
        Err(why) => {
            let name = membership.address.name.escape_debug();
            tracing::warn!(
                "the directory comes from the cluster `{name}`, whose nodes may be running, because {why}"
            );
            Ok(())
        }
    }
}

/// Checks that the log of a directory's cluster has no events after `end`, and that no other directory has closed it.
pub(crate) fn check_not_behind(disk: &dyn Disk, end: Seq) -> Result<(), String> {
    let Some(membership) = read_membership(disk)? else { return Ok(()) };
    membership.check_departure(&observe_log(&membership), end)
}

/// Stores the cluster of a directory. A full disk is ignored if the file already has the same address.
///
/// # Errors
/// Returns a message if the file cannot be written.
pub fn write_membership(disk: &dyn Disk, membership: &Membership) -> Result<(), String> {
    let write = || replace_whole(disk, FILE, &membership.encode());
    let written = match read_any(disk)? {
        // An earlier call may have renamed the file, and then failed or been killed.
        Some(stored) if stored == *membership => sync_directory(disk),
        Some(stored) if stored.address == membership.address => unless_short(write()),
        _ => write(),
    };
    written.map_err(explain)
}
