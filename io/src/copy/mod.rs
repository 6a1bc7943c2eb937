//! Performs the copies that [`strandline_core::copy`] plans, on any disk and without threads.

pub(crate) mod backup;
mod compare;
pub(crate) mod destination;
pub(crate) mod error;
pub(crate) mod salvage;
pub(crate) mod split;
mod stage;
