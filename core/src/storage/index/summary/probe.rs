//! Asks the summaries which events a search can skip.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::format::{Field, PartSet};
use super::{LEVELS, Summary};
use crate::storage::SelectionEnd;
use crate::storage::index::{IndexNeed, SegmentView, View};
use crate::storage::query::Wanted;
use crate::{EventFraming, Seq};

/// What the summaries say about the numbers at one end of a range.
pub(in crate::storage::index) enum Narrowed {
    /// None of these events matches.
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
                Ok(summary) if !saves_reads(summary, view) => (summary.events.clone(), true),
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
        self.latest.push(Probe { summary: Arc::clone(summary), stage, possible: 0, undecided: PartSet::MAX });
        None
    }

    /// Returns what the current lookup waits for.
    pub(in crate::storage::index) fn need(&self) -> Option<IndexNeed> {
        let Probe { summary, stage, .. } = self.latest.last()?;
        match *stage {
            ProbeStage::Reading { block, .. } => {
                Some(IndexNeed::ReadSummary(summary.id().read(block..block + 1)))
            }
            ProbeStage::Bad => Some(IndexNeed::DiscardSummary(summary.id())),
            ProbeStage::Done => None,
        }
    }

    /// Takes the answer to the [need](Self::need).
    pub(in crate::storage::index) fn handle(&mut self, answer: &[u8]) {
        let Some(probe) = self.latest.last_mut() else { return };
        probe.stage = match probe.stage {
            ProbeStage::Reading { text, block } => probe.take_block(&self.texts, text, block, answer),
            ProbeStage::Bad | ProbeStage::Done => ProbeStage::Done,
        };
    }
}

impl Probe {
    fn take_block(&mut self, texts: &[NeededText], text: usize, block: usize, bytes: &[u8]) -> ProbeStage {
        let Some((entries, needed)) = self.summary.head.decode_block(block, bytes).zip(texts.get(text))
        else {
            self.possible = PartSet::MAX;
            return ProbeStage::Bad;
        };
        let Some(parts) = entries.find(needed.hash) else {
            return ProbeStage::Reading { text, block: block + 1 };
        };

        self.undecided &= parts;
        if self.undecided != 0 && text + 1 < needed.alternative_end {
            return self.summary.stage_at(text + 1, texts);
        }
        self.possible |= self.undecided;
        self.undecided = !self.possible;
        if self.undecided == 0 {
            ProbeStage::Done
        } else {
            self.summary.stage_at(needed.alternative_end, texts)
        }
    }
}

impl Summary {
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

/// The filters of a few segments in memory are faster than a read. Those of the oldest segment are cached last.
fn saves_reads(summary: &Summary, view: &View<EventFraming>) -> bool {
    summary.head.level > 1
        || !view.segment_of(summary.events.start).is_some_and(SegmentView::has_filters_in_memory)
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
