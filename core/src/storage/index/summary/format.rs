//! The bytes of a summary, which `core/FORMAT.md` defines.
//!
//! The entries ascend by their hashes. Each is in the *home* block that its hash selects, or in the next one with room.
//! So a lookup needs no table in memory, and nearly always one read.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Buf as _, BufMut as _};

use super::LEVELS;
use crate::storage::index::blocks::{BLOCK_LEN, Blocks, CONTENT_LEN};
use crate::storage::index::column::hash;

/// Among a billion texts, one in a thousand absent ones has the hash of another.
pub(super) const HASH_BITS: u32 = 40;
const HASH_LEN: usize = HASH_BITS as usize / 8;
/// The bit in the length of a place that stands for [`Place::precedes_checkpoint`].
const CHECKPOINT_BIT: u32 = 1 << 23;

/// The shape of the entries in one version of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    magic: u64,
    entry_len: usize,
    /// The average number of entries with the same home.
    home_entries: usize,
    /// The most blocks after the last home, for the entries that it has no room for.
    spare_blocks: usize,
    /// The blocks that one read of a lookup covers.
    read_blocks: usize,
}

impl Version {
    /// Each hash has one entry with its parts. One in 200 has no room in its home.
    const OF_PARTS: Self = Self {
        magic: u64::from_le_bytes(*b"SLSU\x01\0\0\0"),
        entry_len: 7,
        home_entries: 60,
        spare_blocks: 1,
        read_blocks: 1,
    };
    /// A rare hash has one entry for each event instead. These come in runs, so they often reach the next block.
    const OF_PLACES: Self = Self {
        magic: u64::from_le_bytes(*b"SLSU\x02\0\0\0"),
        entry_len: 16,
        home_entries: 25,
        spare_blocks: 24,
        read_blocks: 2,
    };

    /// The most entries of a block. They follow their count.
    const fn block_entries(self) -> usize {
        (CONTENT_LEN - size_of::<u32>()) / self.entry_len
    }
}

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

/// The place of one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// The distance from the first event of the summary.
    pub(super) number: u32,
    offset: u32,
    len: u32,
    /// Whether the next event is the checkpoint of a follower.
    pub(super) precedes_checkpoint: bool,
}

impl Place {
    /// Returns `None` if an entry has no room for these numbers.
    pub(super) fn new(number: u64, bytes: Range<u64>, precedes_checkpoint: bool) -> Option<Self> {
        let number = number.try_into().ok()?;
        let offset = bytes.start.try_into().ok()?;
        let len = u32::try_from(bytes.end.checked_sub(bytes.start)?).ok()?;
        (1..CHECKPOINT_BIT).contains(&len).then_some(Self { number, offset, len, precedes_checkpoint })
    }

    /// The bytes of the event in its segment, including the marks after it.
    pub(super) fn bytes(self) -> Range<u64> {
        let start = u64::from(self.offset);
        start..start + u64::from(self.len)
    }
}

/// Where a text is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Location {
    /// In these parts, and in no others.
    Parts(PartSet),
    /// In this event, and in those of the other entries with the same hash.
    Event(Place),
}

/// A location of the texts with some hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct SummaryEntry {
    pub(super) hash: u64,
    pub(super) location: Location,
}

impl SummaryEntry {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[a, b, c, d, e], rest) = bytes.split_first_chunk()?;
        let hash = u64::from_le_bytes([a, b, c, d, e, 0, 0, 0]);
        let location = match *rest {
            [low, high] | [low, high, .., 0, 0, 0] => Location::Parts(PartSet::from_le_bytes([low, high])),
            _ => {
                let mut fields = rest;
                let number = fields.try_get_u32_le().ok()?;
                let offset = fields.try_get_u32_le().ok()?;
                let flagged = u32::try_from(fields.try_get_uint_le(3).ok()?).ok()?;
                let precedes_checkpoint = flagged & CHECKPOINT_BIT != 0;
                Location::Event(Place { number, offset, len: flagged & !CHECKPOINT_BIT, precedes_checkpoint })
            }
        };
        Some(Self { hash, location })
    }

    fn encode(self, version: Version, out: &mut Vec<u8>) {
        let end = out.len() + version.entry_len;
        out.put_uint_le(self.hash, HASH_LEN);
        match self.location {
            Location::Parts(parts) => out.put_u16_le(parts),
            Location::Event(Place { number, offset, len, precedes_checkpoint }) => {
                let flagged = if precedes_checkpoint { len | CHECKPOINT_BIT } else { len };
                out.put_u32_le(number);
                out.put_u32_le(offset);
                out.put_uint_le(flagged.into(), 3);
            }
        }
        assert!(out.len() <= end, "only a summary of segments has places");
        out.resize(end, 0);
    }
}

/// The verified entries of a block.
pub(super) struct EntryBlock<'a> {
    bytes: &'a [u8],
    version: Version,
}

impl EntryBlock<'_> {
    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = SummaryEntry> {
        self.bytes.chunks_exact(self.version.entry_len).filter_map(SummaryEntry::decode)
    }

    /// Iterates over the entries with a hash.
    pub(super) fn find(&self, hash: u64) -> impl Iterator<Item = Location> {
        let wanted = hash.to_le_bytes();
        let entries = self.bytes.chunks_exact(self.version.entry_len);
        let found = entries.filter(move |entry| entry.first_chunk::<HASH_LEN>() == wanted.first_chunk());
        found.filter_map(SummaryEntry::decode).map(|entry| entry.location)
    }

    /// Whether the next block may have an entry with this hash.
    pub(super) fn may_continue(&self, hash: u64) -> bool {
        let is_full = self.bytes.len() == self.version.block_entries() * self.version.entry_len;
        is_full
            && self.entries().next_back().is_some_and(|last| match last.location {
                Location::Parts(_) => last.hash < hash,
                Location::Event(_) => last.hash <= hash,
            })
    }
}

/// The first block. It determines all other bytes of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SummaryHead {
    version: Version,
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
        let version = if level == 1 { Version::OF_PLACES } else { Version::OF_PARTS };
        Self::with_homes(version, level, parts, key, digest, entries / version.home_entries + 1)
    }

    fn with_homes(version: Version, level: u8, parts: usize, key: u64, digest: u64, homes: usize) -> Self {
        let mut head =
            Self { version, level, parts, key, digest, homes, blocks: Blocks { stamp: 0, len: 0 } };
        head.blocks.stamp = crc32c::crc32c(&head.numbers());
        head
    }

    /// Reads the first block of a file that has `file_len` bytes.
    pub(super) fn decode(block: &[u8], file_len: u64) -> Option<Self> {
        let mut numbers = block;
        let mut next = || numbers.try_get_u64_le().ok();
        let magic = next()?;
        let version =
            [Version::OF_PARTS, Version::OF_PLACES].into_iter().find(|version| version.magic == magic)?;
        let level = u8::try_from(next()?).ok()?;
        let parts = usize::try_from(next()?).ok()?;
        let key = next()?;
        let digest = next()?;
        let homes = usize::try_from(i32::try_from(next()?).ok()?).ok()?;

        let head = Self::with_homes(version, level, parts, key, digest, homes);
        let is_possible = (1..=LEVELS).contains(&level) && (2..=PartSet::BITS as usize).contains(&parts);
        (is_possible && head.file_len() == file_len && head.encode() == block).then_some(head)
    }

    fn numbers(&self) -> Vec<u8> {
        let numbers = [
            self.version.magic,
            self.level.into(),
            self.parts as u64,
            self.key,
            self.digest,
            self.homes as u64,
        ];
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
        for entry in due.take(self.version.block_entries()) {
            entry.encode(self.version, &mut bytes);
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
        let bytes = content.get(..(count as usize).checked_mul(self.version.entry_len)?)?;
        Some(EntryBlock { bytes, version: self.version })
    }

    /// Whether rare texts have the places of their events.
    pub(super) fn has_places(&self) -> bool {
        self.version == Version::OF_PLACES
    }

    /// Returns the blocks that a lookup reads to get this one.
    pub(super) fn blocks_from(&self, block: usize) -> Range<usize> {
        block..(block + self.version.read_blocks).min(self.block_count()).max(block + 1)
    }

    /// Returns the number of the block in which the search for a hash begins.
    pub(super) fn home_of(&self, hash: u64) -> usize {
        let home = (u128::from(hash) * self.homes as u128) >> HASH_BITS;
        1 + usize::try_from(home).unwrap_or(0)
    }

    /// The number of blocks: this one, the homes, and the spare ones.
    pub(super) fn block_count(&self) -> usize {
        1 + self.homes + self.homes.clamp(1, self.version.spare_blocks)
    }

    pub(super) fn file_len(&self) -> u64 {
        self.block_count() as u64 * BLOCK_LEN as u64
    }

    pub(super) fn segments(&self) -> usize {
        self.parts.pow(self.level.into())
    }
}
