//! Corrects a single flipped bit of a frame.

use crate::storage::framing::{Front, front};
use crate::storage::{Bounds, Frame, Layout};
use crate::{Framing, Seq};

/// The longest frame that is corrected. At this length, one in 512 frames with several wrong bits looks like
/// a frame with a single flipped bit. In longer frames, this would happen more often.
pub(super) const CORRECTED_LEN_MAX: usize = 1024 * 1024;

/// A flipped bit that was corrected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorrectedBit {
    /// The offset of the byte in the file.
    pub offset: u64,
    /// The bit of the byte, from 0 for the lowest to 7.
    pub bit: u8,
    /// The record that contains the bit. `None` for a mark.
    pub seq: Option<Seq>,
}

/// Finds the bit whose flip turns the first bytes into a frame that `fits`. Leaves this bit corrected in
/// `bytes`, and returns its position: bit 0 is the lowest bit of the first byte.
pub(super) fn correct<F: Framing>(
    layout: Layout,
    bytes: &mut [u8],
    fits: &mut dyn FnMut(&Frame<'_, F>) -> bool,
) -> Option<usize> {
    if let Bounds::Len(len) = F::bounds(bytes)
        && let Some(bit) = bytes.get(..len).and_then(|frame| F::flipped_bit(layout, frame))
        && is_corrected_by::<F>(layout, bytes, bit, fits)
    {
        return Some(bit);
    }
    // The first bytes contain the length. If the length is wrong, the checksum covers the wrong bytes and
    // reveals nothing. So try every bit of the first bytes.
    (0..F::PREFIX_LEN * 8).find(|bit| is_corrected_by::<F>(layout, bytes, *bit, fits))
}

/// Flips a bit. Flips it back if the frame is still invalid.
fn is_corrected_by<F: Framing>(
    layout: Layout,
    bytes: &mut [u8],
    bit: usize,
    fits: &mut dyn FnMut(&Frame<'_, F>) -> bool,
) -> bool {
    flip(bytes, bit);
    let is_valid = matches!(front::<F>(layout, bytes), Front::Whole { frame, .. } if fits(&frame));
    if !is_valid {
        flip(bytes, bit);
    }
    is_valid
}

fn flip(bytes: &mut [u8], bit: usize) {
    if let Some(byte) = bytes.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
}
