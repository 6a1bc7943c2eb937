//! Skips records without reading them: those of a stored index, or else those of a segment that has a successor.

use super::evidence::ProofCriteria;
use super::segment::SegmentWalk;
use super::{Progress, Scan, ScanStage, VerifiedFrames};
use crate::base::Verify;
use crate::storage::framing::Frame;
use crate::storage::index::IndexedPrefix;
use crate::storage::{Bounds, Layout};
use crate::{Framing, ReadRequest, SegmentId, Seq};

/// If a scan verifies only the beginning and the end of a file, it first reads this many bytes of each.
pub(super) const END_LEN: usize = 4 * 1024;

impl<F: Framing> Scan<F> {
    /// Whether records of the file at this position may stay unverified. A short file is verified completely, and so
    /// is one whose index is needed and not stored.
    pub(super) fn is_skipped(&self, at: usize) -> bool {
        let Some(file) = self.files.get(at) else { return false };
        let has_successor = at + 1 < self.files.len();
        match (self.options.verify, self.options.index_events) {
            _ if self.unneeded.contains(&file.id) => has_successor,
            (Verify::All, _) => false,
            (_, None) => has_successor && file.len > ReadRequest::LEN_MAX as u64,
            (Verify::Tail, Some(_)) => has_successor && self.stored.contains_key(&file.id),
            (Verify::Quick, Some(_)) => self.stored.contains_key(&file.id),
        }
    }

    /// Takes the stored index of a segment. If it fits and [`Verify`] allows it, the scan skips its events. Call this
    /// before the first read.
    pub fn add_stored(&mut self, stored: impl Into<IndexedPrefix>) {
        let stored = stored.into();
        self.stored.insert(stored.segment(), stored);
    }

    /// Verifies only the ends of this segment if it has a successor, and builds no index for it. Call this before
    /// the first read.
    pub fn skip(&mut self, segment: SegmentId) {
        self.unneeded.insert(segment);
        if self.is_skipped(self.at) {
            self.request.len = self.request.len.min(END_LEN);
        }
    }

    /// Whether the caller has [skipped](Self::skip) this segment.
    #[must_use]
    pub fn is_unneeded(&self, segment: SegmentId) -> bool {
        self.unneeded.contains(&segment)
    }

    /// Builds no index for this segment, because the caller will [add its file](crate::View::add_verified_file). Call
    /// this before the first read.
    pub fn leave_unindexed(&mut self, segment: SegmentId) {
        self.unindexed.insert(segment);
    }

    pub(super) fn index_seed_of(&self, segment: SegmentId) -> Option<u64> {
        if self.unindexed.contains(&segment) { None } else { self.options.index_events }
    }

    /// The outstanding read, which [`skip`](Self::skip) may have shortened.
    #[must_use]
    pub const fn request(&self) -> ReadRequest {
        self.request
    }

    /// Whether the current file needs an index.
    pub(super) fn needs_index(&self) -> bool {
        self.options.index_events.is_some()
            && self.file().is_some_and(|file| !self.unneeded.contains(&file.id))
    }

    /// Reads the last of the records that may be [skipped](Self::is_skipped).
    pub(super) fn skip_records(&mut self, walk: SegmentWalk) -> Progress {
        if !self.needs_index() {
            return self.read_end(walk, END_LEN);
        }
        let ProofCriteria { segment, salt, .. } = walk.proof_criteria();
        let file_len = self.file().map_or(0, |file| file.len);
        match self.stored.get(&segment) {
            Some(prefix) if prefix.can_fit(file_len, salt, walk.position()) => {
                let ReadRequest { offset, len, .. } = prefix.last_read::<F>();
                self.stage = ScanStage::End(walk);
                self.request_read(offset, len)
            }
            _ => self.read_all(walk),
        }
    }

    /// Continues after the events of a stored index if `bytes` begin with the last of them, and if they are known to
    /// be durable. A torn write can then only follow them. Otherwise, reads the whole segment.
    pub(super) fn check_prefix(&mut self, mut walk: SegmentWalk, bytes: &[u8], base: u64) -> Progress {
        let ProofCriteria { segment, layout, .. } = walk.proof_criteria();
        let has_successor = self.at + 1 < self.files.len();
        if let Some(prefix) = self.stored.remove(&segment)
            && let Some(end) = prefix.check::<F>(layout, bytes)
            && (end.is_proven || has_successor)
        {
            walk.continue_after(prefix, &end);
            let progress = self.walk(walk, bytes, base);
            // The caller gets no record from the read that has proven an index.
            self.verified = VerifiedFrames::default();
            return progress;
        }
        self.read_all(walk)
    }

    fn read_end(&mut self, walk: SegmentWalk, len: usize) -> Progress {
        let start = self.file().map_or(0, |file| file.len.saturating_sub(len as u64));
        let start = start.max(walk.position());
        self.stage = ScanStage::End(walk);
        self.request_read(start, len)
    }

    /// Checks the end of a segment. If the number of its last record directly precedes the next segment,
    /// skips the other records. Otherwise, reads the whole segment.
    pub(super) fn check_end(&mut self, mut walk: SegmentWalk, bytes: &[u8], base: u64) -> Progress {
        let next = self.files.get(self.at + 1).map_or(Seq::ZERO, |file| file.id.0);
        let ProofCriteria { layout, salt, .. } = walk.proof_criteria();
        let Some(layout) = last_record::<F>(layout, salt, bytes, base, next) else {
            // The last record may be longer than these bytes.
            let has_more = bytes.len() < ReadRequest::LEN_MAX && base > walk.position();
            let len = (8 * bytes.len()).clamp(END_LEN, ReadRequest::LEN_MAX);
            return if has_more { self.read_end(walk, len) } else { self.read_all(walk) };
        };
        walk.skip_to_end(next, layout);
        self.end_of_segment(walk, None)
    }

    /// Reads all further frames of the segment.
    pub(super) fn read_all(&mut self, walk: SegmentWalk) -> Progress {
        let start = walk.position();
        self.stage = ScanStage::Frames(walk);
        self.request_read(start, ReadRequest::LEN_MAX)
    }
}

/// Searches the end of a file for the record before `next`, the first record of the next segment. Only marks
/// may follow the record. `bytes` are the last bytes of the file, which begin at offset `base`. `salt` is the
/// salt of the segment.
///
/// Returns the layout of the record. `None` means that the whole segment has to be read: its end is invalid,
/// or the record is longer than `bytes`.
fn last_record<F: Framing>(
    layout: Layout,
    salt: Option<u64>,
    bytes: &[u8],
    base: u64,
    next: Seq,
) -> Option<Layout> {
    let mut end = bytes.len();
    // A payload can contain the bytes of a frame. So an unsuitable frame does not end the search.
    for at in (0..end).rev() {
        let rest = bytes.get(at..end)?;
        if F::bounds(rest) != Bounds::Len(rest.len()) {
            continue;
        }
        match F::check(layout, rest) {
            Frame::Record(record, layout) if F::seq(record).next() == next && !F::continues(rest) => {
                return Some(layout);
            }
            Frame::Mark(mark) if salt == Some(mark.salt) && mark.offset == base + at as u64 => end = at,
            _ => {}
        }
    }
    None
}
