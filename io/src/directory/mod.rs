//! The files of a directory: opening, inspecting and copying them, on any disk.
//!
//! The modules `journal`, `bus` and `session` build on this layer, and it imports none of them. So the
//! simulator and the command line can run it without the handles and threads of an open journal.
//!
//! # Design choices
//!
//! - **The path of a directory is used only once, to open it.** If the directory is moved, the journal
//!   continues in the moved directory, and leaves a new directory at the old path alone. Each write and sync
//!   checks that the file still has its name, so that the journal never acknowledges an event in a deleted
//!   file.
//! - **On ext4, a new block whose sync has failed can ignore later writes.** Only the newest segment reuses such
//!   a block, so its recovery writes past the cache. New segments, spares, manifests and the files of
//!   copies and erasures get their names only after a successful sync, and each attempt creates them anew. A
//!   manifest is overwritten only in blocks that were synced before. A side file has checksums, and can be rebuilt.
//! - **On Windows, the code assumes the oldest file system rules** (`disk/sharing.rs`):
//!   - Files are opened by path, so an open directory cannot be moved.
//!   - A file is renamed before it is deleted. Otherwise, a reader could keep the name in use, and the file
//!     could reappear after a power loss.
//!   - A file is closed before it is replaced. If another program still blocks the file, the replacement fails.
//!     Replacing it in two steps would be unsafe, because a crash between the steps would leave no file with
//!     that name.

pub(crate) mod copy;
pub(crate) mod erase;
pub(crate) mod files;
pub(crate) mod inspect;
pub(crate) mod open;
