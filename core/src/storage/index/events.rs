//! An index of the events in one segment by source, type, domain, tag and age. A scan or an
//! [`IndexBuilder`](super::IndexBuilder) builds it, each commit adds to it, and it is dropped with its segment.

mod packed;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use core::ops::Range;

use super::column::Column;
use super::numbers::Numbers;
use super::positions::{List, PositionsInRange, Set, Stored, count_while};
use super::search::IndexPiece;
use super::sections::FromFile;
use super::{SegmentView, View};
use crate::storage::bookkeeping::BOOKKEEPING_TYPES;
use crate::storage::query::Wanted;
use crate::storage::{Event, Filter, LOST_TYPE};
use crate::{EventFraming, Framing as _, SegmentId, Seq, Timestamp};

/// Minimum difference in milliseconds between the timestamps of two entries of `EventIndex::ages`.
const AGE_STRIDE_MS: i64 = 100;

/// A bit in the offset of an event that could not be read. The other bits are the end of the last valid frame.
const UNREADABLE: u64 = 1 << 63;

/// The position of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) seq: Seq,
    pub(crate) offset: u64,
}

/// The index of the events in one segment. `docs/store-reference.md` states the memory that it takes.
#[derive(Clone, Debug)]
pub(crate) struct EventIndex {
    /// The first event.
    first: Seq,
    /// The offset of each event in the file.
    offsets: Numbers,
    pub(super) sources: Column,
    event_types: Column,
    domains: Column,
    pub(super) tags: Column,
    /// The timestamps of some events, ascending. An event is added if its timestamp is at least
    /// [`AGE_STRIDE_MS`] later than the last one here.
    age_times: Numbers,
    /// The numbers of these events.
    age_events: Numbers,
    /// The earliest timestamp. `None` without events.
    earliest: Option<Timestamp>,
    /// Whether an event is lost or could not be read.
    has_lost: bool,
    /// The sum of [`digest_of`] all events.
    digest: u64,
    /// The digest of the last event alone.
    last_digest: u64,
}

/// Returns a digest of the checksum of an event and its offset.
#[inline]
pub(crate) fn digest_of(frame: &[u8], offset: u64) -> u64 {
    // The checksum ends the header.
    let checksum = frame.get(..EventFraming::FRAME_LEN_MIN).and_then(<[u8]>::last_chunk);
    let checksum = checksum.map_or(0, |checksum| u32::from_le_bytes(*checksum));
    let both = u64::from(checksum) ^ offset.rotate_left(32);
    let mixed = (both ^ both >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ mixed >> 29
}

impl EventIndex {
    /// Creates an empty index. `seed` must be secret, because a client that knows it could choose texts that
    /// make lookups slow.
    pub(crate) fn new(seed: u64) -> Self {
        let column = || Column::new(seed);
        Self {
            first: Seq::ZERO,
            offsets: Numbers::new(),
            sources: column(),
            event_types: column(),
            domains: column(),
            tags: column(),
            age_times: Numbers::new(),
            age_events: Numbers::new(),
            earliest: None,
            has_lost: false,
            digest: 0,
            last_digest: 0,
        }
    }

    /// Adds the next event, which begins at `offset`. `frame` begins with its bytes.
    pub(crate) fn note(&mut self, event: &Event<'_>, frame: &[u8], offset: u64) {
        self.last_digest = digest_of(frame, offset);
        self.digest = self.digest.wrapping_add(self.last_digest);
        let tags = event.tags.verbatim();
        if !tags.is_empty() {
            for tag in tags {
                self.tags.push(tag.as_bytes(), self.offsets.len());
            }
        }
        self.push(Location { seq: event.seq, offset }, event.source, event.event_type, event.domain);
        self.note_age(event.timestamp, event.seq);
        self.earliest = Some(self.earliest.map_or(event.timestamp, |earliest| earliest.min(event.timestamp)));
    }

    /// Adds the next event, which cannot be read. It counts as lost, because any filter may match it. The valid
    /// frames before it end at `offset`.
    pub(super) fn note_unreadable(&mut self, seq: Seq, offset: u64) {
        self.push(Location { seq, offset: offset | UNREADABLE }, "", LOST_TYPE, 0);
    }

    fn push(&mut self, place: Location, source: &str, event_type: &str, domain: u8) {
        self.assert_continues_with(place.seq);
        let at = self.offsets.len();
        if at == 0 {
            self.first = place.seq;
        }
        self.offsets.push(place.offset);
        self.sources.push(source.as_bytes(), at);
        self.event_types.push(event_type.as_bytes(), at);
        self.domains.push(&[domain], at);
        self.has_lost |= event_type == LOST_TYPE;
    }

    fn note_age(&mut self, timestamp: Timestamp, seq: Seq) {
        let newest = self.age_times.last().map(|newest| newest.cast_signed().saturating_add(AGE_STRIDE_MS));
        if newest.is_none_or(|newest| timestamp.as_millis() >= newest) {
            self.push_age(timestamp, seq);
        }
    }

    fn push_age(&mut self, timestamp: Timestamp, seq: Seq) {
        debug_assert!(
            self.age_times.last().map(u64::cast_signed) <= Some(timestamp.as_millis()),
            "the ages ascend"
        );
        self.age_times.push(timestamp.as_millis().cast_unsigned());
        self.age_events.push(seq.get());
    }

    /// Adds the events of `later`.
    pub(super) fn append(&mut self, later: &Self) {
        assert!(
            later.len() == 0 || later.first == self.seq(self.offsets.len()),
            "joined indexes are adjacent"
        );
        let positions = self.offsets.len()..self.offsets.len() + later.offsets.len();
        for offset in later.offsets.iter() {
            self.offsets.push(offset);
        }
        self.digest = self.digest.wrapping_add(later.digest);
        if later.len() > 0 {
            self.last_digest = later.last_digest;
        }
        self.sources.append(&later.sources, positions.clone());
        self.event_types.append(&later.event_types, positions.clone());
        self.domains.append(&later.domains, positions.clone());
        self.tags.append(&later.tags, positions);
        self.has_lost |= later.has_lost;

        // An entry also stands for slightly newer events. So keep it, even if it is close to the last one.
        let newest = self.age_times.last().map(u64::cast_signed);
        for (at, seq) in later.ages() {
            if Some(at.as_millis()) > newest {
                self.push_age(at, seq);
            }
        }
        self.earliest = self.earliest.into_iter().chain(later.earliest).min();
    }

    pub(super) fn assert_continues_with(&self, next: Seq) {
        debug_assert!(
            self.len() == 0 || self.seq(self.offsets.len()) == next,
            "the index has each event once"
        );
    }

    /// The number of events.
    pub(super) const fn len(&self) -> u64 {
        self.offsets.len() as u64
    }

    /// Returns the number of events in `from..to` that match the filter.
    pub(crate) fn count(&self, filter: &Filter, from: Seq, to: Seq) -> u64 {
        let matches = self.search(filter.into(), from, to, None);
        // An event has one text in each field of a filter, so only an intersection needs a search.
        let count = if matches!(matches.set, Set::All(_)) { matches.count() } else { matches.set.len_max() };
        // The lists of a side file may overlap.
        from.until(to).min(count as u64)
    }

    /// Iterates over the events in `from..to` that match.
    pub(super) fn matches<'a>(
        &'a self,
        wanted: Wanted<'_>,
        from: Seq,
        to: Seq,
    ) -> impl DoubleEndedIterator<Item = Location> + use<'a> {
        self.search(wanted, from, to, None).filter_map(|at| self.place(at))
    }

    /// Iterates over the events in `from..to` that match, or are placeholders for lost events.
    pub(crate) fn matches_or_lost<'a>(
        &'a self,
        wanted: Wanted<'_>,
        from: Seq,
        to: Seq,
    ) -> impl DoubleEndedIterator<Item = Location> + use<'a> {
        let mut matches = self.search(wanted, from, to, None);
        if self.has_lost
            && let Some(lost) = self.event_types.find(LOST_TYPE.as_bytes(), None)
        {
            matches.set = matches.set.or(Set::List(lost.within(&matches.range)));
        }
        matches.filter_map(|at| self.place(at))
    }

    /// Returns a limit for the number of steps that [`matches`](Self::matches) takes.
    pub(super) fn steps_max(&self, wanted: Wanted<'_>, from: Seq, to: Seq) -> usize {
        self.search(wanted, from, to, None).set.len_max()
    }

    /// Returns the positions of the events in `from..to` that match.
    pub(super) fn search<'a>(
        &'a self,
        wanted: Wanted<'_>,
        from: Seq,
        to: Seq,
        fetched: FromFile<'a>,
    ) -> PositionsInRange<'a> {
        let range = self.range(from, to);
        let items = wanted.items().filter_map(|(filter, tags)| {
            let item = self.item(filter, tags, &range, fetched)?;
            if !wanted.hides_from(filter, tags) {
                return Some(item);
            }
            let hidden = BOOKKEEPING_TYPES.map(|event_type| self.of_type(event_type, fetched).within(&range));
            Some(hidden.into_iter().fold(item, Set::except))
        });
        PositionsInRange { set: items.fold(Set::EMPTY, Set::or), range }
    }

    /// Returns the positions of all events that have a type.
    pub(super) fn of_type<'a>(&'a self, event_type: &str, fetched: FromFile<'a>) -> List<'a> {
        self.event_types.find(event_type.as_bytes(), fetched).unwrap_or(List::EMPTY)
    }

    /// Returns the events in `range` that pass a filter and have all the tags. `None` if there can be none.
    fn item<'a>(
        &'a self,
        filter: &Filter,
        tags: &[Box<str>],
        range: &Range<usize>,
        fetched: FromFile<'a>,
    ) -> Option<Set<'a>> {
        let mut item = None;
        for tag in tags {
            narrow(&mut item, &self.tags, core::iter::once(tag.as_bytes()), range, fetched)?;
        }
        narrow(&mut item, &self.sources, filter.sources().map(str::as_bytes), range, fetched)?;
        narrow(&mut item, &self.event_types, filter.event_types().map(str::as_bytes), range, fetched)?;
        narrow(&mut item, &self.domains, filter.domain_bytes(), range, fetched)?;
        Some(item.unwrap_or_else(|| Set::List(List::new(Stored::Run, range.clone()))))
    }

    /// Returns the first range of events in `from..to` that are only placeholders for lost events.
    pub(crate) fn lost(&self, from: Seq, to: Seq) -> Option<Range<Seq>> {
        if !self.has_lost {
            return None;
        }
        let lost = self.event_types.find(LOST_TYPE.as_bytes(), None)?;
        let range = self.range(from, to);
        let lost = lost.within(&range);
        // The positions in a side file may be out of order.
        let start = lost.iter().next().filter(|start| range.contains(start))?;
        let len = lost.iter().zip(start..range.end).take_while(|(at, next)| at == next).count();
        Some(self.seq(start)..self.seq(start.saturating_add(len)))
    }

    /// Returns the offset of an event in the file.
    pub(crate) fn offset(&self, seq: Seq) -> Option<u64> {
        self.stored_offset(seq).filter(|offset| offset & UNREADABLE == 0)
    }

    /// Returns an offset at which the events before `seq` have ended, even if `seq` cannot be read.
    pub(super) fn end_before(&self, seq: Seq) -> Option<u64> {
        self.stored_offset(seq).map(|offset| offset & !UNREADABLE)
    }

    fn stored_offset(&self, seq: Seq) -> Option<u64> {
        if seq < self.first {
            return None;
        }
        self.offsets.get(usize::try_from(self.first.until(seq)).ok()?)
    }

    /// Returns ascending timestamps, each with the first event that has this timestamp or a later one.
    pub(crate) fn ages(&self) -> impl Iterator<Item = (Timestamp, Seq)> {
        let age = |(at, seq): (u64, u64)| (Timestamp::from_millis(at.cast_signed()), Seq::new(seq));
        self.age_times.iter().zip(self.age_events.iter()).map(age)
    }

    /// Returns the first event that can have a timestamp in `times`.
    fn first_between(&self, times: &Range<Timestamp>) -> Option<Seq> {
        // An event less than `AGE_STRIDE_MS` newer than the last entry has no entry of its own. So skip an
        // entry only if it is at least that much earlier than `times.start`.
        let is_earlier = |at: u64| at.cast_signed().saturating_add(AGE_STRIDE_MS) <= times.start.as_millis();
        let earlier = count_while(self.age_times.len(), |at| self.age_times.get(at).is_some_and(is_earlier));
        if self.earliest? >= times.end {
            return None;
        }
        self.age_events.get(earlier).map(Seq::new)
    }

    /// Returns the bytes from the event at a position to the next one. The last event reaches up to `end`. Returns
    /// `None` if no event can have these bytes.
    #[inline]
    pub(super) fn bytes_of(&self, at: usize, end: u64, fetched: FromFile<'_>) -> Option<Range<u64>> {
        let [start, next] = if at + 1 < self.offsets.len() {
            self.offsets.pair_from(at, fetched)?.map(|offset| offset & !UNREADABLE)
        } else {
            [self.offsets.get_from(at, fetched)? & !UNREADABLE, end]
        };
        (start <= next && next <= end).then_some(start..next)
    }

    pub(super) const fn seq(&self, at: usize) -> Seq {
        Seq::new(self.first.get().saturating_add(at as u64))
    }

    fn place(&self, at: usize) -> Option<Location> {
        self.offsets.get(at).map(|offset| Location { seq: self.seq(at), offset: offset & !UNREADABLE })
    }

    /// The positions of the events in `from..to`.
    fn range(&self, from: Seq, to: Seq) -> Range<usize> {
        let position =
            |seq: Seq| usize::try_from(self.first.until(seq)).unwrap_or(usize::MAX).min(self.offsets.len());
        let end = position(to);
        position(from).min(end)..end
    }
}

/// Limits the events of an item to those in `range` that have one of the texts, unless there are no texts. The
/// item stays `None` while all events match. Returns `None` if no event has one of the texts.
fn narrow<'a, 't>(
    item: &mut Option<Set<'a>>,
    column: &'a Column,
    texts: impl ExactSizeIterator<Item = &'t [u8]>,
    range: &Range<usize>,
    fetched: FromFile<'a>,
) -> Option<()> {
    if texts.len() == 0 {
        return Some(());
    }
    let lists = texts.filter_map(|text| Some(Set::List(column.find(text, fetched)?.within(range))));
    let found = lists.fold(Set::EMPTY, Set::or);
    match found.len_max() {
        0 => return None,
        len if len >= range.len() => {}
        _ => {
            *item = match item.take() {
                Some(earlier) => Some(earlier.and(found)),
                None => Some(found),
            };
        }
    }
    Some(())
}

/// The position of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventPlace {
    /// The sequence number of the event.
    pub seq: Seq,
    /// The segment that contains the event.
    pub segment: SegmentId,
    /// The offset of the event in the file.
    pub offset: u64,
}

impl View<EventFraming> {
    /// Returns the number of retained, written events in `from..to` that match the filter.
    ///
    /// # Panics
    /// Panics if the filter is not empty and the view has no index of events.
    /// [`Config::index_events`](crate::Config::index_events) enables the index. With
    /// [`Verify::Quick`](crate::base::Verify::Quick), the default, the view has only the index of the newest events.
    #[must_use]
    pub fn count_matches(&self, filter: &Filter, from: Seq, to: Seq) -> u64 {
        let from = from.max(self.first());
        let to = to.min(self.written_end());
        if filter.is_all() || from >= to {
            return from.until(to);
        }
        self.indexes(from, to).map(|piece| piece.index.count(filter, from, to)).sum()
    }

    /// Returns the first event in `from..to` that matches the filter.
    ///
    /// # Panics
    /// Panics if the view has no index of events [in memory](crate::base::Verify::Quick).
    #[must_use]
    pub fn first_match(&self, filter: &Filter, from: Seq, to: Seq) -> Option<EventPlace> {
        self.matches(filter.into(), from, to).next().map(|found| found.place())
    }

    /// Returns the last event in `from..to` that matches the filter.
    ///
    /// # Panics
    /// Panics if the view has no index of events [in memory](crate::base::Verify::Quick).
    #[must_use]
    pub fn last_match(&self, filter: &Filter, from: Seq, to: Seq) -> Option<EventPlace> {
        self.matches(filter.into(), from, to).next_back().map(|found| found.place())
    }

    /// Returns the first range of events in `from..to` that are only placeholders for lost events, created by
    /// [`EventDraft::lost`](crate::storage::EventDraft::lost). A range never continues into the next segment.
    ///
    /// # Panics
    /// Panics if the view has no index of events [in memory](crate::base::Verify::Quick).
    #[must_use]
    pub fn first_lost(&self, from: Seq, to: Seq) -> Option<Range<Seq>> {
        let from = from.max(self.first());
        let to = to.min(self.written_end());
        let mut pieces = self.lossy_parts(from, to).flat_map(|part| self.pieces(part.start, part.end));
        let lost = pieces.find_map(|piece| piece.index.lost(from, to))?;
        debug_assert!(
            from <= lost.start && lost.start < lost.end && lost.end <= to,
            "a loss is in the range"
        );
        Some(lost)
    }

    /// Works like [`first_lost`](Self::first_lost), but returns the last range.
    pub(crate) fn last_lost(&self, from: Seq, to: Seq) -> Option<Range<Seq>> {
        core::iter::successors(self.first_lost(from, to), |lost| self.first_lost(lost.end, to)).last()
    }

    /// Returns the number of bytes from an event to the end of the journal.
    #[must_use]
    pub fn bytes_from(&self, place: &EventPlace) -> u64 {
        let from = self.segments.partition_point(|segment| segment.id() < place.segment);
        let bytes: u64 = self.segments.range(from..).map(SegmentView::bytes).sum();
        bytes.saturating_sub(place.offset)
    }

    /// Returns the first event whose timestamp may be `oldest` or later. The age of an event with a timestamp
    /// after `now` is unknown. It counts as older than `oldest` only if the next event with a known age is
    /// older. If the oldest events are missing, no event counts as older unless a mark proves that they were.
    ///
    /// # Panics
    /// Panics if the view has no index of events [in memory](crate::base::Verify::Quick).
    #[must_use]
    pub fn first_since(&self, oldest: Timestamp, now: Timestamp) -> Seq {
        let latest_missing = self.segments().next().and_then(|segment| segment.latest_before);
        if self.trimmed() < self.first() && latest_missing.is_none_or(|latest| latest >= oldest) {
            return self.first();
        }

        // The index stores a timestamp only if it is larger than all earlier ones. After an event from the
        // future, the ages of the next events are therefore unknown.
        let mut unknown = None;
        for piece in self.indexes(self.first(), self.written_end()) {
            for (at, seq) in piece.index.ages() {
                if at > now {
                    unknown = unknown.or(Some(seq));
                } else if at >= oldest {
                    return unknown.unwrap_or(seq).max(self.first());
                } else {
                    unknown = None;
                }
            }
        }
        unknown.unwrap_or(self.written_end()).max(self.first())
    }

    /// Returns the first range of events in `from..to` that can have timestamps in `times`. A range never
    /// continues into the next segment. To find all these events, call again with the end of the last range
    /// as `from`. This works even if timestamps do not ascend. The clock can be set back, and a program can
    /// set the time of an event.
    ///
    /// # Panics
    /// Panics if the view has no index of events [in memory](crate::base::Verify::Quick).
    #[must_use]
    pub fn first_between(&self, from: Seq, to: Seq, times: &Range<Timestamp>) -> Option<Range<Seq>> {
        let from = from.max(self.first());
        let to = to.min(self.written_end());
        self.indexes(from, to).find_map(|piece| {
            let first = piece.index.first_between(times)?.max(from);
            let end = piece.events.end.min(to);
            (first < end).then_some(first..end)
        })
    }

    /// The segments that have events of `from..to`.
    pub(super) fn overlapping(&self, from: Seq, to: Seq) -> impl DoubleEndedIterator<Item = &SegmentView> {
        let begin = self.segments.partition_point(|segment| segment.end() <= from);
        let end = self.segments.partition_point(|segment| segment.first() < to).max(begin);
        self.segments.range(begin..end).filter(|segment| !segment.is_empty())
    }

    /// The indexes that have events of `from..to`. Everything except their tags must be in memory.
    pub(crate) fn indexes(&self, from: Seq, to: Seq) -> impl DoubleEndedIterator<Item = IndexPiece<'_>> {
        self.pieces(from, to).inspect(|piece| {
            assert!(piece.file.is_none_or(|file| file.is_pinned()), "the view has no index of events");
        })
    }
}
