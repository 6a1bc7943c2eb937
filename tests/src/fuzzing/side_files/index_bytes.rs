//! Makes index files of both versions with correct checksums, as `core/FORMAT.md` defines them.

use bytes::{Buf as _, BufMut as _};

const BLOCK_LEN: usize = 512;
const CHECKSUM_LEN: usize = 4;
const HEAD_LEN: usize = 42 * 8;

/// Returns the bytes of a file of version 3 without the checksums of its blocks.
pub(super) fn content_of(file: &[u8]) -> Vec<u8> {
    file.chunks(BLOCK_LEN).flat_map(|block| &block[..block.len() - CHECKSUM_LEN]).copied().collect()
}

/// Returns the file of version 3 that has this content.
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

/// Returns the file of version 2 that has this content.
pub(super) fn with_one_checksum(content: &[u8]) -> Vec<u8> {
    [content, &crc32c::crc32c(content).to_le_bytes()].concat()
}

/// Converts the content of a sound file to version 2, which the library only reads.
pub(super) fn as_version_2(content: &[u8]) -> Vec<u8> {
    let (mut numbers, mut rest) = content.split_at(HEAD_LEN);
    // The version and the stamp.
    numbers.advance(16);
    let [mut batches, mut filters, mut offsets, mut lists] =
        std::array::from_fn(|_| take(&mut rest, numbers.get_u64_le()));
    // The offset of the last event, and whether events are lost.
    numbers.advance(16);
    let mut converter = Converter { numbers, out: b"SLIX\x02\0\0\0".to_vec() };
    for _ in 0..6 {
        converter.number();
    }
    converter.packed(&mut offsets);
    converter.packed(&mut lists);
    converter.packed(&mut lists);
    for _column in 0..4 {
        converter.number();
        converter.section(&mut filters);
        converter.section(&mut lists);
        converter.packed(&mut lists);
    }
    converter.packed(&mut batches);
    converter.out
}

/// Copies the numbers of a head, and puts each section directly after its length.
struct Converter<'a> {
    numbers: &'a [u8],
    out: Vec<u8>,
}

impl Converter<'_> {
    fn number(&mut self) -> u64 {
        let number = self.numbers.get_u64_le();
        self.out.put_u64_le(number);
        number
    }

    fn section(&mut self, tier: &mut &[u8]) {
        let len = self.number();
        self.out.put_slice(take(tier, len));
    }

    fn packed(&mut self, tier: &mut &[u8]) {
        let lines_len = self.number().div_ceil(256) * 21;
        self.out.put_slice(take(tier, lines_len));
        self.section(tier);
    }
}

fn take<'a>(rest: &mut &'a [u8], len: u64) -> &'a [u8] {
    let len = usize::try_from(len).expect("the file is short");
    rest.split_off(..len).expect("the file is sound")
}
