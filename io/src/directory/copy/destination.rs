//! The directory that a backup, a restore or a salvage fills. After a crash it is untouched, complete or
//! refused.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use strandline_core::JournalName;
use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::directory::EVENT_JOURNAL;
use strandline_core::directory::copy::Switch;
use strandline_core::storage::names::{self, FileName};

use crate::directory::copy::error::BackupError;
use crate::directory::files::directory::DirectoryError;
use crate::directory::files::listing::{entries, journals_in, unnumbered_file};
use crate::directory::files::switch::{Staging, finish_switch, finish_unused, pending_switch};
use crate::disk::Disk;
use crate::disk::address::address_in;
use crate::disk::failure::failed;
use crate::disk::new_directory::check_new_directory;
use crate::disk::std_disk::{DirectoryLock, StdDisk};
use crate::disk::whole_file::sync_directory;

/// The locked directory of a copy. Without the lock, two simultaneous copies could mix their segments.
pub struct Destination {
    pub(super) path: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
    /// The path of the directory to copy. `None` for a disk without a path.
    pub(super) source: Option<Vec<u8>>,
    /// Whether this copy has created the directory.
    is_new: bool,
    _lock: Option<DirectoryLock>,
}

/// The state in which a copy finds its destination.
pub(super) struct PreparedDestination {
    /// The journals that have segments.
    pub(super) journals: Vec<JournalName>,
    /// Whether a restore or a salvage may replace these journals: a copy into an empty directory was
    /// interrupted in its switch, or a release without switches has left [`names::INTERRUPTED`]. The
    /// interrupted switch of an update does not count.
    pub(super) is_replaceable: bool,
    /// Whether this copy has marked the directory as incomplete.
    has_marked: bool,
}

/// The state in which a failed copy leaves a directory that it has marked as incomplete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterFailure {
    /// The marker is removed.
    Unmark,
    /// The marker stays, so that a program cannot mistake the directory for an empty journal.
    StayRefused,
}

impl Destination {
    /// Opens or creates a directory for copies of `source`, and locks it. If root creates the directory, it gets
    /// the owner of `source`.
    ///
    /// # Errors
    /// Returns a [`BackupError`] if the directory cannot be opened, is in use, or is inside the source.
    pub fn open(path: &Path, source: Option<PathBuf>) -> Result<Self, BackupError> {
        let original = source.clone();
        Self::open_with(path, source, original.as_deref())
    }

    /// Opens or creates a directory for a salvage of `original`, which may contain it.
    ///
    /// # Errors
    /// Returns a [`BackupError`] if the directory cannot be opened or is in use.
    pub fn for_salvage(path: &Path, original: &Path) -> Result<Self, BackupError> {
        Self::open_with(path, None, Some(original))
    }

    fn open_with(
        path: &Path,
        source: Option<PathBuf>,
        owner_from: Option<&Path>,
    ) -> Result<Self, BackupError> {
        // This comes first, because an absolute path no longer looks like an address.
        if let Some(address) = address_in(path) {
            let path = PathBuf::from(&address);
            let source = DirectoryError::Address { address }.into_io();
            return Err(BackupError::Destination { path, source });
        }

        let failed = |source| BackupError::Destination { path: path.to_path_buf(), source };
        let source = source.and_then(|source| std::fs::canonicalize(source).ok());
        // The new directory may be missing, so this resolves the part of its path that exists.
        let absolute: PathBuf = std::path::absolute(path).map_err(failed)?.components().collect();
        let existing = absolute.ancestors().find_map(|parent| std::fs::canonicalize(parent).ok());
        if let Some(source) = &source
            && let Some(existing) = existing
            && existing.starts_with(source)
        {
            return Err(BackupError::Itself { path: path.to_path_buf() });
        }

        check_new_directory(path).map_err(|refusal| failed(refusal.into_io()))?;
        let is_new = absolute.symlink_metadata().is_err() && create_marked(&absolute, owner_from).is_ok();
        // This also makes the name of the directory durable, and reports why it cannot be created.
        let disk = StdDisk::create(path).map_err(failed)?;
        let lock = disk.lock().map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => BackupError::Locked { path: path.to_path_buf() },
            _ => failed(source),
        })?;
        let source = source.map(|source| source.into_os_string().into_encoded_bytes());
        Ok(Self { path: path.to_path_buf(), disk: Arc::new(disk), source, is_new, _lock: Some(lock) })
    }

    /// Uses a directory on the caller's disk for copies of the path `source`. This takes no lock.
    pub fn on(disk: Arc<dyn Disk>, source: &str) -> Self {
        Self {
            path: disk.location().unwrap_or_default(),
            disk,
            source: Some(source.into()),
            is_new: false,
            _lock: None,
        }
    }

    /// Puts a layer over the disk, for example to show progress.
    #[must_use]
    pub fn through(self, layer: impl FnOnce(Arc<dyn Disk>) -> Arc<dyn Disk>) -> Self {
        Self { disk: layer(self.disk), ..self }
    }

    pub(super) fn staging(&self) -> Staging {
        Staging(Arc::clone(&self.disk))
    }

    /// Completes an interrupted switch, and marks a directory without journals as incomplete.
    pub(super) fn begin(&self) -> Result<PreparedDestination, BackupError> {
        let was_filling = finish_switch(&*self.disk)?;
        let mut prepared = self.prepare()?;
        prepared.is_replaceable |= was_filling;
        Ok(prepared)
    }

    /// Works like [`begin`](Self::begin) for a salvage, which may replace only an interrupted copy that is no
    /// backup and that no program has used. `is_replaceable` states that. The proof is the stored switch, which
    /// a writer would have removed. So this leaves a switch in place, in case this salvage fails too.
    pub(super) fn begin_salvage(&self) -> Result<PreparedDestination, BackupError> {
        let entries = entries(&*self.disk).map_err(self.failed())?;
        let files = entries.iter().map(|entry| &*entry.name);
        let Some(switch) = pending_switch(&*self.disk)?.filter(|switch| switch.may_be_repeated(files)) else {
            return Ok(PreparedDestination { is_replaceable: false, ..self.begin()? });
        };
        finish_unused(&*self.disk, &switch).map_err(self.failed())?;
        Ok(PreparedDestination { is_replaceable: true, ..self.prepare()? })
    }

    fn prepare(&self) -> Result<PreparedDestination, BackupError> {
        self.disk.sweep();
        let entries = entries(&*self.disk).map_err(self.failed())?;
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        let journal = JournalName::own(EVENT_JOURNAL);
        if has(&unnumbered_file(&journal)) {
            return Err(BackupError::Exists { path: self.path.clone(), journal });
        }

        let journals = journals_in(&entries);
        let marks = journals.is_empty() && !has(names::FILLING);
        if marks {
            self.disk.create(names::FILLING).map_err(failed(IoOperation::Open)).map_err(self.failed())?;
        }

        // This also keeps a power loss from bringing back a finished switch, which would rename the new
        // files.
        sync_directory(&*self.disk).map_err(self.failed())?;
        Ok(PreparedDestination {
            journals,
            is_replaceable: has(names::INTERRUPTED),
            has_marked: marks || self.is_new,
        })
    }

    /// Adds the new files to a switch, and the removal of everything that interrupted copies have left.
    pub(super) fn complete(&self, switch: &mut Switch, journals: &[JournalName]) -> Result<(), BackupError> {
        for entry in entries(&*self.disk).map_err(self.failed())? {
            let file = FileName::of(&entry.name);
            let is_temporary =
                journals.iter().any(|journal| file.is_temporary_of(journal)) && file.is_copied();
            let is_marker = [names::FILLING, names::INTERRUPTED].contains(&entry.name.as_str());
            if is_temporary || is_marker {
                switch.add(entry.name, None);
            }
        }
        self.staging().add_to(switch).map_err(self.failed())
    }

    /// Removes the files of a failed copy. Failures are ignored, because the caller already has the error that
    /// led here.
    pub(super) fn abandon(&self, prepared: &PreparedDestination, after: AfterFailure) {
        let cleared = self.staging().clear();
        if cleared.is_ok() && prepared.has_marked && after == AfterFailure::Unmark {
            let _ = self.disk.remove(names::FILLING);
        }
    }

    pub(super) fn failed(&self) -> impl Fn(IoFailure) -> BackupError {
        |failure| BackupError::Write { path: self.path.clone(), failure }
    }
}

/// Creates a directory that has its marker from the first moment on.
fn create_marked(path: &Path, owner_from: Option<&Path>) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".incomplete");
    let disk = StdDisk::create(&temporary)?;
    match disk.list()?.as_slice() {
        [] => drop(Disk::create(&disk, names::FILLING)?),
        [marker] if marker.name == names::FILLING => {}
        _ => return Err(io::ErrorKind::AlreadyExists.into()),
    }
    if let Some(original) = owner_from {
        crate::platform::copy_owner(original, temporary.as_ref());
    }
    disk.sync_directory()?;
    // Windows does not rename an open directory.
    drop(disk);
    crate::platform::rename_directory(temporary.as_ref(), path)
}
