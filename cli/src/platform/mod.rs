//! The differences between operating systems: signals, pipes, the owners of files, and starting programs. Both
//! modules have the same items.

mod threaded_pipe;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
use unix as system;
#[cfg(windows)]
use windows as system;

pub(crate) use system::{
    HAS_UNIX_SOCKETS, KILL, OwnerProof, Pipe, ReaderWatch, create_private, identity, is_closed_pipe,
    is_device, is_executable, is_stream, open_files_max, public_rights, read_own, run_instead, signals,
    stdin,
};
