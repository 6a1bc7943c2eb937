//! A [`Column`](super::column::Column) that no longer grows. Its bytes are the same in memory and in a file.
//!
//! Loading an entity looks up its texts in many segments, and spends most of its time on cache misses. To keep
//! these few, one look at a bucket rules out nearly every absent text, and a rare text has its positions next to it.

use alloc::vec::Vec;

use bytes::{Buf as _, BufMut as _};

use super::column::{hash, number};
use super::large;
use super::numbers::Packed;
use super::positions::{Joined, List, Stored};
use super::sections::{FromFile, Parts, Section, Tier, UndecodedFields};

/// The average number of texts in a bucket.
const BUCKET_TEXTS: usize = 7;
const BUCKET_LEN: usize = 16;
/// The most positions that an entry has itself.
const INLINE_MAX: u8 = 8;
/// The most bytes that an entry has besides its text.
const ENTRY_OVERHEAD_MAX: usize = 4 + 4 * INLINE_MAX as usize;
/// Replaces a length or a count that follows in more bytes.
const LONG: u8 = u8::MAX;

/// One field of all events of a sealed segment.
#[derive(Debug)]
pub(super) struct PackedColumn {
    pub(super) seed: u64,
    /// The number of events.
    pub(super) events: usize,
    /// For each bucket, the [`bits`] of all its texts, and the offset of its first entry.
    buckets: Section,
    /// Each text with its positions, or with their place in `positions`.
    entries: Section,
    positions: Packed,
}

impl PackedColumn {
    /// `get` returns the text that has the hash at an index of `hashes`, and its events.
    pub(super) fn new<'a>(
        seed: u64,
        events: usize,
        hashes: &[u64],
        get: impl Fn(usize) -> Option<(&'a [u8], Joined<'a>)>,
    ) -> Self {
        let (ends, sorted) = sort_into_buckets(hashes);
        let mut buckets = large::with_capacity(ends.len() * BUCKET_LEN);
        let mut entries = Vec::new();
        let mut positions = Vec::new();
        let mut start = 0;
        for end in ends {
            let ids = sorted.get(start..end).unwrap_or_default();
            start = end;
            let own_hashes = ids.iter().filter_map(|id| hashes.get(*id as usize));
            buckets.put_u64_le(own_hashes.fold(0, |all, hash| all | bits(*hash)));
            buckets.put_u64_le(entries.len() as u64);
            for (text, list) in ids.iter().filter_map(|id| get(*id as usize)) {
                large::reserve(&mut entries, text.len() + ENTRY_OVERHEAD_MAX);
                put_text(text, &mut entries);
                put_list(&list, events, &mut entries, &mut positions);
            }
        }

        Self {
            seed,
            events,
            buckets: buckets.into(),
            entries: entries.into(),
            positions: Packed::new(positions.into_iter().map(u64::from)),
        }
    }

    /// Returns the events that have a text.
    pub(super) fn find<'a>(&'a self, wanted: &[u8], fetched: FromFile<'a>) -> Option<List<'a>> {
        let mut entries = self.candidates(hash(self.seed, wanted), fetched)?;
        loop {
            let (text, list) = self.take_entry(&mut entries, fetched)?;
            if text == wanted {
                return Some(list);
            }
        }
    }

    /// Returns the offset of the bucket for a hash.
    fn bucket_at(&self, hash: u64) -> usize {
        bucket(hash, self.buckets.len() / BUCKET_LEN) * BUCKET_LEN
    }

    /// Returns 0 if the buckets are not in memory.
    #[inline]
    pub(super) fn first_byte_of_bucket(&self, hash: u64) -> u8 {
        self.buckets.get(self.bucket_at(hash), 1, None).and_then(<[u8]>::first).copied().unwrap_or(0)
    }

    /// Whether the filter of its bucket is at hand, and lacks a hash.
    #[inline]
    pub(super) fn rules_out(&self, hash: u64, fetched: FromFile<'_>) -> bool {
        let filter = self.bucket_field(self.bucket_at(hash), fetched);
        filter.is_some_and(|filter| filter & bits(hash) != bits(hash))
    }

    #[inline]
    fn bucket_field(&self, at: usize, fetched: FromFile<'_>) -> Option<u64> {
        self.buckets.get(at, 8, fetched)?.try_get_u64_le().ok()
    }

    /// Returns the entries that may contain a text with this hash. `None` if the column certainly lacks it.
    pub(super) fn candidates<'a>(&'a self, hash: u64, fetched: FromFile<'a>) -> Option<&'a [u8]> {
        if self.rules_out(hash, fetched) {
            return None;
        }
        let first_entry = |bucket: usize| usize::try_from(self.bucket_field(bucket + 8, fetched)?).ok();
        let bucket = self.bucket_at(hash);
        let start = first_entry(bucket)?;
        let end = first_entry(bucket + BUCKET_LEN).unwrap_or(self.entries.len());
        self.entries.get(start, end.checked_sub(start)?, fetched)
    }

    /// Iterates over the texts and their events.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], List<'_>)> {
        let mut entries: &[u8] = self.entries.whole();
        core::iter::from_fn(move || self.take_entry(&mut entries, None))
    }

    fn take_entry<'a>(&'a self, rest: &mut &'a [u8], fetched: FromFile<'a>) -> Option<(&'a [u8], List<'a>)> {
        let len = match rest.try_get_u8().ok()? {
            LONG => rest.try_get_u16_le().ok()?,
            len => len.into(),
        };
        let text = rest.split_off(..len.into())?;

        let list = match rest.try_get_u8().ok()? {
            0 => List::new(Stored::Run, 0..self.events),
            LONG => {
                let start = usize::try_from(rest.try_get_u64_le().ok()?).ok()?;
                let count = rest.try_get_u32_le().ok()?;
                let end = start.checked_add(count as usize)?;
                let end = end.min(self.positions.len()).max(start);
                List::new(Stored::Packed(&self.positions, fetched), start..end)
            }
            count => {
                let count = usize::from(count);
                let width = width(self.events);
                let bytes = rest.split_off(..count * width)?;
                List::new(Stored::Inline(bytes, width), 0..count)
            }
        };
        Some((text, list))
    }

    /// Returns the bytes that the column takes in a tier.
    pub(super) fn len_in(&self, tier: Tier) -> usize {
        match tier {
            Tier::Filters => self.buckets.len(),
            Tier::Lists => self.entries.len() + self.positions.bytes(),
            Tier::Batches | Tier::Offsets => 0,
        }
    }

    pub(super) fn encode(&self, out: &mut Parts) {
        out.number(self.seed);
        out.section(Tier::Filters, &self.buckets);
        out.section(Tier::Lists, &self.entries);
        self.positions.encode(Tier::Lists, out);
    }

    pub(super) fn decode(fields: &mut UndecodedFields, events: usize) -> Option<Self> {
        let seed = fields.number()?;
        let buckets = fields.section(Tier::Filters)?;
        let entries = fields.section(Tier::Lists)?;
        Some(Self { seed, events, buckets, entries, positions: Packed::decode(Tier::Lists, fields)? })
    }
}

fn put_text(text: &[u8], entries: &mut Vec<u8>) {
    let short = u8::try_from(text.len()).unwrap_or(LONG);
    entries.put_u8(short);
    if short == LONG {
        // The length fits, because a frame stores it in two bytes too.
        entries.put_u16_le(u16::try_from(text.len()).unwrap_or(u16::MAX));
    }
    entries.put_slice(text);
}

fn put_list(list: &Joined<'_>, events: usize, entries: &mut Vec<u8>, positions: &mut Vec<u32>) {
    match u8::try_from(list.len()) {
        _ if list.len() == events => entries.put_u8(0),
        Ok(count @ 1..=INLINE_MAX) => {
            entries.put_u8(count);
            for at in list.iter() {
                entries.put_uint_le(at as u64, width(events));
            }
        }
        _ => {
            entries.put_u8(LONG);
            entries.put_u64_le(positions.len() as u64);
            entries.put_u32_le(number(list.len()));
            large::reserve(positions, list.len());
            positions.extend(list.iter().map(number));
        }
    }
}

/// The bytes of a position in an entry.
const fn width(events: usize) -> usize {
    (usize::BITS - events.leading_zeros()).div_ceil(8) as usize
}

fn bucket(hash: u64, buckets: usize) -> usize {
    usize::try_from((u128::from(hash) * buckets as u128) >> 64).unwrap_or(0)
}

/// Returns the four bits that a text sets in the Bloom filter of its bucket.
const fn bits(hash: u64) -> u64 {
    1 << (hash & 63) | 1 << (hash >> 6 & 63) | 1 << (hash >> 12 & 63) | 1 << (hash >> 18 & 63)
}

/// Returns the end of each bucket, and the indexes of the hashes in the order of their buckets.
fn sort_into_buckets(hashes: &[u64]) -> (Vec<usize>, Vec<u32>) {
    let buckets = hashes.len().div_ceil(BUCKET_TEXTS);
    let mut next = large::zeros(buckets);
    let mut sorted = large::zeros(hashes.len());

    // Count the texts of each bucket.
    for hash in hashes {
        if let Some(count) = next.get_mut(bucket(*hash, buckets)) {
            *count += 1;
        }
    }

    // Replace each count with the start of its bucket.
    let mut start: usize = 0;
    for slot in &mut next {
        let count = *slot;
        *slot = start;
        start += count;
    }

    // Fill the buckets. This moves each start to the end of its bucket.
    for (id, hash) in hashes.iter().enumerate() {
        let Some(at) = next.get_mut(bucket(*hash, buckets)) else { continue };
        if let Some(place) = sorted.get_mut(*at) {
            *place = number(id);
        }
        *at += 1;
    }

    let bucket_of = |id: &u32| hashes.get(*id as usize).map(|hash| bucket(*hash, buckets));
    debug_assert!(sorted.is_sorted_by_key(bucket_of), "each text is in its bucket");
    (next, sorted)
}
