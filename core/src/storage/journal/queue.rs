//! The accepted records that wait for their commit.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::BytesMut;

use super::unwritten::UnwrittenIndex;
use crate::base::CommitId;
use crate::storage::{Layout, Links};
use crate::{Framing, Seq, Timestamp};

/// Minimum distance in bytes between two record positions that a commit stores for the sparse index.
const POINT_STRIDE: usize = 64 * 1024;

/// The encoded records of a future commit. Room for a mark is left at the beginning, because the content of
/// the mark is known only when the commit is written.
#[derive(Debug)]
pub(super) struct PendingCommit {
    pub(super) id: CommitId,
    pub(super) layout: Layout,
    pub(super) first: Seq,
    pub(super) end: Seq,
    pub(super) frames: BytesMut,
    /// The distances of some records from the first one, in bytes.
    pub(super) points: Vec<(Seq, usize)>,
    /// That distance for the newest record.
    pub(super) newest_at: usize,
    /// The atomic batches of several records.
    pub(super) batches: Vec<Range<Seq>>,
    /// The latest time of its records.
    pub(super) latest: Option<Timestamp>,
}

impl PendingCommit {
    /// The frames of the records, without the room for the mark.
    pub(super) fn records<F: Framing>(&self) -> &[u8] {
        self.frames.get(mark_room::<F>(self.layout)..).unwrap_or_default()
    }
}

/// The waiting commits, oldest first. New records are added to the last one.
#[derive(Debug, Default)]
pub(super) struct Queue {
    commits: VecDeque<PendingCommit>,
    /// Bytes of records that are not written yet, including the commit that is being written.
    pending: usize,
    /// Size of the previous commit, used as the initial capacity of the next one.
    size_hint: usize,
    last_id: CommitId,
    /// `None` unless many events were waiting during a search.
    pub(super) index: Option<Box<UnwrittenIndex>>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    pub(super) const fn pending(&self) -> usize {
        self.pending
    }

    /// The commit of the newest accepted record.
    pub(super) const fn last_id(&self) -> CommitId {
        self.last_id
    }

    pub(super) fn front(&self) -> Option<&PendingCommit> {
        self.commits.front()
    }

    /// Iterates over the commits that have a record from `from` on.
    pub(super) fn iter_from(&self, from: Seq) -> impl Iterator<Item = &PendingCommit> {
        let start = self.commits.partition_point(|commit| commit.end <= from);
        self.commits.range(start..)
    }

    /// Encodes an atomic batch of `len` bytes into the last commit. Starts a new commit if the last one would
    /// exceed `bytes_max`, or has another layout.
    pub(super) fn push<'a, F: Framing>(
        &mut self,
        layout: Layout,
        seq: Seq,
        now: Timestamp,
        drafts: impl ExactSizeIterator<Item = F::Draft<'a>> + Clone,
        len: usize,
        bytes_max: usize,
    ) -> CommitId {
        let fits =
            |open: &PendingCommit| open.layout == layout && open.records::<F>().len() + len <= bytes_max;
        if !self.commits.back().is_some_and(fits) {
            let room = mark_room::<F>(layout);
            let mut frames = BytesMut::with_capacity(len.max(self.size_hint) + 2 * room);
            frames.resize(room, 0);
            self.last_id = self.last_id.next();
            self.commits.push_back(PendingCommit {
                id: self.last_id,
                layout,
                first: seq,
                end: seq,
                frames,
                points: Vec::new(),
                newest_at: 0,
                batches: Vec::new(),
                latest: None,
            });
        }

        let Some(open) = self.commits.back_mut() else { return self.last_id };
        debug_assert_eq!(open.end, seq, "the records of a commit have no gap");
        let count = drafts.len();
        for (index, draft) in drafts.enumerate() {
            let at = open.records::<F>().len();
            if open.points.last().is_none_or(|(_, last)| at - last >= POINT_STRIDE) {
                open.points.push((open.end, at));
            }
            open.newest_at = at;
            let links = Links::at(index, count);
            F::encode_linked((layout, links), open.end, now, draft, &mut open.frames);
            open.end = open.end.next();
            open.latest = open.latest.max(Some(F::time(draft, now)));
            self.pending += open.records::<F>().len() - at;
        }
        if count > 1 {
            open.batches.push(seq..open.end);
        }
        self.last_id
    }

    /// Removes and returns the oldest commit. Its bytes count as pending until [`settle`](Self::settle).
    pub(super) fn take(&mut self) -> Option<PendingCommit> {
        let taken = self.commits.pop_front()?;
        self.size_hint = taken.frames.len();
        Some(taken)
    }

    /// Subtracts the bytes of a written commit from the pending bytes. The written records end at `end`.
    pub(super) fn settle(&mut self, record_bytes: usize, end: Seq) {
        debug_assert!(record_bytes <= self.pending, "a commit is pending until it is written");
        self.pending = self.pending.saturating_sub(record_bytes);
        if self.index.as_ref().is_some_and(|index| index.is_half_written(end)) {
            self.index = None;
        }
    }

    /// Discards all waiting records.
    pub(super) fn clear(&mut self) {
        self.commits.clear();
        self.pending = 0;
        self.index = None;
    }
}

/// Bytes at the beginning of a commit that are left free for its mark.
pub(super) const fn mark_room<F: Framing>(layout: Layout) -> usize {
    if layout.has_marks() { F::MARK_LEN } else { 0 }
}
