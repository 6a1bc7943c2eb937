//! I/O errors in a form that the core can compare.

use core::fmt;

/// The kind of system call that failed. It decides whether a journal can continue: a write without space does
/// not stop the journal, but a failed sync always does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum IoOperation {
    /// Opening or creating a file.
    Open,
    /// Reading bytes.
    Read,
    /// Writing bytes.
    Write,
    /// Making a file's contents durable.
    Sync,
    /// Making the directory's entries durable.
    SyncDirectory,
    /// Setting a file's length.
    Truncate,
    /// Renaming a file into place.
    Rename,
    /// Removing a file.
    Remove,
    /// Listing the directory.
    List,
}

impl fmt::Display for IoOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::SyncDirectory => "directory sync",
            Self::Truncate => "truncate",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::List => "directory listing",
        })
    }
}

/// The cause of a failure. Causes that a journal does not distinguish are [`Other`](Self::Other).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum IoCause {
    /// No space, quota or file-size limit left (ENOSPC, EDQUOT, EFBIG).
    NoSpace,
    /// The file does not exist.
    NotFound,
    /// The directory was deleted while the journal was open.
    DirectoryRemoved,
    /// The file was deleted, moved, replaced or shortened while the journal was open.
    FileRemoved,
    /// The file already exists.
    AlreadyExists,
    /// Permission denied, or a read-only file system.
    Denied,
    /// The process or the system has too many open files (EMFILE, ENFILE).
    TooManyFiles,
    /// The file is shorter than the journal expects.
    EndOfFile,
    /// Any other cause.
    Other,
    /// This process was forked from the one that opened the journal.
    Forked,
    /// Another program keeps the file open in a way that blocks the operation. This happens on Windows.
    InUse,
    /// A directory has the name of the file.
    IsADirectory,
}

impl fmt::Display for IoCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSpace => "no space left",
            Self::NotFound => "no such file",
            Self::DirectoryRemoved => "the directory was deleted while it was open",
            Self::FileRemoved => "the file was deleted, moved, replaced or shortened while it was open",
            Self::AlreadyExists => "the file already exists",
            Self::Denied => "permission denied",
            Self::TooManyFiles => "too many open files, raise the limit (ulimit -n)",
            Self::EndOfFile => "unexpected end of file",
            Self::InUse => "another program has the file open",
            Self::IsADirectory => "a directory has the name of the file",
            Self::Other => "input/output error",
            Self::Forked => {
                "this process was forked after the journal was opened; open the journal after the fork"
            }
        })
    }
}

/// A resource that a write needed and that was used up. The journal continues, because the shortage may be
/// temporary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Shortage {
    /// Space on the disk, in the quota, or within the limit of the journal.
    Space,
    /// File descriptors.
    Files,
}

/// A failed operation with its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub struct IoFailure {
    /// The failed operation.
    pub operation: IoOperation,
    /// The cause of the failure.
    pub cause: IoCause,
    /// The operating system's error number, if there is one. Used only in messages.
    pub code: Option<i32>,
}

impl IoFailure {
    /// Creates a failure without an error number.
    #[must_use]
    pub const fn new(operation: IoOperation, cause: IoCause) -> Self {
        Self { operation, cause, code: None }
    }

    /// Whether the operation ran out of space, so that the journal can continue once there is space. `false`
    /// for a failed sync, because it is unknown which data reached the disk.
    #[must_use]
    pub const fn is_no_space(&self) -> bool {
        matches!(self.cause, IoCause::NoSpace)
            && !matches!(self.operation, IoOperation::Sync | IoOperation::SyncDirectory)
    }

    /// Whether the operation did nothing, because the process or the system had too many open files.
    #[must_use]
    pub const fn is_no_file(&self) -> bool {
        matches!((self.operation, self.cause), (IoOperation::Open, IoCause::TooManyFiles))
    }

    /// What the user can do about the failure, for messages.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self.cause {
            IoCause::NoSpace => "free some space and try again",
            IoCause::Denied => "check the permissions of the file and its directory",
            IoCause::NotFound => "check the path",
            IoCause::DirectoryRemoved | IoCause::FileRemoved => "restore it, for example from a backup",
            IoCause::AlreadyExists => "move the existing file away",
            IoCause::TooManyFiles => "close some files and try again",
            IoCause::InUse => "close that program, or keep the virus scanner away from the directory",
            IoCause::IsADirectory => "move that directory away",
            IoCause::Forked => "open the journal after the fork",
            IoCause::EndOfFile | IoCause::Other => "check the disk and try again",
        }
    }

    /// Whether another program removed the directory, or removed, moved, replaced or shortened the file,
    /// while the journal was open.
    #[must_use]
    pub const fn is_removed(&self) -> bool {
        matches!(self.cause, IoCause::DirectoryRemoved | IoCause::FileRemoved)
    }

    /// Returns the missing resource if the operation ran out of space or file descriptors. The journal can
    /// then continue.
    #[must_use]
    pub const fn shortage(&self) -> Option<Shortage> {
        if self.is_no_space() {
            Some(Shortage::Space)
        } else if self.is_no_file() {
            Some(Shortage::Files)
        } else {
            None
        }
    }
}

impl fmt::Display for IoFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed: {}", self.operation, self.cause)?;
        match self.code {
            Some(code) => write!(f, " (os error {code})"),
            None => Ok(()),
        }
    }
}
