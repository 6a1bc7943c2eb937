//! Keeps the manifest of an open journal current. A removal is stored before it happens, and a new segment
//! after it exists. So after a crash, the manifest never demands a file that is absent.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::storage::manifest::{Manifest, ManifestFile};
use crate::{SegmentId, Seq};

/// The manifest of an open journal, and the state of its file.
#[derive(Debug)]
pub struct ManifestState {
    manifest: Manifest,
    file: Option<ManifestFile>,
    /// Whether the newer slot is certainly durable. After a process kill, only the page cache may have it.
    is_durable: bool,
    /// Whether the older slot has choices that must not return if the newer one becomes corrupt.
    has_old_choices: bool,
    segments: BTreeSet<SegmentId>,
}

/// A write to the file of a manifest, followed by a sync.
#[derive(Debug)]
pub struct ManifestWrite {
    /// The offset in the existing file. `None` to replace the file with a new one.
    pub offset: Option<u64>,
    /// The bytes to write.
    pub bytes: Vec<u8>,
    result: ManifestFile,
}

impl ManifestState {
    /// Starts to keep `manifest`, for a journal with these segments. `file` is the stored manifest.
    pub fn new(
        manifest: Manifest,
        file: Option<ManifestFile>,
        segments: impl Iterator<Item = SegmentId>,
    ) -> Self {
        Self { manifest, file, is_durable: false, has_old_choices: false, segments: segments.collect() }
    }

    /// The manifest as it is stored. `None` if there was no space for it yet.
    #[must_use]
    pub fn stored(&self) -> Option<&Manifest> {
        self.file.as_ref().map(|file| &file.manifest)
    }

    /// Notes that the journal will remove a segment: a trimmed one, or the last one if it is unfinished.
    pub fn note_removal(&mut self, segment: SegmentId) {
        self.segments.remove(&segment);
        match self.segments.range(segment..).next() {
            Some(next) => self.note_trim(next.0),
            None => self.manifest.newest = self.segments.last().copied(),
        }
    }

    /// Notes that the removal is durable. From now on, a file with that name was put back.
    pub fn note_removed(&mut self) {
        let oldest = self.segments.first().map_or(Seq::ZERO, |oldest| oldest.0);
        if oldest <= self.manifest.trimmed {
            self.manifest.oldest = oldest;
        }
    }

    /// Notes that a new segment is durable. It has no acknowledged record yet.
    pub fn note_creation(&mut self, segment: SegmentId) {
        self.segments.insert(segment);
        self.manifest.newest = Some(segment);
        self.note_end(segment.0);
    }

    /// Notes that the records before `first` were trimmed.
    pub fn note_trim(&mut self, first: Seq) {
        self.manifest.trimmed = self.manifest.trimmed.max(first);
        self.note_end(first);
    }

    /// Notes that the records before `end` are durable.
    pub fn note_end(&mut self, end: Seq) {
        self.manifest.end = self.manifest.end.max(end);
    }

    /// Notes that each subscription that knew reused numbers has a durable gap.
    pub const fn note_gaps_recorded(&mut self) {
        self.manifest.reused_from = None;
        self.manifest.history.has_new_loss = false;
    }

    /// Notes that the first segment of the subscriptions to these events is durable.
    pub const fn note_subscriptions(&mut self) {
        self.manifest.has_subscriptions = true;
    }

    /// Whether the file has all changes.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        !self.has_old_choices && self.is_durable && self.stored() == Some(&self.manifest)
    }

    /// Returns the next write while the file lacks changes. `may_overwrite` is false if the file is missing,
    /// or shared with another directory.
    #[must_use]
    pub fn next_write(&self, may_overwrite: bool) -> ManifestWrite {
        let manifest = self.manifest.clone();
        let slot_len = self.manifest.encode(0).len();
        let can_overwrite =
            |file: &&ManifestFile| may_overwrite && file.slot_len == slot_len && file.generation < u64::MAX;
        let result = match self.file.as_ref().filter(can_overwrite) {
            // Write the newer slot again, to make it durable first. Otherwise, one power loss could tear both slots.
            Some(file) if !self.is_durable => file.clone(),
            Some(file) => ManifestFile {
                manifest,
                generation: file.generation + 1,
                offset: slot_len - file.offset,
                slot_len,
            },
            None => {
                let bytes = manifest.encode_file();
                let result = ManifestFile { manifest, generation: 0, offset: 0, slot_len };
                return ManifestWrite { offset: None, bytes, result };
            }
        };
        assert!(
            self.file.as_ref().is_some_and(|file| file.offset != result.offset || *file == result),
            "a write never changes the newer slot"
        );
        ManifestWrite {
            offset: Some(result.offset as u64),
            bytes: result.manifest.encode(result.generation),
            result,
        }
    }

    /// Notes that a write is durable.
    pub fn handle_written(&mut self, write: ManifestWrite) {
        self.has_old_choices = write.offset.is_some()
            && self.stored().is_some_and(|old| old.choices() != write.result.manifest.choices());
        self.file = Some(write.result);
        self.is_durable = true;
    }
}
