//! The decisions about a whole directory: what it knows about itself, whether its journals are complete and
//! fit together, and whether they may open. The crate `strandline` reads the files and performs the results.

mod budget;
mod bus;
mod judge;
mod keeper;
mod manifest;
mod missing;
mod opening;
mod parts;
mod reading;
mod survey;

pub use budget::{Budget, SizeRules};
pub use bus::{BusLimits, BusRefusal, LimitsFrom, check_bus, keeps_all};
pub use judge::{Fault, FaultKind, judge};
pub use keeper::{Keeper, ManifestWrite};
pub use manifest::{Erasure, Manifest, ManifestError, ManifestFile};
pub use missing::{Missing, describe_records};
pub use opening::{Accepts, Intent, Opening};
pub use parts::{Part, judge_parts, tie};
pub use reading::EarlierScan;
pub(crate) use survey::confirmed_trim;
pub use survey::{Extent, References, Survey, adopted_segment, partners, reading_order};

pub use crate::files::{EVENT_JOURNAL, EVENTS, INPUT, STATE, SUBSCRIPTIONS};
