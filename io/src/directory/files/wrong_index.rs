//! Removes the index files that contradict the events of a scan, because a quick opening would trust them.

use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::SegmentView;
use strandline_core::storage::side::{ScannedSegment, SideFile};
use strandline_core::{EventFraming, Framing, SegmentFile, View};

use crate::directory::files::perform::Performer;
use crate::directory::inspect::Inspection;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::disk::failure::io_failure;

/// An index file that was made from other events than its segment has.
#[derive(Debug)]
#[non_exhaustive]
pub struct WrongIndex {
    /// The name of the file.
    pub file: String,
    /// The reason why the file may still exist.
    pub failure: Option<IoFailure>,
}

impl fmt::Display for WrongIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: this index describes other events than its segment has, so earlier queries and decisions may have missed events; ",
            self.file
        )?;
        match self.failure {
            None => f.write_str("the file was only a cache, and is now removed"),
            Some(failure) => write!(f, "the file is only a cache, so delete it ({failure})"),
        }
    }
}

/// Removes the wrong index files of the segments that an inspection has read in full. This needs no lock, because a
/// writer builds a missing file again. `seed` is that of [`ScanOptions::index_events`](crate::ScanOptions::index_events).
#[must_use]
pub fn remove_wrong_indexes<F: Framing>(inspection: &Inspection<F>, seed: u64) -> Vec<WrongIndex> {
    let Target::Journal(name) = &inspection.target else { return Vec::new() };
    let performer = Performer::new(Arc::clone(&inspection.disk), name.clone());
    inspection.view.segments().filter_map(|segment| performer.remove_index_if_wrong(segment, seed)).collect()
}

impl Performer {
    /// Works like [`remove_wrong_indexes`] for a journal that was just recovered, and logs the files.
    pub(crate) fn remove_wrong_indexes<F: Framing>(&self, view: &View<F>, seed: u64) {
        for segment in view.segments().filter(|segment| self.knows_index(segment.id())) {
            if let Some(wrong) = self.remove_index_if_wrong(segment, seed) {
                tracing::warn!("{wrong}");
            }
        }
    }

    fn remove_index_if_wrong(&self, segment: &SegmentView, seed: u64) -> Option<WrongIndex> {
        let scanned = ScannedSegment::of(segment)?;
        let index = self.open_index(SegmentFile { id: segment.id(), len: segment.bytes() })?;
        let last = SegmentReader::of(self).read(index.last_read::<EventFraming>()).ok()?;
        for mut comparison in scanned.compare(&index, &last, seed)? {
            self.run_builder(&mut comparison.builder).ok()?;
            if !comparison.differs() {
                return None;
            }
        }

        let file = SideFile::Index.name(&self.journal, segment.id());
        let failure = match self.disk.remove(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Some(io_failure(IoOperation::Remove, &error))
            }
            _ => self.sync_directory().err(),
        };
        Some(WrongIndex { file, failure })
    }
}
