//! Inspects, salvages and backs up journals without opening them. The crate's root has these names too.
//!
//! | to | use |
//! |---|---|
//! | verify or read a closed journal, or one that another process writes | [`inspect()`], [`Inspection::reader`], [`VerifyingReader`] |
//! | copy a directory, even while another process writes it | [`backup_directory`], [`restore_directory`] |
//! | read the valid records of a corrupt journal | [`JournalSalvage`] |

pub use strandline_core::{
    FramingKind, Proof, RecoveryError, Refusal, Repair, ScanOptions, SegmentReport, SegmentView, TornTail,
    Verdict, View,
};

pub use crate::store::copy::backup::{BackupReport, JournalBackup, backup_directory, restore_directory};
pub use crate::store::copy::error::BackupError;
pub use crate::store::inspect::as_opened::open_to_read;
pub use crate::store::inspect::examine::{Evidence, Problem};
pub use crate::store::inspect::offline::OfflineReader;
pub use crate::store::inspect::salvage::{JournalSalvage, SalvageFile, Salvaged};
pub use crate::store::inspect::segment_reader::Target;
pub use crate::store::inspect::verifying_reader::VerifyingReader;
pub use crate::store::inspect::{
    InspectError, Inspection, detect, detect_file, inspect, inspect_at_rest, inspect_file, inspect_on,
};
