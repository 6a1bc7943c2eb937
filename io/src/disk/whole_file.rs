//! Small files that are read and replaced as a whole.

use std::io::{self, ErrorKind};

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::names::FileName;

use crate::disk::failure::failed;
use crate::disk::transfer::{read_up_to, write_all};
use crate::disk::{Access, Disk, DiskFile};

/// Treats a missing file as no error.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads at most `bytes_max` of a file. Returns `None` if it does not exist.
pub(crate) fn read_whole(disk: &dyn Disk, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, IoFailure> {
    let Some(file) = if_found(disk.open(name, Access::Read)).map_err(failed(IoOperation::Open))? else {
        return Ok(None);
    };
    let len = disk.len(&file).map_err(failed(IoOperation::Read))?.min(bytes_max);
    let len = usize::try_from(len).unwrap_or_default();
    read_up_to(disk, &file, 0, len).map(Some).map_err(failed(IoOperation::Read))
}

/// Creates an empty file, in place of any file with this name.
pub(crate) fn create_anew(disk: &dyn Disk, name: &str) -> Result<DiskFile, IoFailure> {
    let created = match disk.create(name) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            disk.remove(name).and_then(|()| disk.create(name))
        }
        created => created,
    };
    created.map_err(failed(IoOperation::Open))
}

/// Writes bytes and makes them durable.
pub(crate) fn write_synced(
    disk: &dyn Disk,
    file: &DiskFile,
    offset: u64,
    bytes: &[u8],
) -> Result<(), IoFailure> {
    write_all(disk, file, offset, bytes)?;
    disk.sync(file).map_err(failed(IoOperation::Sync))
}

/// Replaces the contents of a file in one durable step.
pub(crate) fn replace_whole(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<(), IoFailure> {
    replace_open(disk, name, bytes, &mut None)
}

/// Works like [`replace_whole`], and puts the new file into `open`, which may have the old one. Windows does
/// not replace an open file, so that one is closed for the rename.
pub(crate) fn replace_open(
    disk: &dyn Disk,
    name: &str,
    bytes: &[u8],
    open: &mut Option<DiskFile>,
) -> Result<(), IoFailure> {
    let temporary = FileName::Temporary(name, 0).to_string();
    let file = create_anew(disk, &temporary)?;
    let placed = write_synced(disk, &file, 0, bytes).and_then(|()| {
        let was_open = open.take().is_some();
        let renamed = disk.rename(&temporary, name).map_err(failed(IoOperation::Rename));
        if was_open && renamed.is_err() {
            *open = disk.open(name, Access::ReadWrite).ok();
        }
        renamed
    });
    // A remaining file only costs space until the next attempt.
    placed.inspect_err(|_| _ = disk.remove(&temporary))?;

    sync_directory(disk)?;
    *open = Some(file);
    Ok(())
}

pub(crate) fn sync_directory(disk: &dyn Disk) -> Result<(), IoFailure> {
    disk.sync_directory().map_err(failed(IoOperation::SyncDirectory))
}
