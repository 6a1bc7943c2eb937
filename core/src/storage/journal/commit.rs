//! The commit path: decides which effect to start next, and handles its result.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::segments::{CommitTarget, CommitTimes, NewSegment, Preallocation, Room, in_proportion, marks_len};
use super::{Journal, Output};
use crate::base::{CommitId, IoFailure, Shortage, SyncPolicy};
use crate::storage::Mark;
use crate::storage::index::TailCommit;
use crate::{Effect, Framing, Seq};

/// The number of zeros that the journal preallocates in one step. The steps are small for two reasons. A
/// commit that would overlap a running step waits for it, and each sync also flushes the new zeros.
const PREALLOCATE_STEP: u64 = 4 * 1024 * 1024;
/// Preallocation does not pay off if commits average this size or more. It saves a fixed time in each sync,
/// but its cost grows with the commit, because every byte is written twice.
const LARGE_COMMIT: u64 = 128 * 1024;

impl<F: Framing> Journal<F> {
    /// Starts every effect that can start now. At most one effect of the commit path, one preallocation and
    /// one removal are outstanding.
    pub(super) fn advance(&mut self) {
        if self.poison.is_some() {
            return;
        }
        self.advance_removal();
        match self.phase {
            Phase::Idle => self.advance_commits(),
            Phase::RollbackPending(_) if !self.is_preallocating() => self.truncate_unwritten(),
            _ => {}
        }
    }

    fn advance_commits(&mut self) {
        // The caller has handled all outputs of the last commit.
        self.view.tail.oversized = None;
        if self.sync_is_wanted() {
            self.start_sync();
        } else if !self.queue.is_empty() {
            self.advance_queue();
        } else if self.trim_needs_new_segment() && !self.rotation_refused {
            self.advance_trim();
        } else if self.closing {
            self.start_close();
        } else if self.wants_idle_mark()
            && self.timers.is_mark_due(self.config.idle_mark_ms)
            && !self.overlaps_preallocation(F::MARK_LEN as u64)
        {
            self.start_idle_mark();
        }
    }

    /// Handles the result of the commit path's effect.
    pub(super) fn handle_phase(&mut self, result: Result<(), IoFailure>) {
        match (core::mem::replace(&mut self.phase, Phase::Idle), result) {
            (Phase::Idle | Phase::Closed | Phase::RollbackPending(_), _) => {}
            (Phase::Writing(commit), Ok(())) => self.commit_written(commit),
            (Phase::Writing(commit), Err(failure)) if let Some(shortage) = failure.shortage() => {
                self.handle_shortage(commit, shortage);
            }
            (Phase::Syncing { end }, Ok(())) => self.synced(end),
            (Phase::RollbackTruncating(unwritten), Ok(())) => self.sync_truncation(unwritten),
            (Phase::RollbackSyncing(unwritten), Ok(())) => self.handle_truncated(unwritten),
            (Phase::Marking(mark), _) => self.handle_idle_mark(mark, result),
            (Phase::Sealing(step, purpose), _) => self.handle_seal(step, purpose, result),
            (Phase::Creating(segment), _) => self.handle_create(segment, result),
            (Phase::ClosingMark(mark), _) => self.handle_closing_mark(mark, result),
            // It is unknown which bytes the file has now.
            (_, Err(failure)) => self.stop(self.active.id, failure),
        }
    }

    /// Starts the next effect of the commit path.
    pub(super) fn start(&mut self, effect: Effect, phase: Phase) {
        self.awaited = Some(self.emit(effect));
        self.phase = phase;
    }

    pub(super) fn is_preallocating(&self) -> bool {
        matches!(self.active.preallocation, Preallocation::Running { .. })
    }

    /// Starts a sync that makes everything written so far durable. The watermark is read now, because the
    /// sync does not cover later writes.
    pub(super) fn start_sync(&mut self) {
        self.start(Effect::Sync { segment: self.active.id }, Phase::Syncing { end: self.view.written_end() });
    }

    /// Handles a successful sync. `end` is the written end at the time when the sync started.
    pub(super) fn synced(&mut self, end: Seq) {
        assert_eq!(end, self.view.written_end(), "no commit is written during a sync");
        self.active.unsynced = false;
        self.timers.synced_at = self.timers.now;
        if let Some(last) = self.view.last_mut() {
            last.mark_durable();
        }

        let is_requested = self.sync_after.take_if(|commit| *commit <= self.written_commit).is_some();
        if end > self.view.durable_end() || is_requested {
            self.view.set_durable_end(end);
            self.outputs.push_back(Output::Durable { end, commit: self.written_commit });
        }
    }

    /// Whether an idle mark is useful: everything is durable, but the file does not end with a mark that
    /// proves it.
    pub(super) fn wants_idle_mark(&self) -> bool {
        self.phase.is_idle()
            && self.queue.is_empty()
            && !self.closing
            && self.active.layout.has_marks()
            && !self.has_unsynced_records()
            && !self.active.states(self.view.durable_end(), self.view.trimmed())
            && self.has_room_for_mark()
    }

    pub(super) fn handle_preallocation(&mut self, result: Result<(), IoFailure>) {
        let Preallocation::Running { to, .. } = self.active.preallocation else { return };
        match result {
            Ok(()) => {
                self.active.preallocation = Preallocation::Idle;
                self.active.unsynced = true;
            }
            // Without preallocated zeros, each write grows the file. This is only slower.
            Err(failure) if failure.shortage().is_some() => {
                self.active.preallocation = Preallocation::Disabled;
            }
            Err(failure) => return self.stop(self.active.id, failure),
        }
        self.active.extent = self.active.extent.max(to);
    }

    fn sync_is_wanted(&self) -> bool {
        let is_requested = self.sync_after.is_some_and(|commit| commit <= self.written_commit);
        let interval = match self.config.sync {
            SyncPolicy::Interval { ms } => {
                self.has_unsynced_records() && self.timers.now >= self.timers.sync_due(ms)
            }
            SyncPolicy::Always | SyncPolicy::Never => false,
        };
        is_requested || interval
    }

    fn advance_queue(&mut self) {
        let Some(next) = self.queue.front() else { return };
        let bytes = next.records::<F>().len() as u64;
        let target = self.commit_target(bytes);
        match self.room_for(bytes, target) {
            Room::Enough if target == CommitTarget::NewSegment => return self.start_seal(),
            Room::Enough => {}
            Room::AfterRemoval => return,
            Room::None if self.trim_needs_new_segment() => return self.start_seal(),
            // A closing journal takes no more trims.
            Room::None if self.config.waits_for_room && !self.closing => return,
            Room::None => {
                self.roll_back_queue(Shortage::Space);
                return;
            }
        }
        if !self.overlaps_preallocation(bytes + marks_len::<F>(self.active.layout)) {
            self.start_commit();
        }
    }

    fn start_commit(&mut self) {
        let Some(mut gathered) = self.queue.take() else { return };
        let record_bytes = gathered.records::<F>().len();

        let durable_end = self.view.durable_end();
        let first = self.view.trimmed();
        let before = self.latest();
        self.latest = self.latest.max(gathered.latest);
        let times = CommitTimes { before, after: self.latest() };
        let marks = self.active.add_marks::<F>(durable_end, first, times, &mut gathered.frames);
        assert_eq!(gathered.layout.version, self.active.layout.version, "a segment has one version");

        let frames = gathered.frames.freeze();
        let write = self.write_of_commit(frames.clone());
        let in_flight = InFlight {
            commit: gathered.id,
            first: gathered.first,
            end: gathered.end,
            frames,
            start: marks.records_at,
            record_bytes,
            points: gathered.points,
            batches: gathered.batches,
            last_mark: marks.last_mark,
            times,
        };
        self.start(write, Phase::Writing(in_flight));
    }

    /// Returns the write of a commit at the end of the segment. A version 1 event file is empty before its first commit.
    /// This then creates the file again with the commit as its contents, because a created file is never
    /// torn. A torn beginning could look like a file of another program.
    fn write_of_commit(&mut self, data: Bytes) -> Effect {
        let segment = self.active.id;
        let offset = self.active.end;
        let len = data.len() as u64;
        if offset == 0 {
            return Effect::Create { segment, head: data, file_len: len };
        }

        self.usual_commit = self.usual_commit - self.usual_commit / 8 + len / 8;
        self.commits_until_zeros = self.commits_until_zeros.saturating_sub(1);
        if self.profits_from_zeros() {
            self.start_preallocation(offset + len);
        }
        Effect::Write { segment, offset, data }
    }

    fn commit_written(&mut self, commit: InFlight) {
        assert_eq!(commit.first, self.view.written_end(), "the written records have no gap");
        let offset = self.active.end;
        self.active.end += commit.frames.len() as u64;
        self.active.extent = self.active.extent.max(self.active.end);
        self.active.last_mark = commit.last_mark;
        self.active.unsynced = true;

        if let Some(last) = self.view.last_mut() {
            for (seq, at) in &commit.points {
                last.note_record(*seq, offset + (commit.start + at) as u64);
            }
            for batch in &commit.batches {
                for seq in batch.start.get() + 1..batch.end.get() {
                    last.note_linked(Seq::new(seq));
                }
            }
            last.note_events::<F>(&commit.frames, offset);
            last.extend(commit.end, self.active.end);
        }
        let end = commit.end;
        self.view.set_written_end(end);
        self.view.tail.push(TailCommit { first: commit.first, end, frames: commit.frames });

        self.queue.settle(commit.record_bytes, end);
        self.written_commit = commit.commit;
        self.rotation_refused = false;
        self.timers.activity();

        match self.config.sync {
            SyncPolicy::Always => self.start_sync(),
            SyncPolicy::Interval { .. } | SyncPolicy::Never => {
                self.outputs.push_back(Output::Written { end, commit: commit.commit });
            }
        }
    }

    /// Whether the commits are numerous enough, and the recent ones small enough, that preallocated zeros pay off.
    #[must_use]
    pub const fn profits_from_zeros(&self) -> bool {
        self.commits_until_zeros == 0 && self.usual_commit < LARGE_COMMIT
    }

    /// Whether a write of this many bytes at the end would overlap the running preallocation.
    pub(super) fn overlaps_preallocation(&self, bytes: u64) -> bool {
        match self.active.preallocation {
            Preallocation::Running { from, .. } => self.active.end.saturating_add(bytes) > from,
            Preallocation::Disabled | Preallocation::Idle => false,
        }
    }

    /// Preallocates zeros after a write that ends at `end`. This runs in the background, in parallel with the
    /// write.
    fn start_preallocation(&mut self, end: u64) {
        let sealed = self.sealed_bytes();
        let step_max = self.config.preallocate_bytes.min(PREALLOCATE_STEP);
        let step = in_proportion(step_max, sealed.saturating_add(end));
        let from = self.active.extent.max(end);
        let room = self.room(sealed);
        let to = from.saturating_add(step).min(self.config.segment_bytes).min(room);
        let has_enough_zeros = from - end >= step / 2;
        if self.active.preallocation != Preallocation::Idle || has_enough_zeros || to <= from {
            return;
        }

        let id = self.emit(Effect::Preallocate { segment: self.active.id, from, to });
        self.active.preallocation = Preallocation::Running { id, from, to };
    }
}

/// A commit that is being written.
pub(super) struct InFlight {
    pub(super) commit: CommitId,
    pub(super) first: Seq,
    pub(super) end: Seq,
    pub(super) frames: Bytes,
    /// The position of the first record in `frames`.
    pub(super) start: usize,
    /// Bytes of the records without marks.
    pub(super) record_bytes: usize,
    /// The distances of some records from the first one, in bytes.
    pub(super) points: Vec<(Seq, usize)>,
    /// The atomic batches of several records.
    pub(super) batches: Vec<Range<Seq>>,
    /// The mark at the end of `frames`, if there is one.
    pub(super) last_mark: Option<Mark>,
    /// The times for the marks before and after the records.
    pub(super) times: CommitTimes,
}

impl InFlight {
    /// The frames of the records, without the marks.
    pub(super) fn records(&self) -> &[u8] {
        self.frames.get(self.start..self.start + self.record_bytes).expect("a commit contains its records")
    }
}

/// A commit that ran out of space.
pub(super) struct Unwritten {
    pub(super) commit: InFlight,
    /// Whether preallocated zeros took the space. If so, they are truncated and the commit is written again.
    pub(super) is_retried: bool,
}

/// The steps that truncate a file to its exact length and make the new length durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SealStep {
    Sync,
    Truncate,
    SyncAgain,
}

/// What follows when a file has its exact length.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SealPurpose {
    /// The next segment is created.
    Rotation,
    /// The journal is closed.
    Close,
}

/// The effect that the commit path waits for. At most one is outstanding, and each state owns the data of its
/// effect.
pub(super) enum Phase {
    /// The commit path is idle.
    Idle,
    /// The write of a commit.
    Writing(InFlight),
    /// The sync that makes everything before `end` durable.
    Syncing { end: Seq },
    /// The write of an idle mark.
    Marking(Mark),
    /// A step of truncating the last segment to its exact length.
    Sealing(SealStep, SealPurpose),
    /// The creation of the next segment.
    Creating(NewSegment),
    /// A commit ran out of space. Its truncation starts when the running preallocation ends.
    RollbackPending(Unwritten),
    /// That truncation.
    RollbackTruncating(Unwritten),
    /// The sync after it.
    RollbackSyncing(Unwritten),
    /// The write of the closing mark.
    ClosingMark(Mark),
    /// The journal is closed.
    Closed,
}

impl Phase {
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self, Self::Idle)
    }

    /// The commit that is being written, or that may be written again.
    pub(super) const fn in_flight(&self) -> Option<&InFlight> {
        match self {
            Self::Writing(commit) => Some(commit),
            Self::RollbackPending(unwritten)
            | Self::RollbackTruncating(unwritten)
            | Self::RollbackSyncing(unwritten) => Some(&unwritten.commit),
            _ => None,
        }
    }
}
