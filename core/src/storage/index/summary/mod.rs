//! Summaries let a search skip the segments that lack its tags, sources or types.
//!
//! A summary has several adjacent *parts*, and states for the hash of each text which parts may have it. On level 1, a
//! part is a segment. On each higher level, it is the segments of one summary of the level below. So an absent text
//! costs one read for each of the highest summaries, and a present one a further read for each level.
//!
//! On level 1, a rare text has the places of its events instead. A selection reads these events without asking any index,
//! and compares each with its query, because another text can have the same hash.
//!
//! Otherwise, a summary only rules parts out, and their indexes decide the rest. A search treats a missing or invalid summary like
//! one that rules out nothing. A stale one is never in a [`View`], because it names the digest of its events.
//!
//! A frequent tag has only one entry, and a trim only removes files. One index for all segments would need
//! fewer reads, but it would have to be compacted. Larger segments would make recovery and quick backups slower.

mod build;
mod format;
mod postings;
mod probe;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::Hasher as _;
use core::ops::Range;

use siphasher::sip::SipHasher13;

pub use build::SummaryBuilder;
pub(super) use format::Field;
use format::SummaryHead;
pub(super) use probe::{Narrowed, Probes};

use super::blocks::BLOCK_LEN;
use super::{SegmentView, SideFile, View};
use crate::{Framing, ReadRequest, SegmentId, Seq};

/// A further level would take many minutes to write.
const LEVELS: u8 = 3;

/// Names the file of a summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SummaryId {
    /// Its first segment.
    pub segment: SegmentId,
    /// Its level, from 1.
    pub level: u8,
}

impl SummaryId {
    /// The kind of the file.
    #[must_use]
    pub const fn kind(self) -> SideFile {
        SideFile::Summary(self.level)
    }

    /// Returns the read of the bytes that [`View::add_summary`] needs.
    #[must_use]
    pub const fn head(self) -> SummaryRead {
        self.read(0..1)
    }

    const fn read(self, blocks: Range<usize>) -> SummaryRead {
        let offset = blocks.start as u64 * BLOCK_LEN as u64;
        let len = (blocks.end - blocks.start) * BLOCK_LEN;
        SummaryRead { kind: self.kind(), request: ReadRequest { segment: self.segment, offset, len } }
    }
}

/// Identifies the contents of a summary. The newest one keeps its name when it grows, even during a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SummaryFileId {
    /// Its name.
    pub id: SummaryId,
    digest: u64,
}

/// A read from the file of a summary. If it fails, the caller passes no bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SummaryRead {
    /// The kind of the file.
    pub kind: SideFile,
    /// Its segment, and the bytes.
    pub request: ReadRequest,
}

/// A summary that fits the events of a view.
#[derive(Debug)]
struct Summary {
    head: SummaryHead,
    events: Range<Seq>,
    /// The events of each part.
    parts: Vec<Range<Seq>>,
}

impl Summary {
    const fn id(&self) -> SummaryId {
        SummaryId { segment: SegmentId(self.events.start), level: self.head.level }
    }

    const fn file(&self) -> SummaryFileId {
        SummaryFileId { id: self.id(), digest: self.head.digest }
    }
}

/// The summaries of a view. Those of one level ascend, and do not overlap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summaries {
    levels: [Vec<Arc<Summary>>; LEVELS as usize],
}

impl Summaries {
    fn of_level(&self, level: u8) -> &[Arc<Summary>] {
        let summaries = self.levels.get(usize::from(level).wrapping_sub(1));
        summaries.map_or(&[], Vec::as_slice)
    }

    /// Returns the summary of a level that has an event, or else the events around it that have none.
    fn find(&self, level: u8, seq: Seq) -> Result<&Arc<Summary>, Range<Seq>> {
        let summaries = self.of_level(level);
        let (earlier, later) = summaries.split_at(summaries.partition_point(|it| it.events.end <= seq));
        match later.first() {
            Some(summary) if summary.events.start <= seq => Ok(summary),
            next => {
                let start = earlier.last().map_or(Seq::ZERO, |previous| previous.events.end);
                Err(start..next.map_or(crate::storage::OPEN_END, |next| next.events.start))
            }
        }
    }

    /// Whether no summary of a level has any of these events.
    fn is_free(&self, level: u8, events: &Range<Seq>) -> bool {
        self.find(level, events.start).is_err_and(|gap| events.end <= gap.end)
    }

    /// Works like [`is_free`](Self::is_free), but a summary of only the first of these events may be replaced.
    fn has_room(&self, level: u8, events: &Range<Seq>) -> bool {
        match self.find(level, events.start) {
            Ok(short) if short.events.start == events.start && short.events.end < events.end => {
                self.is_free(level, &(short.events.end..events.end))
            }
            _ => self.is_free(level, events),
        }
    }

    /// The key of the hashes. All summaries have the same one, so that they can be merged.
    fn key(&self) -> Option<u64> {
        self.levels.iter().flatten().next().map(|summary| summary.head.key)
    }

    /// The exclusive end of the newest summary of segments.
    pub(super) fn end(&self) -> Seq {
        self.end_of(1)
    }

    /// The exclusive end of the newest summary of summaries.
    pub(super) fn wide_end(&self) -> Seq {
        self.end_of(2)
    }

    fn end_of(&self, level: u8) -> Seq {
        self.of_level(level).last().map_or(Seq::ZERO, |summary| summary.events.end)
    }

    /// Forgets the summaries whose files were removed with the segments before `first`.
    pub(crate) fn forget_before(&mut self, first: Seq) {
        self.retain(|summary| summary.events.start >= first);
    }

    /// Forgets the summaries that have an event.
    pub(super) fn forget_around(&mut self, seq: Seq) {
        self.retain(|summary| !summary.events.contains(&seq));
    }

    fn retain(&mut self, keeps: impl Fn(&Summary) -> bool) {
        for level in &mut self.levels {
            level.retain(|summary| keeps(summary));
        }
    }
}

/// Identifies all events of some segments. `None` if one of them has no index.
fn digest_of_all<'a>(segments: impl Iterator<Item = &'a SegmentView>) -> Option<u64> {
    let mut hasher = SipHasher13::new();
    for segment in segments {
        let events = segment.fingerprint()?;
        for number in [events.first.get(), events.end.get(), events.digest] {
            hasher.write(&number.to_le_bytes());
        }
    }
    Some(hasher.finish())
}

impl<F: Framing> View<F> {
    /// Takes a summary whose file begins with `head`. Returns `false` unless it was made from exactly the events that
    /// its segments have now.
    pub fn add_summary(&mut self, id: SummaryId, head: &[u8], file_len: u64) -> bool {
        let head = SummaryHead::decode(head, file_len).filter(|head| head.level == id.level);
        let Some(summary) = head.and_then(|head| self.fitted(id.segment, head)) else { return false };
        let has_same_key = self.summaries.key().is_none_or(|key| key == summary.head.key);
        if !has_same_key || !self.summaries.is_free(id.level, &summary.events) {
            return false;
        }

        let Some(level) = self.summaries.levels.get_mut(usize::from(id.level) - 1) else { return false };
        let at = level.partition_point(|other| other.events.end <= summary.events.start);
        level.insert(at, Arc::new(summary));
        self.sealed = None;
        true
    }

    fn fitted(&self, first: SegmentId, head: SummaryHead) -> Option<Summary> {
        let start = self.position_of(first)?;
        let covered = start..start + head.segments();
        let events = self.sealed_events(covered.clone())?;
        if digest_of_all(self.segments.range(covered.clone()))? != head.digest {
            return None;
        }
        let part_len = head.segments() / head.parts;
        let parts = covered.step_by(part_len).map(|at| self.sealed_events(at..at + part_len));
        Some(Summary { head, events, parts: parts.collect::<Option<_>>()? })
    }

    /// Returns the events of the segments at some positions. `None` unless all of them are sealed.
    fn sealed_events(&self, positions: Range<usize>) -> Option<Range<Seq>> {
        let first = self.segments.get(positions.start)?;
        let successor = self.segments.get(positions.end)?;
        Some(first.first..successor.first)
    }

    /// Returns the summary that this view uses under a name.
    #[must_use]
    pub fn summary_file(&self, id: SummaryId) -> Option<SummaryFileId> {
        let summary = self.summaries.find(id.level, id.segment.0).ok()?;
        (summary.id() == id).then(|| summary.file())
    }

    /// Stops using the summary with this name, if there is one.
    pub(crate) fn forget_summary(&mut self, id: SummaryId) {
        self.summaries.retain(|summary| summary.id() != id);
        self.sealed = None;
    }

    /// Forgets a summary whose file is missing or invalid, so that it is due again. Returns whether the view had it.
    pub fn discard_summary(&mut self, bad: SummaryFileId) -> bool {
        let is_known = self.summary_file(bad.id) == Some(bad);
        if is_known && let Some(segment) = self.segment_mut(bad.id.segment) {
            segment.side.bad_summaries = segment.side.bad_summaries.saturating_add(1);
            self.forget_summary(bad.id);
        }
        is_known
    }
}
