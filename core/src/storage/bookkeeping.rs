//! The events in which named followers keep their state, and the queries that leave them out.
//!
//! The type alone decides, because a condition has only the index, which cannot search for a prefix of the source. No
//! other new event can have these types.

use alloc::boxed::Box;

use crate::storage::Filter;

/// The type of a checkpoint. Servers refuse the types that begin with `strandline.`.
pub const CHECKPOINT_TYPE: &str = "follower.checkpoint";
/// The type of a list of names.
pub const NAMES_TYPE: &str = "follower.names";
/// The types of all bookkeeping.
pub const BOOKKEEPING_TYPES: [&str; 2] = [CHECKPOINT_TYPE, NAMES_TYPE];
/// The sources of all bookkeeping begin with this text.
const SOURCES: &str = "/strandline/follower";

/// Whether an item of a query could match bookkeeping without naming its type.
pub(crate) fn is_wide(filter: &Filter, tags: &[Box<str>]) -> bool {
    if !tags.is_empty() || filter.event_types().len() > 0 {
        return false;
    }
    filter.sources().len() == 0 || filter.sources().any(|source| source.starts_with(SOURCES))
}
