//! Decides which side files a journal keeps. They count towards `segments_bytes_max`, and get only the room that
//! the last segment cannot need.

use super::Journal;
use super::commit::{Phase, SealPurpose};
use crate::storage::SegmentView;
use crate::storage::side::{Fingerprint, IndexFile, IndexHome, SideFile, StoredIndex};
use crate::{Framing, SegmentId};

impl<F: Framing> Journal<F> {
    /// Returns the retained, sealed segments of more than `above` bytes for which this file is still to be written,
    /// newest first.
    pub fn without_side_file(&self, kind: SideFile, above: u64) -> impl Iterator<Item = &SegmentView> {
        let sealed =
            self.view.segments().rev().skip(1).take_while(|segment| segment.end() > self.view.first());
        sealed.filter(move |segment| {
            let is_outdated = kind == SideFile::Index && segment.has_outdated_index_file();
            segment.bytes() > above && (is_outdated || segment.side_file(kind).is_none())
        })
    }

    /// Returns the last segment of a closed journal, if a new index file would save the next opening from reading
    /// more than `above` bytes.
    pub fn last_to_index(&self, above: u64) -> Option<&SegmentView> {
        let last = self.view.last()?;
        let is_closed = matches!(self.phase, Phase::Closed);
        (is_closed && !last.is_empty() && last.bytes_after_index_file() > above).then_some(last)
    }

    /// Notes how many bytes of a segment its index file describes, or would describe if its write had not failed.
    pub fn note_indexed_bytes(&mut self, segment: SegmentId, bytes: u64) {
        self.view.note_indexed_bytes(segment, bytes);
    }

    /// The place where the indexes of sealed segments stay.
    pub const fn index_home(&self) -> IndexHome {
        self.index_home
    }

    /// Sets that place. The scan must have got its index files for the same one.
    pub const fn set_index_home(&mut self, home: IndexHome) {
        self.index_home = home;
    }

    /// Takes an index file that was just written, and opened for the [home](Self::index_home) of the indexes.
    pub fn note_index_file(&mut self, file: IndexFile) {
        if self.index_home != IndexHome::Memory {
            self.view.use_index_file(file);
        }
    }

    /// Whether a sealed segment has an index that is not packed, or an index file that is outdated.
    pub fn has_index_to_tend(&self) -> bool {
        let mut sealed = self.view.segments().rev().skip(1);
        sealed.any(|segment| segment.is_unpacked() || segment.has_outdated_index_file())
    }

    /// Returns the newest sealed segment whose index can be packed, and is not packed yet.
    pub fn unpacked(&self) -> Option<&SegmentView> {
        self.view.segments().rev().skip(1).find(|segment| segment.is_unpacked())
    }

    /// Whether the file of identities may be written for these events. They must be all events of a sealed
    /// segment of more than `above` bytes, and no earlier write of that file may have failed.
    pub fn may_write_identities(&mut self, events: Fingerprint, above: u64) -> bool {
        self.view.sealed_mut(events.segment()).is_some_and(|segment| {
            segment.fingerprint() == Some(events)
                && segment.bytes() > above
                && segment.side_file(SideFile::Identities) != Some(0)
        })
    }

    /// Replaces the index of a segment with the same one in its packed form. Returns `false` if the segment is
    /// gone, or if `packed` does not describe it.
    pub fn take_packed(&mut self, packed: StoredIndex) -> bool {
        let Some(segment) = self.view.segment_mut(packed.fingerprint().segment()) else { return false };
        if !packed.equals(segment) {
            return false;
        }
        segment.replace_index(packed);
        true
    }

    /// Reserves the room for a side file of a segment, in place of any earlier one. Returns whether the
    /// file may exist. After a failed write, a length of 0 releases the room and prevents another attempt.
    pub fn reserve_side_file(&mut self, segment: SegmentId, kind: SideFile, len: u64) -> bool {
        let reserved = self.reserved_for_last_segment();
        let earlier = self.view.segment_mut(segment).and_then(|segment| segment.side_file(kind)).unwrap_or(0);
        let fits = len <= earlier || reserved.saturating_add(len - earlier) <= self.room(self.sealed_bytes());
        if !fits {
            return false;
        }
        self.view.note_side_file(segment, kind, len)
    }

    /// The bytes that the last segment may need, and that no side file may take.
    fn reserved_for_last_segment(&self) -> u64 {
        let promised = match (&self.phase, self.phase.in_flight()) {
            // The next segment was promised its room.
            (Phase::Sealing(_, SealPurpose::Rotation) | Phase::Creating(..), _) => u64::MAX,
            // This commit was promised its room too. It may be written again with other marks.
            (_, Some(commit)) => self.active.end.saturating_add(self.commit_len(commit.record_bytes as u64)),
            // A mark may still have to prove the last commit.
            (_, None) => self.active.end.saturating_add(F::MARK_LEN as u64),
        };
        promised.max(self.active.extent).max(self.config.segment_bytes)
    }
}
