//! The lock of a writer. Windows cannot lock a directory, so the writer opens a file and shares it only for
//! reading. No other handle can then write, rename or delete that file.
//!
//! A check must not keep a writer out, so it cannot use the same means. It looks at a lock on the file's
//! bytes instead, which the writer takes in addition.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::windows::fs::OpenOptionsExt as _;

use strandline_core::storage::names::LOCK;
use windows_sys::Win32::Storage::FileSystem::FILE_SHARE_READ;

use super::{identity_of, is_in_use};
use crate::disk::Disk as _;
use crate::disk::sharing::patiently;
use crate::disk::std_disk::StdDisk;
use crate::disk::whole_file::if_found;
use crate::platform::lock_retry::{ASKED_TRIES, LOCK_PAUSE, take_soon};

#[derive(Debug)]
pub(crate) struct Lock {
    file: File,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file may release its bytes only later.
        let _ = self.file.unlock();
    }
}

impl Lock {
    pub(crate) fn try_take(disk: &StdDisk) -> io::Result<Self> {
        let mut file = open_alone(disk)?;
        // A copy that was made with hard links must not share the lock of its original. If another writer
        // takes the file meanwhile, it cannot be removed.
        if identity_of(&file)?.links > 1 {
            share_bytes(&file)?;
            drop(Self { file });
            if_found(disk.remove(LOCK)).map_err(as_locked)?;
            file = open_alone(disk)?;
        }
        for _ in 0..ASKED_TRIES {
            if !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
                return Ok(Self::of(file));
            }
            share_bytes(&file)?;
            let _ = file.unlock();
            std::thread::sleep(LOCK_PAUSE);
        }
        // A reader was stopped during its check, so later checks miss this writer. Other writers do not.
        share_bytes(&file)?;
        Ok(Self::of(file))
    }

    fn of(file: File) -> Self {
        // A writer on Linux stores the inode number of the directory here. If a stale number remained, the next
        // such writer could mistake the directory for a copy, and replace the file.
        let _ = file.set_len(0);
        Self { file }
    }

    /// Takes the lock, and retries for a short time. A virus scanner can block the file like a writer, but does not
    /// lock its bytes.
    pub(crate) fn take(disk: &StdDisk) -> io::Result<Self> {
        take_soon(disk)?.ok_or(ErrorKind::WouldBlock.into())
    }

    pub(crate) fn is_taken(disk: &StdDisk) -> io::Result<bool> {
        let opened = patiently(&disk.folder, || File::open(disk.folder.path_of(LOCK)));
        let Some(file) = if_found(opened)? else { return Ok(false) };
        match file.try_lock_shared() {
            Ok(()) => Ok(false),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// Fails if a writer has locked the bytes. Under Wine, this is the only sign of a writer on Linux.
fn share_bytes(file: &File) -> io::Result<()> {
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}

fn open_alone(disk: &StdDisk) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).share_mode(FILE_SHARE_READ);
    options.open(disk.folder.path_of(LOCK)).map_err(as_locked)
}

fn as_locked(error: io::Error) -> io::Error {
    if is_in_use(&error) { ErrorKind::WouldBlock.into() } else { error }
}
