//! Makes index files with correct checksums, as `core/FORMAT.md` defines them.

use bytes::{Buf as _, BufMut as _};

const BLOCK_LEN: usize = 512;
const CHECKSUM_LEN: usize = 4;

/// Returns the bytes of a file without the checksums of its blocks.
pub(super) fn content_of(file: &[u8]) -> Vec<u8> {
    file.chunks(BLOCK_LEN).flat_map(|block| &block[..block.len() - CHECKSUM_LEN]).copied().collect()
}

/// Returns the file that has this content.
pub(super) fn with_block_checksums(content: &[u8]) -> Vec<u8> {
    let stamp = content.get(8..12).map_or(0, |mut stamp| stamp.get_u32_le());
    let mut file = Vec::new();
    for (number, block) in (0u64..).zip(content.chunks(BLOCK_LEN - CHECKSUM_LEN)) {
        let place = crc32c::crc32c_append(stamp, &number.to_le_bytes());
        file.put_slice(block);
        file.put_u32_le(crc32c::crc32c_append(place, block));
    }
    file
}
