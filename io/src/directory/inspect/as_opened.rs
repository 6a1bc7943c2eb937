//! Shows readers a directory as it will be once a writer has opened it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use strandline_core::directory::{EVENT_JOURNAL, adopted_segment};
use strandline_core::{EventFraming, JournalName};

use crate::directory::files::listing::{files_to_write, unnumbered_file};
use crate::directory::files::switch::{Switched, pending_switch};
use crate::directory::inspect::{InspectError, open_directory};
use crate::disk::layer::DiskLayer;
use crate::disk::whole_file::read_whole;
use crate::disk::{Access, Disk, DiskFile, Entry};

/// Opens a directory for reading. If the events of a bus are still in the file `event-journal.bin`, the
/// returned disk shows this file as their first segment. After an interrupted copy whose new files are all
/// durable, it shows these files.
///
/// # Errors
/// Returns an [`InspectError`] if the directory cannot be opened or read.
pub fn open_to_read(path: impl AsRef<Path>) -> Result<Arc<dyn Disk>, InspectError> {
    as_opened(Arc::new(open_directory(path.as_ref())?))
}

/// Works like [`open_to_read`] on any disk.
///
/// # Errors
/// Returns an [`InspectError`] if the directory cannot be read.
pub fn as_opened(mut disk: Arc<dyn Disk>) -> Result<Arc<dyn Disk>, InspectError> {
    if let Some(switch) = pending_switch(&*disk)? {
        disk = Arc::new(Switched::new(disk, switch));
    }

    let journal = JournalName::own(EVENT_JOURNAL);
    // If the files are unclear, the caller gets the same error when it lists them.
    if !files_to_write::<EventFraming>(&*disk, &journal).is_ok_and(|files| files.has_unnumbered) {
        return Ok(disk);
    }

    let file = unnumbered_file(&journal);
    let unreadable =
        |failure| InspectError::Io { path: disk.location().unwrap_or_default().join(&file), failure };
    let head = read_whole(&*disk, &file, 64).map_err(unreadable)?.unwrap_or_default();
    let segment = journal.segment_file(adopted_segment(&head));
    Ok(Arc::new(NumberedDisk { disk, file, segment }))
}

/// A directory in which a file of events without a number has the name of a segment. So tools that only read
/// can treat the file like a segment.
struct NumberedDisk {
    disk: Arc<dyn Disk>,
    /// The name of the file.
    file: String,
    /// The name that the file gets when a program opens the journal.
    segment: String,
}

impl DiskLayer for NumberedDisk {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = self.disk.list()?;
        for entry in &mut entries {
            if entry.name == self.file {
                entry.name.clone_from(&self.segment);
            }
        }
        Ok(entries)
    }

    fn real_name(&self, name: &str) -> String {
        let is_file = name == self.segment && self.disk.open(&self.file, Access::Read).is_ok();
        if is_file { self.file.clone() } else { name.to_string() }
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let stored_name = if name == self.segment { &self.file } else { name };
        match self.disk.open(stored_name, access) {
            // A program has opened the journal, and renamed the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.disk.open(name, access),
            opened => opened,
        }
    }
}
