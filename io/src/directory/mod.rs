//! The files of a directory: opening, inspecting and copying them, on any disk.
//!
//! The modules `journal`, `bus` and `session` build on this layer, and it imports none of them. So the
//! simulator and the command line can run it without the handles and threads of an open journal.

pub(crate) mod copy;
pub(crate) mod erase;
pub(crate) mod files;
pub(crate) mod inspect;
pub(crate) mod open;
