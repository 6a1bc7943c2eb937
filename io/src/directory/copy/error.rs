//! The error of a copy.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use strandline_core::base::{IoCause, IoFailure};
use strandline_core::directory::Fault;
use strandline_core::{JournalName, SegmentId, Seq};

use crate::directory::copy::outcome::CopyOutcome;
use crate::directory::files::listing::{ListingError, journals};
use crate::directory::inspect::InspectError;
use crate::disk::std_disk::StdDisk;
use crate::poisoned::Poisoned;

const NO_MOMENT: &str = "the journals have no common moment, because they were trimmed or rolled back meanwhile, or keep getting events whose times are not from this machine's clock";

/// The error of a backup. A failed backup removes its temporary files.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The destination cannot be opened or created.
    #[error("the directory {path} cannot be opened for the copy: {source}")]
    Destination {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A directory cannot be listed, or it is unclear which of its files belong to the journal.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// The directory to copy contains no journal.
    #[error("there is no journal in {path}: it has no segment files; check the path")]
    NoJournal {
        /// The directory.
        path: PathBuf,
    },
    /// The destination is the directory to copy, or inside it.
    #[error("{path} is the directory to copy, or inside it; choose a directory elsewhere for the copy")]
    Itself {
        /// The directory.
        path: PathBuf,
    },
    /// No event before the requested end is retained.
    #[error(
        "there is no event before {end}: the backup begins with event {first}, and an atomic batch is restored only whole"
    )]
    NotRetained {
        /// The requested end (exclusive).
        end: Seq,
        /// The oldest retained event.
        first: Seq,
    },
    /// A journal to copy cannot be found or read.
    #[error(transparent)]
    Source(#[from] InspectError),
    /// The destination contains another journal of this name, or a newer state of this one. The backup would
    /// mix the records of both.
    #[error(
        "{path} contains a different history of the journal {journal}: it is the backup of another store, or this one has had a `strandline salvage`, a `restore --until`, or a crash or disk error that removed unacknowledged events; keep this backup, and choose a new directory for the next one"
    )]
    Occupied {
        /// The directory.
        path: PathBuf,
        /// The journal.
        journal: JournalName,
    },
    /// The new directory already contains a journal, which a restore does not replace.
    #[error("{path} already contains the journal {journal}; move it away, or restore to a new directory")]
    Exists {
        /// The directory.
        path: PathBuf,
        /// The journal.
        journal: JournalName,
    },
    /// The destination is open for writing. Another backup may use it, or a process has journals in it.
    #[error("{path} is already open for writing; wait, or choose another directory")]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The journal is corrupt, so the next attempt to open it will fail too.
    #[error(
        "segment {segment}: corrupt at offset {offset}{or}, so nothing was copied; keep your earlier backups, and run \
         `strandline verify` on the journal",
        or = if *.offset == 0 { ", or a segment next to it is missing" } else { "" }
    )]
    Corrupt {
        /// The segment.
        segment: SegmentId,
        /// The offset of the first invalid frame.
        offset: u64,
    },
    /// A segment cannot be read, or its copy cannot be written.
    #[error("segment {segment} cannot be copied: {failure}; {}", failure.remedy())]
    Copy {
        /// The segment.
        segment: SegmentId,
        /// The failure.
        failure: IoFailure,
    },
    /// The copied files could not get their final names. The destination has the earlier copy or the
    /// new one.
    #[error("the copied segments could not be renamed: {failure}; {next}, and repeat the backup", failure = .0, next = .0.remedy())]
    Name(IoFailure),
    /// The journal stopped because a thread panicked during a commit, or because the other journal of its bus
    /// stopped.
    #[error(transparent)]
    Poisoned(#[from] Poisoned),
    /// The directory to copy has lost files, or its journals do not fit together.
    #[error("nothing was copied: {0}")]
    Incomplete(#[from] Fault),
    /// The earlier backup has records that the original has lost, and the new copy cannot continue them.
    #[error(
        "{path} has the last copy of records {} to {} of the journal {journal}, which the original lacks without a trim; keep this backup, and choose a new directory for the next one", records.start, records.end.previous()
    )]
    #[non_exhaustive]
    LastCopy {
        /// The directory.
        path: PathBuf,
        /// The journal.
        journal: JournalName,
        /// The records.
        records: Range<Seq>,
    },
    /// The earlier backup has a journal that the directory to copy does not have.
    #[error(
        "{path} has the journal {journal}, which the original lacks; keep this backup, and choose a new directory for the next one"
    )]
    #[non_exhaustive]
    OtherJournal {
        /// The directory.
        path: PathBuf,
        /// The journal.
        journal: JournalName,
    },
    /// The copy would not open, because a file of the destination is corrupt, or the original kept changing.
    #[error(
        "{path} was not changed, because the new copy would be corrupt or incomplete: {why}; try again, or choose a new directory"
    )]
    #[non_exhaustive]
    Unsound {
        /// The directory.
        path: PathBuf,
        /// The problem of the copy.
        why: String,
    },
    /// The destination is not a backup of this directory, and a program has written it.
    #[error(
        "{path} is not a backup of this directory, and a program has written it; check the order of the arguments, or choose a new directory"
    )]
    #[non_exhaustive]
    Original {
        /// The directory.
        path: PathBuf,
    },
    /// The destination cannot be written.
    #[error("{path}: {failure}; {}", failure.remedy())]
    #[non_exhaustive]
    Write {
        /// The directory.
        path: PathBuf,
        /// The failure.
        failure: IoFailure,
    },
    /// A salvage cannot write the records of a journal.
    #[error("{journal}: {why}")]
    #[non_exhaustive]
    Salvage {
        /// The journal.
        journal: JournalName,
        /// The cause and the next step.
        why: String,
    },
    /// The journals cannot be restored up to the requested time.
    #[error("nothing was restored: {why}")]
    #[non_exhaustive]
    NoCut {
        /// The cause and the next step.
        why: String,
    },
    /// In every attempt, the writer removed a segment before it was copied.
    #[error(
        "{path} was not changed, because the original drops records faster than they are copied; back up when it is less busy, or raise its limits"
    )]
    #[non_exhaustive]
    Overtaken {
        /// The directory.
        path: PathBuf,
    },
    /// An event is erased in the earlier backup, but not in the original.
    #[error(
        "{path} was not changed, because event {seq} of the journal {journal} is erased there, and the original has its payload, as after the restore of an older backup; repeat `strandline erase` in the original. After a restore, then choose a new directory for the next backup"
    )]
    #[non_exhaustive]
    Erased {
        /// The directory.
        path: PathBuf,
        /// The journal.
        journal: JournalName,
        /// The event.
        seq: Seq,
    },
    /// The backup is updated and complete, but some of its files may still have erased payloads.
    #[error(
        "{path} is updated, but these files may still have erased payloads, because the original has no equal ones: {}; copy each segment (.seg or .old) to the original, repeat `strandline erase`, and back up again. You can delete the other files, and any .old file whose events you no longer need", files.join(", ")
    )]
    #[non_exhaustive]
    NotErased {
        /// The directory.
        path: PathBuf,
        /// The names of the files.
        files: Vec<String>,
        /// The result of the update.
        outcome: Box<CopyOutcome>,
    },
}

impl BackupError {
    /// Returns the error of a backup that has found no common [moment](super::moment).
    pub(super) fn no_moment(path: &Path) -> Self {
        Self::Unsound { path: path.to_path_buf(), why: NO_MOMENT.into() }
    }

    pub(super) fn is_no_moment(&self) -> bool {
        matches!(self, Self::Unsound { why, .. } if why == NO_MOMENT)
    }

    /// Returns [`Overtaken`](Self::Overtaken) instead if a listed file of the original was gone.
    pub(super) fn or_overtaken(self, path: &Path) -> Self {
        match self {
            Self::Copy { failure, .. } | Self::Source(InspectError::Io { failure, .. })
                if failure.cause == IoCause::NotFound =>
            {
                Self::Overtaken { path: path.to_path_buf() }
            }
            _ => self,
        }
    }

    /// Whether a writer of the original can cause this error, so that another attempt may succeed.
    pub(super) fn may_be_transient(&self) -> bool {
        match self {
            Self::Copy { failure, .. } => matches!(failure.cause, IoCause::NotFound | IoCause::EndOfFile),
            Self::Source(_) | Self::Corrupt { .. } | Self::Incomplete(_) | Self::Unsound { .. } => true,
            _ => false,
        }
    }
}

#[doc(hidden)]
impl BackupError {
    /// Returns [`Exists`](Self::Exists) instead if the destination has a journal, because then it does not
    /// help to wait for its lock.
    #[must_use]
    pub fn or_exists(self, path: &Path) -> Self {
        let Ok(disk) = StdDisk::open(path) else { return self };
        let Ok(existing) = journals(&disk) else { return self };
        match existing.into_iter().next() {
            Some(journal) => Self::Exists { path: path.to_path_buf(), journal },
            None => self,
        }
    }
}
