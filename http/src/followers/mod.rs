//! The work of the server and the command line for named followers. [`strandline_core::store::named`] makes the decisions.

pub(crate) mod own_store;
pub(crate) mod served_trim;
mod trim;

use strandline_core::Timestamp;
use strandline_core::storage::Filter;
use strandline_core::store::named::{CHECKPOINT_TYPE, NAMES_TYPE};

pub use trim::{FollowerEffect, FollowerTrim, StrandedFollower};

/// Returns a filter that has no match in a store without followers.
#[must_use]
pub fn events_of_followers() -> Filter {
    Filter::all().event_type(CHECKPOINT_TYPE).event_type(NAMES_TYPE)
}

/// Returns the age of a pending event. That of an event from the future is 0.
#[must_use]
pub fn lag_seconds(since: Timestamp, now: Timestamp) -> i64 {
    now.as_millis().saturating_sub(since.as_millis()).max(0) / 1000
}
