//! The blocks of an index file or a summary. Each has its own checksum, so a search can verify a few bytes without the rest.
//!
//! The *content* of a file is its bytes without these checksums.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{BufMut as _, Bytes};

use super::large;

/// The length of a block in the file. Only the last one can be shorter.
pub(super) const BLOCK_LEN: usize = 512;
const CHECKSUM_LEN: usize = 4;
/// The bytes of content in a block.
pub(super) const CONTENT_LEN: usize = BLOCK_LEN - CHECKSUM_LEN;

/// Divides the content of one file into blocks, and verifies them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Blocks {
    /// A checksum of the whole content. It is part of each block's checksum, so no block of another file is valid.
    pub(super) stamp: u32,
    /// The length of the content.
    pub(super) len: usize,
}

impl Blocks {
    /// Returns the bytes of the file whose content consists of these parts.
    pub(super) fn encode(self, parts: &[Bytes]) -> Vec<u8> {
        let mut file = large::with_capacity(self.file_range(&(0..self.len)).end);
        let mut block = Vec::with_capacity(BLOCK_LEN);
        let mut left = self.len;
        for mut part in parts.iter().map(|part| &part[..]) {
            while !part.is_empty() {
                let room = CONTENT_LEN - block.len();
                let (taken, rest) = part.split_at(part.len().min(room));
                block.put_slice(taken);
                left -= taken.len();
                part = rest;
                if block.len() == CONTENT_LEN || left == 0 {
                    self.seal(file.len() / BLOCK_LEN, &mut block);
                    file.append(&mut block);
                }
            }
        }
        file
    }

    /// Adds the checksum to the content of the block with this number.
    pub(super) fn seal(self, number: usize, block: &mut Vec<u8>) {
        block.put_u32_le(self.checksum(number, block));
    }

    /// Returns the content of the block with this number. `None` if it is invalid.
    pub(super) fn content_of(self, number: usize, block: &[u8]) -> Option<&[u8]> {
        let (content, checksum) = block.split_last_chunk()?;
        (self.checksum(number, content) == u32::from_le_bytes(*checksum)).then_some(content)
    }

    /// Extends a range of the content to whole blocks.
    pub(super) fn widen(self, range: &Range<usize>) -> Range<usize> {
        let start = range.start / CONTENT_LEN * CONTENT_LEN;
        let end = range.end.div_ceil(CONTENT_LEN).saturating_mul(CONTENT_LEN);
        start..end.min(self.len)
    }

    /// Returns the bytes of the file whose blocks contain a range of the content.
    pub(super) fn file_range(self, range: &Range<usize>) -> Range<usize> {
        let with_checksums = |at: usize| at.saturating_add(at.div_ceil(CONTENT_LEN) * CHECKSUM_LEN);
        let whole = self.widen(range);
        with_checksums(whole.start)..with_checksums(whole.end)
    }

    /// Returns a range of the content. `bytes` must begin with its [`file_range`](Self::file_range). Returns `None`
    /// if a block is incomplete or invalid.
    pub(super) fn verify(self, range: &Range<usize>, bytes: &[u8]) -> Option<Bytes> {
        let bytes = bytes.get(..self.file_range(range).len())?;
        let first = range.start / CONTENT_LEN;
        let mut content = large::with_capacity(bytes.len());
        for (number, block) in (first..).zip(bytes.chunks(BLOCK_LEN)) {
            content.put_slice(self.content_of(number, block)?);
        }

        let content = Bytes::from(content);
        let wanted = content.get(range.start % CONTENT_LEN..)?.get(..range.len())?;
        Some(content.slice_ref(wanted))
    }

    fn checksum(self, number: usize, block: &[u8]) -> u32 {
        let place = crc32c::crc32c_append(self.stamp, &(number as u64).to_le_bytes());
        crc32c::crc32c_append(place, block)
    }
}
