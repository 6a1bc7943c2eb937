//! Handles a commit that ran out of space. The file is truncated to its last valid frame and synced. If that
//! released preallocated zeros, the commit is written once more. Otherwise it is rolled back: the journal
//! reports the rollback and reuses the numbers.
//!
//! A commit also fails if its file cannot be opened, because there is no free file descriptor. Nothing was
//! written then, so the commit is rolled back without a truncation.

use bytes::BytesMut;

use super::commit::{InFlight, Phase, Unwritten};
use super::queue::mark_room;
use super::segments::Preallocation;
use super::{Journal, Output};
use crate::base::{CommitId, Shortage};
use crate::{Effect, Framing, Seq};

impl<F: Framing> Journal<F> {
    /// Returns how long a writer that gives [receipts](crate::storage::receipt) must wait before it reads the clock for its next
    /// append. After the opening and after a rollback, a receipt may exist for the next numbers.
    pub fn take_reuse_pause(&mut self) -> Option<core::time::Duration> {
        if self.paused_after == Some(self.rollbacks) {
            return None;
        }
        self.paused_after = Some(self.rollbacks);
        Some(crate::storage::receipt::REUSE_PAUSE)
    }

    /// Truncates the file to its last valid frame.
    pub(super) fn truncate_unwritten(&mut self) {
        match core::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::RollbackPending(unwritten) => {
                let truncate = Effect::Truncate { segment: self.active.id, len: self.active.end };
                self.start(truncate, Phase::RollbackTruncating(unwritten));
            }
            other => self.phase = other,
        }
    }

    /// Makes the truncation durable.
    pub(super) fn sync_truncation(&mut self, unwritten: Unwritten) {
        self.active.extent = self.active.end;
        self.start(Effect::Sync { segment: self.active.id }, Phase::RollbackSyncing(unwritten));
    }

    /// Continues after the truncation is durable.
    pub(super) fn handle_truncated(&mut self, unwritten: Unwritten) {
        self.synced(self.view.written_end());
        if unwritten.is_retried {
            self.write_again(unwritten.commit);
        } else {
            self.roll_back(unwritten.commit.commit, unwritten.commit.first, Shortage::Space);
        }
    }

    /// Writes a commit again at the same offset. This segment gets no more zeros, because they would use up
    /// the space again.
    fn write_again(&mut self, mut commit: InFlight) {
        self.renew_marks(&mut commit);
        self.active.preallocation = Preallocation::Disabled;
        let data = commit.frames.clone();
        let write = Effect::Write { segment: self.active.id, offset: self.active.end, data };
        self.start(write, Phase::Writing(commit));
    }

    /// Replaces the marks of a commit that is written again. The sync of the truncation may have made earlier
    /// commits durable, and the new marks must prove that.
    fn renew_marks(&self, commit: &mut InFlight) {
        let mut frames = BytesMut::zeroed(mark_room::<F>(self.active.layout));
        frames.extend_from_slice(commit.records());
        let durable_end = self.view.durable_end();
        let first = self.view.trimmed();
        let marks = self.active.add_marks::<F>(durable_end, first, commit.times, &mut frames);
        commit.last_mark = marks.last_mark;
        commit.start = marks.records_at;
        commit.frames = frames.freeze();
    }

    /// Rolls back the waiting records, none of which was written. Returns whether there were any.
    pub(super) fn roll_back_queue(&mut self, shortage: Shortage) -> bool {
        let Some(next) = self.queue.front() else { return false };
        self.roll_back(next.id, next.first, shortage);
        true
    }

    /// Completes a rollback and reports it. All waiting records are rolled back too, because their numbers
    /// follow the reused ones.
    fn roll_back(&mut self, failed: CommitId, from: Seq, shortage: Shortage) {
        let commit = self.queue.last_id().max(failed);
        self.queue.clear();
        self.next = from;

        // The first atomic batch or tag raises the format version. If no segment of that version was created
        // yet, return to the earlier one, so that older releases can still read the journal.
        if self.layout.has_batches() && self.layout.version > self.active.layout.version {
            let keeps = self.active.layout.serves(self.config.version);
            self.layout = if keeps { self.active.layout } else { F::layout(self.config.version) };
        }
        if self.active.preallocation == Preallocation::Idle {
            self.active.preallocation = Preallocation::Disabled;
        }
        assert_eq!(self.next, self.view.written_end(), "a rollback reuses exactly the unwritten numbers");
        assert!(failed > self.written_commit, "a written commit is never rolled back");

        // A requested sync now covers only written commits, because the others were rolled back.
        self.sync_after = self.sync_after.map(|after| after.min(self.written_commit));
        self.rollbacks += 1;
        self.rolled_back_to = Some(from);
        self.timers.activity();
        self.outputs.push_back(Output::RolledBack { from, commit, shortage });
    }

    /// Handles a commit that ran out of space or file descriptors. Without a file descriptor, nothing was
    /// written. Without space, a part may have been written.
    pub(super) fn handle_shortage(&mut self, commit: InFlight, shortage: Shortage) {
        match shortage {
            Shortage::Space => {
                let is_retried = self.is_preallocating() || self.active.extent > self.active.end;
                self.phase = Phase::RollbackPending(Unwritten { commit, is_retried });
            }
            Shortage::Files => self.roll_back(commit.commit, commit.first, shortage),
        }
    }
}
