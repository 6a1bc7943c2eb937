//! Reads a journal that this process has open.

// The reference of `Journal` follows this order.
pub(crate) mod record_iter;
pub(crate) mod selection;

mod collect;
pub(crate) mod feed;
pub(crate) mod reader;

pub(crate) mod background_read;
mod corruption;
pub(crate) mod digests;
pub(crate) mod loaded;
mod look_up;
pub(crate) mod open_journal;
mod source;

#[cfg(test)]
mod digests_tests;
#[cfg(test)]
mod feed_tests;
#[cfg(all(test, not(strandline_shuttle)))]
mod look_up_tests;
#[cfg(test)]
mod query_tests;
#[cfg(test)]
mod selection_tests;
