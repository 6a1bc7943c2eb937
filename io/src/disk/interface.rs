//! The trait that every disk implements.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::SystemTime;

use super::{DiskFile, DiskSpace, Entry, Named};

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
    /// to a [`StdDisk`](super::StdDisk), or by doing nothing if it has no cache. A [`DiskLayer`](super::DiskLayer) that changes offsets must change `range`.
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
    fn undeleted(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Returns the time at which a file was last changed, if that is known. Without it, each opening reads all events to
    /// learn whether the index files belong to them.
    fn modified(&self, name: &str) -> Option<SystemTime> {
        let _ = name;
        None
    }

    /// Sets the time that [`modified`](Self::modified) returns until the file changes. It need not be durable.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn set_modified(&self, name: &str, time: SystemTime) -> io::Result<()> {
        let _ = (name, time);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Measures the file system of the directory. Returns `None` if that is not possible.
    fn disk_space(&self) -> Option<DiskSpace> {
        None
    }
}

impl fmt::Debug for dyn Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("location", &self.location()).finish_non_exhaustive()
    }
}

/// The access with which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// For reading only.
    Read,
    /// For reading and writing.
    ReadWrite,
}
