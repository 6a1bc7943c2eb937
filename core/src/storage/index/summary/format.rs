//! The bytes of a summary, which `core/FORMAT.md` defines.
//!
//! The entries ascend by their hashes. Each is in the *home* block that its hash selects, or in the next one with room.
//! So a lookup needs no table in memory, and nearly always reads one block.

use alloc::vec::Vec;

use bytes::{Buf as _, BufMut as _};

use super::LEVELS;
use crate::storage::index::blocks::{BLOCK_LEN, Blocks, CONTENT_LEN};
use crate::storage::index::column::hash;

/// The magic and the version.
const VERSION_1: u64 = u64::from_le_bytes(*b"SLSU\x01\0\0\0");
/// Among a billion texts, one in a thousand absent ones has the hash of another.
const HASH_BITS: u32 = 40;
const ENTRY_LEN: usize = 7;
/// The most entries of a block. They follow their count.
const BLOCK_ENTRIES: usize = 72;
/// The average number of entries with the same home. One in 200 then has no room there.
const HOME_ENTRIES: usize = 60;

/// One bit for each part of a summary. The lowest is that of the oldest part.
pub(super) type PartSet = u16;

/// A field whose texts are in the summaries.
#[derive(Clone, Copy, Debug)]
pub(in crate::storage::index) enum Field {
    Tag = 0,
    Source = 1,
    Type = 2,
}

impl Field {
    pub(super) const ALL: [Self; 3] = [Self::Tag, Self::Source, Self::Type];

    pub(super) fn hash(self, key: u64, text: &[u8]) -> u64 {
        hash(key ^ self as u64, text) >> (u64::BITS - HASH_BITS)
    }
}

/// The parts that have a text with some hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct SummaryEntry {
    pub(super) hash: u64,
    pub(super) parts: PartSet,
}

impl SummaryEntry {
    fn decode(bytes: &[u8; ENTRY_LEN]) -> Self {
        let [a, b, c, d, e, parts @ ..] = *bytes;
        Self { hash: u64::from_le_bytes([a, b, c, d, e, 0, 0, 0]), parts: PartSet::from_le_bytes(parts) }
    }
}

/// The verified entries of a block.
pub(super) struct EntryBlock<'a>(&'a [[u8; ENTRY_LEN]]);

impl EntryBlock<'_> {
    pub(super) fn entries(&self) -> impl Iterator<Item = SummaryEntry> {
        self.0.iter().map(SummaryEntry::decode)
    }

    /// Returns the parts that have a hash. `None` if its entry may be in the next block.
    pub(super) fn find(&self, hash: u64) -> Option<PartSet> {
        let at = self.0.partition_point(|entry| SummaryEntry::decode(entry).hash < hash);
        let entry = self.0.get(at).map(SummaryEntry::decode).filter(|entry| entry.hash == hash);
        (at < BLOCK_ENTRIES).then(|| entry.map_or(0, |entry| entry.parts))
    }
}

/// The first block. It determines all other bytes of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SummaryHead {
    pub(super) level: u8,
    pub(super) parts: usize,
    pub(super) key: u64,
    /// Identifies the events of all segments.
    pub(super) digest: u64,
    homes: usize,
    blocks: Blocks,
}

impl SummaryHead {
    pub(super) fn new(level: u8, parts: usize, key: u64, digest: u64, entries: usize) -> Self {
        Self::with_homes(level, parts, key, digest, entries / HOME_ENTRIES + 1)
    }

    fn with_homes(level: u8, parts: usize, key: u64, digest: u64, homes: usize) -> Self {
        let mut head = Self { level, parts, key, digest, homes, blocks: Blocks { stamp: 0, len: 0 } };
        head.blocks.stamp = crc32c::crc32c(&head.numbers());
        head
    }

    /// Reads the first block of a file that has `file_len` bytes.
    pub(super) fn decode(block: &[u8], file_len: u64) -> Option<Self> {
        let mut numbers = block.get(size_of_val(&VERSION_1)..)?;
        let mut next = || numbers.try_get_u64_le().ok();
        let level = u8::try_from(next()?).ok()?;
        let parts = usize::try_from(next()?).ok()?;
        let key = next()?;
        let digest = next()?;
        let homes = usize::try_from(i32::try_from(next()?).ok()?).ok()?;

        let head = Self::with_homes(level, parts, key, digest, homes);
        let is_possible = (1..=LEVELS).contains(&level) && (2..=PartSet::BITS as usize).contains(&parts);
        (is_possible && head.file_len() == file_len && head.encode() == block).then_some(head)
    }

    fn numbers(&self) -> Vec<u8> {
        let numbers =
            [VERSION_1, self.level.into(), self.parts as u64, self.key, self.digest, self.homes as u64];
        numbers.map(u64::to_le_bytes).concat()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.sealed(0, self.numbers())
    }

    /// Returns a block with the first entries whose home is not after it.
    pub(super) fn encode_block(
        &self,
        number: usize,
        entries: &mut core::iter::Peekable<impl Iterator<Item = SummaryEntry>>,
    ) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(BLOCK_LEN);
        let mut count = 0;
        let due = core::iter::from_fn(|| entries.next_if(|entry| self.home_of(entry.hash) <= number));
        for entry in due.take(BLOCK_ENTRIES) {
            bytes.put_uint_le(entry.hash, HASH_BITS as usize / 8);
            bytes.put_u16_le(entry.parts);
            count += 1;
        }
        bytes.splice(..0, u32::to_le_bytes(count));
        self.sealed(number, bytes)
    }

    fn sealed(&self, number: usize, mut content: Vec<u8>) -> Vec<u8> {
        content.resize(CONTENT_LEN, 0);
        self.blocks.seal(number, &mut content);
        content
    }

    /// Verifies the block with this number.
    pub(super) fn decode_block<'a>(&self, number: usize, block: &'a [u8]) -> Option<EntryBlock<'a>> {
        let mut content = self.blocks.content_of(number, block.get(..BLOCK_LEN)?)?;
        let count = content.try_get_u32_le().ok()?;
        let (entries, _) = content.as_chunks();
        entries.get(..count as usize).map(EntryBlock)
    }

    /// Returns the number of the block in which the search for a hash begins.
    pub(super) fn home_of(&self, hash: u64) -> usize {
        let home = (u128::from(hash) * self.homes as u128) >> HASH_BITS;
        1 + usize::try_from(home).unwrap_or(0)
    }

    /// The number of blocks: this one, the homes, and one for the entries that the last home has no room for.
    pub(super) const fn block_count(&self) -> usize {
        self.homes + 2
    }

    pub(super) const fn file_len(&self) -> u64 {
        self.block_count() as u64 * BLOCK_LEN as u64
    }

    pub(super) fn segments(&self) -> usize {
        self.parts.pow(self.level.into())
    }
}
