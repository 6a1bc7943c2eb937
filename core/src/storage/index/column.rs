//! One field of the events in a segment. Each distinct text is stored once, with the positions of its events.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::Hasher as _;
use core::ops::Range;

use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

use super::large;
use super::packed_column::PackedColumn;
use super::positions::{Joined, List, Stored};
use super::sections::FromFile;

/// The most slots in `Growing::recent`.
const RECENT_MAX: usize = 4096;
/// The number of tables in `Growing::by_hash`.
const TABLES: usize = 16;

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
            // The segment has grown since its index was stored.
            Self::Packed(column) => {
                let mut unpacked = Growing::new(column.seed);
                unpacked.append(self, 0);
                unpacked.push(text, at);
                *self = Self::Growing(unpacked);
            }
        }
    }

    /// Adds all events of `later`, which get these positions.
    pub(super) fn append(&mut self, later: &Self, positions: Range<usize>) {
        match self {
            Self::Growing(column) => column.append(later, positions.start),
            Self::Packed(column) => *column = join(column, later, positions),
        }
    }

    pub(super) fn for_each_text<'a>(&'a self, visit: impl FnMut((&'a [u8], List<'a>))) {
        match self {
            Self::Growing(column) => {
                (0..column.entries.len()).filter_map(|id| column.get(id)).for_each(visit);
            }
            Self::Packed(column) => column.iter().for_each(visit),
        }
    }

    /// Returns the events that have a text.
    pub(super) fn find<'a>(&'a self, text: &[u8], fetched: FromFile<'a>) -> Option<List<'a>> {
        match self {
            Self::Growing(column) => {
                let id = column.find(hash(column.seed, text), text)?;
                let (_, list) = column.get(id as usize)?;
                Some(list)
            }
            Self::Packed(column) => column.find(text, fetched),
        }
    }

    /// Sets the flag of each column unless a filter in memory shows that it lacks a text. Also touches the entries that
    /// [`find`](Self::find) will search. Each step has its own short loop, because the processor overlaps only loads
    /// that are a few instructions apart.
    pub(super) fn sift<'a>(columns: impl Iterator<Item = &'a Self>, text: &[u8], may_have: &mut [bool]) {
        let mut hashed = Vec::with_capacity(may_have.len());
        // The segments of one opening share their seed.
        let mut last: Option<(u64, u64)> = None;
        for (column, may_have) in columns.zip(may_have) {
            let Self::Packed(column) = column else {
                *may_have = true;
                continue;
            };
            last.take_if(|(seed, _)| *seed != column.seed);
            let (_, hash) = *last.get_or_insert_with(|| (column.seed, hash(column.seed, text)));
            hashed.push((&**column, hash, may_have));
        }

        let mut touched = 0;
        for (column, hash, _) in &hashed {
            touched ^= column.first_byte_of_bucket(*hash);
        }

        hashed.retain(|(column, hash, _)| !column.rules_out(*hash, None));
        for (column, hash, may_have) in hashed {
            *may_have = true;
            let entries = column.candidates(hash, None).unwrap_or_default();
            touched ^= entries.first().unwrap_or(&0) ^ entries.last().unwrap_or(&0);
        }
        core::hint::black_box(touched);
    }

    /// Packs the column of a segment with this number of events.
    pub(super) fn packed(&self, events: usize) -> Arc<PackedColumn> {
        match self {
            Self::Growing(column) => {
                let mut hashes = large::with_capacity(column.entries.len());
                hashes.extend(column.entries.iter().map(|entry| entry.hash));
                let get = |id| {
                    let (text, earlier) = column.get(id)?;
                    Some((text, Joined { earlier, later: List::EMPTY, shift: events }))
                };
                Arc::new(PackedColumn::new(column.seed, events, &hashes, get))
            }
            Self::Packed(column) if column.events == events => Arc::clone(column),
            // Events without tags have followed, and the bytes of an entry depend on the number of events.
            Self::Packed(column) => join(column, &Self::new(column.seed), column.events..events),
        }
    }
}

/// Packs two adjacent columns as one. The events of `later` get these positions. Unpacking `earlier` instead would
/// take several times its memory.
fn join(earlier: &PackedColumn, later: &Column, positions: Range<usize>) -> Arc<PackedColumn> {
    let mut texts = large::with_capacity(earlier.iter().count());
    texts.extend(earlier.iter().map(|(text, _)| text));
    later.for_each_text(|(text, _)| {
        if earlier.find(text, None).is_none() {
            large::reserve(&mut texts, 1);
            texts.push(text);
        }
    });

    let mut hashes = large::with_capacity(texts.len());
    hashes.extend(texts.iter().map(|text| hash(earlier.seed, text)));
    let get = |id: usize| {
        let text = *texts.get(id)?;
        let earlier = earlier.find(text, None).unwrap_or(List::EMPTY);
        let later = later.find(text, None).unwrap_or(List::EMPTY);
        Some((text, Joined { earlier, later, shift: positions.start }))
    };
    Arc::new(PackedColumn::new(earlier.seed, positions.end, &hashes, get))
}

/// A column to which events can be added quickly.
#[derive(Clone, Debug)]
pub(super) struct Growing {
    seed: u64,
    /// All texts without separators.
    bytes: Vec<u8>,
    entries: Vec<TextEntry>,
    /// The indexes of `entries`, by the hash of the text. There are several tables, so that none becomes [`large`].
    by_hash: Vec<HashTable<u32>>,
    /// The [`ending`] and the index of recently added texts. Most events repeat one of a few texts, and comparing
    /// a text is faster than hashing it. The ending selects the slot, which other texts can share.
    recent: Vec<(u64, u32)>,
}

#[derive(Clone, Debug)]
struct TextEntry {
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
    /// A count, and an array that begins with that many positions. Most entities have only a few events in a
    /// segment.
    Few(u8, [u32; 7]),
    /// A copy of the last position, and the list of all. The copy saves a cache miss in `push`.
    Scattered(u32, Vec<u32>),
}

impl Positions {
    /// Adds a position, unless it is the last one already. An event can have a tag twice.
    fn push(&mut self, at: u32) {
        match self {
            Self::Run(run) if at <= run.end => run.end = at.saturating_add(1).max(run.end),
            Self::Run(run) if run.len() == 1 => *self = Self::Few(2, [run.start, at, 0, 0, 0, 0, 0]),
            Self::Run(run) => *self = Self::Scattered(at, run.chain([at]).collect()),
            Self::Few(len, few) if few.get(usize::from(*len) - 1) >= Some(&at) => {}
            Self::Few(len, few) => match few.get_mut(usize::from(*len)) {
                Some(next) => {
                    *len += 1;
                    *next = at;
                }
                None => *self = Self::Scattered(at, few.iter().copied().chain([at]).collect()),
            },
            Self::Scattered(last, _) if *last >= at => {}
            Self::Scattered(last, all) => {
                *last = at;
                all.push(at);
            }
        }
    }
}

impl Growing {
    const fn new(seed: u64) -> Self {
        Self { seed, bytes: Vec::new(), entries: Vec::new(), by_hash: Vec::new(), recent: Vec::new() }
    }

    fn push(&mut self, text: &[u8], at: usize) {
        let ending = ending(text);
        let at = number(at);
        let id = match self.recent.get(self.slot(ending)) {
            Some(&(recent_ending, id)) if recent_ending == ending && self.has_start(id, text) => id,
            _ => {
                let id = self.insert(text, at);
                self.note_recent(ending, id);
                id
            }
        };
        if let Some(entry) = self.entries.get_mut(id as usize) {
            entry.positions.push(at);
        }
    }

    /// Puts a text into its slot of `recent`, which grows with the number of texts.
    fn note_recent(&mut self, ending: u64, id: u32) {
        let slots = (self.entries.len() * 8).next_power_of_two();
        // Every slot must have the true ending of its text, so the new slots get this text too.
        self.recent.resize(slots.min(RECENT_MAX), (ending, id));
        let slot = self.slot(ending);
        if let Some(recent) = self.recent.get_mut(slot) {
            *recent = (ending, id);
        }
    }

    /// Adds all events of `later`. Its first event gets the position `first`.
    fn append(&mut self, later: &Column, first: usize) {
        later.for_each_text(|(text, list)| {
            for at in list.iter() {
                self.push(text, first.saturating_add(at));
            }
        });
    }

    fn slot(&self, ending: u64) -> usize {
        // Fibonacci hashing: the highest bits depend on all bits of the key.
        let [first, second, ..] = ending.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        (usize::from(u16::from_be_bytes([first, second])) * self.recent.len()) >> u16::BITS
    }

    /// Returns the index of a text. If the text is new, adds it for the event `at`.
    fn insert(&mut self, new: &[u8], at: u32) -> u32 {
        let hash = hash(self.seed, new);
        if let Some(id) = self.find(hash, new) {
            return id;
        }

        let id = number(self.entries.len());
        let text = self.bytes.len()..self.bytes.len() + new.len();
        large::reserve(&mut self.bytes, new.len());
        large::reserve(&mut self.entries, 1);
        self.bytes.extend_from_slice(new);
        self.entries.push(TextEntry { text, hash, positions: Positions::Run(at..at) });

        let entries = &self.entries;
        self.by_hash.resize_with(TABLES, HashTable::new);
        let table = self.by_hash.get_mut(table_of(hash)).expect("all tables exist");
        table.insert_unique(hash, id, |id| entries.get(*id as usize).map_or(0, |entry| entry.hash));
        id
    }

    fn find(&self, hash: u64, wanted: &[u8]) -> Option<u32> {
        self.by_hash.get(table_of(hash))?.find(hash, |id| self.has_text(*id, wanted)).copied()
    }

    fn has_text(&self, id: u32, text: &[u8]) -> bool {
        self.entries.get(id as usize).is_some_and(|entry| self.bytes.get(entry.text.clone()) == Some(text))
    }

    /// Works like `has_text` if the endings are equal. Most texts then need no call to compare memory.
    fn has_start(&self, id: u32, text: &[u8]) -> bool {
        let Some(entry) = self.entries.get(id as usize) else { return false };
        let Some(known) = self.bytes.get(entry.text.clone()) else { return false };
        match text.len() {
            // The first eight bytes and the ending cover the whole text.
            len @ ..=16 => known.len() == len && known.first_chunk::<8>() == text.first_chunk(),
            _ => known == text,
        }
    }

    fn get(&self, id: usize) -> Option<(&[u8], List<'_>)> {
        let entry = self.entries.get(id)?;
        let list = match &entry.positions {
            Positions::Run(run) => List::new(Stored::Run, run.start as usize..run.end as usize),
            Positions::Few(len, few) => List::new(Stored::Plain(few), 0..usize::from(*len)),
            Positions::Scattered(_, all) => List::new(Stored::Plain(all), 0..all.len()),
        };
        Some((self.bytes.get(entry.text.clone())?, list))
    }
}

/// Selects a table by bits in the middle of the hash, because each table uses the lowest and the highest ones.
fn table_of(hash: u64) -> usize {
    let [_, _, middle, ..] = hash.to_be_bytes();
    usize::from(middle) % TABLES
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

/// The last eight bytes of a text. The texts of a program usually differ in these.
fn ending(text: &[u8]) -> u64 {
    match text.last_chunk() {
        Some(last) => u64::from_le_bytes(*last),
        None => text.iter().fold(0, |ending, byte| ending << 8 | u64::from(*byte)),
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn sifting_keeps_each_column_that_has_the_text_whatever_its_seed() {
        let column = |seed, text: &[u8]| {
            let mut column = Column::new(seed);
            column.push(text, 0);
            Column::Packed(column.packed(1))
        };
        let columns = [column(0, b"a"), column(1, b"a"), column(1, b"b"), Column::new(1), column(0, b"a")];
        let mut may_have = [false; 5];
        Column::sift(columns.iter(), b"a", &mut may_have);
        assert_eq!(may_have, [true, true, false, true, true]);

        Column::sift(columns.iter(), b"b", &mut may_have);
        assert_eq!(may_have, [true; 5], "a second text clears no flag");
    }

    fn positions(column: &Column, text: &[u8]) -> Vec<usize> {
        column.find(text, None).map(|list| list.iter().collect()).unwrap_or_default()
    }

    #[test]
    fn texts_that_differ_in_one_byte_or_in_their_length_stay_apart() {
        let with_one = |len, at| Vec::from_iter((0..len).map(|n| u8::from(n == at)));
        let texts = Vec::from_iter((0..20).flat_map(|len| (0..=len).map(move |at| with_one(len, at))));
        for (a, b) in texts.iter().flat_map(|a| texts.iter().map(move |b| (a, b))).filter(|(a, b)| a != b) {
            let mut column = Column::new(7);
            [a, b, a].iter().enumerate().for_each(|(at, text)| column.push(text, at));
            assert_eq!([positions(&column, a), positions(&column, b)], [vec![0, 2], vec![1]], "{a:?} {b:?}");
        }
    }

    #[test]
    fn a_tag_of_all_packed_events_does_not_spread_to_later_events_without_tags() {
        let mut column = Column::new(7);
        column.push(b"tag", 0);
        column.push(b"tag", 1);
        let grown = Column::Packed(column.packed(2)).packed(300);
        assert_eq!(grown.events, 300, "a file states only this number");
        assert_eq!(positions(&Column::Packed(grown), b"tag"), [0, 1]);
    }

    #[test]
    fn every_pattern_of_events_is_listed_once_even_if_each_has_the_text_twice() {
        for pattern in 0..1 << 10 {
            let (mut column, events) =
                (Column::new(7), Vec::from_iter((0..10).filter(|at| pattern >> at & 1 == 1)));
            events.iter().flat_map(|at| [at, at]).for_each(|at| column.push(b"tag", *at));
            assert_eq!(positions(&column, b"tag"), events);
            assert_eq!(positions(&Column::Packed(column.packed(10)), b"tag"), events);
        }
    }
}
