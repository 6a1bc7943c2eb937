//! Inspects, salvages and backs up journals without opening them. The crate's root has the most common calls.
//!
//! | to | use |
//! |---|---|
//! | verify or read a closed journal, or one that another process writes | [`inspect()`], [`Inspection::reader`], [`VerifyingReader`] |
//! | copy a directory, even while another process writes it | [`backup_directory`], [`restore_directory`] |
//! | read the valid records of a corrupt journal | [`JournalSalvage`] |
//!
//! [`inspect()`]: crate::inspect()
//! [`VerifyingReader`]: crate::VerifyingReader
//! [`backup_directory`]: crate::backup_directory

pub use strandline_core::View;
pub use strandline_core::storage::{
    FramingKind, Proof, RecoveryError, Refusal, Repair, SegmentReport, SegmentView, TornTail,
};

pub use crate::directory::copy::backup::{BackupReport, JournalBackup, restore_directory};
pub use crate::directory::copy::error::BackupError;
pub use crate::directory::inspect::Inspection;
pub use crate::directory::inspect::examine::{Evidence, Problem};
pub use crate::directory::inspect::offline::OfflineReader;
pub use crate::directory::inspect::salvage::{JournalSalvage, SalvageFile, Salvaged};
pub use crate::directory::inspect::segment_reader::Target;
