//! Continues a file of events that has no number in its name, such as `event-journal.bin`. Before there were
//! segments, a journal was one such file.

use std::sync::Arc;

use strandline_core::base::IoOperation;
use strandline_core::storage::ScanOptions;
use strandline_core::{Framing, JournalName, SegmentId};

use crate::directory::files::listing::{JournalFiles, ListingError, files_to_write, unnumbered_file};
use crate::directory::inspect::segment_reader::Target;
use crate::directory::inspect::{InspectError, inspect_at_rest};
use crate::directory::open::error::{OpenError, unless_refused};
use crate::disk::Disk;
use crate::disk::failure::failed;

/// Returns the files of a journal that will be opened for writing. If its only file has no number in its
/// name, this verifies the file and renames it to the first segment.
pub(crate) fn files_to_open<F: Framing>(
    disk: &Arc<dyn Disk>,
    journal: &JournalName,
) -> Result<JournalFiles, OpenError> {
    let files = files_to_write::<F>(&**disk, journal)?;
    if !files.has_unnumbered {
        return Ok(files);
    }

    let file = unnumbered_file(journal);
    let found = inspect_at_rest::<F>(Arc::clone(disk), Target::File(file.clone()), ScanOptions::default());
    let report = match found {
        Ok(inspection) => unless_refused(journal, inspection.report)?,
        Err(InspectError::Listing(error)) => return Err(error.into()),
        // The file was removed in the meantime.
        Err(_) => return Ok(files),
    };

    let first = report.segments.first().map_or(report.first, |segment| segment.first).max(F::FIRST_SEQ);
    let renamed = disk.rename(&file, &journal.segment_file(SegmentId(first)));
    renamed.map_err(failed(IoOperation::Rename)).map_err(ListingError::Io)?;
    disk.sync_directory().map_err(failed(IoOperation::SyncDirectory)).map_err(ListingError::Io)?;
    tracing::info!("{journal}: continues the file {file}, which begins with event {first}");
    Ok(files_to_write::<F>(&**disk, journal)?)
}

#[cfg(test)]
#[cfg(not(strandline_shuttle))]
mod tests {
    use strandline_core::storage::EventDraft;
    use strandline_core::{Config, Seq};

    use crate::bus::{BusSettings, EventBus};
    use crate::{Directory, EventJournal};

    /// Creates a directory that contains only `event-journal.bin` with the events 7 to 9, in format version
    /// 1.
    fn old_directory() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let config = Config { version: 1, first_seq: Some(Seq::new(7)), ..Config::default() };
        let directory = Directory::open(root.path()).unwrap();
        let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
        journal.append_all([EventDraft::new("t", "s", b"old"); 3]).unwrap();
        journal.close().unwrap();
        let segment = root.path().join("event-journal-00000000000000000007.seg");
        std::fs::rename(segment, root.path().join("event-journal.bin")).unwrap();
        root
    }

    #[test]
    fn a_file_without_a_number_is_continued() {
        let root = old_directory();
        let journal = EventJournal::open(root.path()).unwrap();
        assert_eq!(journal.append(EventDraft::new("t", "s", b"new")), Ok(Seq::new(10)));
        assert_eq!(
            journal.events(..).map(|event| event.unwrap().seq().get()).collect::<Vec<_>>(),
            [7, 8, 9, 10]
        );
        drop(journal);
        assert!(!root.path().join("event-journal.bin").exists());

        let root = old_directory();
        let directory = Directory::open(root.path()).unwrap();
        let (bus, _) = EventBus::open_with(&directory, BusSettings::default()).unwrap();
        assert_eq!(bus.publish(EventDraft::new("t", "s", b"new")), Ok(Seq::new(10)));
    }

    #[test]
    fn an_unclear_or_corrupt_file_without_a_number_is_refused_and_not_changed() {
        let root = old_directory();
        let file = root.path().join("event-journal.bin");
        let bytes = std::fs::read(&file).unwrap();
        let open = || EventJournal::open(root.path()).err().unwrap().to_string();
        std::fs::write(&file, [b"junk", &bytes[4..]].concat()).unwrap();
        assert!(open().contains("event-journal"), "{}", open());
        assert!(file.exists());
        std::fs::write(&file, &bytes).unwrap();
        drop(EventJournal::open(root.path()).unwrap());
        std::fs::write(&file, &bytes).unwrap();
        assert!(open().contains("\"event-journal.bin\""), "{}", open());
        assert_eq!(std::fs::read(&file).unwrap(), bytes);
    }
}
