//! The parts of a scan that a follower uses, because it reads on where a scan would end.

use super::StartPoint;
use crate::files::Naming;
use crate::recovery::scan::segment::{SegmentHead, read_head};
use crate::{Framing, Layout, SegmentId, Seq};

impl StartPoint {
    /// Returns the place of a frame. `next` is the first record at or after it.
    pub(crate) fn at(segment: SegmentId, offset: u64, next: Seq) -> Self {
        Self { segment, offset, next, from: next, undone: Seq::ZERO }
    }

    /// Returns the segment, the offset of a mark or 0, and the first record after it.
    pub(crate) const fn place(&self) -> (SegmentId, u64, Seq) {
        (self.segment, self.offset, self.next)
    }
}

impl Layout {
    /// Checks the header and the first mark of a file. Returns its layout, its salt, its first record and the
    /// offset of that record. `None` if they are incomplete or invalid.
    pub(crate) fn of_head<F: Framing>(
        head: &[u8],
        segment: SegmentId,
        naming: Naming,
    ) -> Option<(Self, Option<u64>, Seq, u64)> {
        let Ok(SegmentHead::Valid(head)) = read_head::<F>(head, segment, naming, None) else { return None };
        Some((head.layout, head.mark.map(|mark| mark.salt), head.first, head.records_at))
    }
}
