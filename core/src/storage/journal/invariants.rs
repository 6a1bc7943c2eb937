//! The invariants of a running journal. No check takes longer in a larger journal.

use super::commit::Phase;
use super::{Journal, Preallocation};
use crate::base::SyncPolicy;
use crate::storage::SegmentView;
use crate::{Effect, Framing};

impl<F: Framing> Journal<F> {
    /// Checks that an effect destroys no retained record.
    pub(super) fn assert_harmless(&self, effect: &Effect) {
        assert!(self.poison.is_none(), "a poisoned journal changes no file");
        let end = self.view.last().map(|last| (last.id(), last.bytes()));
        match *effect {
            Effect::Write { segment, offset, ref data } => {
                assert_eq!(Some((segment, offset)), end, "a write begins after the last frame");
                assert!(!self.overlaps_preallocation(data.len() as u64), "no write races with zeros");
            }
            Effect::Preallocate { segment, from, .. } => {
                assert!(segment == self.active.id && from >= self.active.end, "zeros overwrite no frame");
            }
            Effect::Truncate { segment, len } => {
                assert_eq!(Some((segment, len)), end, "a truncation keeps exactly the whole frames");
                assert!(!self.is_preallocating(), "no zeros follow a truncation");
            }
            Effect::Create { segment, .. } => {
                let is_empty = self.view.last().is_some_and(SegmentView::is_empty);
                assert!(segment > self.active.id || is_empty, "only an empty segment is replaced");
                assert!(!self.has_unsynced_records(), "a segment with a successor is durable");
                assert_eq!(self.active.extent, self.active.end, "a sealed segment has its exact length");
            }
            Effect::Remove { segment, .. } => {
                let mut segments = self.view.segments();
                assert_eq!(
                    segments.next().map(SegmentView::id),
                    Some(segment),
                    "the oldest is removed first"
                );
                let is_trimmed = segments.next().is_some_and(|next| next.first() <= self.view.first());
                assert!(is_trimmed, "a removed segment is sealed and trimmed");
            }
            _ => {}
        }
    }

    /// Checks the state between two calls, in debug builds.
    pub(super) fn assert_invariants(&self) {
        if cfg!(debug_assertions) && self.poison.is_none() {
            self.assert_watermarks();
            self.assert_commits();
        }
    }

    fn assert_watermarks(&self) {
        let Self { view, active, .. } = self;
        let watermarks = [view.trimmed(), view.first(), view.durable_end(), view.written_end(), self.next];
        assert!(watermarks.is_sorted(), "the watermarks are in order: {watermarks:?}");
        assert_eq!(
            view.last().map(|last| (last.id(), last.end(), last.bytes())),
            Some((active.id, view.written_end(), active.end)),
            "readers and the writer agree on the last segment"
        );
        assert!(active.end <= active.extent, "the file contains its frames");
        if let Preallocation::Running { from, to, .. } = active.preallocation {
            assert!(active.end <= from && from < to, "zeros stay ahead of the frames");
        }
        if let Some(mark) = active.last_mark {
            assert!(mark.durable_end <= view.durable_end(), "a mark proves only durable records");
        }
        if self.config.sync == SyncPolicy::Always && self.has_unsynced_records() {
            assert!(matches!(self.phase, Phase::Syncing { .. }), "a sync follows each commit");
        }
    }

    fn assert_commits(&self) {
        let mut end = self.view.written_end();
        let mut id = self.written_commit;
        assert_eq!(self.queue.pending() > 0, end < self.next, "exactly the unwritten records are pending");

        if let Some(commit) = self.phase.in_flight() {
            assert!(commit.first == end && commit.commit > id, "commits are written in order");
            end = commit.end;
            id = commit.commit;
        }

        match self.queue.front() {
            Some(next) => assert!(next.first == end && next.id > id, "commits wait in order"),
            None => assert_eq!(self.next, end, "no number is skipped"),
        }
        assert!(self.sync_after <= Some(self.queue.last_id()), "a sync waits for an existing commit");
    }
}
