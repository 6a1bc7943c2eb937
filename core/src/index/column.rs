//! One text field of the events in a segment. Each distinct text is stored once, and each event stores the
//! number of its text.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::Hasher as _;
use core::ops::Range;

use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

use super::numbers::{BLOCK, Packed, blocks};
use super::packed_column::PackedColumn;

/// The number of slots in `Growing::recent`.
const RECENT: usize = 256;
/// A search looks at this many events one by one, before it compares whole blocks.
const NEAR: usize = 16;

/// A text field of consecutive events.
#[derive(Clone, Debug)]
pub(super) enum Column {
    Growing(Growing),
    Packed(Arc<PackedColumn>),
}

/// A column to which events can be added quickly.
#[derive(Clone, Debug)]
pub(super) struct Growing {
    /// The text of each event, as its position in `texts`.
    ids: Vec<u32>,
    texts: Texts,
    /// Recently added texts, as positions in `texts`. Most events repeat one of a few texts, and comparing a
    /// text is faster than hashing it. The last bytes of a text select its slot. Different texts can share a
    /// slot, so `push` compares the whole text.
    recent: Vec<u32>,
}

impl Growing {
    fn push(&mut self, text: &[u8]) {
        if self.recent.is_empty() {
            self.recent.resize(RECENT, 0);
        }
        let Some(recent) = self.recent.get_mut(slot(text)) else { return };
        if self.texts.get(*recent) != Some(text) {
            *recent = self.texts.insert(text, self.ids.len());
        }
        self.texts.note_event(*recent, self.ids.len());
        self.ids.push(*recent);
    }
}

impl Column {
    pub(super) fn new(seed: u64) -> Self {
        Self::Growing(Growing { ids: Vec::new(), texts: Texts::new(seed), recent: Vec::new() })
    }

    fn len(&self) -> usize {
        match self {
            Self::Growing(column) => column.ids.len(),
            Self::Packed(column) => column.len,
        }
    }

    /// Adds the text of the next event.
    pub(super) fn push(&mut self, text: &[u8]) {
        match self {
            Self::Growing(column) => column.push(text),
            // Recovery continues a sealed segment if the creation of the next one is unfinished.
            Self::Packed(column) => {
                let mut unpacked = Self::new(column.seed);
                unpacked.append(self);
                unpacked.push(text);
                *self = unpacked;
            }
        }
    }

    /// Adds the next event, which has the same `text` as the event before it.
    pub(super) fn repeat(&mut self, text: &[u8]) {
        if let Self::Growing(column) = self
            && let Some(id) = column.ids.last().copied()
        {
            column.texts.note_event(id, column.ids.len());
            column.ids.push(id);
        } else {
            self.push(text);
        }
    }

    /// Adds all events of `later`.
    pub(super) fn append(&mut self, later: &Self) {
        match later {
            Self::Growing(later) => {
                later.ids.iter().for_each(|id| self.push(later.texts.get(*id).unwrap_or_default()));
            }
            Self::Packed(later) => (0..later.len).for_each(|at| self.push(later.text_at(at))),
        }
    }

    /// Selects the events that have one of the texts in `wanted`. Returns `Some(None)` if all events match,
    /// and `None` if no event matches.
    pub(super) fn choose<'a>(
        &self,
        wanted: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> Option<Option<Chosen<'_>>> {
        if wanted.len() == 0 {
            return Some(None);
        }
        let find = |text| match self {
            Self::Growing(column) => column.texts.find(text),
            Self::Packed(column) => column.find(text),
        };
        let (mut ids, mut events, mut span) = (Ids::None, 0, self.len()..0);
        for (id, found) in wanted.filter_map(find) {
            ids = ids.and(id);
            events += u64::from(found.events);
            span =
                span.start.min(found.first as usize)..span.end.max((found.last as usize).saturating_add(1));
        }
        let column = match self {
            Self::Growing(column) => EventIds::Plain(&column.ids),
            Self::Packed(column) => EventIds::Packed(&column.ids),
        };
        match ids {
            Ids::None => None,
            _ if events == self.len() as u64 => Some(None),
            ids => Some(Some(Chosen { column, ids, events, span })),
        }
    }

    pub(super) fn packed(&self) -> Arc<PackedColumn> {
        match self {
            Self::Growing(Growing { ids, texts, .. }) => {
                let entries =
                    texts.entries.iter().map(|entry| (entry.begin + entry.len as usize, entry.found));
                Arc::new(PackedColumn::new(ids, (texts.seed, &texts.bytes), &entries))
            }
            Self::Packed(column) => Arc::clone(column),
        }
    }

    /// Releases memory that was reserved for more events.
    pub(super) fn compact(&mut self) {
        if let Self::Growing(column) = self {
            column.ids.shrink_to_fit();
            column.texts.compact();
            column.recent = Vec::new();
        }
    }
}

/// The position of the text of each event.
#[derive(Clone, Copy)]
enum EventIds<'a> {
    Plain(&'a [u32]),
    Packed(&'a Packed),
}

/// The events that have one of the selected texts.
pub(super) struct Chosen<'a> {
    column: EventIds<'a>,
    ids: Ids,
    /// The number of these events in the whole segment.
    pub(super) events: u64,
    /// The positions from the first to the last of these events.
    span: Range<usize>,
}

impl Chosen<'_> {
    /// Limits `range` to positions that can have one of these events.
    pub(super) fn narrow(&self, range: Range<usize>) -> Range<usize> {
        range.start.max(self.span.start)..range.end.min(self.span.end)
    }

    /// Whether the event at this position is selected.
    pub(super) fn has(&self, at: usize) -> bool {
        let id = match self.column {
            EventIds::Plain(ids) => ids.get(at).copied(),
            EventIds::Packed(ids) => ids.get(at).map(short),
        };
        id.is_some_and(|id| self.ids.as_slice().contains(&id))
    }

    /// Returns the position of the first selected event in `range`.
    pub(super) fn first(&self, mut range: Range<usize>) -> Option<usize> {
        let near = range.by_ref().take(NEAR).find(|at| self.has(*at));
        near.or_else(|| {
            blocks(range).find_map(|block| {
                let found =
                    |ids: &[u32]| self.ids.as_slice().iter().filter_map(|id| first_of(ids, *id)).min();
                self.look_at(block.clone(), found).map(|at| block.start + at)
            })
        })
    }

    /// Returns the position of the last selected event in `range`.
    pub(super) fn last(&self, mut range: Range<usize>) -> Option<usize> {
        let near = range.by_ref().rev().take(NEAR).find(|at| self.has(*at));
        near.or_else(|| {
            blocks(range).rev().find_map(|block| {
                let found = |ids: &[u32]| self.ids.as_slice().iter().filter_map(|id| last_of(ids, *id)).max();
                self.look_at(block.clone(), found).map(|at| block.start + at)
            })
        })
    }

    /// Adds 1 to the element of `hits` for each selected event of a range that is in one block.
    pub(super) fn add_hits(&self, block: Range<usize>, hits: &mut [u8; BLOCK]) {
        self.look_at(block, |ids| {
            for wanted in self.ids.as_slice() {
                hits.iter_mut()
                    .zip(ids)
                    .for_each(|(hits, id)| *hits = hits.wrapping_add((id == wanted).into()));
            }
        });
    }

    /// Whether `range` has all of these events.
    pub(super) const fn is_within(&self, range: &Range<usize>) -> bool {
        range.start <= self.span.start && self.span.end <= range.end
    }

    /// Calls `look` with the texts of a range that is in one block.
    fn look_at<R>(&self, block: Range<usize>, look: impl FnOnce(&[u32]) -> R) -> R {
        match self.column {
            EventIds::Plain(ids) => look(ids.get(block).unwrap_or_default()),
            EventIds::Packed(packed) => {
                let mut ids = [0; BLOCK];
                ids.iter_mut().zip(packed.part(block.clone())).for_each(|(id, number)| *id = short(number));
                look(ids.get(..block.len()).unwrap_or_default())
            }
        }
    }
}

/// This is fast, because `contains` compares many at once.
fn first_of(ids: &[u32], wanted: u32) -> Option<usize> {
    ids.contains(&wanted).then(|| ids.iter().position(|id| *id == wanted))?
}

fn last_of(ids: &[u32], wanted: u32) -> Option<usize> {
    ids.contains(&wanted).then(|| ids.iter().rposition(|id| *id == wanted))?
}

fn short(id: u64) -> u32 {
    u32::try_from(id).unwrap_or(u32::MAX)
}

/// Positions of texts. Most filters select a single text, which needs no allocation.
enum Ids {
    None,
    One(u32),
    Several(Vec<u32>),
}

impl Ids {
    fn and(self, id: u32) -> Self {
        match self {
            Self::None => Self::One(id),
            Self::One(other) => Self::Several([other, id].into()),
            Self::Several(mut ids) => {
                ids.push(id);
                Self::Several(ids)
            }
        }
    }

    fn as_slice(&self) -> &[u32] {
        match self {
            Self::None => &[],
            Self::One(id) => core::slice::from_ref(id),
            Self::Several(ids) => ids,
        }
    }
}

/// Distinct texts, each stored once.
#[derive(Clone, Debug)]
struct Texts {
    seed: u64,
    /// All texts without separators.
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// The positions in `entries`, by the hash of the text.
    by_hash: HashTable<u32>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The offset of the text in `bytes`.
    begin: usize,
    len: u32,
    found: Occurrences,
}

/// The events that have a text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Occurrences {
    /// Their number.
    pub(super) events: u32,
    /// The positions of the first and the last one.
    pub(super) first: u32,
    pub(super) last: u32,
}

impl Texts {
    fn new(seed: u64) -> Self {
        Self { seed, bytes: Vec::new(), entries: Vec::new(), by_hash: HashTable::new() }
    }

    fn get(&self, id: u32) -> Option<&[u8]> {
        text(&self.bytes, &self.entries, id)
    }

    /// Finds a text. Returns its position and its occurrences.
    fn find(&self, wanted: &[u8]) -> Option<(u32, Occurrences)> {
        let id = *self.by_hash.find(hash(self.seed, wanted), |id| self.get(*id) == Some(wanted))?;
        self.entries.get(id as usize).map(|entry| (id, entry.found))
    }

    /// Returns the position of a text. If the text is new, adds it with `at` as the position of its first
    /// event.
    fn insert(&mut self, new: &[u8], at: usize) -> u32 {
        if let Some((id, _)) = self.find(new) {
            return id;
        }
        // The number cannot overflow: a segment with 2^32 distinct texts would need hundreds of gigabytes.
        let id = number(self.entries.len());
        let (begin, first) = (self.bytes.len(), number(at));
        self.bytes.extend_from_slice(new);
        self.entries.push(Entry {
            begin,
            len: number(new.len()),
            found: Occurrences { events: 0, first, last: first },
        });
        let (seed, bytes, entries) = (self.seed, &self.bytes, &self.entries);
        let rehash = |id: &u32| hash(seed, text(bytes, entries, *id).unwrap_or_default());
        self.by_hash.insert_unique(hash(seed, new), id, rehash);
        id
    }

    fn note_event(&mut self, id: u32, at: usize) {
        if let Some(Entry { found, .. }) = self.entries.get_mut(id as usize) {
            found.last = number(at);
            found.events = found.events.saturating_add(1);
        }
    }

    fn compact(&mut self) {
        self.bytes.shrink_to_fit();
        self.entries.shrink_to_fit();
        let (seed, bytes, entries) = (self.seed, &self.bytes, &self.entries);
        self.by_hash.shrink_to_fit(|id| hash(seed, text(bytes, entries, *id).unwrap_or_default()));
    }
}

fn text<'a>(bytes: &'a [u8], entries: &[Entry], id: u32) -> Option<&'a [u8]> {
    let entry = entries.get(id as usize)?;
    bytes.get(entry.begin..)?.get(..entry.len as usize)
}

fn number(count: usize) -> u32 {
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
