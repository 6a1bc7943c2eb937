//! The parts that the command line, the nodes of a cluster and the tests share with this crate. Programs do not need
//! them, and they can change in any release.

#[cfg(feature = "fuzzing")]
pub mod fuzzing;

pub use crate::client::batcher::Batcher;
pub use crate::client::store::store_of;
pub use crate::encoding::{NotUtf8, utf8_text};
pub use crate::followers::{
    FollowerEffect, FollowerTrim, StrandedFollower, events_of_followers, lag_seconds,
};
pub use crate::observe::SecurityState;
pub use crate::publish::{Repeat, first_different};
pub use crate::store::reads::StoreReads;
pub use crate::stream::to_json;

/// The parser of times and durations.
pub mod time {
    pub use crate::time::{Doubt, EPOCH, Format, Reading, TimeError, TimeParser, parse_duration, parse_zone};
}
