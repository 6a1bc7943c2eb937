//! Reads journals, whether they are open, closed or written by another process.

pub(crate) mod as_opened;
pub(crate) mod background_read;
pub(crate) mod examine;
pub(crate) mod follower;
#[cfg(test)]
mod follower_tests;
pub(crate) mod inspect;
#[cfg(test)]
mod inspect_tests;
pub(crate) mod offline;
pub(crate) mod open_journal;
pub(crate) mod reader;
pub(crate) mod record_iter;
pub(crate) mod salvage;
pub(crate) mod segment_reader;
pub(crate) mod selection;
#[cfg(test)]
mod selection_tests;
pub(crate) mod survey;
pub(crate) mod verifying_reader;
#[cfg(test)]
mod verifying_reader_tests;
