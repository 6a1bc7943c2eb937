//! The file in which a directory remembers its cluster.

use strandline_core::cluster::Membership;

use crate::disk::Disk;
use crate::disk::whole_file::{read_whole, replace_whole};
use crate::store::files::manifest::unless_short;

const FILE: &str = Membership::FILE;

/// Returns the cluster of a directory, if it has one.
///
/// # Errors
/// Returns a message if the file cannot be read.
pub fn read_membership(disk: &dyn Disk) -> Result<Option<Membership>, String> {
    let bytes = read_whole(disk, FILE, 1 << 20)
        .map_err(|failure| format!("{FILE}: {failure}; {}", failure.remedy()))?;
    let corrupt = || {
        format!(
            "{FILE}: the file is corrupt, so the cluster of the directory is unknown; delete the file, and start the node with its servers, or alone if no other node runs"
        )
    };
    let Some(bytes) = bytes else { return Ok(None) };
    let membership = Membership::decode(&bytes).ok_or_else(corrupt)?;
    Ok(Some(membership))
}

/// Checks that a program may write to a directory without asking a cluster.
///
/// # Errors
/// Returns a message if the directory is that of a node, unless the node has already continued alone.
pub fn check_no_node(disk: &dyn Disk) -> Result<(), String> {
    match read_membership(disk)? {
        Some(Membership { address, left_at: None, .. }) => Err(format!(
            "the directory belongs to a node of the cluster `{}`, whose other nodes may have newer events; connect to the addresses of the nodes instead. To leave the cluster for good, stop all nodes, and delete the file `{FILE}`",
            address.name.escape_debug()
        )),
        _ => Ok(()),
    }
}

/// Stores the cluster of a directory. A full disk is ignored if the file already has the same address.
///
/// # Errors
/// Returns a message if the file cannot be written.
pub fn write_membership(disk: &dyn Disk, membership: &Membership) -> Result<(), String> {
    let write = || replace_whole(disk, FILE, &membership.encode());
    let written = match read_membership(disk)? {
        Some(stored) if stored == *membership => Ok(()),
        Some(stored) if stored.address == membership.address => unless_short(write()),
        _ => write(),
    };
    written.map_err(|failure| format!("{FILE}: {failure}; {}", failure.remedy()))
}
