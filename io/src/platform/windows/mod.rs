//! Windows.

mod folder;
mod lock;

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::windows::fs::FileExt as _;
use std::path::Path;

use windows_sys::Win32::Foundation::{ERROR_LOCK_VIOLATION, ERROR_SHARING_VIOLATION, ERROR_USER_MAPPED_FILE};

pub(crate) use folder::{Folder, identity_of, rename_directory};
pub(crate) use lock::Lock;

use crate::shell::controls_terminal;

/// Errors of the system, for disks that simulate them.
pub mod codes {
    use std::io::{Error, ErrorKind};

    use windows_sys::Win32::Foundation as win;

    /// The disk is full.
    pub const NO_SPACE: i32 = win::ERROR_DISK_FULL.cast_signed();
    /// The process has too many open files.
    pub const TOO_MANY_FILES: i32 = win::ERROR_TOO_MANY_OPEN_FILES.cast_signed();
    /// The device has failed.
    pub const BROKEN_DISK: i32 = win::ERROR_IO_DEVICE.cast_signed();
    /// The file was opened only for reading.
    pub const NOT_WRITABLE: i32 = win::ERROR_ACCESS_DENIED.cast_signed();

    /// Returns the error of a call that a signal has interrupted. Windows has no number for it.
    #[must_use]
    pub fn interrupted() -> Error {
        ErrorKind::Interrupted.into()
    }
}

/// The process has too many open files. There is no `ErrorKind` for this.
pub(crate) const OUT_OF_FILES: &[i32] = &[codes::TOO_MANY_FILES];
/// Another handle or a mapping of the file forbids the call.
pub(crate) const IN_USE: &[i32] = &[
    ERROR_SHARING_VIOLATION.cast_signed(),
    ERROR_LOCK_VIOLATION.cast_signed(),
    ERROR_USER_MAPPED_FILE.cast_signed(),
];

fn is_in_use(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| IN_USE.contains(&code))
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    std::fs::create_dir(path)
}

/// A new directory inherits the permissions of its parent, whoever creates it.
pub(crate) fn copy_owner(_: &Path, _: &Path) {}

/// This moves the cursor of the handle, which no call of a disk uses.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.seek_read(buffer, offset)
}

pub(crate) fn write_at(file: &File, data: &[u8], offset: u64) -> io::Result<usize> {
    file.seek_write(data, offset)
}

/// Windows has no call that only starts to write.
pub(crate) fn start_storing(_: &File, _: Range<u64>) {}

/// Only Linux is known to ignore writes to a cached block.
pub(crate) fn write_through(_: Option<&File>, _: Range<u64>) -> io::Result<()> {
    Ok(())
}

/// Quotes text for both `cmd` and PowerShell. Text that they would read differently is quoted for PowerShell.
pub(crate) fn quoted(text: &OsStr) -> String {
    let text = text.to_string_lossy();
    let is_plain = |c: char| c.is_alphanumeric() || "/\\._-+:".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    let mut word = String::from('"');
    for c in text.chars() {
        match c {
            _ if controls_terminal(c) => _ = write!(word, "`u{{{:x}}}", u32::from(c)),
            '"' | '$' | '`' | '\u{201c}'..='\u{201e}' => word.extend(['`', c]),
            _ => word.push(c),
        }
    }
    // A backslash before the last quote would escape it.
    let backslashes = text.len() - text.trim_end_matches('\\').len();
    word + &"\\".repeat(backslashes) + "\""
}

/// Returns the number of files that the process may have open. The real limit is in the millions.
pub(crate) const fn open_files_max() -> usize {
    1 << 16
}

/// Returns the name of this machine.
pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_is_quoted_for_the_shells_of_windows() {
        let quoted = |text: &str| super::quoted(text.as_ref());
        assert_eq!(quoted(r"C:\data\orders"), r"C:\data\orders");
        assert_eq!(quoted(r"C:\Program Files\it's"), r#""C:\Program Files\it's""#);
        assert_eq!(quoted("$(a)\u{1b}"), r#""`$(a)`u{1b}""#);
        assert_eq!(quoted(r"my orders\"), r#""my orders\\""#);
        assert_eq!(quoted(""), r#""""#);
    }
}
