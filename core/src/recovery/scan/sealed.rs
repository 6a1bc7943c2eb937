//! Checks the end of a segment that has a successor, without reading all of it.

use alloc::boxed::Box;

use super::evidence::ProofCriteria;
use super::segment::SegmentWalk;
use super::{Scan, ScanStep, Stage};
use crate::framing::Frame;
use crate::{Bounds, Framing, Layout, ReadRequest, SegmentFile, Seq, Verify};

/// If a scan verifies only the beginning and the end of a file, it first reads this many bytes of each.
pub(super) const END_LEN: usize = 16 * 1024;

impl<F: Framing> Scan<F> {
    /// Whether only the beginning and the end of a file are verified. A short file is verified completely.
    pub(super) fn is_skipped(&self, file: SegmentFile) -> bool {
        let has_successor = self.at + 1 < self.files.len();
        self.options.verify == Verify::Tail
            && self.options.index_events.is_none()
            && has_successor
            && file.len > ReadRequest::LEN_MAX as u64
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
        let ProofCriteria { layout, salt, .. } = walk.proof_criteria();
        match last_layout::<F>(layout, salt, bytes, base, next) {
            Some(layout) => {
                walk.skip_to_end(next, layout);
                self.end_of_segment(walk, None)
            }
            // The last record may be longer than these bytes.
            None if bytes.len() == END_LEN => self.read_end(walk, ReadRequest::LEN_MAX),
            None => {
                let start = walk.position();
                self.stage = Stage::Frames(walk);
                self.request_read(start, ReadRequest::LEN_MAX)
            }
        }
    }
}

/// Searches the end of a file for the record before `next`, the first record of the next segment. Only marks
/// may follow the record. `bytes` are the last bytes of the file, which begin at offset `base`. `salt` is the
/// salt of the segment.
///
/// Returns the layout of the record. `None` means that the whole segment has to be read: its end is invalid,
/// or the record is longer than `bytes`.
fn last_layout<F: Framing>(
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
