//! Finds a single flipped bit from the wrong checksum of a frame.
//!
//! A CRC is linear: a flipped bit changes it by a value that depends only on the number of bits after the
//! flipped one. So one pass over these values finds the bit, without computing the checksum again.

/// The polynomial of CRC-32C, with reversed bits.
pub(super) const CASTAGNOLI: u32 = 0x82F6_3B78;
/// The polynomial of CRC-32/ISO-HDLC, with reversed bits.
pub(super) const ISO_HDLC: u32 = 0xEDB8_8320;

/// The position of a flipped bit. Bit 0 is the lowest bit of the first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlippedBit {
    /// A bit of the stored checksum.
    Checksum(usize),
    /// A bit of the bytes that the checksum covers.
    Covered(usize),
}

/// Returns the only bit whose flip makes the checksum correct. `difference` contains the bits in which the
/// stored and the computed checksum differ, and `covered` is the number of bytes that the checksum covers.
///
/// The result is unique if the frame is shorter than 256 MiB. Several wrong bits look like a single flipped
/// bit with a probability of `covered` / 2^29.
pub(super) fn find_flipped_bit(polynomial: u32, difference: u32, covered: usize) -> Option<FlippedBit> {
    match difference.count_ones() {
        0 => return None,
        1 => return Some(FlippedBit::Checksum(difference.trailing_zeros() as usize)),
        _ => {}
    }
    // A flip of the last covered bit changes the checksum by this value. Each earlier bit has its own value,
    // which the loop computes from that of the next bit.
    let mut change = polynomial;
    for bit in (0..covered.saturating_mul(8)).rev() {
        if change == difference {
            return Some(FlippedBit::Covered(bit));
        }
        change = (change >> 1) ^ if change & 1 == 1 { polynomial } else { 0 };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_found() {
        let bytes: [u8; 40] = core::array::from_fn(|at| u8::try_from(at * 37 % 251).unwrap());
        let (crc32c, iso) = (crc32c::crc32c(&bytes), crc32fast::hash(&bytes));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            let found = Some(FlippedBit::Covered(bit));
            let difference = crc32c::crc32c(&flipped) ^ crc32c;
            assert_eq!(find_flipped_bit(CASTAGNOLI, difference, bytes.len()), found);
            assert_eq!(find_flipped_bit(ISO_HDLC, crc32fast::hash(&flipped) ^ iso, bytes.len()), found);
        }
        assert_eq!(find_flipped_bit(CASTAGNOLI, 0, bytes.len()), None);
        assert_eq!(find_flipped_bit(CASTAGNOLI, 1 << 9, bytes.len()), Some(FlippedBit::Checksum(9)));
    }
}
