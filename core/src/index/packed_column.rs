//! A [`Column`](super::column::Column) that no longer grows. Its bytes are the same in memory and in a file.

use alloc::vec;

use bytes::Bytes;

use super::column::{Occurrences, hash};
use super::numbers::{Fields, Packed, Parts};

/// A text field of all events of a sealed segment.
#[derive(Debug)]
pub(super) struct PackedColumn {
    /// The number of events.
    pub(super) len: usize,
    /// The text of each event, as its position in the lists below. Empty if there is only one text.
    pub(super) ids: Packed,
    /// For each text, the offset of its end in `texts`.
    ends: Packed,
    /// For each text, the number of its events, and the positions of the first and the last one.
    occurrences: [Packed; 3],
    /// A hash table with linear probing. A slot has the position of a text plus 1, or 0.
    slots: Packed,
    pub(super) seed: u64,
    texts: Bytes,
}

impl PackedColumn {
    /// `entries` has the end of each text in `texts`, and its occurrences.
    pub(super) fn new(
        ids: &[u32],
        (seed, texts): (u64, &[u8]),
        entries: &(impl ExactSizeIterator<Item = (usize, Occurrences)> + Clone),
    ) -> Self {
        let field =
            |of: fn(Occurrences) -> u32| Packed::new(entries.clone().map(|(_, entry)| of(entry).into()));
        let (mut slots, mut begin) = (vec![0u32; entries.len() * 3 / 2 + 1], 0);
        for ((end, _), id) in entries.clone().zip(1..) {
            let mut probes = probes(hash(seed, texts.get(begin..end).unwrap_or_default()), slots.len());
            if let Some(slot) = probes.find(|at| slots.get(*at) == Some(&0)).and_then(|at| slots.get_mut(at))
            {
                *slot = id;
            }
            begin = end;
        }
        Self {
            len: ids.len(),
            ids: Packed::new(ids.iter().take_while(|_| entries.len() > 1).map(|id| (*id).into())),
            ends: Packed::new(entries.clone().map(|(end, _)| end as u64)),
            occurrences: [field(|entry| entry.events), field(|entry| entry.first), field(|entry| entry.last)],
            slots: Packed::new(slots.into_iter().map(u64::from)),
            seed,
            texts: Bytes::copy_from_slice(texts),
        }
    }

    /// Returns the text of an event.
    pub(super) fn text_at(&self, at: usize) -> &[u8] {
        usize::try_from(self.ids.get(at).unwrap_or(0)).ok().and_then(|id| self.text(id)).unwrap_or_default()
    }

    fn text(&self, id: usize) -> Option<&[u8]> {
        let begin = id.checked_sub(1).map_or(Some(0), |before| self.ends.get(before))?;
        self.texts.get(usize::try_from(begin).ok()?..usize::try_from(self.ends.get(id)?).ok()?)
    }

    /// Finds a text. Returns its position and its occurrences.
    pub(super) fn find(&self, wanted: &[u8]) -> Option<(u32, Occurrences)> {
        let id = probes(hash(self.seed, wanted), self.slots.len())
            .map_while(|at| u32::try_from(self.slots.get(at)?.checked_sub(1)?).ok())
            .find(|id| self.text(*id as usize) == Some(wanted))?;
        let [events, first, last] =
            self.occurrences.each_ref().map(|numbers| u32::try_from(numbers.get(id as usize)?).ok());
        Some((id, Occurrences { events: events?, first: first?, last: last? }))
    }

    pub(super) fn encode(&self, out: &mut Parts) {
        let [events, first, last] = &self.occurrences;
        [&self.ids, &self.ends, events, first, last, &self.slots]
            .iter()
            .for_each(|numbers| numbers.encode(out));
        out.number(self.seed);
        out.bytes(&self.texts);
    }

    pub(super) fn decode(fields: &mut Fields, len: usize) -> Option<Self> {
        let mut next = || Packed::decode(fields);
        let (ids, ends, occurrences, slots) = (next()?, next()?, [next()?, next()?, next()?], next()?);
        Some(Self { len, ids, ends, occurrences, slots, seed: fields.number()?, texts: fields.bytes()? })
    }
}

/// The slots in which a text can be, in the order of a search.
fn probes(hash: u64, slots: usize) -> impl Iterator<Item = usize> {
    let start = hash.checked_rem(slots as u64).and_then(|start| usize::try_from(start).ok()).unwrap_or(0);
    (start..slots).chain(0..start)
}
