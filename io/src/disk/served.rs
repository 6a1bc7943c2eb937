//! Finds the address of the server that has a directory open, for an error message.

use std::fs::{File, TryLockError};
use std::io::Read as _;
use std::path::Path;

use strandline_core::storage::names::SERVER;

/// The most bytes to read. The address is the first member of the file.
const BYTES_MAX: u64 = 4 << 10;

/// Returns the address at which programs on this machine reach the `strandline serve` that holds a directory.
#[must_use]
pub fn served_at(directory: &Path) -> Option<String> {
    let path = directory.join(SERVER);
    // Opening a FIFO would block.
    let metadata = path.metadata().ok()?;
    if !metadata.is_file() || metadata.len() == 0 {
        return None;
    }

    let file = File::open(path).ok()?;
    // The file of a killed server remains, but nobody holds it.
    if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return None;
    }

    let mut text = String::new();
    file.take(BYTES_MAX).read_to_string(&mut text).ok()?;
    let (address, _) = text.strip_prefix(r#"{"address":""#)?.split_once('"')?;
    if address.contains(|c: char| c == '\\' || c.is_control()) {
        return None;
    }
    match address.strip_prefix("unix:") {
        Some(socket) => Some(format!("unix:{}", directory.join(socket).display())),
        None => Some(address.into()),
    }
}
