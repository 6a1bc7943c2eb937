//! The interface between a journal and a file system: one directory, and the few operations that a journal
//! needs. The trait [`Disk`] is at the crate's root.
//!
//! [`StdDisk`] is the real file system. The simulator has its own disk. The same conformance
//! test runs on both, so that results from the simulated disk are valid for the real one.

pub(crate) mod address;
mod backlog;
pub(crate) mod failure;
pub(crate) mod interface;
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

pub use strandline_core::SegmentId;
pub use strandline_core::base::{IoFailure, IoOperation, Shortage};
pub use strandline_core::storage::{InvalidName, Poison};

pub(crate) use self::interface::{Access, Disk};
pub use self::layer::DiskLayer;
pub use self::std_disk::{DirectoryLock, StdDisk};
pub use crate::directory::files::directory::AlreadyOpen;
pub use crate::directory::files::listing::{ListingError, ListingWarning};
pub use crate::directory::open::recovery::recover;

/// The space of a file system, without the reserve that only root can use. Quotas are not considered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that are still available.
    pub free_bytes: u64,
    /// The used and the available bytes together.
    pub size_bytes: u64,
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
