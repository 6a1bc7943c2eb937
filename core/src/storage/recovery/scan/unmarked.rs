//! Distinguishes corruption from a torn write in version 1, which has no marks.
//!
//! Valid records after an invalid frame are not enough, because a disk writes blocks in any order. But a
//! crash only leaves bytes unwritten, and these are zero up to the end of their block or missing from the
//! file.

use alloc::vec::Vec;

use super::evidence::ProofCriteria;
use crate::base::config::PAYLOAD_BYTES_MAX;
use crate::storage::framing::{Front, bounds_in, front};
use crate::storage::{Bounds, Checksum, Frame, Layout};
use crate::{Framing, Seq};

/// The most bytes that are examined. Two frames of any length fit.
const HELD_MAX: usize = 2 * PAYLOAD_BYTES_MAX + (1 << 20);
/// The most bytes whose checksums are computed, because crafted payloads can contain many possible frames.
const CHECKED_MAX: usize = 4 * HELD_MAX;
/// The most places at which the invalid frame is assumed to end.
const ENDS_MAX: usize = 4;
/// The length fields of a frame. An opaque record has only the first.
const LENGTH_FIELDS: [LengthField; 3] = [
    LengthField { distance: 4, width: 4 },
    LengthField { distance: 6, width: 2 },
    LengthField { distance: 8, width: 2 },
];
const CHECKSUM_LEN: usize = 4;

/// The place of a length in the prefix of a frame.
#[derive(Clone, Copy)]
struct LengthField {
    /// The bytes from the beginning of the field to the end of the prefix.
    distance: usize,
    width: usize,
}

/// The bytes of a version 1 file from its first invalid frame on. All positions count from this frame.
#[derive(Debug)]
pub(super) struct UnmarkedTail {
    criteria: ProofCriteria,
    offset: u64,
    block_bytes: u64,
    bytes: Vec<u8>,
}

impl UnmarkedTail {
    pub(super) const fn new(criteria: ProofCriteria, offset: u64, block_bytes: u64) -> Self {
        Self { criteria, offset, block_bytes, bytes: Vec::new() }
    }

    /// Adds the piece of the file that begins at `base`. The caller may leave out the first pieces if they
    /// are zero.
    pub(super) fn feed(&mut self, piece: &[u8], base: u64) {
        let at = usize::try_from(base.saturating_sub(self.offset)).unwrap_or(usize::MAX);
        if at < HELD_MAX {
            self.bytes.resize(at, 0);
            self.bytes.extend_from_slice(piece);
        }
    }

    /// Whether a valid record follows the invalid frame, and no crash explains the frame. Only zeros follow
    /// the first `content` bytes.
    pub(super) fn is_corrupt<F: Framing>(&self, content: usize) -> bool {
        let mut records = self.later_records::<F>(content).peekable();
        // An active writer may have completed the frame since the scan first read it.
        if self.number::<F>(&self.bytes).is_some() || records.peek().is_none() {
            return false;
        }

        let successors = records.filter(|(_, seq)| *seq == self.criteria.expected.next());
        let mut frames = successors.take(ENDS_MAX).filter_map(|(end, _)| self.bytes.get(..end));
        !self.may_be_torn::<F>() || frames.any(|frame| self.was_changed::<F>(frame))
    }

    /// Returns the position and the number of each valid record that begins before `end`.
    fn later_records<F: Framing>(&self, end: usize) -> impl Iterator<Item = (usize, Seq)> {
        let mut budget = CHECKED_MAX;
        (1..self.bytes.len().min(end)).filter_map(move |at| {
            let rest = self.bytes.get(at..)?;
            let len = crate::storage::recovery::salvage::plausible_len::<F>(rest, self.criteria.expected)?;
            let frame = rest.get(..len)?;
            budget = budget.checked_sub(len)?;
            Some((at, self.number::<F>(frame)?))
        })
    }

    /// Returns the number of the valid record with which `bytes` begin.
    fn number<F: Framing>(&self, bytes: &[u8]) -> Option<Seq> {
        match front::<F>(self.criteria.layout, bytes) {
            Front::Whole { frame: Frame::Record(record, _), .. } => Some(F::seq(record)),
            _ => None,
        }
    }

    /// Returns the length that the invalid frame states, if it begins like the expected record.
    fn stated_len<F: Framing>(&self) -> Option<usize> {
        let Bounds::Len(len) = bounds_in::<F>(self.criteria.layout, &self.bytes) else { return None };
        let has_version = F::HEADER_LEN > 0 || F::stated_version(&self.bytes) == Some(1);
        (has_version && F::stated_seq(&self.bytes) == Some(self.criteria.expected)).then_some(len)
    }

    /// Whether the frame may have an unwritten byte, and begins like the expected record up to that byte.
    fn may_be_torn<F: Framing>(&self) -> bool {
        let len = self.stated_len::<F>().unwrap_or(F::FRAME_LEN_MIN - CHECKSUM_LEN);
        let unwritten = (0..len).find(|at| self.may_be_unwritten(*at));
        let Some(written) = unwritten.and_then(|at| self.bytes.get(..at)) else { return false };

        let agrees = |at, wanted: &[u8]| written.iter().skip(at).zip(wanted).all(|(a, b)| a == b);
        let begins_right = F::HEADER_LEN > 0 || (agrees(0, &F::MAGIC) && agrees(F::MAGIC.len(), &[1]));
        begins_right
            && bounds_in::<F>(self.criteria.layout, written) != Bounds::Unreadable
            && agrees(F::PREFIX_LEN, &self.criteria.expected.get().to_le_bytes())
    }

    /// Whether written bytes have changed in `frame`, which ends where the next record begins.
    fn was_changed<F: Framing>(&self, frame: &[u8]) -> bool {
        if self.stated_len::<F>() != Some(frame.len()) {
            return self.has_changed_prefix::<F>(frame);
        }
        // The fields are right, so their zeros were written.
        if !(F::FRAME_LEN_MIN - CHECKSUM_LEN..frame.len()).any(|at| self.may_be_unwritten(at)) {
            return true;
        }
        // A lost block is the usual trace of a crash, and its checksum can look like that of a flipped bit.
        let mut blocks = (1..frame.len()).filter(|at| self.left_in_block(*at) == self.block_bytes);
        !blocks.any(|at| self.may_be_unwritten(at)) && self.has_flipped_bit::<F>(frame)
    }

    /// Whether flipping one written bit makes the frame valid.
    fn has_flipped_bit<F: Framing>(&self, frame: &[u8]) -> bool {
        let layouts =
            [Checksum::IsoHdlc, Checksum::Castagnoli].map(|checksum| Layout { version: 1, checksum });
        let covered = layouts.into_iter().filter_map(|layout| F::flipped_bit(layout, frame));

        // The checksum does not cover the texts of an event, but a NUL or invalid UTF-8 shows the place.
        let texts = if F::HEADER_LEN == 0 { frame.get(F::FRAME_LEN_MIN..).unwrap_or_default() } else { &[] };
        let valid = texts.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let at = F::FRAME_LEN_MIN + valid.find('\0').unwrap_or(valid.len());
        let near_invalid_text = (at - 4) * 8..(at + 4) * 8;

        let mut bits = covered.chain(near_invalid_text).filter(|bit| !self.may_be_unwritten(bit / 8));
        bits.any(|bit| {
            flipped(frame, bit).is_some_and(|frame| self.number::<F>(&frame) == Some(self.criteria.expected))
        })
    }

    /// Whether written bytes have changed in the fields of `frame`. A repair is another length or one flipped bit
    /// that makes the frame valid. There must be a repair, and each one must change a byte that was certainly written.
    fn has_changed_prefix<F: Framing>(&self, frame: &[u8]) -> bool {
        let Some(fields) = frame.get(..F::FRAME_LEN_MIN - CHECKSUM_LEN) else { return false };
        let lengths = LENGTH_FIELDS.iter().filter_map(|field| with_len::<F>(fields, *field, frame.len()));
        let flips = (0..fields.len() * 8).filter_map(|bit| flipped(fields, bit));
        let rest = frame.get(fields.len()..).unwrap_or_default();
        let is_repair = |repaired: &Vec<u8>| {
            F::bounds(repaired) == Bounds::Len(frame.len())
                && F::stated_seq(repaired) == Some(self.criteria.expected)
                && self.number::<F>(&[repaired, rest].concat()).is_some()
        };
        let changes_written_byte = |repaired: Vec<u8>| {
            (0..fields.len()).any(|at| fields.get(at) != repaired.get(at) && !self.may_be_unwritten(at))
        };

        let mut repairs = lengths.chain(flips).filter(is_repair).peekable();
        repairs.peek().is_some() && repairs.all(changes_written_byte)
    }

    /// Whether the bytes from `at` to the end of their block are zero or missing.
    fn may_be_unwritten(&self, at: usize) -> bool {
        let left = usize::try_from(self.left_in_block(at)).unwrap_or(usize::MAX);
        let rest = self.bytes.get(at..).unwrap_or_default();
        rest.get(..left).unwrap_or(rest).iter().rev().all(|byte| *byte == 0)
    }

    const fn left_in_block(&self, at: usize) -> u64 {
        self.block_bytes - self.offset.saturating_add(at as u64) % self.block_bytes
    }
}

/// Returns the fields of a frame, with one of its [`LENGTH_FIELDS`] set so that the frame has `len` bytes.
fn with_len<F: Framing>(fields: &[u8], field: LengthField, len: usize) -> Option<Vec<u8>> {
    let LengthField { distance, width } = field;
    let mut fields = fields.to_vec();
    let at = F::PREFIX_LEN.checked_sub(distance)?;
    fields.get_mut(at..at + width)?.fill(0);
    let Bounds::Len(others) = F::bounds(&fields) else { return None };
    let value = len.checked_sub(others)?.to_le_bytes();
    fields.get_mut(at..at + width)?.copy_from_slice(value.get(..width)?);
    Some(fields)
}

fn flipped(bytes: &[u8], bit: usize) -> Option<Vec<u8>> {
    let mut bytes = bytes.to_vec();
    *bytes.get_mut(bit / 8)? ^= 1 << (bit % 8);
    Some(bytes)
}
