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

pub use crate::directory::copy::backup::{BackupReport, JournalBackup, backup_directory, restore_directory};
pub use crate::directory::copy::error::BackupError;
pub use crate::directory::inspect::as_opened::open_to_read;
pub use crate::directory::inspect::examine::{Evidence, Problem};
pub use crate::directory::inspect::offline::OfflineReader;
pub use crate::directory::inspect::salvage::{JournalSalvage, SalvageFile, Salvaged};
pub use crate::directory::inspect::segment_reader::Target;
pub use crate::directory::inspect::verifying_reader::VerifyingReader;
pub use crate::directory::inspect::{
    InspectError, Inspection, detect, detect_file, inspect, inspect_at_rest, inspect_file, inspect_on,
};
