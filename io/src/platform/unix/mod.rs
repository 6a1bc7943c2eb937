//! Linux and macOS.

#[cfg(target_os = "linux")]
mod direct;
mod folder;
mod lock;

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use rustix::io::Errno;

#[cfg(target_os = "linux")]
pub(crate) use direct::write_through;
pub(crate) use folder::{Folder, copy_owner, create_directory, identity_of, rename_directory};
pub(crate) use lock::Lock;

use crate::shell::controls_terminal;

/// Errors of the system, for disks that simulate them.
pub mod codes {
    use rustix::io::Errno;

    /// The disk is full.
    pub const NO_SPACE: i32 = Errno::NOSPC.raw_os_error();
    /// The process has too many open files.
    pub const TOO_MANY_FILES: i32 = Errno::MFILE.raw_os_error();
    /// The device has failed.
    pub const BROKEN_DISK: i32 = Errno::IO.raw_os_error();
    /// The file was opened only for reading.
    pub const NOT_WRITABLE: i32 = Errno::BADF.raw_os_error();

    /// Returns the error of a call that a signal has interrupted.
    #[must_use]
    pub fn interrupted() -> std::io::Error {
        Errno::INTR.into()
    }
}

/// The process or the system has too many open files. There is no `ErrorKind` for this.
pub(crate) const OUT_OF_FILES: &[i32] = &[codes::TOO_MANY_FILES, Errno::NFILE.raw_os_error()];
/// An open file blocks no other call.
pub(crate) const IN_USE: &[i32] = &[];

pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

pub(crate) fn write_at(file: &File, data: &[u8], offset: u64) -> io::Result<usize> {
    file.write_at(data, offset)
}

/// Starts to write a range to the disk, without waiting for the result. This promises nothing, and the next
/// sync reports a failure. Pages that are stored before the call returns leave the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn start_storing(file: &File, range: Range<u64>) {
    let len = std::num::NonZeroU64::new(range.end - range.start);
    let _ = rustix::fs::fadvise(file, range.start, len, rustix::fs::Advice::DontNeed);
}

/// Only Linux is known to start writing after such advice.
#[cfg(not(target_os = "linux"))]
pub(crate) fn start_storing(_: &File, _: Range<u64>) {}

/// Only Linux is known to ignore writes to a cached block.
#[cfg(not(target_os = "linux"))]
pub(crate) fn write_through(_: Option<&File>, _: Range<u64>) -> io::Result<()> {
    Ok(())
}

/// Quotes text for a POSIX shell.
pub(crate) fn quoted(text: &OsStr) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+,:@%".contains(c);
    match text.to_str() {
        Some(text) if !text.is_empty() && text.chars().all(is_plain) => text.into(),
        Some(text) if !text.contains(controls_terminal) => format!("'{}'", text.replace('\'', "'\\''")),
        // Only these quotes have escapes, so only they can name bytes that a message cannot show.
        _ => {
            let mut word = String::from("$'");
            for byte in text.as_encoded_bytes() {
                match byte {
                    b' '..=b'~' if !b"'\\".contains(byte) => word.push(char::from(*byte)),
                    _ => _ = write!(word, "\\{byte:03o}"),
                }
            }
            word + "'"
        }
    }
}

/// Returns the number of files that the process may have open.
pub(crate) fn open_files_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
}

/// Returns the name of this machine.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
