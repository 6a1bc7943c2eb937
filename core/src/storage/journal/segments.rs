//! The segments of a running journal: the active one receives new records, and trimmed ones are removed.
//!
//! The segment files stay within `segments_bytes_max`. Without room, the journal behaves as on a full disk.
//!
//! Segments that contain only trimmed records are removed oldest first, one at a time. The files also contain
//! marks, which state the start of the journal and the end of its durable records. A removal does not wait
//! until a mark states the new start of the journal, because a trim must also work on a full disk. The
//! manifest, which needs no new space, tells such a removal from a loss.

use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::Journal;
use crate::base::{EffectId, IoFailure, IoOperation, Shortage};
use crate::storage::index::EventIndex;
use crate::storage::{Layout, Mark, SegmentView};
use crate::{Config, Effect, Framing, SegmentId, Seq, Timestamp, View};

/// A power loss can destroy a whole page of this size. So a page must not contain both some records and the
/// only mark that proves them.
const PAGE_BYTES: u64 = 4096;

/// The last segment, which receives the new records.
#[derive(Debug)]
pub(crate) struct Active {
    pub(crate) id: SegmentId,
    pub(crate) layout: Layout,
    pub(crate) salt: u64,
    /// End of the last whole frame, where the next one is written.
    pub(crate) end: u64,
    /// The length of the file, or more if a write failed. The bytes between `end` and this offset are zeros,
    /// or a part of a mark that could not be written completely.
    pub(crate) extent: u64,
    /// The last frame, if it is a mark.
    pub(crate) last_mark: Option<Mark>,
    /// Whether anything was written since the last sync.
    pub(crate) unsynced: bool,
    pub(crate) preallocation: Preallocation,
}

/// The state of preallocation, which writes zeros after the end of the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preallocation {
    /// This segment gets no more zeros.
    Disabled,
    /// No zeros are being written.
    Idle,
    /// Zeros are being written to `from..to`.
    Running { id: EffectId, from: u64, to: u64 },
}

/// The zeros of a new journal.
const ZEROS_MIN: u64 = 256 * 1024;

/// Returns which commit after the opening is the first to add zeros. A program that commits only a few times would
/// write them, and remove them again at its close.
///
/// Returns 0 for a new segment, which has zeros already. A journal that asks for few zeros does not wait either,
/// because the subscriptions of a bus use them on a full disk.
pub(super) const fn commits_until_zeros(config: &Config, active: &Active) -> u8 {
    if active.extent > active.end || config.preallocate_bytes <= ZEROS_MIN { 0 } else { 9 }
}

/// Limits a number of zeros by the size of the journal, so that a small journal takes little space.
pub(crate) fn in_proportion(zeros: u64, journal_bytes: u64) -> u64 {
    zeros.min(journal_bytes.saturating_mul(2).max(ZEROS_MIN))
}

/// A segment that is being created.
#[derive(Debug)]
pub(crate) struct NewSegment {
    pub(crate) id: SegmentId,
    pub(crate) head: Bytes,
    pub(crate) mark: Option<Mark>,
    pub(crate) layout: Layout,
    /// Length of the file, including preallocated zeros.
    pub(crate) file_len: u64,
}

impl NewSegment {
    /// Prepares a segment whose first record will be `first`, for a journal that starts with `logical_first`.
    /// Preallocated zeros extend the file to at most `len_max` bytes.
    pub(crate) fn new<F: Framing>(
        config: &Config,
        layout: Layout,
        salt: u64,
        first: Seq,
        logical_first: Seq,
        latest: Timestamp,
        len_max: u64,
    ) -> Self {
        let mut head = BytesMut::with_capacity(F::HEADER_LEN + F::MARK_LEN);
        F::encode_header(layout.version, first, &mut head);
        let offset = head.len() as u64;
        let mark =
            layout.has_marks().then_some(Mark { durable_end: first, salt, offset, first: logical_first });
        if let Some(mark) = &mark {
            push_mark::<F>(layout, mark, latest, &mut head);
        }

        // A version 1 event file has neither a header nor a mark. Zeros would then be its first bytes, where
        // the magic number belongs.
        let preallocated = config.preallocate_bytes.min(config.segment_bytes).min(len_max);
        let file_len = if head.is_empty() { 0 } else { preallocated.max(head.len() as u64) };
        Self { id: SegmentId(first), head: head.freeze(), mark, layout, file_len }
    }

    /// Returns the effect that creates the segment.
    pub(crate) fn create(&self) -> Effect {
        Effect::Create { segment: self.id, head: self.head.clone(), file_len: self.file_len }
    }

    /// Makes the created segment the last one of a view, in place of an empty one with its name.
    pub(crate) fn activate<F: Framing>(self, config: &Config, view: &mut View<F>) -> Active {
        let mut segment = SegmentView::new(self.id, self.layout, self.id.0, self.head.len() as u64);
        segment.salt = self.mark.map(|mark| mark.salt);
        let active = Active::new(config, &segment, self.file_len, self.mark);
        if view.last().is_some_and(|last| last.id() == self.id) {
            view.pop_newest();
        }
        view.push(segment.with_events(config.index_seed().map(EventIndex::new)));
        active
    }
}

/// The times that the marks of a commit state.
#[derive(Clone, Copy)]
pub(super) struct CommitTimes {
    /// A time that no event before the commit exceeds.
    pub(super) before: Timestamp,
    /// A time that the events of the commit do not exceed either.
    pub(super) after: Timestamp,
}

/// The result of [`Active::add_marks`].
pub(super) struct AddedMarks {
    /// The position of the first record in the frames.
    pub(super) records_at: usize,
    /// The mark after the records, if there is one.
    pub(super) last_mark: Option<Mark>,
}

impl Active {
    /// Continues a durable segment whose file has `extent` bytes.
    pub(crate) fn new(config: &Config, segment: &SegmentView, extent: u64, last_mark: Option<Mark>) -> Self {
        let wants_zeros = config.preallocate_bytes > 0;
        Self {
            id: segment.id(),
            layout: segment.layout(),
            salt: segment.salt.unwrap_or_default(),
            end: segment.bytes(),
            extent,
            last_mark,
            unsynced: false,
            preallocation: if wants_zeros { Preallocation::Idle } else { Preallocation::Disabled },
        }
    }

    /// Returns a mark for the end of the segment, with this durable end and this start of the journal.
    pub(crate) const fn mark(&self, durable_end: Seq, first: Seq) -> Mark {
        Mark { durable_end, salt: self.salt, offset: self.end, first }
    }

    /// Whether the last frame is a mark that already states these watermarks.
    pub(crate) fn states(&self, durable_end: Seq, first: Seq) -> bool {
        self.last_mark.is_some_and(|last| last.states_same(&self.mark(durable_end, first)))
    }

    /// Adds marks to a commit's frames, which begin with room for one mark. If the segment already ends with
    /// the same mark, that room is removed. A commit that crosses a page boundary also gets a mark at its
    /// end. Otherwise, one lost page could contain both the records and their proof.
    pub(super) fn add_marks<F: Framing>(
        &self,
        durable_end: Seq,
        first: Seq,
        times: CommitTimes,
        frames: &mut BytesMut,
    ) -> AddedMarks {
        if !self.layout.has_marks() {
            return AddedMarks { records_at: 0, last_mark: None };
        }

        let mark = self.mark(durable_end, first);
        let records_at = if self.states(durable_end, first) {
            let _room = frames.split_to(F::MARK_LEN);
            0
        } else {
            if let Some(room) = frames.get_mut(..F::MARK_LEN) {
                F::encode_mark_in(self.layout, &mark, times.before, room);
            }
            F::MARK_LEN
        };

        let end = self.end + frames.len() as u64;
        let is_in_one_page = self.end / PAGE_BYTES == end.saturating_sub(1) / PAGE_BYTES;
        if is_in_one_page {
            return AddedMarks { records_at, last_mark: None };
        }
        let again = Mark { offset: end, ..mark };
        push_mark::<F>(self.layout, &again, times.after, frames);
        AddedMarks { records_at, last_mark: Some(again) }
    }
}

/// Appends a mark to `out`.
pub(crate) fn push_mark<F: Framing>(layout: Layout, mark: &Mark, latest: Timestamp, out: &mut BytesMut) {
    assert!(mark.first <= mark.durable_end, "a mark trims only records that it proves");
    let at = out.len();
    out.resize(at + F::MARK_LEN, 0);
    if let Some(room) = out.get_mut(at..) {
        F::encode_mark_in(layout, mark, latest, room);
    }
}

/// Returns the offset and the bytes of the mark that ends a copy, and proves that its records are durable.
/// `None` if the last segment has no marks. No copied event is later than `latest`.
pub(crate) fn closing_mark<F: Framing>(
    last: &SegmentView,
    offset: u64,
    records: Range<Seq>,
    latest: Timestamp,
) -> Option<(u64, Bytes)> {
    let Range { start: first, end: durable_end } = records;
    assert!(first <= durable_end, "a copy does not end before its start");
    let mark = Mark { durable_end, salt: last.salt?, offset, first };
    let mut bytes = BytesMut::new();
    push_mark::<F>(last.layout(), &mark, latest, &mut bytes);
    Some((offset, bytes.freeze()))
}

/// The segment to which a commit is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitTarget {
    ActiveSegment,
    NewSegment,
}

/// Whether a write fits within `segments_bytes_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Enough,
    /// The write may fit after the running removal of a segment.
    AfterRemoval,
    None,
}

impl<F: Framing> Journal<F> {
    /// The maximum length of a file if the other segments have `others` bytes without their side files.
    pub(super) const fn room(&self, others: u64) -> u64 {
        self.config.segments_bytes_max.saturating_sub(others).saturating_sub(self.view.side_bytes())
    }

    /// Bytes of all segments except the last.
    pub(super) fn sealed_bytes(&self) -> u64 {
        self.view.bytes().saturating_sub(self.active.end)
    }

    /// Whether one more mark fits into the last segment. If not, the mark is omitted, as on a full disk.
    pub(super) fn has_room_for_mark(&self) -> bool {
        self.active.end.saturating_add(F::MARK_LEN as u64) <= self.room(self.sealed_bytes())
    }

    /// Whether a commit with this many bytes of records fits into its target. There must also
    /// be room for one more mark, which proves the commit if no other commit follows.
    pub(super) fn room_for(&self, record_bytes: u64, target: CommitTarget) -> Room {
        let bytes = self.commit_len(record_bytes);
        // Preallocated zeros stay within the limit too, so they need no check.
        let fits = match target {
            CommitTarget::NewSegment => bytes.saturating_add(head_len::<F>()) <= self.room(self.view.bytes()),
            CommitTarget::ActiveSegment => {
                self.active.end.saturating_add(bytes) <= self.room(self.sealed_bytes())
            }
        };
        if fits {
            return Room::Enough;
        }
        if self.removals_remain() { Room::AfterRemoval } else { Room::None }
    }

    /// Whether a commit does not fit and no running removal could make room, so that only a trim can help.
    #[must_use]
    pub fn needs_trim(&self) -> bool {
        if !self.phase.is_idle() || self.poison.is_some() {
            return false;
        }
        let Some(next) = self.queue.front() else { return false };
        let bytes = next.records::<F>().len() as u64;
        self.room_for(bytes, self.commit_target(bytes)) == Room::None && !self.trim_needs_new_segment()
    }

    /// Returns the size in bytes of a new segment for the commit that [waits for a trim](Self::needs_trim),
    /// or 0 if none waits.
    #[must_use]
    pub fn bytes_needed(&self) -> u64 {
        let Some(next) = self.queue.front() else { return 0 };
        if !self.needs_trim() {
            return 0;
        }
        let bytes = next.records::<F>().len() as u64;
        self.commit_len(bytes).saturating_add(head_len::<F>())
    }

    /// Bytes of a commit with its marks, and with the later mark that proves it.
    pub(super) const fn commit_len(&self, record_bytes: u64) -> u64 {
        let proof = if self.layout.has_marks() { F::MARK_LEN as u64 } else { 0 };
        record_bytes.saturating_add(marks_len::<F>(self.layout) + proof)
    }

    /// Fails the records that wait for room, as on a full disk. Call this if no trim will make room.
    pub fn refuse_waiting(&mut self) {
        if self.needs_trim() {
            self.roll_back_queue(Shortage::Space);
        }
    }
}

/// Maximum size in bytes of the marks around the records of a commit.
pub(super) const fn marks_len<F: Framing>(layout: Layout) -> u64 {
    if layout.has_marks() { 2 * F::MARK_LEN as u64 } else { 0 }
}

/// Bytes before a segment's first record.
const fn head_len<F: Framing>() -> u64 {
    (F::HEADER_LEN + F::MARK_LEN) as u64
}

impl<F: Framing> Journal<F> {
    /// Whether a removal is outstanding or could be started now.
    pub(super) fn removals_remain(&self) -> bool {
        self.removal.is_some() || (self.removable().is_some() && self.timers.removal_retry.is_none())
    }

    pub(super) fn advance_removal(&mut self) {
        if self.removal.is_some() || self.timers.removal_retry.is_some() {
            return;
        }
        if let Some(segment) = self.removable() {
            let id = self.emit(Effect::Remove { segment, keep: self.config.keeps_old });
            self.removal = Some((id, segment));
        }
    }

    pub(super) fn handle_removal(&mut self, result: Result<(), IoFailure>) {
        let Some((_, segment)) = self.removal.take() else { return };
        match result {
            Ok(()) => {
                self.view.pop_oldest();
                self.rotation_refused = false;
            }
            // It is unknown whether the directory entry is gone, as after every failed sync.
            Err(failure) if failure.operation == IoOperation::SyncDirectory => self.stop(segment, failure),
            // A retry cannot succeed, because the file or directory was deleted.
            Err(failure) if failure.is_removed() => self.stop(segment, failure),
            // The removal is retried before any later one, so that no segment is missing in the middle.
            Err(_) => self.timers.removal_failed(self.config.removal_retry_ms),
        }
    }

    fn removable(&self) -> Option<SegmentId> {
        let oldest = self.view.oldest_sealed()?;
        (oldest.end() <= self.view.first()).then(|| oldest.id())
    }
}
