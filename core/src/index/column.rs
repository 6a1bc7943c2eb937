//! One text field of the events in a segment. Each distinct text is stored once, and each event stores the
//! number of its text.

use alloc::vec::Vec;
use core::hash::Hasher as _;
use core::ops::Range;

use hashbrown::HashTable;
use siphasher::sip::SipHasher13;

/// The number of slots in `Column::recent`.
const RECENT: usize = 256;
/// A search compares this many events at once.
const CHUNK: usize = 64;

/// A text field of consecutive events.
#[derive(Clone, Debug)]
pub(super) struct Column {
    /// The text of each event, as its position in `texts`.
    ids: Vec<u32>,
    texts: Texts,
    /// Recently added texts, as positions in `texts`. Most events repeat one of a few texts, and comparing a
    /// text is faster than hashing it. The last bytes of a text select its slot. Different texts can share a
    /// slot, so `push` compares the whole text.
    recent: Vec<u32>,
}

impl Column {
    pub(super) fn new(seed: u64) -> Self {
        Self { ids: Vec::new(), texts: Texts::new(seed), recent: Vec::new() }
    }

    /// Adds the text of the next event.
    pub(super) fn push(&mut self, text: &[u8]) {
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

    /// Adds the next event, which has the same text as the event before it.
    pub(super) fn repeat(&mut self) {
        if let Some(id) = self.ids.last().copied() {
            self.texts.note_event(id, self.ids.len());
            self.ids.push(id);
        }
    }

    /// Adds all events of `later`.
    pub(super) fn append(&mut self, later: &Self) {
        later.ids.iter().for_each(|id| self.push(later.texts.get(*id).unwrap_or_default()));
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
        let (mut ids, mut events, mut span) = (Ids::None, 0, self.ids.len()..0);
        for (id, entry) in wanted.filter_map(|text| self.texts.find(text)) {
            ids = ids.and(id);
            events += u64::from(entry.events);
            span = span.start.min(entry.first as usize)..span.end.max(entry.last as usize + 1);
        }
        match ids {
            Ids::None => None,
            _ if events == self.ids.len() as u64 => Some(None),
            ids => Some(Some(Chosen { column: &self.ids, ids, events, span })),
        }
    }

    /// Releases memory that was reserved for more events.
    pub(super) fn compact(&mut self) {
        self.ids.shrink_to_fit();
        self.texts.compact();
        self.recent = Vec::new();
    }
}

/// The events that have one of the selected texts.
pub(super) struct Chosen<'a> {
    column: &'a [u32],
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
        self.column.get(at).is_some_and(|id| self.ids.as_slice().contains(id))
    }

    /// Returns the position of the first selected event in `range`.
    pub(super) fn first(&self, mut range: Range<usize>) -> Option<usize> {
        let near = range.by_ref().take(CHUNK).find(|at| self.has(*at));
        near.or_else(|| {
            let skipped = self.column.get(range.clone())?.chunks(CHUNK).position(|ids| self.is_in(ids))?;
            (range.start + skipped * CHUNK..range.end).find(|at| self.has(*at))
        })
    }

    /// Returns the position of the last selected event in `range`.
    pub(super) fn last(&self, mut range: Range<usize>) -> Option<usize> {
        let near = range.by_ref().rev().take(CHUNK).find(|at| self.has(*at));
        near.or_else(|| {
            let skipped = self.column.get(range.clone())?.rchunks(CHUNK).position(|ids| self.is_in(ids))?;
            (range.start..range.end - skipped * CHUNK).rfind(|at| self.has(*at))
        })
    }

    /// Whether one of these events is selected. This is fast, because `contains` compares many at once.
    fn is_in(&self, events: &[u32]) -> bool {
        self.ids.as_slice().iter().any(|id| events.contains(id))
    }

    /// Returns the number of selected events in `range`.
    pub(super) fn count(&self, range: Range<usize>) -> u64 {
        if range.len() == self.column.len() {
            return self.events;
        }
        let events = self.column.get(range).unwrap_or_default();
        let of_text = |id: &u32| events.iter().filter(|event| *event == id).count() as u64;
        self.ids.as_slice().iter().map(of_text).sum()
    }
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
    /// The number of events with this text.
    events: u32,
    /// The positions of the first and last event with this text.
    first: u32,
    last: u32,
}

impl Texts {
    fn new(seed: u64) -> Self {
        Self { seed, bytes: Vec::new(), entries: Vec::new(), by_hash: HashTable::new() }
    }

    fn get(&self, id: u32) -> Option<&[u8]> {
        text(&self.bytes, &self.entries, id)
    }

    /// Finds a text. Returns its position and its entry.
    fn find(&self, wanted: &[u8]) -> Option<(u32, &Entry)> {
        let id = *self.by_hash.find(hash(self.seed, wanted), |id| self.get(*id) == Some(wanted))?;
        self.entries.get(id as usize).map(|entry| (id, entry))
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
        self.entries.push(Entry { begin, len: number(new.len()), events: 0, first, last: first });
        let (seed, bytes, entries) = (self.seed, &self.bytes, &self.entries);
        let rehash = |id: &u32| hash(seed, text(bytes, entries, *id).unwrap_or_default());
        self.by_hash.insert_unique(hash(seed, new), id, rehash);
        id
    }

    fn note_event(&mut self, id: u32, at: usize) {
        if let Some(entry) = self.entries.get_mut(id as usize) {
            entry.last = number(at);
            entry.events = entry.events.saturating_add(1);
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
fn hash(seed: u64, text: &[u8]) -> u64 {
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
