//! The lock of a writer. It covers the directory, which cannot be deleted without its journals. It also
//! covers a file, because a network file system shares only the locks of files between machines. The
//! file holds the inode number of its directory.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use rustix::fs::{FlockOperation, OFlags, fcntl_lock};
use rustix::io::Errno;
use strandline_core::storage::names::LOCK;

use crate::disk::Disk as _;
use crate::disk::std_disk::StdDisk;
use crate::platform::lock_retry::take_soon;

#[derive(Debug)]
pub(crate) struct Lock {
    directory: File,
    /// `None` if the file cannot be created or locked, for example on a full disk.
    file: Option<File>,
    /// The process that took the lock. A forked process shares the handles, but must not release the lock.
    process: u32,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing a handle would not release the lock while a child process has a copy. If unlocking fails,
        // the lock ends with the last copy.
        if std::process::id() == self.process {
            // The file is closed first. A later close would release the bytes that the next writer of this
            // process has locked.
            if let Some(file) = self.file.take() {
                let _ = file.unlock();
            }
            let _ = self.directory.unlock();
        }
    }
}

impl Lock {
    pub(crate) fn try_take(disk: &StdDisk) -> io::Result<Self> {
        Self::take_with(disk, File::try_lock)
    }

    pub(crate) fn is_taken(disk: &StdDisk) -> io::Result<bool> {
        let directory = new_handle(disk)?;
        match directory.try_lock_shared() {
            Ok(()) => directory.unlock().map(|()| false),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Takes the lock, and retries for a short time. A new child process has copies of all its parent's
    /// handles until it executes its program. So a lock can still seem to be held after its release.
    pub(crate) fn take(disk: &StdDisk) -> io::Result<Self> {
        if let Some(lock) = take_soon(disk)? {
            return Ok(lock);
        }

        // A reader may have been stopped during its check. A shared lock excludes the writers that lock only
        // the directory, and the file excludes all others.
        let lock = Self::take_with(disk, File::try_lock_shared)?;
        if lock.file.is_none() {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(lock)
    }

    fn take_with(disk: &StdDisk, lock_directory: fn(&File) -> Result<(), TryLockError>) -> io::Result<Self> {
        let directory = new_handle(disk)?;
        lock_directory(&directory)?;
        let mut lock = Self { directory, file: None, process: std::process::id() };

        // The file usually exists already. If creating it fails for another reason, there is no file that another
        // writer could have locked.
        let _ = disk.create(LOCK);
        let file = match disk.folder.open_file(LOCK, OFlags::RDWR) {
            Ok(file) => file,
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                tracing::warn!(
                    "{LOCK} cannot be opened: {error}; the lock excludes only writers on this machine"
                );
                return Ok(lock);
            }
            Err(error) => return Err(error),
        };
        let file = crate::disk::DiskFile::new(file);

        let own_inode = lock.directory.metadata()?.ino().to_le_bytes();
        let mut stored = [0; 8];
        let has_number = file.get::<File>().read_exact_at(&mut stored, 0).is_ok();
        if !has_number {
            // A writer under Wine stores no number, so its directory could pass for a copy.
            lock_bytes(file.get::<File>())?;
        }
        let is_own = has_number && stored == own_inode;

        // A copy that was made with hard links must not share the lock of its original. The original keeps the
        // file, because a writer on another machine may have locked it.
        let is_linked_copy = !is_own && disk.look_up(LOCK, &file)?.is_some_and(|named| named.is_linked);
        let opened = if is_linked_copy {
            disk.remove(LOCK)?;
            disk.create(LOCK)?
        } else {
            file
        };
        let file = opened.get::<File>().try_clone()?;
        // Close this handle before locking, because closing any handle releases the lock on the file's bytes.
        drop(opened);

        match lock_in_both_ways(&file) {
            Ok(()) => {
                if !is_own {
                    // A full disk must not keep the directory closed.
                    let _ = file.write_all_at(&own_inode, 0);
                }
                lock.file = Some(file);
            }
            Err(TryLockError::WouldBlock) => return Err(ErrorKind::WouldBlock.into()),
            Err(error) => tracing::warn!(
                "{LOCK} cannot be locked: {error}; the lock excludes only writers on this machine"
            ),
        }
        Ok(lock)
    }
}

/// Locks the bytes of a file. Returns `false` if the file system has no such locks.
fn lock_bytes(file: &File) -> Result<bool, TryLockError> {
    match fcntl_lock(file, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::AGAIN | Errno::ACCESS) => Err(TryLockError::WouldBlock),
        locked => Ok(locked.is_ok()),
    }
}

/// Locks the file, and also its bytes, because programs under Wine see only that kind of lock.
fn lock_in_both_ways(file: &File) -> Result<(), TryLockError> {
    let has_bytes = lock_bytes(file)?;
    match file.try_lock() {
        // On macOS and NFS, the two kinds exclude each other, so this one is enough.
        Err(TryLockError::WouldBlock) => {
            let _ = fcntl_lock(file, FlockOperation::NonBlockingUnlock);
            file.try_lock()
        }
        // SMB reports such a conflict as a lack of permission.
        Err(TryLockError::Error(_)) if has_bytes => Ok(()),
        locked => locked,
    }
}

/// Opens the directory again. A lock belongs to a handle and all its copies.
fn new_handle(disk: &StdDisk) -> io::Result<File> {
    disk.folder.open_file(".", OFlags::RDONLY | OFlags::DIRECTORY)
}
