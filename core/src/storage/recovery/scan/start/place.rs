//! The parts of a scan that a file follower uses, because it reads on where a scan would end.

use super::StartPoint;
use crate::storage::Layout;
use crate::storage::files::Naming;
use crate::storage::recovery::scan::segment::{SegmentHead, ValidHead, read_head};
use crate::{Framing, SegmentId, Seq};

impl StartPoint {
    /// Returns the place of a frame. `next` is the first record at or after it.
    pub(crate) fn at(segment: SegmentId, offset: u64, next: Seq) -> Self {
        Self { segment, offset, next, from: next, undone: Seq::ZERO }
    }

    pub(crate) const fn segment(&self) -> SegmentId {
        self.segment
    }

    /// Returns the offset of a frame, or 0 for the beginning of the segment.
    pub(crate) const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the first record after the offset.
    pub(crate) const fn next_record(&self) -> Seq {
        self.next
    }
}

impl Layout {
    /// Checks the header and the first mark of a file. Returns `None` if they are incomplete or invalid.
    pub(crate) fn of_head<F: Framing>(head: &[u8], segment: SegmentId, naming: Naming) -> Option<ValidHead> {
        let Ok(SegmentHead::Valid(head)) = read_head::<F>(head, segment, naming, None) else { return None };
        Some(head)
    }
}
