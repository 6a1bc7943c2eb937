//! Finds out whether a file can keep payloads that are erased in a journal.

use strandline_core::JournalName;
use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::FramingKind;
use strandline_core::store::erase::Contents;

use crate::disk::failure::failed;
use crate::disk::whole_file::{read_whole, sync_directory};
use crate::disk::{Access, Disk};

/// Classifies a file by its name. One with an unknown name is a stray copy if it begins like a segment of events.
pub(crate) fn contents_of(disk: &dyn Disk, name: &str, journal: &JournalName) -> Contents {
    match Contents::of(name, journal) {
        Contents::Unknown if has_events(disk, name) => Contents::Stray,
        contents => contents,
    }
}

fn has_events(disk: &dyn Disk, name: &str) -> bool {
    let Ok(Some(head)) = read_whole(disk, name, 4) else { return false };
    FramingKind::detect(&head) == Some(FramingKind::Event)
}

/// Whether a file has another name, by a symbolic or hard link.
pub(crate) fn is_linked(disk: &dyn Disk, name: &str) -> Result<bool, IoFailure> {
    let file = disk.open(name, Access::Read).map_err(failed(IoOperation::Open))?;
    let named = disk.look_up(name, &file).map_err(failed(IoOperation::Open))?;
    Ok(named.is_some_and(|named| named.is_linked))
}

/// Makes all deletions durable. Returns the removed files that remain, as on Windows while another program has them open.
pub(crate) fn settle_removals(disk: &dyn Disk) -> Result<Vec<String>, IoFailure> {
    let remaining = disk.undeleted().map_err(failed(IoOperation::List))?;
    sync_directory(disk)?;
    Ok(remaining)
}
