//! The interface between a journal and a file system: one directory, and the few operations that a journal
//! needs. The crate's root has these names too.
//!
//! [`StdDisk`] is the real file system. The simulator has its own disk. The same conformance
//! test runs on both, so that results from the simulated disk are valid for the real one.

pub(crate) mod address;
mod backlog;
pub(crate) mod failure;
pub(crate) mod layer;
pub(crate) mod memory;
pub(crate) mod new_directory;
pub(crate) mod served;
pub(crate) mod sharing;
#[cfg(test)]
mod small_disk_tests;
pub(crate) mod sparse;
pub(crate) mod std_disk;
#[cfg(test)]
mod std_disk_tests;
mod steady;
#[cfg(test)]
pub(crate) mod test_disk;
pub(crate) mod transfer;
pub(crate) mod whole_file;

use std::any::Any;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::PathBuf;

pub use strandline_core::{
    InvalidName, IoCause, IoFailure, IoOperation, Listing, Poison, SegmentId, Shortage,
};

pub use self::failure::io_failure;
pub use self::layer::DiskLayer;
pub use self::std_disk::{DirectoryLock, StdDisk};
pub use crate::directory::files::directory::{AlreadyOpen, DirectoryError};
pub use crate::directory::files::listing::{
    JournalFiles, ListingError, ListingWarning, files_of, files_to_write, journals,
};
pub use crate::directory::files::perform::Performer;
pub use crate::directory::open::recovery::recover;

/// One directory of files. Several threads may call the operations at the same time.
///
/// After a crash, written bytes may be lost unless [`sync`](Disk::sync) of their file returned after the
/// write. A create, rename or removal may be lost unless [`sync_directory`](Disk::sync_directory) returned
/// after it.
pub trait Disk: Send + Sync + 'static {
    /// Returns the path of the directory, if it has one. A backup stores this path.
    fn location(&self) -> Option<PathBuf> {
        None
    }

    /// Returns the name under which the user finds a listed file. Only a disk that lists a file under another
    /// name has to implement this.
    fn real_name(&self, name: &str) -> String {
        name.to_string()
    }

    /// Lists all entries of the directory, in any order.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn list(&self) -> io::Result<Vec<Entry>>;

    /// Creates a file and opens it for reading and writing.
    ///
    /// # Errors
    /// Returns `AlreadyExists` if there is a file with this name, or another error of the file system.
    fn create(&self, name: &str) -> io::Result<DiskFile>;

    /// Opens an existing file.
    ///
    /// # Errors
    /// Returns `NotFound` if the file does not exist, or another error of the file system.
    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile>;

    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn len(&self, file: &DiskFile) -> io::Result<u64>;

    /// Checks whether `name` still refers to this file. Returns `None` if the file was deleted, renamed or
    /// replaced.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>>;

    /// Reads at an offset. May read fewer bytes than requested, but returns 0 only at the end of the file.
    ///
    /// # Errors
    /// Returns the file system's error. The caller may retry after `Interrupted`.
    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes at an offset. May write fewer bytes than requested.
    ///
    /// # Errors
    /// Returns the file system's error. The caller may retry after `Interrupted`.
    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize>;

    /// Makes the contents and length of the file durable.
    ///
    /// # Errors
    /// Returns the file system's error. Never retry, because a second sync can succeed although written bytes
    /// are lost.
    fn sync(&self, file: &DiskFile) -> io::Result<()>;

    /// Syncs the file, writes the cached blocks of `range` directly to the device, and evicts them. The next sync makes
    /// them durable. If no block begins within the range, nothing is needed. No other thread may use the file meanwhile.
    ///
    /// Recovery calls this for the bytes that may have met a failed sync. On ext4, a new block whose sync failed
    /// ignores all further writes while it is cached, although their syncs succeed. On Linux, the default therefore
    /// returns `Unsupported` if a block may begin within the range. A disk can avoid that copy by passing the call on
    /// to a [`StdDisk`], or by doing nothing if it has no cache. A [`DiskLayer`] that changes offsets must change `range`.
    ///
    /// # Errors
    /// Returns the file system's error. After `Unsupported`, the caller replaces the file with a copy.
    fn write_through(&self, file: &DiskFile, range: Range<u64>) -> io::Result<()> {
        let _ = file;
        crate::platform::write_through(None, range)
    }

    /// Sets the length of the file. New bytes are zeros.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()>;

    /// Renames a file, and replaces an existing file with the new name.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Returns `NotFound` if the file does not exist, or another error of the file system.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all earlier creates, renames and removals in the directory durable.
    ///
    /// # Errors
    /// Returns the file system's error. Never retry, because a second sync can succeed although changes are
    /// lost.
    fn sync_directory(&self) -> io::Result<()>;

    /// Frees the space of removed files, if possible. Only a disk on which an interrupted removal can leave
    /// an unlisted file has to implement this. A writer calls it when it starts.
    fn sweep(&self) {}

    /// Returns the unlisted files that removals have left, because another program has them open.
    ///
    /// # Errors
    /// Returns the file system's error.
    #[doc(hidden)]
    fn undeleted(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Measures the file system of the directory. Returns `None` if that is not possible.
    #[doc(hidden)]
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }
}

/// The space of a file system, without the reserve that only root can use. Quotas are not considered.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that are still available.
    pub free_bytes: u64,
    /// The used and the available bytes together.
    pub size_bytes: u64,
}

impl fmt::Debug for dyn Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("location", &self.location()).finish_non_exhaustive()
    }
}

/// An open file of a [`Disk`]. Only the disk that opened it knows its type.
#[derive(Debug)]
pub struct DiskFile {
    file: Box<dyn Any + Send + Sync>,
    /// The identity of a real file when it was first looked up. Only its device and inode cannot change.
    identity: std::sync::OnceLock<std_disk::FileStatus>,
    backlog: backlog::Backlog,
}

impl DiskFile {
    /// Wraps an open file of any type.
    #[must_use]
    pub fn new(file: impl Any + Send + Sync) -> Self {
        Self {
            file: Box::new(file),
            identity: std::sync::OnceLock::new(),
            backlog: backlog::Backlog::default(),
        }
    }

    /// Returns the open file.
    ///
    /// # Panics
    /// Panics if the file has another type, because another disk opened it.
    #[must_use]
    pub fn get<F: Any>(&self) -> &F {
        self.file.downcast_ref().expect("a file is only used with the disk that opened it")
    }
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name of the entry. Entries whose names are not UTF-8 are not listed, because they cannot belong to
    /// a journal.
    pub name: String,
    /// The length in bytes, or 0 if the entry is not a regular file.
    pub len: u64,
    /// Whether the entry is a regular file, or a symbolic link to one. A link whose target cannot be read
    /// also counts as a file.
    pub is_file: bool,
}

/// An open file that still has its name, as returned by [`Disk::look_up`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Named {
    /// The length of the file in bytes.
    pub len: u64,
    /// Whether the file also has another name, because of a hard link or because this name is a symbolic
    /// link.
    pub is_linked: bool,
}

/// The access with which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// For reading only.
    Read,
    /// For reading and writing.
    ReadWrite,
}
