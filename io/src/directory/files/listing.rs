//! Finds out which files of a directory belong to a journal.
//!
//! A mistake here could lose records. So a file that looks like a segment of the journal, but has an invalid
//! name, is an error. Files that clearly do not belong to the journal are ignored.

use std::cell::LazyCell;
use std::io;
use std::sync::{Arc, OnceLock};

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::names::{self, FileName, Role};
use strandline_core::{EventFraming, FileKind, Framing, JournalName, Listing, SegmentFile};

use crate::disk::failure::failed;
use crate::disk::{Disk, Entry};

/// The files of one journal in its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalFiles {
    /// The segments of the journal. There are none if the journal does not exist yet.
    pub listing: Listing,
    /// Ignored entries that look as if they belong to the journal.
    pub warnings: Vec<ListingWarning>,
    /// The size in bytes of the journal's temporary files. Such a file was prepared as the next segment, or remains
    /// from an interrupted create. Trimmed segments that were kept as `.old` do not count.
    pub other_bytes: u64,
    /// The size in bytes of the copies of torn tails. A torn tail is an incomplete write at the end of a
    /// segment, which recovery copies and then truncates.
    pub torn_bytes: u64,
    /// Whether there is also a file of events without a number in its name, such as `event-journal.bin`.
    pub has_unnumbered: bool,
}

/// Returns the name of the single file that a journal consisted of before there were segments.
pub(crate) fn unnumbered_file(journal: &JournalName) -> String {
    FileName::Unnumbered(journal.clone()).to_string()
}

/// An ignored entry of the directory that the user may want to check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListingWarning {
    /// A directory, socket or other special file with the name of a segment.
    #[error("ignored {name:?}, which has the name of a segment but is not a file")]
    NotAFile {
        /// The name of the entry.
        name: String,
    },
    /// A file whose name starts like that of a segment, such as a manual copy.
    #[error("ignored {name:?}, which is not a file of the journal")]
    Unknown {
        /// The name of the file.
        name: String,
    },
}

/// The error of finding the files of a journal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ListingError {
    /// The directory cannot be listed.
    #[error("the directory cannot be listed: {failure}; {next}", failure = .0, next = .0.remedy())]
    Io(#[from] IoFailure),
    /// A backup into the directory was interrupted.
    #[error(
        "the backup in this directory is incomplete; run `strandline backup` again, or, if the original is lost, \
         delete the file backup-incomplete and run `strandline doctor`"
    )]
    Incomplete,
    /// An entry has the name of a segment but is not a file. The journal would replace the entry, or fail,
    /// when it creates the segment with this name.
    #[error(
        "{name:?} has the name of a segment of the journal {journal} but is not a file; move it out of the directory"
    )]
    InTheWay {
        /// The journal.
        journal: JournalName,
        /// The name of the entry.
        name: String,
    },
    /// A file looks like a segment of the journal, but its name is not valid for a segment. This includes a
    /// file without a number, such as `event-journal.bin`, next to numbered segments.
    #[error(
        "{file:?} looks like a segment of the journal {journal} but is not named like one ({journal}-, 20 digits, .seg, in lower case); \
         rename it if it is a segment and that name is free, or move it out of the directory"
    )]
    Doubtful {
        /// The journal to which the file may belong.
        journal: JournalName,
        /// The name of the file.
        file: String,
    },
    /// A backup, restore or salvage into the directory is running, was interrupted or has failed.
    #[error(
        "the copy in this directory is incomplete; repeat the `strandline` command that made it: `backup`, `restore` or `salvage`"
    )]
    Unfinished,
    /// The list of changes that an interrupted copy has left is corrupt.
    #[error(
        "the file copy-switch of an interrupted copy is corrupt, has a newer version, or names a missing file; use a newer program, transfer all files, or delete the file and run `strandline doctor`"
    )]
    CorruptSwitch,
    /// A manifest or another file that belongs to the journals has upper case in its name.
    #[error(
        "{file:?} belongs to a journal, but its name is not in lower case; rename it and the other files of the journals to lower case, without replacing a file"
    )]
    #[non_exhaustive]
    WrongCase {
        /// The name of the file.
        file: String,
    },
}

/// Returns the names of all journals that have a segment in the directory, in alphabetical order.
///
/// # Errors
/// Returns a [`ListingError`] if the directory cannot be listed, is an incomplete copy, or has a manifest whose
/// name is not in lower case.
pub fn journals(disk: &dyn Disk) -> Result<Vec<JournalName>, ListingError> {
    let entries = entries(disk)?;
    check_finished(&entries)?;
    check_case(&entries, None)?;
    Ok(journals_in(&entries))
}

/// Fails if a file would be overlooked because of its case. This covers the journals that have a segment, and
/// also the `wanted` one.
fn check_case(entries: &[Entry], wanted: Option<&JournalName>) -> Result<(), ListingError> {
    let journals = LazyCell::new(|| journals_in(entries));
    let exists = |journal: &JournalName| wanted == Some(journal) || journals.contains(journal);
    // If the right name exists too, that file is in use.
    let is_alone = |name: String| entries.binary_search_by(|entry| entry.name.cmp(&name)).is_err();
    let wrong = entries.iter().find(|Entry { name, is_file, .. }| {
        *is_file && names::has_wrong_case(name, exists) && is_alone(name.to_ascii_lowercase())
    });
    match wrong {
        Some(entry) => Err(ListingError::WrongCase { file: entry.name.clone() }),
        None => Ok(()),
    }
}

fn check_finished(entries: &[Entry]) -> Result<(), ListingError> {
    let is_unfinished =
        entries.iter().any(|entry| [names::FILLING, names::SWITCH].contains(&entry.name.as_str()));
    if is_unfinished { Err(ListingError::Unfinished) } else { Ok(()) }
}

pub(crate) fn journals_in(entries: &[Entry]) -> Vec<JournalName> {
    let files = entries.iter().filter(|entry| entry.is_file);
    let mut names: Vec<_> = files.filter_map(|entry| names::journal_of_segment(&entry.name)).collect();
    names.sort();
    names.dedup();
    names
}

/// Finds the files of a journal that will be opened for writing.
///
/// # Errors
/// Returns a [`ListingError`] like [`files_of`], and also if an entry has the name of a segment but is not a
/// file. The same applies to a file without a number next to numbered segments.
pub fn files_to_write<F: Framing>(
    disk: &dyn Disk,
    journal: &JournalName,
) -> Result<JournalFiles, ListingError> {
    let mut files = files_of(disk, journal)?;
    // Only journals of events were once a single file.
    files.has_unnumbered &= F::MAGIC == EventFraming::MAGIC;
    if files.has_unnumbered && !files.listing.files().is_empty() {
        // It is unclear whether the numbered segments or this file contain the newest events.
        return Err(ListingError::Doubtful { journal: journal.clone(), file: unnumbered_file(journal) });
    }
    let is_segments = |name: &String| matches!(FileKind::of(name), FileKind::Segment { .. });
    for warning in &files.warnings {
        if let ListingWarning::NotAFile { name } = warning
            && is_segments(name)
        {
            return Err(ListingError::InTheWay { journal: journal.clone(), name: name.clone() });
        }
    }
    Ok(files)
}

/// Finds the files of a journal.
///
/// # Errors
/// Returns a [`ListingError`] if the directory cannot be listed, or contains a file that may be a segment of
/// this journal.
pub fn files_of(disk: &dyn Disk, journal: &JournalName) -> Result<JournalFiles, ListingError> {
    files_in(&entries(disk)?, journal)
}

/// Works like [`files_of`] on the result of [`entries`].
pub(crate) fn files_in(entries: &[Entry], journal: &JournalName) -> Result<JournalFiles, ListingError> {
    check_finished(entries)?;
    if entries.iter().any(|entry| entry.name == names::INTERRUPTED) {
        return Err(ListingError::Incomplete);
    }
    classify(entries, journal)
}

/// Finds the files of a journal in an earlier backup, which may be incomplete.
pub(crate) fn files_of_backup(disk: &dyn Disk, journal: &JournalName) -> Result<JournalFiles, ListingError> {
    classify(&entries(disk)?, journal)
}

fn classify(entries: &[Entry], journal: &JournalName) -> Result<JournalFiles, ListingError> {
    check_case(entries, Some(journal))?;
    let mut segments = Vec::new();
    let mut warnings = Vec::new();
    let mut other_bytes = 0;
    let mut torn_bytes = 0;
    let mut has_unnumbered = false;
    for &Entry { ref name, len, is_file } in entries {
        match (Role::of(name, journal), is_file) {
            (Role::Segment(id), true) => segments.push(SegmentFile { id, len }),
            (Role::Doubtful, true) => {
                return Err(ListingError::Doubtful { journal: journal.clone(), file: name.clone() });
            }
            (Role::Segment(_) | Role::Doubtful, false) => {
                warnings.push(ListingWarning::NotAFile { name: name.clone() });
            }
            (Role::Ignored, _) | (_, false) => {}
            (Role::Unnumbered, true) => has_unnumbered = true,
            (Role::Torn, true) => torn_bytes += len,
            (Role::Temporary, true) => other_bytes += len,
            (Role::Unknown, true) => warnings.push(ListingWarning::Unknown { name: name.clone() }),
        }
    }
    Ok(JournalFiles {
        listing: Listing::Segments(segments),
        warnings,
        other_bytes,
        torn_bytes,
        has_unnumbered,
    })
}

/// Returns a disk that repeats its first listing. With a listing for each of many journals, the time would grow with
/// the square of their number.
pub(crate) fn listed_once(disk: &Arc<dyn Disk>) -> Arc<dyn Disk> {
    Arc::new(ListedOnce { disk: Arc::clone(disk), entries: OnceLock::new() })
}

/// Returns a disk that lists these entries.
pub(crate) fn listing_only(disk: Arc<dyn Disk>, entries: Vec<Entry>) -> Arc<dyn Disk> {
    Arc::new(ListedOnce { disk, entries: entries.into() })
}

struct ListedOnce {
    disk: Arc<dyn Disk>,
    entries: OnceLock<Vec<Entry>>,
}

impl crate::disk::layer::DiskLayer for ListedOnce {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.entries.get() {
            return Ok(entries.clone());
        }
        let entries = self.disk.list()?;
        Ok(self.entries.get_or_init(|| entries).clone())
    }
}

/// Lists the entries sorted by name, so that warnings and errors do not depend on the file system.
pub(crate) fn entries(disk: &dyn Disk) -> Result<Vec<Entry>, IoFailure> {
    let mut entries = disk.list().map_err(failed(IoOperation::List))?;
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::test_disk::TestDisk;
    use strandline_core::{SegmentId, Seq};

    fn name(name: &str) -> JournalName {
        JournalName::parse(name).unwrap()
    }

    fn segment(first: u64, len: u64) -> SegmentFile {
        SegmentFile { id: SegmentId(Seq::new(first)), len }
    }

    #[test]
    fn journals_in_one_directory_are_separate() {
        let disk = TestDisk::new();
        assert_eq!(journals(&disk), Ok(vec![]));
        disk.put("a-00000000000000000000.seg", "123");
        disk.put("a-00000000000000000009.seg", "1");
        disk.put("a-b-00000000000000000001.seg", "12");
        disk.put("c-1.seg", "not a segment");
        disk.put("notes.txt", "");
        std::fs::create_dir(disk.path().join("lost+found")).unwrap();
        std::fs::create_dir(disk.path().join("d-00000000000000000001.seg")).unwrap();
        assert_eq!(journals(&disk), Ok(vec![name("a"), name("a-b")]));
        let files = files_of(&disk, &name("a")).unwrap();
        assert_eq!(files.listing, Listing::Segments(vec![segment(0, 3), segment(9, 1)]));
        assert_eq!(files.warnings, []);
        let files = files_of(&disk, &name("new")).unwrap();
        assert_eq!(files.listing, Listing::Segments(vec![]));
    }

    #[test]
    fn an_invalid_segment_name_is_refused() {
        for file in ["a-1.seg", "a-0000000000000000000x.seg", "a-18446744073709551615.seg", "a-.seg"] {
            let disk = TestDisk::new();
            disk.put("a-00000000000000000000.seg", "");
            disk.put(file, "");
            let error = files_of(&disk, &name("a")).unwrap_err();
            assert_eq!(error, ListingError::Doubtful { journal: name("a"), file: file.to_string() });
            assert!(error.to_string().contains(file), "{error}");
            assert!(files_of(&disk, &name("b")).is_ok(), "{file} does not affect other journals");
        }
    }

    #[test]
    fn ignored_entries_are_counted_or_reported() {
        let disk = TestDisk::new();
        disk.put("a-00000000000000000000.seg.new-1", "12");
        disk.put("a-00000000000000000000.seg.torn-8", "345");
        disk.put("a-00000000000000000000.seg.old", "6789");
        disk.put("a.spare.new-0", "6");
        disk.put("a-00000000000000000000.seg.bak", "");
        std::fs::create_dir(disk.path().join("a-00000000000000000001.seg")).unwrap();
        std::fs::create_dir(disk.path().join("a-2.seg")).unwrap();
        let files = files_of(&disk, &name("a")).unwrap();
        assert_eq!(files.listing, Listing::Segments(vec![]));
        assert_eq!((files.other_bytes, files.torn_bytes), (3, 3));
        assert_eq!(
            files.warnings,
            [
                ListingWarning::Unknown { name: "a-00000000000000000000.seg.bak".into() },
                ListingWarning::NotAFile { name: "a-00000000000000000001.seg".into() },
                ListingWarning::NotAFile { name: "a-2.seg".into() },
            ]
        );
    }
}
