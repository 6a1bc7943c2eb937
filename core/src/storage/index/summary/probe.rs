//! Asks the summaries which events a search can skip.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::format::{Field, Location, PartSet, Place};
use super::{LEVELS, Summary};
use crate::storage::SelectionEnd;
use crate::storage::index::blocks::BLOCK_LEN;
use crate::storage::index::{Hit, IndexNeed, SegmentView, View};
use crate::storage::query::Wanted;
use crate::{EventFraming, Seq};

/// What the summaries say about the numbers at one end of a range.
pub(in crate::storage::index) enum Narrowed {
    /// None of these events matches, except perhaps the [listed](Probes::listed) ones.
    RuledOut(Range<Seq>),
    /// Only the indexes can tell which of these events match.
    Possible(Range<Seq>),
    /// The probes have a [need](Probes::need).
    Waits,
}

/// A text that the events of one *alternative* must have. Each match belongs to at least one alternative.
#[derive(Clone, Copy, Debug)]
struct NeededText {
    hash: u64,
    /// The position of the first text of the next alternative.
    alternative_end: usize,
}

/// The lookups of one query.
#[derive(Debug, Default)]
pub(in crate::storage::index) struct Probes {
    /// The key of the hashes in `texts`.
    key: Option<u64>,
    /// Empty if the query can match without any text.
    texts: Vec<NeededText>,
    /// The latest lookup on each level that has had one.
    latest: Vec<Probe>,
    /// Whether the caller reads the listed events, and compares them with the query. Otherwise, they count as their parts.
    pub(in crate::storage::index) uses_places: bool,
}

/// The lookup of all texts in one summary.
#[derive(Debug)]
struct Probe {
    summary: Arc<Summary>,
    stage: ProbeStage,
    /// The parts that can have one of the finished alternatives.
    possible: PartSet,
    /// The other parts that have all texts of the current alternative so far.
    undecided: PartSet,
    /// The events outside of `possible` that can have one of the finished alternatives. They ascend at the end.
    listed: Vec<Place>,
    /// The events that have all rare texts of the current alternative so far. `None` before the first such text.
    undecided_events: Option<Vec<Place>>,
    /// The entries of the current text so far.
    found_parts: PartSet,
    found_events: Vec<Place>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeStage {
    /// The text at this position needs this block.
    Reading {
        text: usize,
        block: usize,
    },
    /// The journal does not know yet that the file is invalid.
    Bad,
    Done,
}

impl Probes {
    /// Judges as many numbers at one end of `left` as the summaries treat alike. `left` must not be empty.
    pub(in crate::storage::index) fn narrow(
        &mut self,
        view: &View<EventFraming>,
        wanted: Wanted<'_>,
        mut left: Range<Seq>,
        end: SelectionEnd,
    ) -> Narrowed {
        let seq = if end == SelectionEnd::Oldest { left.start } else { left.end.previous() };
        for level in (1..=LEVELS).rev() {
            let (alike, is_possible) = match view.summaries.find(level, seq) {
                Err(gap) => (gap, true),
                Ok(summary) if !self.saves_reads(summary, view) => (summary.events.clone(), true),
                Ok(summary) => match self.possible_parts(summary, wanted) {
                    Some(parts) => summary.parts_like(seq, parts),
                    None => return Narrowed::Waits,
                },
            };
            assert!(alike.contains(&seq), "a summary judges the next event of a search");
            left = left.start.max(alike.start)..left.end.min(alike.end);
            if !is_possible {
                return Narrowed::RuledOut(left);
            }
        }
        Narrowed::Possible(left)
    }

    /// A few segments in memory are faster than a read. The index of the oldest segment is cached last.
    fn saves_reads(&self, summary: &Summary, view: &View<EventFraming>) -> bool {
        let needs_no_read = match self.uses_places && summary.head.has_places() {
            true => SegmentView::has_lists_in_memory,
            false => SegmentView::has_filters_in_memory,
        };
        summary.head.level > 1 || !view.segment_of(summary.events.start).is_some_and(needs_no_read)
    }

    /// Iterates over the events in a [ruled out](Narrowed::RuledOut) range that may match all the same.
    pub(in crate::storage::index) fn listed<'a>(
        &self,
        view: &'a View<EventFraming>,
        wanted: Wanted<'_>,
        events: Range<Seq>,
    ) -> impl DoubleEndedIterator<Item = Hit<'a>> {
        let probes = self.latest.iter().filter(|probe| probe.summary.head.level == 1);
        let places =
            probes.flat_map(|probe| probe.listed.iter().map(|place| (probe.summary.seq_of(*place), place)));
        places.filter(move |(seq, _)| events.contains(seq)).filter_map(move |(seq, place)| {
            let segment = view.segment_of(seq)?;
            let precedes_hidden_end =
                place.precedes_checkpoint && wanted.hides_checkpoints() && segment.is_last_but_one(seq);
            Some(Hit { seq, segment, bytes: place.bytes(), precedes_hidden_end, is_listed: true })
        })
    }

    /// Returns `None` until the summary is read.
    fn possible_parts(&mut self, summary: &Arc<Summary>, wanted: Wanted<'_>) -> Option<PartSet> {
        if let Some(probe) = self.latest.iter().find(|probe| Arc::ptr_eq(&probe.summary, summary)) {
            assert_eq!(probe.stage, ProbeStage::Done, "only a finished lookup rules out parts");
            return Some(probe.possible);
        }
        let key = summary.head.key;
        if self.key.replace(key) != Some(key) {
            self.texts = needed_texts(wanted, key).unwrap_or_default();
        }
        if self.texts.is_empty() {
            return Some(PartSet::MAX);
        }

        let stage = summary.stage_at(0, &self.texts);
        self.latest.retain(|probe| probe.summary.head.level != summary.head.level);
        self.latest.push(Probe {
            summary: Arc::clone(summary),
            stage,
            possible: 0,
            undecided: PartSet::MAX,
            listed: Vec::new(),
            undecided_events: None,
            found_parts: 0,
            found_events: Vec::new(),
        });
        None
    }

    /// Returns what the current lookup waits for.
    #[inline]
    pub(in crate::storage::index) fn need(&self) -> Option<IndexNeed> {
        let Probe { summary, stage, .. } = self.latest.last()?;
        match *stage {
            ProbeStage::Reading { block, .. } => {
                Some(IndexNeed::ReadSummary(summary.id().read(summary.head.blocks_from(block))))
            }
            ProbeStage::Bad => Some(IndexNeed::DiscardSummary(summary.file())),
            ProbeStage::Done => None,
        }
    }

    /// Takes the answer to the [need](Self::need).
    pub(in crate::storage::index) fn handle(&mut self, answer: &[u8]) {
        let Some(probe) = self.latest.last_mut() else { return };
        probe.stage = match probe.stage {
            ProbeStage::Reading { text, block } => {
                match probe.take_blocks(&self.texts, text, block, answer) {
                    Some(stage) => stage,
                    None => probe.end_text(&self.texts, text, self.uses_places),
                }
            }
            ProbeStage::Bad | ProbeStage::Done => ProbeStage::Done,
        };
    }
}

impl Probe {
    /// Collects the entries of a text. Returns `None` once it has them all.
    fn take_blocks(
        &mut self,
        texts: &[NeededText],
        text: usize,
        first: usize,
        bytes: &[u8],
    ) -> Option<ProbeStage> {
        let numbers = self.summary.head.blocks_from(first);
        let mut blocks = bytes.chunks(BLOCK_LEN);
        for number in numbers.clone() {
            let entries = blocks.next().and_then(|block| self.summary.head.decode_block(number, block));
            let Some((entries, needed)) = entries.zip(texts.get(text)) else {
                self.possible = PartSet::MAX;
                return Some(ProbeStage::Bad);
            };
            for location in entries.find(needed.hash) {
                match location {
                    Location::Parts(parts) => self.found_parts |= parts,
                    Location::Event(place) => {
                        self.found_parts |= self.summary.part_of(place);
                        self.found_events.push(place);
                    }
                }
            }
            if !entries.may_continue(needed.hash) {
                return None;
            }
        }
        Some(ProbeStage::Reading { text, block: numbers.end })
    }

    fn end_text(&mut self, texts: &[NeededText], text: usize, uses_places: bool) -> ProbeStage {
        self.undecided &= core::mem::take(&mut self.found_parts);
        let mut events = core::mem::take(&mut self.found_events);
        if uses_places && !events.is_empty() {
            if let Some(earlier) = &self.undecided_events {
                events.retain(|place| earlier.contains(place));
            }
            self.undecided_events = Some(events);
        }
        let alternative_end = texts.get(text).map_or(texts.len(), |needed| needed.alternative_end);
        if self.undecided != 0 && text + 1 < alternative_end {
            return self.summary.stage_at(text + 1, texts);
        }

        match self.undecided_events.take() {
            Some(mut events) => {
                events.retain(|place| self.summary.part_of(*place) & self.undecided != 0);
                self.listed.append(&mut events);
            }
            None => self.possible |= self.undecided,
        }
        self.undecided = !self.possible;
        if self.undecided != 0 && alternative_end < texts.len() {
            return self.summary.stage_at(alternative_end, texts);
        }
        self.listed.sort_unstable();
        self.listed.dedup_by_key(|place| place.number);
        ProbeStage::Done
    }
}

impl Summary {
    fn seq_of(&self, place: Place) -> Seq {
        Seq::new(self.events.start.get().saturating_add(place.number.into()))
    }

    /// Returns the set that has only the part of an event.
    fn part_of(&self, place: Place) -> PartSet {
        let seq = self.seq_of(place);
        let part = self.parts.partition_point(|part| part.end <= seq);
        if part < self.parts.len() { 1 << part } else { 0 }
    }

    /// Begins the lookup of the text at a position.
    fn stage_at(&self, text: usize, texts: &[NeededText]) -> ProbeStage {
        let Some(needed) = texts.get(text) else { return ProbeStage::Done };
        ProbeStage::Reading { text, block: self.head.home_of(needed.hash) }
    }

    /// Returns the events of the adjacent parts that `possible` treats like that of `seq`, and whether it has them.
    fn parts_like(&self, seq: Seq, possible: PartSet) -> (Range<Seq>, bool) {
        let has = |part: usize| possible >> part & 1 == 1;
        let own = self.parts.partition_point(|part| part.end <= seq);
        let differs = |(part, _): &(usize, &Range<Seq>)| has(*part) != has(own);
        let earlier = self.parts.iter().enumerate().take(own).rfind(differs);
        let later = self.parts.iter().enumerate().skip(own).find(differs);
        let start = earlier.map_or(self.events.start, |(_, events)| events.end);
        let end = later.map_or(self.events.end, |(_, events)| events.start);
        (start..end, has(own))
    }
}

/// Returns the texts of the field of each item that is usually the rarest. `None` if an item has no text.
fn needed_texts(wanted: Wanted<'_>, key: u64) -> Option<Vec<NeededText>> {
    let mut texts = Vec::new();
    for (filter, tags) in wanted.items() {
        let start = texts.len();
        let alone = |field: Field| {
            move |(at, text): (usize, &str)| NeededText {
                hash: field.hash(key, text.as_bytes()),
                alternative_end: start + at + 1,
            }
        };
        if !tags.is_empty() {
            let hashes = tags.iter().map(|tag| Field::Tag.hash(key, tag.as_bytes()));
            texts.extend(hashes.map(|hash| NeededText { hash, alternative_end: start + tags.len() }));
        } else if filter.sources().len() > 0 {
            texts.extend(filter.sources().enumerate().map(alone(Field::Source)));
        } else if filter.event_types().len() > 0 {
            texts.extend(filter.event_types().enumerate().map(alone(Field::Type)));
        } else {
            return None;
        }
    }
    Some(texts)
}
