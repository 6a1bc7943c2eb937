//! One field of the events in a segment. Each distinct text is stored once, with the positions of its events.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::Hasher as _;
use core::ops::Range;

use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

use super::packed_column::PackedColumn;
use super::positions::{List, Stored};

/// The number of slots in `Growing::recent`.
const RECENT: usize = 256;

/// The texts of one field. An event can have any number of them.
#[derive(Clone, Debug)]
pub(super) enum Column {
    Growing(Growing),
    Packed(Arc<PackedColumn>),
}

impl Column {
    pub(super) const fn new(seed: u64) -> Self {
        Self::Growing(Growing::new(seed))
    }

    /// Notes that the event `at` has a text. No later event may be noted for this text yet.
    pub(super) fn push(&mut self, text: &[u8], at: usize) {
        match self {
            Self::Growing(column) => column.push(text, at),
            // Recovery continues a sealed segment if the creation of the next one is unfinished.
            Self::Packed(column) => {
                let mut unpacked = Self::new(column.seed);
                unpacked.append(self, 0);
                unpacked.push(text, at);
                *self = unpacked;
            }
        }
    }

    /// Adds all events of `later`. Its first event gets the position `first`.
    pub(super) fn append(&mut self, later: &Self, first: usize) {
        let add = |(text, list): (&[u8], List<'_>)| {
            list.iter().for_each(|at| self.push(text, first.saturating_add(at)));
        };
        match later {
            Self::Growing(later) => (0..later.entries.len()).filter_map(|id| later.get(id)).for_each(add),
            Self::Packed(later) => later.iter().for_each(add),
        }
    }

    /// Returns the events that have a text.
    pub(super) fn find(&self, text: &[u8]) -> Option<List<'_>> {
        match self {
            Self::Growing(column) => {
                column.get(column.find(hash(column.seed, text), text)? as usize).map(|(_, list)| list)
            }
            Self::Packed(column) => column.find(text),
        }
    }

    /// Reads the first byte of the entries that [`find`](Self::find) would search in each column.
    pub(super) fn prefetch<'a>(columns: impl Iterator<Item = &'a Self>, text: &[u8]) {
        let (mut hashed, mut all) = (None, 0);
        for column in columns {
            let Self::Packed(column) = column else { continue };
            let known = hashed.filter(|(seed, _)| *seed == column.seed);
            let (_, hash) = *hashed.insert(known.unwrap_or_else(|| (column.seed, hash(column.seed, text))));
            all ^= column.candidates(hash).and_then(<[u8]>::first).unwrap_or(&0);
        }
        core::hint::black_box(all);
    }

    /// Packs the column of a segment with this number of events.
    pub(super) fn packed(&self, events: usize) -> Arc<PackedColumn> {
        match self {
            Self::Growing(column) => {
                let hashes: Vec<_> = column.entries.iter().map(|entry| entry.hash).collect();
                Arc::new(PackedColumn::new((column.seed, events), &hashes, |id| column.get(id)))
            }
            Self::Packed(column) => Arc::clone(column),
        }
    }
}

/// A column to which events can be added quickly.
#[derive(Clone, Debug)]
pub(super) struct Growing {
    seed: u64,
    /// All texts without separators.
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// The indexes of `entries`, by the hash of the text.
    by_hash: HashTable<u32>,
    /// The indexes of recently added texts. Most events repeat one of a few texts, and comparing a text is
    /// faster than hashing it. The last bytes of a text select its slot, which other texts can share.
    recent: Vec<u32>,
}

#[derive(Clone, Debug)]
struct Entry {
    /// The range of the text in `bytes`.
    text: Range<usize>,
    hash: u64,
    positions: Positions,
}

/// Ascending positions. They fit into 32 bits: the index of a longer segment would not fit into memory.
#[derive(Clone, Debug)]
enum Positions {
    /// Adjacent events need no allocation. Most texts are in one event, or in all.
    Run(Range<u32>),
    Scattered(Vec<u32>),
}

impl Positions {
    /// Adds a position, unless it is the last one already. An event can have a tag twice.
    fn push(&mut self, at: u32) {
        match self {
            Self::Run(run) if at <= run.end => run.end = at.saturating_add(1).max(run.end),
            Self::Run(run) => {
                let mut all = Vec::with_capacity(run.len().saturating_add(1).max(6));
                all.extend(run.chain([at]));
                *self = Self::Scattered(all);
            }
            Self::Scattered(all) if all.last() < Some(&at) => all.push(at),
            Self::Scattered(_) => {}
        }
    }
}

impl Growing {
    const fn new(seed: u64) -> Self {
        Self { seed, bytes: Vec::new(), entries: Vec::new(), by_hash: HashTable::new(), recent: Vec::new() }
    }

    fn push(&mut self, text: &[u8], at: usize) {
        let (slot, at) = (slot(text), number(at));
        let recent = self.recent.get(slot).copied().filter(|id| self.has_text(*id, text));
        let id = recent.unwrap_or_else(|| self.insert(text, at));
        if self.recent.is_empty() {
            self.recent.resize(RECENT, 0);
        }
        if let (Some(recent), Some(entry)) = (self.recent.get_mut(slot), self.entries.get_mut(id as usize)) {
            *recent = id;
            entry.positions.push(at);
        }
    }

    /// Returns the index of a text. If the text is new, adds it for the event `at`.
    fn insert(&mut self, new: &[u8], at: u32) -> u32 {
        let hash = hash(self.seed, new);
        if let Some(id) = self.find(hash, new) {
            return id;
        }
        let (id, text) = (number(self.entries.len()), self.bytes.len()..self.bytes.len() + new.len());
        self.bytes.extend_from_slice(new);
        self.entries.push(Entry { text, hash, positions: Positions::Run(at..at) });
        let entries = &self.entries;
        self.by_hash.insert_unique(hash, id, |id| entries.get(*id as usize).map_or(0, |entry| entry.hash));
        id
    }

    fn find(&self, hash: u64, wanted: &[u8]) -> Option<u32> {
        self.by_hash.find(hash, |id| self.has_text(*id, wanted)).copied()
    }

    fn has_text(&self, id: u32, text: &[u8]) -> bool {
        self.entries.get(id as usize).is_some_and(|entry| self.bytes.get(entry.text.clone()) == Some(text))
    }

    fn get(&self, id: usize) -> Option<(&[u8], List<'_>)> {
        let entry = self.entries.get(id)?;
        let list = match &entry.positions {
            Positions::Run(run) => List::new(Stored::Run, run.start as usize..run.end as usize),
            Positions::Scattered(all) => List::new(Stored::Plain(all), 0..all.len()),
        };
        Some((self.bytes.get(entry.text.clone())?, list))
    }
}

pub(super) fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Hashes a text with a key, because clients choose the texts. A client that does not know the key cannot
/// find texts with the same hash.
pub(super) fn hash(seed: u64, text: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(seed, 0);
    hasher.write(text);
    hasher.finish()
}

/// The slot of a text in `recent`. The texts of a program usually differ in their last bytes.
fn slot(text: &[u8]) -> usize {
    let ending = match text.last_chunk() {
        Some(last) => u64::from_le_bytes(*last),
        None => text.iter().fold(0, |ending, byte| ending << 8 | u64::from(*byte)),
    };
    // Fibonacci hashing: the highest bits depend on all bits of the key.
    let [highest, ..] = ending.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    usize::from(highest)
}
