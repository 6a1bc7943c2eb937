//! Erases the payloads of events in a stopped directory. All other fields stay, so every query matches the same events.
//!
//! **A state is the fold of the events as they are stored now.** Each erasure therefore gives the journal a new
//! [`Erasure::id`](crate::storage::manifest::Erasure::id), and whatever was derived under another id is derived again.
//!
//! | decision | type |
//! |---|---|
//! | which events lose their payloads, and which are refused | [`Planner`] |
//! | which files can have payloads | [`Contents`] |
//! | what a copy with new numbers does to notices, checkpoints and erased events | `copies.rs` |
//! | the bytes of the new segments | [`Rewriter`] |
//! | which files of a backup an update has not reached | [`Erasure::reach_backup`](crate::storage::manifest::Erasure::reach_backup) |
//!
//! The new segments and the manifest replace the old ones in one [`Switch`](crate::directory::copy::Switch). Erasing in place would
//! leave a frame with half a payload after a crash, and recovery would take that for corruption.

mod copies;
mod files;
mod notice;
mod numbers;
mod plan;
mod rewrite;

pub use copies::{Copies, erased_id};
pub use files::{Contents, OldSegment};
pub(super) use notice::is_empty_notice;
pub use notice::{NOTICE_TYPE, notices, numbers_in_notice};
pub use numbers::Numbers;
pub use plan::{Choice, Plan, Planner, Tally, Unerasable};
pub use rewrite::{Rewriter, Stamp};
