//! The decisions about a whole directory: what it knows about itself, whether its journals are complete and
//! fit together, and whether they may open. The crate `strandline` reads the files and performs the results.

mod budget;
mod bus;
pub mod copy;
pub mod follow;
mod judge;
mod keeper;
mod missing;
mod opening;
mod parts;
mod reading;
mod survey;

pub use budget::Budget;
pub use bus::{BusRefusal, LimitsFrom, check_bus, keeps_all};
pub use judge::{Fault, FaultKind, judge};
pub use keeper::{Keeper, ManifestWrite};
pub use missing::{Missing, describe_records};
pub use opening::{Accepts, Intent, Opening};
pub use parts::{judge_parts, tie};
pub use reading::EarlierScan;
pub use survey::{Extent, References, Survey, adopted_segment, partners, reading_order};

pub use crate::deprecated::in_directory::*;
pub use crate::storage::files::{EVENT_JOURNAL, EVENTS, INPUT, STATE, SUBSCRIPTIONS};
