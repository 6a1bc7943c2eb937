//! The differences between operating systems: only Unix has sockets with a path.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::{Socket, SocketStream, TOO_MANY_FILES_REMEDY, connect};
#[cfg(windows)]
pub(crate) use windows::{Socket, SocketStream, TOO_MANY_FILES_REMEDY, connect};
