//! Decides which files a quick update of a backup leaves unread. A sealed segment never changes, and an earlier
//! update has verified its copy. So the two count as equal if their lengths and both their ends are.
//!
//! The choice precedes the scan. So the update verifies and copies all other segments exactly as a full backup does, and
//! needs no side files.

use alloc::vec::Vec;

use super::head_salt;
use crate::directory::{References, Survey};
use crate::{EventFraming, JournalName, RecordFraming, SegmentFile};

/// The length and both ends of a sealed segment.
#[derive(Debug, PartialEq, Eq)]
pub struct FileEnds {
    /// The length of the file in bytes.
    pub len: u64,
    /// Its first [`LEN`](Self::LEN) bytes, or all of a shorter file.
    pub head: Vec<u8>,
    /// Its last [`LEN`](Self::LEN) bytes, or all of a shorter file.
    pub tail: Vec<u8>,
}

impl FileEnds {
    /// The number of bytes that are compared at each end.
    pub const LEN: usize = 4 * 1024;

    /// Whether the bytes between the ends count as equal to those of `copy`. That needs a salt, because only the
    /// salt identifies a file. Subscriptions and snapshots never count, because a copy is judged by their contents.
    #[must_use]
    pub fn counts_as_equal(&self, copy: &Self, journal: &JournalName) -> bool {
        let has_events = head_salt::<EventFraming>(&self.head).is_some();
        let has_records = head_salt::<RecordFraming>(&self.head).is_some();
        self == copy && (has_events || has_records && References::of(journal).is_none())
    }
}

/// Returns the segments that have a successor both in a journal and in its backup.
#[must_use]
pub fn sealed_in_both(source: &Survey, backup: &Survey) -> Vec<SegmentFile> {
    let newest = |survey: &Survey| survey.files.last().map(|file| file.id);
    let end = newest(source).min(newest(backup));
    source.files.iter().copied().filter(|file| Some(file.id) < end).collect()
}
