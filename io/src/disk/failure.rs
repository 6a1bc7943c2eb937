//! Converts errors of the operating system into the comparable errors of the core.

use std::io::{self, ErrorKind};

use strandline_core::base::{IoCause, IoFailure, IoOperation};

use crate::platform;

/// The error of an operation in a deleted directory.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the directory was deleted while it was open")]
pub(crate) struct DirectoryRemoved;

impl From<DirectoryRemoved> for io::Error {
    fn from(error: DirectoryRemoved) -> Self {
        Self::new(ErrorKind::NotFound, error)
    }
}

/// Converts an error of the operating system. The result contains only the operation, the kind of cause and
/// the error number.
#[must_use]
pub fn io_failure(operation: IoOperation, error: &io::Error) -> IoFailure {
    let is_one_of = |codes: &[i32]| error.raw_os_error().is_some_and(|code| codes.contains(&code));
    let cause = match error.kind() {
        _ if is_one_of(platform::OUT_OF_FILES) => IoCause::TooManyFiles,
        _ if is_one_of(platform::IN_USE) => IoCause::InUse,
        _ if error.get_ref().is_some_and(|error| error.is::<DirectoryRemoved>()) => IoCause::DirectoryRemoved,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => IoCause::NoSpace,
        ErrorKind::NotFound | ErrorKind::InvalidFilename => IoCause::NotFound,
        ErrorKind::AlreadyExists => IoCause::AlreadyExists,
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => IoCause::Denied,
        ErrorKind::ResourceBusy => IoCause::InUse,
        ErrorKind::IsADirectory => IoCause::IsADirectory,
        ErrorKind::UnexpectedEof => IoCause::EndOfFile,
        _ => IoCause::Other,
    };
    IoFailure { operation, cause, code: error.raw_os_error() }
}

/// Returns a function for `map_err` that converts the error of this operation.
pub(crate) fn failed(operation: IoOperation) -> impl Fn(io::Error) -> IoFailure {
    move |error| io_failure(operation, &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(code: i32) -> IoCause {
        io_failure(IoOperation::Write, &io::Error::from_raw_os_error(code)).cause
    }

    #[cfg(unix)]
    #[test]
    fn error_numbers_map_to_causes() {
        use rustix::io::Errno;
        for (error, expected) in [
            (Errno::NOSPC, IoCause::NoSpace),
            (Errno::DQUOT, IoCause::NoSpace),
            (Errno::FBIG, IoCause::NoSpace),
            (Errno::NOENT, IoCause::NotFound),
            (Errno::EXIST, IoCause::AlreadyExists),
            (Errno::ACCESS, IoCause::Denied),
            (Errno::PERM, IoCause::Denied),
            (Errno::ROFS, IoCause::Denied),
            (Errno::NFILE, IoCause::TooManyFiles),
            (Errno::MFILE, IoCause::TooManyFiles),
            (Errno::BUSY, IoCause::InUse),
            (Errno::ISDIR, IoCause::IsADirectory),
            (Errno::IO, IoCause::Other),
        ] {
            assert_eq!(cause(error.raw_os_error()), expected, "{error}");
        }
    }

    #[cfg(windows)]
    #[test]
    fn error_numbers_map_to_causes() {
        use windows_sys::Win32::Foundation as win;
        for (code, expected) in [
            (win::ERROR_DISK_FULL, IoCause::NoSpace),
            (win::ERROR_HANDLE_DISK_FULL, IoCause::NoSpace),
            (win::ERROR_DISK_QUOTA_EXCEEDED, IoCause::NoSpace),
            (win::ERROR_FILE_NOT_FOUND, IoCause::NotFound),
            (win::ERROR_INVALID_NAME, IoCause::NotFound),
            (win::ERROR_FILE_EXISTS, IoCause::AlreadyExists),
            (win::ERROR_ACCESS_DENIED, IoCause::Denied),
            (win::ERROR_TOO_MANY_OPEN_FILES, IoCause::TooManyFiles),
            (win::ERROR_SHARING_VIOLATION, IoCause::InUse),
            (win::ERROR_LOCK_VIOLATION, IoCause::InUse),
            (win::ERROR_USER_MAPPED_FILE, IoCause::InUse),
            (win::ERROR_IO_DEVICE, IoCause::Other),
            // On Unix, these two numbers stand for too many open files.
            (win::ERROR_CRC, IoCause::Other),
            (win::ERROR_BAD_LENGTH, IoCause::Other),
        ] {
            assert_eq!(cause(code.cast_signed()), expected, "error number {code}");
        }
    }
}
