//! Windows.

mod owner;
pub(crate) mod signals;

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::windows::io::AsHandle as _;
use std::path::{self, Component, Path, Prefix};
use std::process::{self, Command};
use std::sync::Arc;

use winapi_util::{Handle, file};
use windows_sys::Win32::Foundation::ERROR_PIPE_NOT_CONNECTED;

pub(crate) use super::threaded_pipe::ThreadedPipe as Pipe;
pub(crate) use owner::{OwnerProof, read_own};

pub(crate) const HAS_UNIX_SOCKETS: bool = false;
/// What [`process::Child::kill`] uses.
pub(crate) const KILL: &str = "TerminateProcess";

/// Returns the identity of a directory, which does not change if the directory is moved.
pub(crate) fn identity(directory: &Path) -> io::Result<String> {
    let found = file::information(Handle::from_path_any(directory)?)?;
    Ok(format!("{}:{}", found.volume_serial_number(), found.file_index()))
}

/// Creates a new file. It inherits its permissions, like the files of a journal.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::create_new(path)
}

/// Returns whether every user is known to be able to read a file. Only unsafe code could read its access list.
pub(crate) const fn public_rights(_: &File) -> io::Result<Option<&'static str>> {
    Ok(None)
}

/// Returns how many files and connections this process can have open. Only the memory limits them.
pub(crate) const fn open_files_max() -> Option<usize> {
    None
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.is_file()
}

/// Runs a program, and exits with its code. Returns only if the program does not start.
pub(crate) fn run_instead(program: &mut Command) -> io::Error {
    // The program gets Ctrl-C too, and decides what it means.
    signals::set_on_signal(&Arc::default());
    match program.status() {
        Ok(status) => process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}

/// Returns whether a write has failed because its reader is gone. A reader can also disconnect a named pipe.
pub(crate) fn is_closed_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
        || error.raw_os_error() == Some(ERROR_PIPE_NOT_CONNECTED.cast_signed())
}

/// Returns standard input without its buffer.
pub(crate) fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_handle().try_clone_to_owned()?.into())
}

/// Returns whether a path names a stream that has no metadata, such as `NUL` or `\\.\pipe\events`. Asking a named
/// pipe for metadata would use up its connection.
pub(crate) fn is_device(path: &Path) -> bool {
    let Ok(path) = path::absolute(path) else { return false };
    let Some(Component::Prefix(prefix)) = path.components().next() else { return false };
    matches!(prefix.kind(), Prefix::DeviceNS(name) if !name.as_encoded_bytes().ends_with(b":"))
}

/// Returns whether a file is a pipe, a console or the like. The metadata would call a pipe a file.
pub(crate) fn is_stream(file: &File) -> io::Result<bool> {
    Ok(!file::typ(file)?.is_disk())
}

impl Pipe {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        // A plain read of a console gives its code page. `Stdin` gives UTF-8.
        if file.is_terminal() && io::stdin().is_terminal() {
            Self::start(io::stdin())
        } else {
            Self::start(file)
        }
    }
}

/// Does not watch standard output, so a command ends only with its next line. On Windows, only a write shows
/// that a pipe is closed, and the reader would take an empty write for the end.
pub(crate) struct ReaderWatch {
    is_pipe: bool,
}

impl ReaderWatch {
    pub(crate) fn of_stdout() -> Self {
        let output = io::stdout().as_handle().try_clone_to_owned().map(File::from);
        Self { is_pipe: output.and_then(|output| file::typ(&output)).is_ok_and(|kind| kind.is_pipe()) }
    }

    pub(crate) const fn is_pipe(&self) -> bool {
        self.is_pipe
    }

    /// Waits until the pipe at standard output is empty. Returns false if its reader has closed it before.
    pub(crate) async fn has_read_all(&self) -> bool {
        if !self.is_pipe {
            return true;
        }
        let Ok(output) = io::stdout().as_handle().try_clone_to_owned().map(File::from) else { return true };
        // Flushing a pipe blocks until its reader has all bytes.
        let flushed = tokio::task::spawn_blocking(move || output.sync_all()).await;
        !matches!(flushed, Ok(Err(error)) if is_closed_pipe(&error))
    }

    pub(crate) async fn gone(&self) {
        std::future::pending::<()>().await;
    }
}
