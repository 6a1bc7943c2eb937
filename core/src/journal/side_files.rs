//! Decides which side files a journal keeps. They count towards `segments_bytes_max`, and get only the room that
//! the last segment cannot need.

use super::Journal;
use super::commit::{Phase, Unwritten};
use crate::side::{Fingerprint, SideFile, StoredIndex};
use crate::{Framing, SegmentId, SegmentView};

#[doc(hidden)]
impl<F: Framing> Journal<F> {
    /// Returns the retained, sealed segments of more than `above` bytes for which this file is still to be written,
    /// newest first.
    pub fn without_side_file(&self, kind: SideFile, above: u64) -> impl Iterator<Item = &SegmentView> {
        let sealed =
            self.view.segments().rev().skip(1).take_while(|segment| segment.end() > self.view.first());
        sealed.filter(move |segment| segment.bytes() > above && segment.side_file(kind).is_none())
    }

    /// Returns the newest sealed segment whose index can be packed, and is not packed yet.
    pub fn unpacked(&self) -> Option<&SegmentView> {
        self.view.segments().rev().skip(1).find(|segment| segment.is_unpacked())
    }

    /// Whether these are all events of a sealed segment of more than `above` bytes, and no write of the file of
    /// their identities has failed.
    pub fn may_write_identities(&mut self, events: Fingerprint, above: u64) -> bool {
        self.view.sealed_mut(events.segment()).is_some_and(|segment| {
            segment.fingerprint() == Some(events)
                && segment.bytes() > above
                && segment.side_file(SideFile::Identities) != Some(0)
        })
    }

    /// Replaces the index of a sealed segment with the same one in its packed form. Returns whether it has.
    pub fn take_packed(&mut self, packed: StoredIndex) -> bool {
        let segment = self.view.sealed_mut(packed.fingerprint().segment());
        segment
            .filter(|segment| packed.equals(segment))
            .map(|segment| segment.replace_index(packed))
            .is_some()
    }

    /// Reserves the room for a side file of a sealed segment, in place of any earlier one. Returns whether the
    /// file may exist. After a failed write, a length of 0 releases the room and prevents another attempt.
    pub fn reserve_side_file(&mut self, segment: SegmentId, kind: SideFile, len: u64) -> bool {
        let last = match &self.phase {
            // The next segment was promised its room.
            Phase::Sealing(..) | Phase::Creating(..) => u64::MAX,
            // So was this commit, which may be written again with other marks.
            Phase::Writing(_, commit)
            | Phase::RollbackPending(Unwritten { commit, .. })
            | Phase::RollingBack { unwritten: Unwritten { commit, .. }, .. } => {
                self.active.end.saturating_add(self.commit_len(commit.record_bytes as u64))
            }
            // A mark may still have to prove the last commit.
            _ => self.active.end.saturating_add(F::MARK_LEN as u64),
        };
        let last = last.max(self.active.extent).max(self.config.segment_bytes);
        let earlier = self.view.sealed_mut(segment).and_then(|segment| segment.side_file(kind)).unwrap_or(0);
        let fits = len <= earlier || last.saturating_add(len - earlier) <= self.room(self.sealed_bytes());
        fits && self.view.note_side_file(segment, kind, len)
    }
}
