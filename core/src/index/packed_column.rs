//! A [`Column`](super::column::Column) that no longer grows. Its bytes are the same in memory and in a file.
//!
//! A load asks every segment for its texts, and most segments lack them. So the texts are sorted into buckets by
//! their hashes, and a byte of each hash rules out nearly all of them without a look at the text.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::column::{hash, number};
use super::numbers::{Fields, Packed, Parts};
use super::positions::{List, Stored};

/// The average number of texts in a bucket.
const BUCKET_TEXTS: usize = 4;

/// One field of all events of a sealed segment.
#[derive(Debug)]
pub(super) struct PackedColumn {
    pub(super) seed: u64,
    /// The number of events.
    events: usize,
    /// For each bucket, the number of texts up to its end.
    bucket_ends: Packed,
    /// For each text, the lowest byte of its hash.
    checks: Bytes,
    /// For each text, its end in `texts`, and the end of its events in `positions`.
    text_ends: Packed,
    position_ends: Packed,
    texts: Bytes,
    /// A text that all events have has no positions.
    positions: Packed,
}

impl PackedColumn {
    /// `get` returns the text that has the hash at an index of `hashes`, and its events.
    pub(super) fn new<'a>(
        (seed, events): (u64, usize),
        hashes: &[u64],
        get: impl Fn(usize) -> Option<(&'a [u8], List<'a>)>,
    ) -> Self {
        let (bucket_ends, sorted) = sort_into_buckets(hashes);
        let (mut texts, mut positions) = (Vec::new(), Vec::new());
        let mut ends = Vec::with_capacity(sorted.len());
        for (text, list) in sorted.iter().filter_map(|id| get(*id as usize)) {
            texts.extend_from_slice(text);
            positions.extend(list.iter().take_while(|_| list.len() < events).map(number));
            ends.push((texts.len() as u64, positions.len() as u64));
        }
        Self {
            seed,
            events,
            bucket_ends: Packed::new(bucket_ends.into_iter().map(u64::from)),
            checks: sorted.iter().filter_map(|id| hashes.get(*id as usize).copied().map(check)).collect(),
            text_ends: Packed::new(ends.iter().map(|(text, _)| *text)),
            position_ends: Packed::new(ends.iter().map(|(_, positions)| *positions)),
            texts: texts.into_boxed_slice().into(),
            positions: Packed::new(positions.into_iter().map(u64::from)),
        }
    }

    /// Returns the events that have a text.
    pub(super) fn find(&self, wanted: &[u8]) -> Option<List<'_>> {
        let hash = hash(self.seed, wanted);
        let ids = part(&self.bucket_ends, bucket(hash, self.bucket_ends.len()))?;
        let mut similar = self.checks.get(ids.clone())?.iter().zip(ids).filter(|(it, _)| **it == check(hash));
        similar.find(|(_, id)| self.text(*id) == Some(wanted)).and_then(|(_, id)| self.list(id))
    }

    /// Iterates over the texts and their events.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], List<'_>)> {
        (0..self.checks.len()).map_while(|id| self.text(id).zip(self.list(id)))
    }

    fn text(&self, id: usize) -> Option<&[u8]> {
        self.texts.get(part(&self.text_ends, id)?)
    }

    fn list(&self, id: usize) -> Option<List<'_>> {
        let part = part(&self.position_ends, id).filter(|part| part.end <= self.positions.len())?;
        Some(match part.len() {
            0 => List::new(Stored::Run, 0..self.events),
            _ => List::new(Stored::Packed(&self.positions), part),
        })
    }

    pub(super) fn encode(&self, out: &mut Parts) {
        let lists = [&self.bucket_ends, &self.text_ends, &self.position_ends, &self.positions];
        lists.iter().for_each(|numbers| numbers.encode(out));
        out.number(self.seed);
        out.bytes(&self.checks);
        out.bytes(&self.texts);
    }

    pub(super) fn decode(fields: &mut Fields, events: usize) -> Option<Self> {
        let mut next = || Packed::decode(fields);
        let (bucket_ends, text_ends, position_ends, positions) = (next()?, next()?, next()?, next()?);
        let (seed, checks, texts) = (fields.number()?, fields.bytes()?, fields.bytes()?);
        Some(Self { seed, events, bucket_ends, checks, text_ends, position_ends, texts, positions })
    }
}

/// Returns the range that ends with the number at this index, and begins with the one before it.
fn part(ends: &Packed, at: usize) -> Option<Range<usize>> {
    let start = at.checked_sub(1).map_or(Some(0), |before| ends.get(before))?;
    Some(usize::try_from(start).ok()?..usize::try_from(ends.get(at)?).ok()?).filter(|it| it.start <= it.end)
}

fn bucket(hash: u64, buckets: usize) -> usize {
    usize::try_from((u128::from(hash) * buckets as u128) >> 64).unwrap_or(0)
}

const fn check(hash: u64) -> u8 {
    let [lowest, ..] = hash.to_le_bytes();
    lowest
}

/// Returns the end of each bucket, and the indexes of the hashes in the order of their buckets.
fn sort_into_buckets(hashes: &[u64]) -> (Vec<u32>, Vec<u32>) {
    let buckets = hashes.len().div_ceil(BUCKET_TEXTS);
    let (mut next, mut sorted) = (vec![0; buckets], vec![0; hashes.len()]);
    for hash in hashes {
        next.get_mut(bucket(*hash, buckets)).into_iter().for_each(|count| *count += 1);
    }
    next.iter_mut().fold(0, |start: u32, count| start + core::mem::replace(count, start));
    for (hash, id) in hashes.iter().zip(0..) {
        let Some(at) = next.get_mut(bucket(*hash, buckets)) else { continue };
        sorted.get_mut(*at as usize).into_iter().for_each(|place| *place = id);
        *at += 1;
    }
    (next, sorted)
}
