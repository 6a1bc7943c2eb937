//! Plans all copies: backups, restores, salvages, and the splitting of large segments.
//!
//! Each one writes its files under temporary names, and then performs a [`Switch`].

mod contents;
mod earlier;
mod ends;
mod moment;
mod plan;
mod salvage;
mod salvaged_record;
mod split;
mod switch;
mod unchanged;
mod whole_batches;

pub use crate::storage::recovery::first_of_version_1;
pub use contents::{Contents, FollowedLog, Unrelated, Writer};
pub use earlier::{Conflict, Earlier, EarlierFile, Fate, KeptFile, Update, head_salt};
pub use ends::{FileEnds, sealed_in_both};
pub use moment::{Clocks, Cut, Moment};
pub use plan::{CopyPlan, NotRetained, blocking_fault, end_of, source_faults};
pub use salvage::{Salvage, SalvageSummary, Take, TooManyLost, salvage_order};
pub use salvaged_record::{Copied, RecordHash};
pub use split::{Split, SplitWriter};
pub use switch::Switch;
pub use unchanged::ComparedFile;
pub use whole_batches::WholeBatches;
