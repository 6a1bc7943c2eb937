//! Reads the manifest of a journal, and performs the writes that keep it current.

use strandline_core::base::{IoCause, IoFailure};
use strandline_core::directory::ManifestState;
use strandline_core::storage::manifest::{Manifest, ManifestError, ManifestFile};
use strandline_core::{Framing, JournalName, View};

use crate::directory::files::perform::Performer;
use crate::disk::whole_file::{read_whole, replace_open, write_synced};
use crate::disk::{Access, Disk, DiskFile};
use crate::sync::Locked;

/// The manifest of an open journal.
pub(crate) struct OpenManifest {
    state: ManifestState,
    /// It stays open, so that a trim needs no free file descriptor.
    file: Option<DiskFile>,
}

/// Reads the file of a manifest. Returns `None` if there is none.
pub(crate) fn read_manifest_file(
    disk: &dyn Disk,
    journal: &JournalName,
) -> Result<Option<Result<ManifestFile, ManifestError>>, IoFailure> {
    let bytes = read_whole(disk, &Manifest::file_name(journal), Manifest::FILE_BYTES_MAX)?;
    Ok(bytes.map(|bytes| ManifestFile::decode(&bytes)))
}

/// Reads a manifest. Returns `None` if there is none.
pub(crate) fn read_manifest(
    disk: &dyn Disk,
    journal: &JournalName,
) -> Result<Option<Result<Manifest, ManifestError>>, IoFailure> {
    Ok(read_manifest_file(disk, journal)?.map(|file| file.map(|file| file.manifest)))
}

/// Returns the manifest of a journal, if it has a readable and valid one.
pub fn manifest_of(disk: &dyn Disk, journal: &JournalName) -> Option<Manifest> {
    read_manifest(disk, journal).ok()??.ok()
}

/// Ignores a lack of space or file descriptors. A journal must open and trim on a full disk, and the next
/// change of the manifest stores this one too.
pub(crate) fn unless_short(result: Result<(), IoFailure>) -> Result<(), IoFailure> {
    result.or_else(|failure| match failure.cause {
        IoCause::NoSpace | IoCause::TooManyFiles => Ok(()),
        _ => Err(failure),
    })
}

#[doc(hidden)]
impl Performer {
    /// Stores a manifest, and keeps it current from now on.
    pub(crate) fn keep_manifest(&self, state: ManifestState) -> Result<(), IoFailure> {
        // A file that cannot be opened for writing is replaced.
        let name = Manifest::file_name(&self.journal);
        let file =
            if state.stored().is_some() { self.disk.open(&name, Access::ReadWrite).ok() } else { None };
        *self.manifest.locked() = Some(OpenManifest { state, file });
        self.note(|_| {})
    }

    /// Changes the manifest, and blocks until the change is durable.
    pub fn note(&self, change: impl FnOnce(&mut ManifestState)) -> Result<(), IoFailure> {
        let mut open = self.manifest.locked();
        let Some(OpenManifest { state, file }) = &mut *open else { return Ok(()) };
        change(state);

        let disk = &*self.disk;
        let name = Manifest::file_name(&self.journal);
        while !state.is_stored() {
            // A file that has lost its name, or is shared through a link, is replaced and not changed in place.
            if let Some(current) = file {
                let is_own = matches!(disk.look_up(&name, current), Ok(Some(named)) if !named.is_linked);
                if !is_own {
                    *file = None;
                }
            }

            let write = state.next_write(file.is_some());
            match file.as_ref().zip(write.offset) {
                Some((file, offset)) => write_synced(disk, file, offset, &write.bytes)?,
                None => replace_open(disk, &name, &write.bytes, file)?,
            }
            state.handle_written(write);
        }
        Ok(())
    }

    /// Stores the start and the end of a journal that was closed.
    pub fn note_closed<F: Framing>(&self, view: &View<F>) -> Result<(), IoFailure> {
        if let Some(last) = view.segments().next_back() {
            self.bind_after_close(last.id());
        }
        unless_short(self.note(|state| {
            state.note_trim(view.trimmed());
            state.note_end(view.durable_end());
        }))
    }

    /// Notes in the manifest that a gap is now durable for each subscription that reused numbers affect.
    pub fn note_gaps_recorded(&self) -> Result<(), IoFailure> {
        let is_due = self.stored_manifest().is_some_and(|manifest| manifest.reused_from.is_some());
        if is_due { self.note(ManifestState::note_gaps_recorded) } else { Ok(()) }
    }

    /// Returns the manifest as it is stored.
    pub fn stored_manifest(&self) -> Option<Manifest> {
        self.manifest.locked().as_ref()?.state.stored().cloned()
    }

    /// Ends all changes of the manifest and the side files, because another writer may open the journal next.
    pub(crate) fn release_manifest(&self) {
        self.close_side_files();
        *self.manifest.locked() = None;
    }
}
