//! Everything that differs between operating systems. Each system's module has the same items.

mod lock_retry;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
use unix as system;
#[cfg(windows)]
use windows as system;

pub use system::codes;
pub(crate) use system::{
    Folder, IN_USE, Lock, OUT_OF_FILES, copy_owner, create_directory, host_name, identity_of, open_files_max,
    quoted, read_at, rename_directory, start_storing, write_at, write_through,
};
