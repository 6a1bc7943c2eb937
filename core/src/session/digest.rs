//! The digest of a session's events. It can be stored and continued later, so that a session that starts from
//! a snapshot still has the digest of its whole history.

use core::slice;

use bytes::BufMut;
use sha2::block_api::compress256;

use crate::Seq;
use crate::base::sbe::{Fields, SbeError, put_data};

/// The SHA-256 digest of a sequence of events. It covers the length (4 bytes), number (8 bytes) and payload
/// of each event, with little-endian integers. It does not depend on the segments that contain the events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventDigest {
    /// The hash of all complete blocks.
    hash: [u32; 8],
    /// The number of bytes so far.
    len: u64,
    /// The bytes after the last complete block. The other bytes of the array are left over from earlier
    /// blocks.
    rest: [u8; BLOCK_LEN],
}

/// The number of bytes that SHA-256 processes at once.
const BLOCK_LEN: usize = 64;
/// The initial hash, which the standard FIPS 180-4 defines.
const START: [u32; 8] =
    [0x6a09_e667, 0xbb67_ae85, 0x3c6e_f372, 0xa54f_f53a, 0x510e_527f, 0x9b05_688c, 0x1f83_d9ab, 0x5be0_cd19];

/// Computes the digest of events for a replay check. An implementation may use another thread.
pub trait Digester {
    /// Adds the next event.
    ///
    /// # Panics
    /// Panics if the event is longer than 4 GiB.
    fn take(&mut self, seq: Seq, event: &[u8]);

    /// Returns the digest of all events so far.
    fn so_far(&mut self) -> [u8; 32];
}

impl Default for EventDigest {
    fn default() -> Self {
        Self { hash: START, len: 0, rest: [0; BLOCK_LEN] }
    }
}

impl EventDigest {
    /// Adds the next event.
    ///
    /// # Panics
    /// Panics if the event is longer than 4 GiB.
    pub fn update(&mut self, seq: Seq, event: &[u8]) {
        self.update_encoded(&Self::head(seq, event));
        self.update_encoded(event);
    }

    /// Returns the bytes that the digest covers before the event's payload.
    ///
    /// # Panics
    /// Panics if the event is longer than 4 GiB.
    #[must_use]
    pub fn head(seq: Seq, event: &[u8]) -> [u8; 12] {
        let len = u32::try_from(event.len());
        assert!(len.is_ok(), "the event is longer than 4 GiB; an event has at most 16 MiB");
        let mut head = [0; 12];
        let (len_at, seq_at) = head.split_at_mut(4);
        len_at.copy_from_slice(&len.unwrap_or_default().to_le_bytes());
        seq_at.copy_from_slice(&seq.get().to_le_bytes());
        head
    }

    /// Adds the next bytes of the encoded events. An encoded event is its [head](Self::head) followed by its
    /// payload. The bytes may begin or end inside an event.
    pub fn update_encoded(&mut self, mut piece: &[u8]) {
        let held = self.rest_len();
        // A restored length can be any number. SHA-256 uses only its lower bits.
        self.len = self.len.wrapping_add(piece.len() as u64);
        if held > 0 {
            let (now, later) = piece.split_at(piece.len().min(BLOCK_LEN - held));
            self.hold(held, now);
            if held + now.len() < BLOCK_LEN {
                return;
            }
            compress256(&mut self.hash, slice::from_ref(&self.rest));
            piece = later;
        }
        let (blocks, rest) = piece.as_chunks();
        compress256(&mut self.hash, blocks);
        self.hold(0, rest);
    }

    /// Copies bytes to position `at` of the incomplete block.
    fn hold(&mut self, at: usize, bytes: &[u8]) {
        self.rest.iter_mut().skip(at).zip(bytes).for_each(|(held, byte)| *held = *byte);
    }

    fn rest_len(&self) -> usize {
        // The remainder is less than 64.
        usize::try_from(self.len % BLOCK_LEN as u64).unwrap_or_default()
    }

    /// Returns the digest of all events.
    #[must_use]
    pub fn finish(mut self) -> [u8; 32] {
        // The padding is a bit 1, zeros, and the number of bits in the last 8 bytes of a block.
        let bits = self.len.wrapping_mul(8);
        let zeros = (2 * BLOCK_LEN - 9 - self.rest_len()) % BLOCK_LEN;
        self.update_encoded(&[0x80]);
        self.update_encoded([0; BLOCK_LEN].get(..zeros).unwrap_or_default());
        self.update_encoded(&bits.to_be_bytes());
        let mut digest = [0; 32];
        for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(self.hash) {
            *bytes = word.to_be_bytes();
        }
        digest
    }

    /// Returns the first 8 bytes of the digest of all events so far.
    pub(crate) fn first_bytes(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.clone().finish();
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// Writes the fixed fields of a stored digest: the hash of all complete blocks, and the number of bytes.
    pub(crate) fn put_fields(&self, out: &mut impl BufMut) {
        for word in self.hash {
            out.put_u32_le(word);
        }
        out.put_u64_le(self.len);
    }

    /// Writes its variable data: the bytes after the last complete block.
    pub(crate) fn put_rest(&self, out: &mut impl BufMut) {
        put_data(self.rest.get(..self.rest_len()).unwrap_or_default(), out);
    }

    /// Reads the fixed fields of a stored digest. It is incomplete without [`with_rest`](Self::with_rest).
    pub(crate) fn from_fields(block: &mut Fields<'_>) -> Result<Self, SbeError> {
        let mut hash = [0; 8];
        for word in &mut hash {
            *word = block.u32("digest")?;
        }
        Ok(Self { hash, len: block.u64("length of the digest")?, rest: [0; BLOCK_LEN] })
    }

    /// Reads the variable data, which must have the length that the fixed fields require.
    pub(crate) fn with_rest(mut self, data: &mut Fields<'_>) -> Result<Self, SbeError> {
        let rest = data.data("digest")?;
        if rest.len() != self.rest_len() {
            return Err(SbeError::Short("digest"));
        }
        self.hold(0, rest);
        Ok(self)
    }
}

impl Digester for EventDigest {
    fn take(&mut self, seq: Seq, event: &[u8]) {
        self.update(seq, event);
    }

    fn so_far(&mut self) -> [u8; 32] {
        self.clone().finish()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use sha2::{Digest as _, Sha256};

    use super::*;

    fn stored(digest: &EventDigest) -> Vec<u8> {
        let mut out = Vec::new();
        digest.put_fields(&mut out);
        digest.put_rest(&mut out);
        out
    }

    fn restore(stored: &[u8]) -> Result<EventDigest, SbeError> {
        let mut fields = Fields { rest: stored, is_older: false };
        EventDigest::from_fields(&mut fields)?.with_rest(&mut fields)
    }

    #[test]
    fn a_stored_and_restored_digest_equals_sha_256() {
        let bytes: Vec<u8> = (0..300_u16).map(|n| (n % 251) as u8).collect();
        for len in 0..bytes.len() {
            let expected: [u8; 32] = Sha256::digest(&bytes[..len]).into();
            for first in [0, 1, 63, 64, 65, 200].map(|first| len.min(first)) {
                let mut digest = EventDigest::default();
                digest.update_encoded(&bytes[..first]);
                let mut digest = restore(&stored(&digest)).unwrap();
                digest.update_encoded(&bytes[first..len]);
                assert_eq!(digest.finish(), expected, "{len} bytes, stored after {first}");
            }
        }
        let too_short = [&[0; 32][..], &3_u64.to_le_bytes(), &[2, 0], b"ab"].concat();
        assert_eq!(restore(&too_short), Err(SbeError::Short("digest")));
    }

    #[test]
    fn a_restored_length_wraps_around() {
        let mut digest = restore(&[&[1; 32][..], &(u64::MAX - 63).to_le_bytes(), &[0, 0]].concat()).unwrap();
        digest.update_encoded(&[7; 65]);
        assert_eq!(stored(&digest)[32..], [1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 7]);
    }
}
