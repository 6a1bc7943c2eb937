//! Linux, macOS and other Unix systems.

mod reader_watch;
pub(crate) mod signals;

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{self, Command};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::OFlags;
use rustix::process::{Resource, geteuid, getrlimit};

use super::threaded_pipe::ThreadedPipe;
pub(crate) use reader_watch::ReaderWatch;

pub(crate) const HAS_UNIX_SOCKETS: bool = true;
/// What [`process::Child::kill`] uses.
pub(crate) const KILL: &str = "SIGKILL";

/// Returns the identity of a directory, which does not change if the directory is moved.
pub(crate) fn identity(directory: &Path) -> io::Result<String> {
    let found = fs::metadata(directory)?;
    Ok(format!("{}:{}", found.dev(), found.ino()))
}

/// Shows to [`read_own`] that this process holds a file. Here, that is a lock, which even a kill releases.
pub(crate) struct OwnerProof {
    _locked: File,
}

impl OwnerProof {
    /// Holds a file that is still empty.
    pub(crate) fn new(_directory: &Path, file: &File, _contents: &[u8]) -> io::Result<Self> {
        file.try_lock()?;
        Ok(Self { _locked: file.try_clone()? })
    }
}

/// Reads at most `limit` bytes of a file, unless another user has written it. Also returns whether its
/// [`OwnerProof`] still exists.
pub(crate) fn read_own(directory: &Path, name: &str, limit: u64) -> Option<(Vec<u8>, bool)> {
    // Opening a FIFO must not block.
    let flags = OFlags::NONBLOCK.bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(directory.join(name)).ok()?;
    let metadata = file.metadata().ok()?;
    let is_own_file = metadata.is_file() && metadata.uid() == geteuid().as_raw();
    // The writer of an empty file may be about to lock it.
    if !is_own_file || metadata.len() == 0 {
        return None;
    }

    let is_held = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes).ok()?;
    Some((bytes, is_held))
}

/// Creates a new file that only its owner can read, like the files of a journal.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Returns the rights that every user has for a file, as `chmod` spells them. Writing counts as both.
pub(crate) fn public_rights(file: &File) -> io::Result<Option<&'static str>> {
    Ok(match file.metadata()?.mode() & 0o006 {
        0 => None,
        0o004 => Some("r"),
        _ => Some("rw"),
    })
}

/// Returns how many files and connections this process can have open.
pub(crate) fn open_files_max() -> Option<usize> {
    getrlimit(Resource::Nofile).current?.try_into().ok()
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
}

/// Replaces this process with a program, so that signals and the exit code are its own. Returns only if the
/// program does not start.
pub(crate) fn run_instead(program: &mut Command) -> io::Error {
    if !signals::is_first_process() {
        return program.exec();
    }
    // As process 1, the program would ignore SIGTERM. As a child, it ends with this process.
    match program.status() {
        Ok(status) => {
            process::exit(status.code().unwrap_or(signals::exit_code(status.signal().unwrap_or(0))))
        }
        Err(error) => error,
    }
}

/// Returns whether a write has failed because its reader is gone.
pub(crate) fn is_closed_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

/// Returns standard input without its buffer.
pub(crate) fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Returns whether a path names a stream that has no metadata. Here, every stream has some.
pub(crate) const fn is_device(_: &Path) -> bool {
    false
}

/// Returns whether a file is a pipe, a terminal or the like.
pub(crate) fn is_stream(file: &File) -> io::Result<bool> {
    file.metadata().map(|found| !found.is_file() && !found.is_dir())
}

/// A stream whose reader can wait with a time limit.
pub(crate) enum Pipe {
    Polled(File),
    Threaded(ThreadedPipe),
}

impl Pipe {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        // On macOS, `poll` does not work on terminals and other devices.
        if cfg!(target_vendor = "apple") {
            ThreadedPipe::start(file).map(Self::Threaded)
        } else {
            Ok(Self::Polled(file))
        }
    }

    /// Returns whether a read would return at once. Waits for at most this time.
    pub(crate) fn is_ready(&mut self, wait: Duration) -> bool {
        match self {
            Self::Polled(file) => {
                let timeout = Timespec::try_from(wait).unwrap_or_default();
                let ready = poll(&mut [PollFd::new(file, PollFlags::IN)], Some(&timeout));
                !matches!(ready, Ok(0) | Err(rustix::io::Errno::INTR))
            }
            Self::Threaded(pipe) => pipe.is_ready(wait),
        }
    }
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Polled(file) => file.read(buffer),
            Self::Threaded(pipe) => pipe.read(buffer),
        }
    }
}
