//! Reads a journal that this process has open.

pub(crate) mod background_read;
pub(crate) mod feed;
#[cfg(test)]
mod feed_tests;
mod look_up;
pub(crate) mod open_journal;
#[cfg(test)]
mod query_tests;
pub(crate) mod reader;
pub(crate) mod record_iter;
pub(crate) mod selection;
#[cfg(test)]
mod selection_tests;
