//! Decides which files of a directory or of its backup can have a journal's payloads.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::ops::Range;

use crate::storage::files::names::{self, FileName, Role};
use crate::storage::index::SideFile;
use crate::storage::manifest::Erasure;
use crate::storage::{SegmentReport, SegmentView};
use crate::{JournalName, SegmentId, Seq};

/// A verified segment before its erasure.
#[derive(Clone, Copy, Debug)]
pub struct OldSegment {
    /// The segment.
    pub id: SegmentId,
    /// The end of its events (exclusive).
    pub end: Seq,
    /// The length of its frames in bytes.
    pub bytes: u64,
    pub(super) version: u8,
}

impl OldSegment {
    /// The numbers of its events.
    #[must_use]
    pub const fn events(&self) -> Range<Seq> {
        self.id.0..self.end
    }
}

impl From<&SegmentReport> for OldSegment {
    fn from(report: &SegmentReport) -> Self {
        Self { id: SegmentId(report.first), end: report.end, bytes: report.bytes, version: report.version }
    }
}

impl From<&SegmentView> for OldSegment {
    fn from(view: &SegmentView) -> Self {
        Self { id: view.id(), end: view.end(), bytes: view.bytes(), version: view.layout().version }
    }
}

/// The contents of a file, as far as they matter for an erasure in one journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// A segment, or a trimmed one that was kept. The erasure rewrites it if it has a chosen event.
    Events(SegmentId),
    /// Digests of a segment's events, from which a short payload could be guessed. `None` for several segments.
    Digests(Option<SegmentId>),
    /// A torn tail or an unfinished file. Its frames may be invalid, so it cannot be searched, and the erasure removes it.
    Remnant,
    /// A copy of a segment that is not a part of the journal. Only the operator knows whether it may be changed.
    Stray,
    /// A part of another journal.
    OtherJournal(JournalName),
    /// A file that Strandline has not written.
    Unknown,
    /// A file without payloads.
    Nothing,
}

impl Contents {
    /// Classifies a file by its name.
    #[must_use]
    pub fn of(name: &str, journal: &JournalName) -> Self {
        match FileName::of(name) {
            FileName::Segment(of, id) | FileName::Kept(of, id) if of == *journal => Self::Events(id),
            FileName::Side(of, _, SideFile::Summary(_)) if of == *journal => Self::Digests(None),
            FileName::Side(of, id, _) if of == *journal => Self::Digests(Some(id)),
            FileName::Torn(of, _) if of == *journal => Self::Remnant,
            FileName::Unnumbered(of) if of == *journal => Self::Stray,
            FileName::Segment(of, _) | FileName::Kept(of, _) | FileName::Torn(of, _) => {
                Self::OtherJournal(of)
            }
            FileName::Temporary(target, _) | FileName::Staged(target) => match Self::of(target, journal) {
                Self::Events(_) => Self::Remnant,
                other => other,
            },
            FileName::Unproven(target) => match Self::of(target, journal) {
                Self::Events(_) => Self::Stray,
                other => other,
            },
            FileName::Removed(_) => Self::Remnant,
            FileName::Side(..) | FileName::Manifest(_) | FileName::ScrubPlace(_) | FileName::Spare(_) => {
                Self::Nothing
            }
            file if file.is_copied() => Self::Nothing,
            FileName::Plain(
                names::LOCK | names::SERVER | names::SERVER_SECRET | "python.sock" | "lost+found",
            ) => Self::Nothing,
            _ if Role::of(name, journal) != Role::Ignored => Self::Stray,
            FileName::Unnumbered(_) | FileName::Plain(_) => Self::Unknown,
        }
    }

    /// Whether an erasure removes the file before its switch. `rewritten` ascends.
    #[must_use]
    pub fn is_removed(&self, rewritten: &[SegmentId]) -> bool {
        match self {
            Self::Remnant => true,
            Self::Digests(Some(segment)) => rewritten.binary_search(segment).is_ok(),
            Self::Digests(None) => !rewritten.is_empty(),
            Self::Events(_) | Self::Stray | Self::OtherJournal(_) | Self::Unknown | Self::Nothing => false,
        }
    }
}

impl Erasure {
    /// Returns the files of a backup that may still have erased payloads, and records them for the next update.
    ///
    /// `earlier` is the erasure that the backup had before this update. `own_files` are its files afterwards, except
    /// those that equal a file of the original.
    pub fn reach_backup<'a>(
        &mut self,
        earlier: Option<Self>,
        own_files: impl Iterator<Item = (&'a str, Contents)>,
    ) -> Vec<String> {
        // A file that leaves the original after an update has copied it is as clean as the original.
        let doubted_end = match earlier {
            Some(earlier) if earlier.id == self.id => earlier.unreached_end,
            _ => crate::storage::OPEN_END,
        };

        let mut unreached = Vec::new();
        self.unreached_end = Seq::ZERO;
        for (name, contents) in own_files {
            let first = match contents {
                Contents::Events(segment) => segment.0,
                Contents::Remnant | Contents::Stray => Seq::ZERO,
                _ => continue,
            };
            if first < doubted_end {
                self.unreached_end = self.unreached_end.max(first.next());
                unreached.push(name.to_string());
            }
        }
        unreached.sort();
        unreached
    }
}
