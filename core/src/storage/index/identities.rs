//! The identities of the events in one segment, with which a server recognises an event that is published again.
//!
//! Only a filter stays in memory. It rules out almost all events that the segment lacks. The others cost the read of one bucket.

mod group;

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Buf as _, BufMut as _};

pub use self::group::IdentityGroup;
use super::events::digest_of;
use super::{Fingerprint, SegmentView};
use crate::base::IoFailure;
use crate::storage::framing::{Frame, Front, front};
use crate::{EventFraming, Framing as _, ReadError, ReadRequest, Seq};

/// A digest of what makes an event the same as another one. Its bits must be evenly distributed.
pub type Identity = [u8; 16];

/// Returns the identity in a payload, if it has one.
pub type Identify = fn(&[u8]) -> Option<Identity>;

/// An identity, and the position of its event in the segment. The position is big-endian, so that entries
/// sort as bytes.
type IdentityEntry = [u8; ENTRY_LEN];

const ENTRY_LEN: usize = 20;
const CHECKSUM_LEN: usize = 4;
/// The magic and the version.
const IDENTITIES: u64 = u64::from_le_bytes(*b"SLID\x01\0\0\0");
/// The average number of entries in a bucket.
const BUCKET_ENTRIES: usize = 64;
/// All bits of an identity are in one line of the filter, which is a line of the processor's cache.
const LINE_LEN: usize = 64;
/// The average number of entries in a line. One in 250 new events then passes the filter.
const LINE_ENTRIES: usize = 42;

/// The beginning of a file of identities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdentityHead {
    events: Fingerprint,
    entries: usize,
}

impl IdentityHead {
    /// The length in bytes.
    pub const LEN: usize = 40;

    /// Reads the beginning of a file of `len` bytes. Returns `None` unless it has the identities of `events`.
    #[must_use]
    pub fn decode(bytes: &[u8], len: u64, events: Fingerprint) -> Option<Self> {
        let stated = bytes.get(Self::LEN - 8..)?.try_get_u64_le().ok()?;
        let entries = u32::try_from(stated).ok()?;
        let head = Self { events, entries: entries as usize };
        let is_possible = u64::from(entries) <= events.first.until(events.end);
        (is_possible && bytes.starts_with(&head.encode()) && len == head.file_len()).then_some(head)
    }

    fn encode(self) -> Vec<u8> {
        let Fingerprint { first, end, digest } = self.events;
        [IDENTITIES, first.get(), end.get(), digest, self.entries as u64].map(u64::to_le_bytes).concat()
    }

    const fn buckets(self) -> usize {
        self.entries / BUCKET_ENTRIES + 1
    }

    const fn lines(self) -> usize {
        self.entries / LINE_ENTRIES + 1
    }

    /// The length of the head and the [`IdentityFilter`], in bytes.
    #[must_use]
    pub const fn filter_end(self) -> usize {
        Self::LEN + 4 * self.buckets() + LINE_LEN * self.lines() + CHECKSUM_LEN
    }

    /// The length of the file in bytes.
    #[must_use]
    pub const fn file_len(self) -> u64 {
        self.offset(self.entries, self.buckets())
    }

    /// The offset after this many entries and checksums of buckets.
    const fn offset(self, entries: usize, buckets: usize) -> u64 {
        self.filter_end() as u64 + ENTRY_LEN as u64 * entries as u64 + CHECKSUM_LEN as u64 * buckets as u64
    }

    /// The checksum also covers the place of a bucket, so that it fits in no other place and no other file.
    fn checksum(self, bucket: usize, entries: &[u8]) -> [u8; CHECKSUM_LEN] {
        let place = [self.events.digest, bucket as u64].map(u64::to_le_bytes);
        crc32c::crc32c_append(crc32c::crc32c(place.as_flattened()), entries).to_le_bytes()
    }
}

/// Divides the identities evenly into `count` parts, in their order. Returns the part of this one.
fn part(identity: &[u8], count: usize) -> usize {
    let start = identity.first_chunk().map_or(0, |start| u64::from_be_bytes(*start));
    usize::try_from((u128::from(start) * count as u128) >> 64).unwrap_or(0)
}

/// Returns the first event from `from` on that has this identity, among sorted entries.
fn search(entries: &[IdentityEntry], identity: &Identity, events: Fingerprint, from: Seq) -> Option<Seq> {
    let start = entries.partition_point(|entry| entry.first_chunk() < Some(identity));
    let positions =
        entries.get(start..)?.iter().map_while(|entry| entry.strip_prefix(identity)?.first_chunk());
    positions
        .map(|position| Seq::new(events.first.get().saturating_add(u32::from_be_bytes(*position).into())))
        .find(|seq| (from..events.end).contains(seq))
}

/// A line of a filter, or the bits that one identity sets in its line. In a file, the words are little-
/// endian.
///
/// The filters of a large bus do not fit into the processor's cache. Without the alignment, each test of a
/// line would wait for two reads from memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(align(64))]
struct Line([u64; LINE_LEN / 8]);

impl Line {
    /// Returns the positions of the seven bits of an identity.
    fn bits(identity: &Identity) -> impl Iterator<Item = usize> + use<> {
        let rest = identity.last_chunk().map_or(0, |rest| u64::from_le_bytes(*rest));
        (0..7).map(move |at| (rest >> (9 * at) & 511) as usize)
    }

    fn of(identity: &Identity) -> Self {
        let mut line = Self::default();
        line.add(identity);
        line
    }

    fn decode(bytes: &[u8; LINE_LEN]) -> Self {
        let mut line = Self::default();
        let (words, _) = bytes.as_chunks();
        for (word, bytes) in line.0.iter_mut().zip(words) {
            *word = u64::from_le_bytes(*bytes);
        }
        line
    }

    fn add(&mut self, identity: &Identity) {
        for bit in Self::bits(identity) {
            if let Some(word) = self.0.get_mut(bit / 64) {
                *word |= 1 << (bit % 64);
            }
        }
    }

    fn has_bit(&self, bit: usize) -> bool {
        self.0.get(bit / 64).is_some_and(|word| word & (1 << (bit % 64)) != 0)
    }

    /// Tests all words, because the processor could not predict at which one the test ends.
    fn contains(&self, other: &Self) -> bool {
        let words = self.0.iter().zip(&other.0);
        let missing = words.fold(0, |missing, (own, other)| missing | (other & !own));
        missing == 0
    }
}

/// Brings lines into the processor's cache. The loop does nothing but read, so the processor waits for many
/// lines at the same time. A prefetch instruction would need unsafe code.
fn prefetch(lines: &[&Line]) {
    core::hint::black_box(lines.iter().fold(0, |unused, Line([first_word, ..])| unused ^ first_word));
}

/// The part of a file of identities that stays in memory: 1.6 bytes for each event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityFilter {
    head: IdentityHead,
    /// The number of entries up to the end of each bucket.
    bucket_ends: Vec<u32>,
    lines: Vec<Line>,
}

impl IdentityFilter {
    fn new(head: IdentityHead, entries: &[IdentityEntry]) -> Self {
        debug_assert!(entries.is_sorted(), "a search needs sorted entries");
        debug_assert!(
            entries.len() as u64 <= head.events.first.until(head.events.end),
            "an event has one identity"
        );

        let mut bucket_ends = Vec::with_capacity(head.buckets());
        for bucket in 0..head.buckets() {
            let end = entries.partition_point(|entry| part(entry, head.buckets()) <= bucket);
            bucket_ends.push(u32::try_from(end).unwrap_or(u32::MAX));
        }

        let mut lines = vec![Line::default(); head.lines()];
        for entry in entries {
            if let Some(identity) = entry.first_chunk()
                && let Some(line) = lines.get_mut(part(entry, head.lines()))
            {
                line.add(identity);
            }
        }
        Self { head, bucket_ends, lines }
    }

    /// Reads the first [`filter_end`](IdentityHead::filter_end) bytes of a file. Returns `None` if they are
    /// corrupt.
    #[must_use]
    pub fn decode(head: IdentityHead, bytes: &[u8]) -> Option<Self> {
        let (covered, checksum) = bytes.split_last_chunk()?;
        let is_valid = bytes.len() == head.filter_end()
            && covered.starts_with(&head.encode())
            && crc32c::crc32c(covered) == u32::from_le_bytes(*checksum);
        if !is_valid {
            return None;
        }

        let (ends, lines) = covered.get(IdentityHead::LEN..)?.split_at_checked(4 * head.buckets())?;
        let (ends, _) = ends.as_chunks();
        let (lines, _) = lines.as_chunks();
        Some(Self {
            head,
            bucket_ends: ends.iter().copied().map(u32::from_le_bytes).collect(),
            lines: lines.iter().map(Line::decode).collect(),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.head.filter_end());
        bytes.extend(self.head.encode());
        for end in &self.bucket_ends {
            bytes.put_u32_le(*end);
        }
        for word in self.lines.iter().flat_map(|line| line.0) {
            bytes.put_u64_le(word);
        }
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// Returns a filter that passes all identities, and needs little memory. An [`IdentityGroup`] does its work.
    #[must_use]
    pub fn without_lines(&self) -> Self {
        Self { head: self.head, bucket_ends: self.bucket_ends.clone(), lines: Vec::new() }
    }

    /// Whether both filters describe the same file.
    #[must_use]
    pub fn has_same_file(&self, other: &Self) -> bool {
        self.head == other.head && self.bucket_ends == other.bucket_ends
    }

    fn line_of(&self, identity: &Identity) -> &Line {
        // Without lines, each identity has to pass.
        const FULL: &Line = &Line([u64::MAX; LINE_LEN / 8]);
        self.lines.get(part(identity, self.lines.len())).unwrap_or(FULL)
    }

    /// Returns `false` if no event has this identity.
    #[must_use]
    pub fn may_have(&self, identity: &Identity) -> bool {
        let line = self.line_of(identity);
        Line::bits(identity).all(|bit| line.has_bit(bit))
    }

    /// Returns, for each filter, the positions in `wanted` of the identities that it
    /// [may have](Self::may_have). `None` stands for a filter that is not read yet, which may have all.
    ///
    /// For many identities and filters, this is several times as fast as testing each pair.
    pub fn candidates<'a>(
        filters: impl Iterator<Item = Option<&'a Self>>,
        wanted: &[Identity],
    ) -> impl Iterator<Item = Vec<usize>> {
        let masks: Vec<_> = wanted.iter().map(Line::of).collect();
        filters.map(move |filter| match filter {
            Some(filter) => filter.passing(wanted, &masks),
            None => (0..wanted.len()).collect(),
        })
    }

    /// Returns the positions of the identities that pass. `masks` has the bits of each.
    fn passing(&self, wanted: &[Identity], masks: &[Line]) -> Vec<usize> {
        let lines: Vec<_> = wanted.iter().map(|identity| self.line_of(identity)).collect();
        prefetch(&lines);

        let mut positions = Vec::new();
        for (position, (line, mask)) in lines.into_iter().zip(masks).enumerate() {
            if line.contains(mask) {
                positions.push(position);
            }
        }
        positions
    }

    fn entries_of(&self, bucket: usize) -> Range<usize> {
        let end = |bucket: usize| {
            let end = self.bucket_ends.get(bucket).map_or(0, |end| *end as usize);
            end.min(self.head.entries)
        };
        let start = bucket.checked_sub(1).map_or(0, end);
        start..end(bucket)
    }

    /// Returns the offset and the length of the bytes that [`find`](Self::find) needs.
    #[must_use]
    pub fn bucket(&self, identity: &Identity) -> (u64, usize) {
        let bucket = part(identity, self.head.buckets());
        let entries = self.entries_of(bucket);
        (self.head.offset(entries.start, bucket), ENTRY_LEN * entries.len() + CHECKSUM_LEN)
    }

    /// Returns the first event from `from` on that has this identity. Returns `None` if the bytes of the bucket
    /// are corrupt, and `Some(None)` if there is no such event.
    #[must_use]
    pub fn find(&self, identity: &Identity, bytes: &[u8], from: Seq) -> Option<Option<Seq>> {
        let (entries, checksum) = bytes.split_last_chunk()?;
        let (_, len) = self.bucket(identity);
        let bucket = part(identity, self.head.buckets());
        let is_valid = bytes.len() == len && *checksum == self.head.checksum(bucket, entries);
        if !is_valid {
            return None;
        }

        let (entries, _) = entries.as_chunks();
        Some(search(entries, identity, self.head.events, from))
    }
}

/// The identities of a segment in memory: 20 bytes for each event.
#[derive(Debug)]
pub struct IdentityTable {
    filter: IdentityFilter,
    entries: Vec<IdentityEntry>,
    /// Whether these are the identities of the very events that the head names.
    is_whole: bool,
    skipped: Option<ReadError>,
}

impl IdentityTable {
    /// The filter of these identities.
    #[must_use]
    pub const fn filter(&self) -> &IdentityFilter {
        &self.filter
    }

    /// Returns the error of the last event that could not be read.
    #[must_use]
    pub const fn skipped(&self) -> Option<ReadError> {
        self.skipped
    }

    /// Returns the first event from `from` on that has this identity.
    #[must_use]
    pub fn find(&self, identity: &Identity, from: Seq) -> Option<Seq> {
        search(&self.entries, identity, self.filter.head.events, from)
    }

    /// Returns the length of the file, and its parts. Returns `None` if an event could not be read, because the
    /// file would still lack that event after a repair of the segment.
    pub fn encode(&self) -> Option<(u64, impl Iterator<Item = Vec<u8>>)> {
        if !self.is_whole {
            return None;
        }
        let head = self.filter.head;
        let filter = core::iter::once_with(|| self.filter.encode());
        let buckets = (0..head.buckets()).map(move |bucket| {
            let entries = self.entries.get(self.filter.entries_of(bucket)).unwrap_or_default().as_flattened();
            [entries, &head.checksum(bucket, entries)].concat()
        });
        Some((head.file_len(), filter.chain(buckets)))
    }
}

/// Reads the identities of a segment from its events. It needs no access to the journal.
#[derive(Debug)]
pub struct IdentityBuilder {
    segment: SegmentView,
    events: Fingerprint,
    identify: Identify,
    next: Seq,
    /// The digest of the events that were read.
    digest: u64,
    skipped: Option<ReadError>,
    entries: Vec<IdentityEntry>,
}

impl IdentityBuilder {
    /// Starts to read `events`, which are the first ones of an indexed `segment`. Pass `None` for a removed
    /// segment, of which nothing is read.
    #[must_use]
    pub fn new(segment: Option<SegmentView>, events: Fingerprint, identify: Identify) -> Self {
        let next = if segment.is_some() { events.first } else { events.end };
        let removed = || SegmentView::new(events.segment(), EventFraming::layout(2), events.first, 0);
        let entries = Vec::with_capacity(usize::try_from(next.until(events.end)).unwrap_or(0));
        Self {
            segment: segment.unwrap_or_else(removed),
            events,
            identify,
            next,
            digest: 0,
            skipped: None,
            entries,
        }
    }

    /// Returns the bytes to pass to [`handle_read`](Self::handle_read). `None` if all events are read.
    #[must_use]
    pub fn next_read(&self) -> Option<ReadRequest> {
        let offset = self.segment.end_before(self.next);
        let first_end = self.segment.end_before(self.next.next());
        let last_end = self.segment.end_before(self.events.end);
        // The read covers its first event, even if that is longer than the usual limit.
        let end_max = first_end.max(offset.saturating_add(ReadRequest::LEN_MAX as u64));
        let end = last_end.min(end_max);
        let len = usize::try_from(end.saturating_sub(offset)).ok()?;
        (self.next < self.events.end).then_some(ReadRequest { segment: self.segment.id, offset, len })
    }

    /// Takes the result of [`next_read`](Self::next_read). Skips the events that are corrupt, missing or on a
    /// bad sector, because they must not stop all later publishes.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if only a shortage has prevented the read.
    pub fn handle_read(&mut self, answer: Result<&[u8], IoFailure>) -> Result<(), ReadError> {
        let Some(ReadRequest { segment, offset, len }) = self.next_read() else { return Ok(()) };
        let bytes = match answer {
            Ok(bytes) => bytes,
            Err(failure) if failure.shortage().is_none() => &[],
            Err(failure) => return Err(ReadError::Failed { segment, offset, expected: self.next, failure }),
        };

        let mut start = offset;
        while self.next < self.events.end {
            let end = self.segment.end_before(self.next.next());
            if start > offset && end > offset + len as u64 {
                break;
            }
            let at = usize::try_from(start.saturating_sub(offset)).unwrap_or(usize::MAX);
            self.add(bytes.get(at..).unwrap_or_default(), start);
            self.next = self.next.next();
            start = end;
        }
        Ok(())
    }

    /// Adds the next event, with which `bytes` begin.
    fn add(&mut self, bytes: &[u8], offset: u64) {
        if let Front::Whole { frame: Frame::Record(event, _), .. } =
            front::<EventFraming>(self.segment.layout, bytes)
            && event.seq == self.next
            && let Ok(position) = u32::try_from(self.events.first.until(event.seq))
        {
            self.digest = self.digest.wrapping_add(digest_of(bytes, offset));
            let Some(identity) = event.tags.identity(event.payload, self.identify) else {
                return;
            };
            let mut entry = [0; ENTRY_LEN];
            let mut fields = &mut entry[..];
            fields.put_slice(&identity);
            fields.put_u32(position);
            self.entries.push(entry);
        } else {
            self.skipped = Some(ReadError::Corrupt { segment: self.segment.id, offset, expected: self.next });
        }
    }

    /// Returns the identities of the events that were read.
    #[must_use]
    pub fn finish(mut self) -> IdentityTable {
        // Compare the first eight bytes as a number first, which is faster than comparing all bytes.
        self.entries.sort_unstable_by(|one, other| {
            part(one, usize::MAX).cmp(&part(other, usize::MAX)).then_with(|| one.cmp(other))
        });
        self.entries.shrink_to_fit();

        let head = IdentityHead { events: self.events, entries: self.entries.len() };
        let filter = IdentityFilter::new(head, &self.entries);
        IdentityTable {
            filter,
            entries: self.entries,
            skipped: self.skipped,
            is_whole: self.digest == self.events.digest,
        }
    }
}
