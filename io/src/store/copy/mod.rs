//! Performs the copies that [`strandline_core::copy`] plans, on any disk and without threads.

mod alongside;
pub(crate) mod backup;
mod compare;
pub(crate) mod destination;
mod early_end;
pub(crate) mod error;
mod held;
mod moment;
mod quick;
mod read_back;
#[cfg(test)]
mod reading_tests;
pub(crate) mod salvage;
pub(crate) mod split;
pub(crate) mod stage;
