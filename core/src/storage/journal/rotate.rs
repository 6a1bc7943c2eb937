//! Decides when the next segment begins, and rotates: seals the old segment, and then creates the next one.
//! The order is the same under every sync policy. To seal a segment means to sync it and to truncate it to
//! its exact length.

use super::Journal;
use super::commit::{Phase, SealPurpose, SealStep};
use super::segments::{CommitTarget, NewSegment, Room, in_proportion, marks_len};
use crate::base::{IoFailure, Shortage};
use crate::storage::Layout;
use crate::storage::index::SegmentView;
use crate::{Effect, Framing, Seq};

impl<F: Framing> Journal<F> {
    /// Returns the segment for a commit with this many bytes of records. An empty segment is replaced only by
    /// one of another version.
    pub(super) fn commit_target(&self, record_bytes: u64) -> CommitTarget {
        let Some(last) = self.view.last() else { return CommitTarget::ActiveSegment };
        let marks = marks_len::<F>(self.active.layout);
        let end = self.active.end.saturating_add(record_bytes).saturating_add(marks);
        let is_full = !last.is_empty() && end > self.config.segment_bytes;
        let changes_version = self.active.layout.version != self.next_layout().version;
        if is_full || changes_version { CommitTarget::NewSegment } else { CommitTarget::ActiveSegment }
    }

    /// Whether the last segment contains only trimmed records, so that it can be removed after a rotation.
    /// After the last sequence number, no rotation is possible, because the next segment would have no name.
    ///
    /// This rotation ignores `segments_bytes_max`, because the old segment can be removed only afterwards.
    pub(super) fn trim_needs_new_segment(&self) -> bool {
        let is_trimmed = |last: &SegmentView| !last.is_empty() && self.view.first() >= last.end();
        self.view.last().is_some_and(is_trimmed) && self.view.written_end() <= Seq::LAST
    }

    /// Rotates a segment that contains only trimmed records, unless a running removal will make room first.
    pub(super) fn advance_trim(&mut self) {
        match self.room_for(0, CommitTarget::NewSegment) {
            Room::Enough | Room::None => self.start_seal(),
            Room::AfterRemoval => {}
        }
    }

    /// Starts to seal the last segment. Waits until a running preallocation ends, because its zeros would
    /// make the file longer again.
    pub(super) fn start_seal(&mut self) {
        if !self.is_preallocating() {
            self.start_seal_step(SealStep::Sync, SealPurpose::Rotation);
        }
    }

    pub(super) fn start_seal_step(&mut self, step: SealStep, purpose: SealPurpose) {
        let segment = self.active.id;
        let effect = match step {
            SealStep::Sync | SealStep::SyncAgain => Effect::Sync { segment },
            SealStep::Truncate => Effect::Truncate { segment, len: self.active.end },
        };
        self.start(effect, Phase::Sealing(step, purpose));
    }

    /// Handles the result of a [`SealStep`], and starts the next step.
    pub(super) fn handle_seal(
        &mut self,
        step: SealStep,
        purpose: SealPurpose,
        result: Result<(), IoFailure>,
    ) {
        let rotates = purpose == SealPurpose::Rotation;
        match (step, result) {
            // The first sync may have to open the file, and there may be no free file descriptor. If nothing was
            // written since the last sync, the journal can continue.
            (SealStep::Sync, Err(failure)) if rotates && failure.is_no_file() && !self.active.unsynced => {
                return self.rotation_failed(Shortage::Files);
            }
            (_, Err(failure)) => return self.stop(self.active.id, failure),
            (SealStep::Sync, Ok(())) => {
                self.synced(self.view.written_end());
                if self.active.extent > self.active.end {
                    return self.start_seal_step(SealStep::Truncate, purpose);
                }
            }
            (SealStep::Truncate, Ok(())) => {
                self.active.extent = self.active.end;
                return self.start_seal_step(SealStep::SyncAgain, purpose);
            }
            (SealStep::SyncAgain, Ok(())) => {}
        }
        if rotates { self.start_create() } else { self.closed() }
    }

    pub(super) fn handle_create(&mut self, segment: NewSegment, result: Result<(), IoFailure>) {
        match result {
            Ok(()) => self.active = segment.activate(&self.config, &mut self.view),
            Err(failure) => match failure.shortage() {
                Some(shortage) => self.rotation_failed(shortage),
                None => self.stop(segment.id, failure),
            },
        }
    }

    fn start_create(&mut self) {
        let salt = self.salts.next();
        let first = self.view.written_end();
        let logical_first = self.view.trimmed();
        let bytes = self.view.bytes();
        // Even if zeros do not pay off, the segment gets as many as a new journal, because the subscriptions
        // of a bus use them on a full disk.
        let counted = if self.profits_from_zeros() { bytes } else { 0 };
        let layout = self.next_layout();
        let room = in_proportion(self.room(bytes), counted);

        let segment =
            NewSegment::new::<F>(&self.config, layout, salt, first, logical_first, self.latest(), room);
        self.start(segment.create(), Phase::Creating(segment));
    }

    /// The layout of the next segment. It keeps the checksum of the old segment, because waiting records are
    /// already encoded with it.
    ///
    /// If an event journal changes from version 2 to 1, its next segment is empty until the next commit.
    /// After a crash, recovery reports this file as an unfinished creation of 0 bytes.
    fn next_layout(&self) -> Layout {
        let wanted = self.queue.front().map_or(self.layout, |next| next.layout);
        if self.active.layout.version == wanted.version { self.active.layout } else { wanted }
    }

    /// Handles a rotation that found no space or no file descriptor. Rolls back the waiting records, of which
    /// nothing was written. If no record waits, the rotation was only for a trim, and is postponed.
    fn rotation_failed(&mut self, shortage: Shortage) {
        if !self.roll_back_queue(shortage) {
            self.rotation_refused = true;
        }
    }
}
