//! The real disk: a directory of the operating system's file system.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::SystemTime;

use strandline_core::storage::names::is_removed_name;

use crate::directory::files::directory::DirectoryError;
use crate::disk::address::address_in;
use crate::disk::new_directory::check_new_directory;
use crate::disk::sharing::{patiently, sweep};
use crate::disk::{Access, Disk, DiskFile, DiskSpace, Entry, Named, steady};
use crate::platform::{self, Folder, Lock};

/// A directory of the operating system's file system. Opening and listing files follows symbolic links.
///
/// On Linux and macOS, the path is used only once, to open the directory. So a directory that is moved while
/// it is open remains the same journal, and a new directory at the old path is ignored. New files get the
/// mode 0600 and new directories 0700, whatever the umask is.
///
/// On Windows, no program can move or delete the directory while it is open. New files and directories inherit
/// their permissions.
#[derive(Debug)]
pub struct StdDisk {
    /// The path at which the directory was opened, for messages.
    path: PathBuf,
    pub(crate) folder: Folder,
    swept: Once,
}

/// The exclusive lock on a directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct DirectoryLock {
    _lock: Lock,
}

impl StdDisk {
    /// Opens the directory. If it is missing, this creates it, and makes the path to it durable. Its parent has to
    /// exist, because a missing parent can be a volume that is not mounted.
    ///
    /// # Errors
    /// Returns `NotADirectory` if the path leads to something else, `NotFound` if
    /// [its parent is missing](DirectoryError::MissingParent), `InvalidInput` if it is
    /// [an address](DirectoryError::Address) or [a placeholder](DirectoryError::Placeholder), or another error of the
    /// file system.
    pub fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        check_new_directory(path.as_ref()).map_err(DirectoryError::into_io)?;
        let path = std::path::absolute(path)?;
        let is_new = create_missing(&path)?;
        let disk = Self::open(path)?;
        disk.folder.sync_parents(&disk.path, is_new)?;
        Ok(disk)
    }

    /// Opens an existing directory. This changes nothing, so a reader needs no write permission.
    ///
    /// # Errors
    /// Returns `NotFound`, `NotADirectory` or another error of the file system.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        if let Some(address) = address_in(path.as_ref()) {
            return Err(io::Error::new(ErrorKind::NotFound, DirectoryError::Address { address }));
        }
        let path = std::path::absolute(path)?;
        Ok(Self { folder: Folder::open(&path)?, path, swept: Once::new() })
    }

    /// Returns the absolute path at which the directory was opened. It may have been moved since.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes the exclusive lock on the directory. The lock ends when it is dropped, or with the process.
    ///
    /// # Errors
    /// Returns `WouldBlock` if another handle holds the lock, in this process or another one.
    pub fn try_lock(&self) -> io::Result<DirectoryLock> {
        Lock::try_take(self).map(|_lock| DirectoryLock { _lock })
    }

    /// Whether a writer on this machine holds the lock. Several processes can check this at the same time. A
    /// check can briefly delay [`Directory::open`](crate::Directory::open), but never makes it fail.
    ///
    /// # Errors
    /// Returns the system's error if the lock cannot be checked.
    pub fn is_locked(&self) -> io::Result<bool> {
        Lock::is_taken(self)
    }

    /// Takes the lock, and retries for a short time, because it can seem to be held after its release.
    pub(crate) fn lock(&self) -> io::Result<DirectoryLock> {
        Lock::take(self).map(|_lock| DirectoryLock { _lock })
    }
}

impl Disk for StdDisk {
    fn location(&self) -> Option<PathBuf> {
        Some(self.path.clone())
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        steady::list(
            || self.folder.names(),
            |name| if is_removed_name(name) { Ok(None) } else { self.folder.entry(name) },
        )
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.folder.create(name).map(DiskFile::new)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        self.folder.open_existing(name, access).map(DiskFile::new)
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        Ok(file.get::<File>().metadata()?.len())
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        let Some(mut found) = self.folder.identity(name, Links::Keep)? else { return Ok(None) };
        let is_symbolic = found.is_symbolic_link;
        if is_symbolic {
            let Some(target) = self.folder.identity(name, Links::Follow)? else { return Ok(None) };
            found = target;
        }

        // An open file keeps its inode from being used again, so a match needs no second system call.
        let is_known = file.identity.get().is_some_and(|own| found.is_same_file(own));
        if !is_known {
            let own = platform::identity_of(file.get::<File>())?;
            file.identity.get_or_init(|| own);
            if !found.is_same_file(&own) {
                return Ok(None);
            }
        }
        Ok(Some(Named { len: found.len, is_linked: is_symbolic || found.links > 1 }))
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        patiently(&self.folder, || platform::read_at(file.get::<File>(), buffer, offset))
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let written = patiently(&self.folder, || platform::write_at(file.get::<File>(), data, offset))?;
        if let Some(range) = file.backlog.add(offset, &data[..written]) {
            platform::start_storing(file.get::<File>(), range);
        }
        Ok(written)
    }

    /// Uses `fdatasync` on Linux, which also covers the length, `F_FULLFSYNC` on macOS, and `FlushFileBuffers`
    /// on Windows.
    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        file.backlog.clear();
        file.get::<File>().sync_data()
    }

    /// Uses `O_DIRECT` on Linux, and does nothing on other systems.
    fn write_through(&self, file: &DiskFile, range: Range<u64>) -> io::Result<()> {
        // A layer that does not know this method passes on its own type of file.
        platform::write_through(file.file.downcast_ref(), range)
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        patiently(&self.folder, || file.get::<File>().set_len(len))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.folder.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.folder.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.folder.sync()
    }

    /// This is needed on every system, because the directory may come from Windows. One sweep is enough for all
    /// journals of the directory.
    fn sweep(&self) {
        self.swept.call_once(|| sweep(&self.folder, self.folder.names().unwrap_or_default()));
    }

    fn undeleted(&self) -> io::Result<Vec<String>> {
        Ok(self.folder.names()?.into_iter().filter(|name| is_removed_name(name)).collect())
    }

    fn modified(&self, name: &str) -> Option<SystemTime> {
        self.folder.modified(name)
    }

    fn set_modified(&self, name: &str, time: SystemTime) -> io::Result<()> {
        self.folder.open_existing(name, Access::ReadWrite)?.set_modified(time)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.folder.space()
    }
}

/// Creates the directory unless it exists. Returns whether it was missing.
fn create_missing(path: &Path) -> io::Result<bool> {
    if path.is_dir() {
        return Ok(false);
    }
    match platform::create_directory(path) {
        Ok(()) => Ok(true),
        // Another process has created the directory meanwhile.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => Ok(true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(ErrorKind::NotADirectory.into()),
        // Windows reports that the path was not found.
        Err(_) if path.parent().is_some_and(Path::is_file) => Err(ErrorKind::NotADirectory.into()),
        Err(error) => Err(error),
    }
}

/// Identifies a file, with the metadata that the disk needs. It contains no timestamps.
///
/// Since Linux 6.13, reading a file's timestamps makes the next write update them. Reading them before each
/// write made synced appends a third slower.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileStatus {
    /// `None` if the system does not tell.
    pub(crate) device: Option<u64>,
    pub(crate) inode: u64,
    pub(crate) len: u64,
    pub(crate) links: u64,
    pub(crate) is_symbolic_link: bool,
}

impl FileStatus {
    fn is_same_file(&self, other: &Self) -> bool {
        self.inode == other.inode && self.device.zip(other.device).is_none_or(|(own, other)| own == other)
    }
}

/// Whether a symbolic link counts as itself or as its target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Links {
    Keep,
    Follow,
}
