//! Keeps an opening from trusting an index file of other events, and removes such files after a scan.

use std::fmt;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::side::{IndexedPrefix, ScannedSegment, SideFile};
use strandline_core::storage::{Ahead, SegmentView};
use strandline_core::{EventFraming, Framing, SegmentFile, SegmentId, View};

use crate::directory::files::perform::Performer;
use crate::directory::inspect::Inspection;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::open::parallel::{SHARED_BYTES_MIN, for_each_segment};
use crate::disk::failure::io_failure;
use crate::sync::Locked;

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
    /// Returns the indexes whose events a scan may skip. Unless an index is [bound](IndexedPrefix::bound_time), this reads them.
    pub(super) fn trusted(&self, indexes: Vec<IndexedPrefix>) -> Vec<IndexedPrefix> {
        let (bound, unbound): (Vec<_>, Vec<_>) =
            indexes.into_iter().partition(|index| self.is_bound(index.segment()));
        self.side_files.locked().bound.extend(bound.iter().map(IndexedPrefix::segment));
        let trusted = Mutex::new(bound);
        let compare = |index| {
            if self.agrees_with_events(&index) {
                trusted.locked().push(index);
            }
            true
        };
        if unbound.iter().map(IndexedPrefix::bytes).fold(0, u64::saturating_add) >= SHARED_BYTES_MIN {
            for_each_segment(&format!("{}: comparing the indexes", self.journal), unbound, compare);
        } else {
            unbound.into_iter().all(compare);
        }
        std::mem::take(&mut trusted.locked())
    }

    fn is_bound(&self, segment: SegmentId) -> bool {
        let modified = self.disk.modified(&SideFile::Index.name(&self.journal, segment));
        modified.is_some() && modified == self.bound_time(segment)
    }

    fn agrees_with_events(&self, index: &IndexedPrefix) -> bool {
        let mut check = Ahead::<EventFraming>::of_index(index);
        let mut files = SegmentReader::of(self);
        while let Some(request) = check.next_read() {
            // The scan reads such a segment again, and reports the failure if it lasts.
            let Ok(bytes) = files.peek(request) else { return false };
            check.handle_read(bytes);
        }
        !check.contradicts(index)
    }

    /// Binds an index file that is known to be right. A failure only makes the next opening read the segment.
    pub(super) fn bind_index(&self, segment: SegmentId) {
        if let Some(time) = self.bound_time(segment) {
            _ = self.disk.set_modified(&SideFile::Index.name(&self.journal, segment), time);
        }
    }

    /// Works like [`bind_index`](Self::bind_index), unless the opening has found the file bound.
    pub(crate) fn adopt_index(&self, segment: SegmentId) {
        let was_unbound = self.side_files.locked().bound.insert(segment);
        if was_unbound {
            self.bind_index(segment);
        }
    }

    /// Binds the index of the last segment again, because this writer has changed that segment.
    pub(super) fn bind_after_close(&self, last: SegmentId) {
        let was_bound = self.side_files.locked().bound.contains(&last);
        if was_bound {
            self.bind_index(last);
        }
    }

    fn bound_time(&self, segment: SegmentId) -> Option<SystemTime> {
        let modified = self.disk.modified(&self.journal.segment_file(segment))?;
        let since_epoch = modified.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        SystemTime::UNIX_EPOCH.checked_add(IndexedPrefix::bound_time(since_epoch)?)
    }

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
