//! The index files of the segments that an opening verifies. With them, it never has all indexes in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::Mutex;

use strandline_core::base::Verify;
use strandline_core::storage::Ahead;
use strandline_core::storage::side::{IndexFile, IndexHome, SideFile};
use strandline_core::{Config, Framing, ReadError, Scan, SegmentFile, SegmentId, View};

use crate::directory::files::perform::Performer;
use crate::directory::files::side_files::side_files;
use crate::sync::Locked;

/// The index files that a journal uses and writes.
#[derive(Clone, Copy)]
pub(crate) struct IndexPolicy {
    pub(crate) home: IndexHome,
    /// A sealed segment with more bytes gets one.
    pub(crate) above: u64,
}

impl IndexPolicy {
    /// Returns the policy of a journal that is not part of a bus, and writes no side file.
    pub(crate) const fn without_writes(config: &Config) -> Self {
        Self { home: IndexHome::of_journal(config.verify), above: u64::MAX }
    }

    pub(crate) const fn writes_files(self) -> bool {
        self.above < u64::MAX
    }
}

/// The files that replace the indexes of one scan. Dropping this removes the new ones, because a journal that does not
/// open must stay unchanged.
pub(super) struct ScanFiles {
    performer: Performer,
    policy: IndexPolicy,
    progress: Mutex<FileProgress>,
}

#[derive(Default)]
struct FileProgress {
    files: Vec<IndexFile>,
    /// The segments that had an index file. Only an open journal replaces one.
    present: BTreeSet<SegmentId>,
    written: Vec<SegmentId>,
    /// The bytes that the size limit leaves for new files.
    room: u64,
}

impl ScanFiles {
    pub(super) fn new(performer: &Performer, policy: IndexPolicy) -> Self {
        let performer = Performer::new(Arc::clone(performer.disk()), performer.journal().clone());
        Self { performer, policy, progress: Mutex::default() }
    }

    /// Spares a scan that has not read anything yet the indexes that have a file.
    pub(super) fn offer<F: Framing>(&self, scan: &mut Scan<F>, segments: &[SegmentFile], config: &Config) {
        let Some((_, sealed)) = segments.split_last() else { return };
        if config.verify != Verify::All || !config.index_events {
            return;
        }
        for segment in sealed {
            let file = self.performer.open_index_file(segment.id, self.policy.home);
            if let Some(file) = file.filter(|file| file.is_made_for(*segment)) {
                scan.leave_unindexed(segment.id);
                self.progress.locked().files.push(file);
            }
        }
    }

    /// Allows new files, as far as the size limit of a journal with these segments has room for them.
    pub(super) fn allow_writes(&self, segments: &[SegmentFile], config: &Config) {
        let mut progress = self.progress.locked();
        let mut used = segments.iter().map(|file| file.len).fold(config.segment_bytes, u64::saturating_add);
        for (segment, kind, len) in side_files(&**self.performer.disk(), self.performer.journal()) {
            used = used.saturating_add(len);
            if kind == SideFile::Index {
                progress.present.insert(segment);
            }
        }
        progress.room = config.segments_bytes_max.saturating_sub(used);
    }

    /// Moves the index of a finished check to a new file. If that is not possible, it stays in memory.
    pub(super) fn store<F: Framing>(&self, checked: &mut Ahead<F>) {
        if self.policy.home == IndexHome::Memory || checked.bytes() <= self.policy.above {
            return;
        }
        let Some(index) = checked.index() else { return };
        let segment = index.fingerprint().segment();
        let bytes = index.encode();
        let Some(file) = IndexFile::of_bytes(&bytes, self.policy.home) else { return };

        let mut progress = self.progress.locked();
        let len = bytes.len() as u64;
        if len > progress.room || progress.present.contains(&segment) {
            return;
        }
        if self.performer.write_side_file(segment, SideFile::Index, &mut std::iter::once(bytes)) {
            progress.room -= len;
            progress.written.push(segment);
            progress.files.push(file);
            checked.leave_unindexed();
        } else {
            progress.room = 0;
        }
    }

    /// Passes the files to the view of the finished scan. If one was made from other events, reads its segment again.
    pub(super) fn complete<F: Framing>(&self, view: &mut View<F>, seed: u64) -> Result<(), ReadError> {
        let files = std::mem::take(&mut self.progress.locked().files);
        if files.is_empty() {
            return Ok(());
        }
        for file in files {
            view.add_verified_file(file, seed);
        }
        while let Some(mut builder) = view.builder_after_scan(seed) {
            self.performer.run_builder(&mut builder)?;
            view.add_index(builder);
        }
        Ok(())
    }

    /// Leaves the new files to the journal.
    pub(super) fn keep(self) {
        self.progress.locked().written.clear();
    }
}

impl Drop for ScanFiles {
    fn drop(&mut self) {
        for segment in &self.progress.locked().written {
            self.performer.remove_side_file(*segment, SideFile::Index);
        }
    }
}
