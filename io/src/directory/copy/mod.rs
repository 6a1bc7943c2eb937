//! Performs the copies that [`strandline_core::directory::copy`] plans, on any disk and without threads.
//!
//! Start with [`backup`], which lists the steps of a backup or a restore. [`salvage`] and [`split`] are the other
//! two kinds of copy.

mod alongside;
mod attempt;
pub(crate) mod backup;
mod compare;
pub(crate) mod destination;
mod early_end;
pub(crate) mod error;
mod held;
mod membership;
mod moment;
mod opaque;
mod outcome;
mod plan;
mod quick;
mod read_back;
#[cfg(test)]
mod reading_tests;
pub(crate) mod salvage;
mod scan;
pub(crate) mod split;
pub(crate) mod stage;
mod time_cut;
