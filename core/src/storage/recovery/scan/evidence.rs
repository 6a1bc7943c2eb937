//! Collects the evidence for the verdict. One pass searches the file from the first invalid byte to its end.

use alloc::boxed::Box;

use crate::storage::framing::{front_mark, possible_marks};
use crate::storage::{Layout, Mark};
use crate::{Framing, SegmentId, Seq};

use super::unmarked::UnmarkedTail;
use super::verdict::Evidence;

/// Zeros to compare with, one page at a time.
static ZEROS: [u8; 4096] = [0; 4096];

/// The first invalid frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct BadFrame {
    /// The offset of the frame.
    pub(super) offset: u64,
    /// Length of the frame. `None` if its length is invalid or exceeds the file.
    pub(super) len: Option<u64>,
    /// Whether the file ends inside the frame.
    pub(super) cut_short: bool,
    /// Whether the checksum is correct.
    pub(super) checksum_right: bool,
}

/// The conditions that a mark must meet to count as proof.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProofCriteria {
    pub(super) segment: SegmentId,
    pub(super) layout: Layout,
    /// The salt of the segment. `None` in version 1, which has no marks. A valid mark with any salt then
    /// proves that the version number is corrupt.
    pub(super) salt: Option<u64>,
    /// The sequence number of the record that was expected at the invalid frame. A mark proves that this
    /// record was durable only if its durable end is higher.
    pub(super) expected: Seq,
}

/// A search for marks and for zero blocks, from the first invalid byte to the end of the file.
///
/// The caller passes the bytes in order. Consecutive pieces may overlap, so that a mark at the border of two
/// pieces is complete in the second one.
#[derive(Debug)]
pub(super) struct EvidenceSearch {
    pub(super) bad: BadFrame,
    criteria: ProofCriteria,
    file_bytes: u64,
    block_bytes: u64,
    /// All bytes before this offset were compared with zero.
    zeros_to: u64,
    /// All offsets before this one were searched for marks.
    marks_to: u64,
    last_non_zero: Option<u64>,
    first_zero_block: Option<u64>,
    block_is_zero: bool,
    proof: Option<Mark>,
    /// The searched bytes, if the segment has no marks and the frame may be torn.
    unmarked: Option<Box<UnmarkedTail>>,
}

impl EvidenceSearch {
    pub(super) fn new(bad: BadFrame, criteria: ProofCriteria, file_bytes: u64, block_bytes: u64) -> Self {
        let block_bytes = block_bytes.max(1);
        let needs_tail = !criteria.layout.has_marks() && !bad.checksum_right;
        let unmarked = needs_tail.then(|| Box::new(UnmarkedTail::new(criteria, bad.offset, block_bytes)));
        Self {
            bad,
            criteria,
            file_bytes,
            block_bytes,
            zeros_to: bad.offset,
            marks_to: bad.offset,
            last_non_zero: None,
            first_zero_block: None,
            block_is_zero: true,
            proof: None,
            unmarked,
        }
    }

    pub(super) const fn segment(&self) -> SegmentId {
        self.criteria.segment
    }

    pub(super) const fn proof(&self) -> Option<Mark> {
        self.proof
    }

    /// Returns the offset of the next piece, or `None` at the end of the file.
    pub(super) fn next_offset(&self) -> Option<u64> {
        (self.zeros_to < self.file_bytes).then_some(self.marks_to)
    }

    /// Searches one more piece, which begins at `base`.
    pub(super) fn feed<F: Framing>(&mut self, piece: &[u8], base: u64) {
        // Preallocated zeros contain no mark, and only the first block of them is evidence.
        if self.first_zero_block.is_some() && is_zero(piece) {
            self.zeros_to = self.zeros_to.max(base + piece.len() as u64);
            self.marks_to = base + (piece.len() + 1).saturating_sub(F::MARK_LEN) as u64;
        } else {
            self.search_zeros(piece, base);
            self.search_marks::<F>(piece, base);
        }
        // Zeros after other bytes can be the end of a valid record.
        if self.last_non_zero.is_some()
            && let Some(tail) = &mut self.unmarked
        {
            tail.feed(piece, base);
        }
    }

    /// Whether later records prove that the invalid frame of a version 1 file is corrupt.
    pub(super) fn is_proven_by_records<F: Framing>(&self) -> bool {
        let content = usize::try_from(self.bytes_with_content()).unwrap_or(usize::MAX);
        self.unmarked.as_ref().is_some_and(|tail| tail.is_corrupt::<F>(content))
    }

    /// The number of bytes from the first invalid byte to the last byte that is not zero.
    pub(super) fn bytes_with_content(&self) -> u64 {
        self.last_non_zero.map_or(0, |last| last + 1 - self.bad.offset)
    }

    /// Returns the evidence. The whole file must have been searched.
    pub(super) fn evidence<F: Framing>(&self, last: bool, meets_successor: bool) -> Evidence {
        Evidence {
            last,
            short: false,
            head_invalid: false,
            rest_zero: self.last_non_zero.is_none(),
            meets_successor,
            proven_beyond: self.proof.is_some(),
            checksum_right: self.bad.checksum_right,
            torn: self.is_torn::<F>(),
        }
    }

    /// Whether the frame is certainly torn. Either the file ends inside the frame, or a part of the frame was
    /// never written and is zero. This part is a whole disk block, or extends from inside the frame to the
    /// end of the file.
    ///
    /// If the length of the frame is invalid, the frame is assumed to end at the last byte that is not zero.
    /// It has at least the minimum length of a frame.
    fn is_torn<F: Framing>(&self) -> bool {
        let content_end = self.bad.offset + self.bytes_with_content();
        let shortest = content_end.max(self.bad.offset.saturating_add(F::FRAME_LEN_MIN as u64));
        let frame_end = self.bad.len.map_or(shortest, |len| self.bad.offset.saturating_add(len));
        self.bad.cut_short
            || content_end < frame_end
            || self.first_zero_block.is_some_and(|start| start < frame_end)
    }

    fn search_zeros(&mut self, piece: &[u8], base: u64) {
        let skip = usize::try_from(self.zeros_to.saturating_sub(base)).unwrap_or(usize::MAX);
        let mut rest = piece.get(skip..).unwrap_or_default();
        while !rest.is_empty() {
            let block_end = (self.zeros_to / self.block_bytes + 1).saturating_mul(self.block_bytes);
            let in_block = usize::try_from(block_end - self.zeros_to).unwrap_or(usize::MAX);
            let (part, behind) = rest.split_at_checked(in_block).unwrap_or((rest, &[]));
            if !is_zero(part) {
                let within = part.iter().rposition(|byte| *byte != 0).unwrap_or(0);
                self.last_non_zero = Some(self.zeros_to + within as u64);
                self.block_is_zero = false;
            }
            self.zeros_to += part.len() as u64;
            // An incomplete block at the end of the file needs no check. If it is zero and the frame reaches
            // into it, the end of the frame is zero, which already counts as torn.
            if self.zeros_to == block_end {
                if self.block_is_zero && self.first_zero_block.is_none() {
                    self.first_zero_block = Some((block_end - self.block_bytes).max(self.bad.offset));
                }
                self.block_is_zero = true;
            }
            rest = behind;
        }
    }

    fn search_marks<F: Framing>(&mut self, piece: &[u8], base: u64) {
        // The next piece begins at `marks_to`. So a mark that crosses the end of this piece is complete in
        // the next one.
        self.marks_to = base + (piece.len() + 1).saturating_sub(F::MARK_LEN) as u64;
        if self.proof.is_none() {
            let proof =
                possible_marks::<F>(piece).find(|(at, window)| self.is_proof::<F>(window, base + *at as u64));
            self.proof = proof.and_then(|(_, window)| F::parse_mark(window));
        }
    }

    /// Whether a mark at this offset proves that the invalid bytes were durable. The checksum is verified
    /// last, so that crafted bytes cannot slow down the search.
    fn is_proof<F: Framing>(&self, window: &[u8], at: u64) -> bool {
        let Some(mark) = F::parse_mark(window) else { return false };
        let fits = mark.offset == at
            && mark.may_belong_to(self.criteria.salt)
            && (mark.durable_end > self.criteria.expected || self.criteria.salt.is_none());
        fits && front_mark::<F>(self.criteria.layout, window).is_some()
    }
}

/// Whether all bytes are zero.
pub(in crate::storage::recovery) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
}
