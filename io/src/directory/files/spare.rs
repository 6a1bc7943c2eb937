//! Prepares a spare in the background: a synced file of zeros that becomes the next segment.
//!
//! A commit must wait while a new segment is created. Writing the zeros takes most of that time: 132 ms for
//! 64 MiB in one measurement. With a spare, a new segment needs only one small write, one sync and one
//! rename.

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::names::FileName;

use crate::directory::files::perform::Performer;
use crate::disk::DiskFile;
use crate::disk::failure::failed;
use crate::disk::transfer::write_zeros;
use crate::sync::Locked;

/// A file of zeros with a temporary name, which can become the next segment.
pub(crate) struct Spare {
    pub(crate) name: String,
    pub(crate) file: DiskFile,
    /// The length of the file in bytes.
    pub(crate) len: u64,
}

impl Performer {
    /// Prepares a file of `len` zero bytes for the next segment, unless there is already one. This writes and
    /// syncs the whole file, so a thread that commits records should not call it.
    ///
    /// # Errors
    /// Returns the failure if the file cannot be prepared. This is harmless, because the next segment then
    /// gets a new file.
    pub fn prepare_spare(&self, len: u64) -> Result<(), IoFailure> {
        if self.spare.locked().is_some() {
            return Ok(());
        }
        let disk = &*self.disk;
        let (name, file) = self.create_temporary(&FileName::Spare(self.journal.clone()).to_string())?;
        let filled = write_zeros(disk, &file, 0, len);
        let synced = filled.and_then(|()| disk.sync(&file).map_err(failed(IoOperation::Sync)));
        synced.inspect_err(|_| self.remove_leftover(&name))?;
        // The spare was not locked while the zeros were written, because the creation of a segment must not
        // wait for them. So another thread may have prepared a spare meanwhile.
        let superfluous = match &mut *self.spare.locked() {
            Some(_) => Some(name),
            empty => {
                *empty = Some(Spare { name, file, len });
                None
            }
        };
        if let Some(name) = superfluous {
            self.remove_leftover(&name);
        }
        Ok(())
    }

    /// Removes the spare file if possible. Returns whether there was one.
    pub fn discard_spare(&self) -> bool {
        self.take_spare().inspect(|spare| self.remove_leftover(&spare.name)).is_some()
    }

    pub(crate) fn take_spare(&self) -> Option<Spare> {
        self.spare.locked().take()
    }
}
