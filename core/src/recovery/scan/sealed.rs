//! Checks the end of a segment that has a successor, without reading all of it.

use alloc::boxed::Box;

use super::evidence::ProofCriteria;
use super::segment::SegmentWalk;
use super::{Scan, ScanStep, Stage};
use crate::framing::Frame;
use crate::index::StoredIndex;
use crate::{Bounds, Framing, Layout, ReadRequest, SegmentFile, Seq, Verify};

/// If a scan verifies only the beginning and the end of a file, it first reads this many bytes of each.
pub(super) const END_LEN: usize = 16 * 1024;

impl<F: Framing> Scan<F> {
    /// Whether only the beginning and the end of the file at this position are verified. A short file is
    /// verified completely, and so is one whose index is needed and not stored.
    pub(super) fn is_skipped(&self, at: usize) -> bool {
        let may_skip = |file: &SegmentFile| match self.options.index_events {
            Some(_) => self.stored.contains_key(&file.id),
            None => file.len > ReadRequest::LEN_MAX as u64,
        };
        self.options.verify == Verify::Tail
            && at + 1 < self.files.len()
            && self.files.get(at).is_some_and(may_skip)
    }

    /// Takes the stored index of a segment. With [`Verify::Tail`], the scan uses it if it fits both ends of the
    /// segment. Call this before the first read.
    #[doc(hidden)]
    pub fn add_stored(&mut self, stored: StoredIndex) {
        self.stored.insert(stored.fingerprint().segment(), stored);
    }

    pub(super) fn read_end(mut self: Box<Self>, walk: SegmentWalk, len: usize) -> ScanStep<F> {
        let start = self.file().map_or(0, |file| file.len.saturating_sub(len as u64));
        let start = start.max(walk.position());
        self.stage = Stage::End(walk);
        self.request_read(start, len)
    }

    /// Checks the end of a segment. If the number of its last record directly precedes the next segment,
    /// skips the other records. Otherwise, reads the whole segment.
    pub(super) fn check_end(
        mut self: Box<Self>,
        mut walk: SegmentWalk,
        bytes: &[u8],
        base: u64,
    ) -> ScanStep<F> {
        let next = self.files.get(self.at + 1).map_or(Seq::ZERO, |file| file.id.0);
        let ProofCriteria { segment, layout, salt, .. } = walk.proof_criteria();
        let Some((layout, last)) = last_record::<F>(layout, salt, bytes, base, next) else {
            // The last record may be longer than these bytes.
            let has_more = bytes.len() == END_LEN && base > walk.position();
            return if has_more { self.read_end(walk, ReadRequest::LEN_MAX) } else { self.read_all(walk) };
        };
        let fits = |stored: &StoredIndex| {
            salt.is_some_and(|salt| stored.fits((base + bytes.len() as u64, salt), next, last))
        };
        match (self.options.index_events, self.stored.remove(&segment).filter(fits)) {
            (Some(_), None) => return self.read_all(walk),
            (seed, stored) => walk.skip_to_end(next, layout, seed.and(stored)),
        }
        self.end_of_segment(walk, None)
    }

    fn read_all(mut self: Box<Self>, walk: SegmentWalk) -> ScanStep<F> {
        let start = walk.position();
        self.stage = Stage::Frames(walk);
        self.request_read(start, ReadRequest::LEN_MAX)
    }
}

/// Searches the end of a file for the record before `next`, the first record of the next segment. Only marks
/// may follow the record. `bytes` are the last bytes of the file, which begin at offset `base`. `salt` is the
/// salt of the segment.
///
/// Returns the layout and the frame of the record. `None` means that the whole segment has to be read: its end is invalid,
/// or the record is longer than `bytes`.
fn last_record<F: Framing>(
    layout: Layout,
    salt: Option<u64>,
    bytes: &[u8],
    base: u64,
    next: Seq,
) -> Option<(Layout, &[u8])> {
    let mut end = bytes.len();
    // A payload can contain the bytes of a frame. So an unsuitable frame does not end the search.
    for at in (0..end).rev() {
        let rest = bytes.get(at..end)?;
        if F::bounds(rest) != Bounds::Len(rest.len()) {
            continue;
        }
        match F::check(layout, rest) {
            Frame::Record(record, layout) if F::seq(record).next() == next && !F::continues(rest) => {
                return Some((layout, rest));
            }
            Frame::Mark(mark) if salt == Some(mark.salt) && mark.offset == base + at as u64 => end = at,
            _ => {}
        }
    }
    None
}
