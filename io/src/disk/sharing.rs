//! Removes and renames files where an open file blocks its name, as on Windows:
//!
//! - A deleted file can keep its name until its last handle is closed. The name cannot be used again
//!   meanwhile, and a power loss can bring the file back, even after a sync of the directory.
//! - A virus scanner or an indexer can block any file for a moment.
//! - A rename cannot replace an open file. So callers close their own handles first.
//!
//! The simulator runs this code too, on a disk with these rules.

use std::io::{self, ErrorKind};
use std::time::Duration;

use strandline_core::storage::names::{FileName, is_removed_name};

/// The number of times that a blocked call is repeated. The pauses add up to 1.4 seconds.
const RETRIES: u32 = 10;
const PAUSE_STEP: Duration = Duration::from_millis(25);

/// The names of one directory, as the system's own calls change them.
pub trait SharedNames {
    /// Renames a file, in one attempt.
    ///
    /// # Errors
    /// Returns the system's error.
    fn rename_once(&self, from: &str, to: &str) -> io::Result<()>;

    /// Deletes a file, in one attempt.
    ///
    /// # Errors
    /// Returns the system's error.
    fn delete_once(&self, name: &str) -> io::Result<()>;

    /// Whether another handle may be the cause of this error.
    fn is_blocked(&self, error: &io::Error) -> bool;

    /// Waits for other programs.
    fn pause(&self, duration: Duration) {
        std::thread::sleep(duration);
    }

    /// Returns a number that no earlier call has returned, as far as possible.
    fn new_number(&self) -> u64 {
        crate::random_seed()
    }
}

/// Repeats a call that has no effect when it fails, while other handles block it. Never use this for a sync.
///
/// # Errors
/// Returns the error of the last attempt.
pub fn patiently<T>(names: &impl SharedNames, mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for retry in 1..=RETRIES {
        match call() {
            Err(error) if names.is_blocked(&error) => names.pause(PAUSE_STEP * retry),
            result => return result,
        }
    }
    call()
}

/// Removes a file so that its name is free at once, and stays free after the next sync of the directory.
///
/// # Errors
/// Returns the system's error if the file still has its name.
pub fn remove_aside(names: &impl SharedNames, name: &str) -> io::Result<()> {
    let aside = FileName::Removed(names.new_number()).to_string();
    match patiently(names, || names.rename_once(name, &aside)) {
        // If this fails, the file only takes space until the next sweep.
        Ok(()) => patiently(names, || names.delete_once(&aside)).or(Ok(())),
        // A new name can need space, and only deleting makes room.
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            patiently(names, || names.delete_once(name))
        }
        Err(error) => Err(error),
    }
}

/// Deletes the files among these that removals have left. A failure only costs space.
pub fn sweep(names: &impl SharedNames, files: impl IntoIterator<Item = String>) {
    for file in files.into_iter().filter(|file| is_removed_name(file)) {
        // Waiting would not help if a reader still has the file open.
        let _ = names.delete_once(&file);
    }
}
