//! Finds the matches of a query in indexes that are in memory or in files.
//!
//! A block that is missing or invalid never counts as "no match". The search stops before the first result that
//! could depend on it, and continues there when the block is read or the index is rebuilt.
//!
//! Batch boundaries and lost events always stay in memory, because trims and readers need them under the lock.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::blocks::CONTENT_LEN;
use super::column::Column;
use super::file::{IndexFile, IndexFileId};
use super::sections::{Excerpt, Fetched, Miss};
use super::summary::{Narrowed, Probes};
use super::{EventIndex, SegmentView, SummaryBuilder, SummaryFileId, SummaryRead, View};
use crate::storage::SelectionEnd;
use crate::storage::bookkeeping::CHECKPOINT_TYPE;
use crate::storage::query::Wanted;
use crate::{EventFraming, ReadRequest, Seq};

/// The reads of one file double their length after this many. So a wide query needs few of them.
const READS_OF_ONE_LEN: usize = 16;
/// Looking up a text takes about as long as this many steps through a list of events.
const STEPS_OF_A_TEXT: usize = 4;
/// After this many steps, a search returns at the end of the segment, so that its caller can give up.
const STEPS_OF_A_RUN: usize = 1 << 15;
/// The bytes for more texts of a query would leave the processor's cache before the search needs them.
const SIFTED_TEXTS_MAX: usize = 16;

/// The work without which a search cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexNeed {
    /// The caller must read these bytes of the segment's index file. If that fails, it passes no bytes.
    Read(ReadRequest),
    /// The caller must replace this file with the help of [`View::rebuilder`], and then passes no bytes.
    Rebuild(IndexFileId),
    /// The caller must read these bytes of a summary.
    ReadSummary(SummaryRead),
    /// The caller should [discard](View::discard_summary) this summary, and then passes no bytes.
    DiscardSummary(SummaryFileId),
    /// The search has taken this many more steps. The caller passes no bytes, unless its thread has no more time.
    Time(usize),
}

/// A matching event.
pub(crate) struct Hit<'a> {
    pub(crate) seq: Seq,
    pub(crate) segment: &'a SegmentView,
    /// The bytes of the event, including the marks between it and the next event.
    pub(crate) bytes: Range<u64>,
    /// Whether the rest of its atomic batch is a checkpoint that the query hides.
    pub(crate) precedes_hidden_end: bool,
    /// Whether only a summary has named the event. It may then not match.
    pub(crate) is_listed: bool,
}

/// The index of some adjacent events of a segment.
#[derive(Clone)]
pub(crate) struct IndexPiece<'a> {
    pub(super) segment: &'a SegmentView,
    pub(super) events: Range<Seq>,
    pub(crate) index: &'a EventIndex,
    /// `None` if the index is completely in memory.
    pub(super) file: Option<&'a IndexFile>,
}

/// The indexes that may have a match, of the events from some number on.
struct Sifted<'a> {
    from: Seq,
    pieces: Vec<IndexPiece<'a>>,
    /// The number of the other indexes.
    left_out: usize,
}

/// The reason why a search has stopped in a file.
#[derive(Debug)]
enum SearchObstacle {
    /// This range of the content was not read yet.
    Unread(Range<usize>),
    Bad,
}

/// The state of the search for one query between its reads.
#[derive(Debug, Default)]
pub(crate) struct Search {
    /// The file to which the next two fields refer.
    file: Option<IndexFileId>,
    excerpts: Vec<Excerpt>,
    obstacle: Option<SearchObstacle>,
    probes: Probes,
    /// A rough measure of the processor time so far.
    pub(crate) steps: usize,
    /// Whether the next run [sifts](View::sift) all its indexes at once. That pays only if it will visit most of them.
    pub(crate) sifts: bool,
}

impl Search {
    /// Returns a search whose hits can be [listed](Hit::is_listed) ones, if `uses_places` is set.
    pub(crate) fn new(uses_places: bool) -> Self {
        let mut search = Self::default();
        search.probes.uses_places = uses_places;
        search
    }

    pub(crate) const fn uses_places(&self) -> bool {
        self.probes.uses_places
    }

    /// Passes the matches at one end of `left` to `take`, and removes the searched numbers from `left`. Stops if
    /// `take` breaks, if the search has a [need](Self::need), or if it has taken long.
    pub(crate) fn run<'a>(
        &mut self,
        view: &'a View<EventFraming>,
        wanted: Wanted<'_>,
        left: &mut Range<Seq>,
        end: SelectionEnd,
        mut take: impl FnMut(Hit<'a>) -> ControlFlow<()>,
    ) {
        assert!(self.need().is_none(), "a need is served before the search continues");
        let sifted = if core::mem::take(&mut self.sifts) { view.sift(wanted, left) } else { None };
        // Sifting an index out takes about one step.
        self.steps = self.steps.saturating_add(sifted.as_ref().map_or(0, |sifted| sifted.left_out));
        let last_step = self.steps.saturating_add(STEPS_OF_A_RUN);
        while left.start < left.end {
            let searched = match self.probes.narrow(view, wanted, left.clone(), end) {
                Narrowed::Waits => return,
                Narrowed::RuledOut(events) => {
                    let mut listed = self.probes.listed(view, wanted, events.clone());
                    while let Some(hit) = end.next_of(&mut listed) {
                        end.pass(left, hit.seq..hit.seq.next());
                        if take(hit).is_break() {
                            return;
                        }
                    }
                    events
                }
                Narrowed::Possible(events) => {
                    let flow = if let Some(sifted) = sifted.as_ref().filter(|it| it.from <= events.start) {
                        let overlaps = |piece: &&IndexPiece<'_>| {
                            piece.events.start < events.end && events.start < piece.events.end
                        };
                        let pieces = sifted.pieces.iter().filter(overlaps).cloned();
                        self.run_through(pieces, wanted, left, end, last_step, &mut take)
                    } else {
                        let pieces = view.pieces(events.start, events.end);
                        self.run_through(pieces, wanted, left, end, last_step, &mut take)
                    };
                    if flow.is_break() {
                        return;
                    }
                    events
                }
            };
            end.pass(left, searched);
        }
    }

    /// Returns up to `count` matches at one end of `left`, and removes the searched numbers from `left`. `serve` does
    /// what the search needs, or returns `None` if this thread must not wait for that.
    ///
    /// # Errors
    /// Returns a need that was declined, or an index to rebuild. The caller must then start again in a newer view.
    pub(crate) fn collect(
        view: &View<EventFraming>,
        wanted: Wanted<'_>,
        left: &mut Range<Seq>,
        end: SelectionEnd,
        count: usize,
        mut serve: impl FnMut(IndexNeed) -> Option<Bytes>,
    ) -> Result<Vec<Seq>, IndexNeed> {
        let mut search = Self::default();
        let mut found = Vec::new();
        while found.len() < count && left.start < left.end {
            match search.need() {
                Some(need @ IndexNeed::Rebuild(_)) => return Err(need),
                Some(need) => search.handle(&serve(need).ok_or(need)?),
                None if search.steps > STEPS_OF_A_RUN => {
                    let need = IndexNeed::Time(core::mem::take(&mut search.steps));
                    serve(need).ok_or(need)?;
                }
                None => search.run(view, wanted, left, end, |hit| {
                    found.push(hit.seq);
                    if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                }),
            }
        }
        Ok(found)
    }

    /// Searches one index after the other. Breaks if `take` does, at a need, or after `last_step`.
    fn run_through<'a>(
        &mut self,
        mut pieces: impl DoubleEndedIterator<Item = IndexPiece<'a>>,
        wanted: Wanted<'_>,
        left: &mut Range<Seq>,
        end: SelectionEnd,
        last_step: usize,
        take: &mut impl FnMut(Hit<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let steps_of_a_piece = STEPS_OF_A_TEXT * wanted.width();
        while let Some(piece) = end.next_of(&mut pieces) {
            // If this run stops here, the next one does not return to earlier indexes that were sifted out.
            if end == SelectionEnd::Oldest {
                left.start = left.start.max(piece.events.start);
            }
            if self.steps > last_step {
                return ControlFlow::Break(());
            }
            self.steps = self.steps.saturating_add(steps_of_a_piece);
            self.run_in(&piece, wanted, left, end, take)?;
            end.pass(left, piece.events);
        }
        ControlFlow::Continue(())
    }

    fn run_in<'a>(
        &mut self,
        piece: &IndexPiece<'a>,
        wanted: Wanted<'_>,
        left: &mut Range<Seq>,
        end: SelectionEnd,
        take: &mut impl FnMut(Hit<'a>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let file = piece.file.map(IndexFile::id);
        if self.file != file {
            self.file = file;
            self.excerpts.clear();
        }

        let fetched = Fetched::new(&self.excerpts);
        let piece_bytes = piece.file.map_or(piece.segment.bytes, |file| file.body.segment.bytes);
        let mut matches = piece.index.search(wanted, left.start, left.end, Some(&fetched));
        let steps_max = matches.set.len_max();
        let hides_checkpoints = wanted.hides_checkpoints();
        let mut checkpoints = None;
        let obstacle = loop {
            let at = end.next_of(&mut matches);
            let bytes = at.and_then(|at| piece.index.bytes_of(at, piece_bytes, Some(&fetched)));
            let precedes_hidden_end = at.is_some_and(|at| {
                let find = || piece.index.of_type(CHECKPOINT_TYPE, Some(&fetched));
                hides_checkpoints
                    && piece.segment.is_last_but_one(piece.index.seq(at))
                    && checkpoints.get_or_insert_with(find).has(at + 1, end)
            });
            if let Some(miss) = fetched.miss() {
                break SearchObstacle::Unread(read_around(miss, self.excerpts.len(), wanted.width()));
            }
            let Some(at) = at else {
                self.steps = self.steps.saturating_add(steps_max);
                return ControlFlow::Continue(());
            };
            let Some(bytes) = bytes else { break SearchObstacle::Bad };
            let seq = piece.index.seq(at);
            end.pass(left, seq..seq.next());
            take(Hit { seq, segment: piece.segment, bytes, precedes_hidden_end, is_listed: false })?;
        };

        assert!(file.is_some(), "an index in memory is complete and valid");
        self.obstacle = Some(obstacle);
        ControlFlow::Break(())
    }

    /// Returns what the search waits for.
    #[inline]
    pub(crate) fn need(&self) -> Option<IndexNeed> {
        let Some(obstacle) = &self.obstacle else { return self.probes.need() };
        match obstacle {
            SearchObstacle::Unread(range) => Some(IndexNeed::Read(self.file?.request(range))),
            SearchObstacle::Bad => Some(IndexNeed::Rebuild(self.file?)),
        }
    }

    /// Takes the answer to the [need](Self::need). After a rebuild, the search must continue in a newer view.
    pub(crate) fn handle(&mut self, answer: &[u8]) {
        let Some(SearchObstacle::Unread(range)) = self.obstacle.take() else {
            return self.probes.handle(answer);
        };
        let Some(file) = self.file else { return };
        let range = file.blocks.widen(&range);
        match file.blocks.verify(&range, answer) {
            Some(bytes) => self.excerpts.push(Excerpt { start: range.start, bytes }),
            None => self.obstacle = Some(SearchObstacle::Bad),
        }
    }
}

/// Returns the content to read for a miss, after this many earlier reads of the same file. Each read makes the search
/// look up all `width` texts of its query again, so a wide query begins with longer reads.
fn read_around(miss: &Miss, reads: usize, width: usize) -> Range<usize> {
    let head_start = (width / READS_OF_ONE_LEN).checked_ilog2().unwrap_or(0) as usize;
    let doublings = (head_start + reads / READS_OF_ONE_LEN).min(16);
    let unit = CONTENT_LEN << doublings;
    let start = miss.wanted.start / unit * unit;
    let end = miss.wanted.end.div_ceil(unit).saturating_mul(unit);
    start.max(miss.section.start)..end.min(miss.section.end)
}

impl SegmentView {
    /// Returns the index file, if the first events are indexed only there.
    pub(super) fn file_in_use(&self) -> Option<&IndexFile> {
        let file = self.file.as_deref()?;
        if self.unindexed().is_empty() { None } else { Some(file) }
    }

    /// Whether each event is in an index, in memory or in a file.
    pub(crate) fn is_indexed(&self) -> bool {
        self.file.is_some() || self.events().is_some()
    }
}

impl View<EventFraming> {
    /// Whether a search of the retained events from this number on may have to read an index file.
    pub(crate) fn needs_index_file(&self, from: Seq) -> bool {
        let from = from.max(self.first);
        let mut later = self.segments.iter().rev().take_while(|segment| segment.end > from);
        later.any(|segment| segment.file_in_use().is_some() && segment.unindexed().end > from)
    }

    /// Leaves out the indexes whose filters show that they have no match. Here, many cache misses overlap, for which
    /// a search would wait one after the other. `None` if the query has an item without a tag or a source, or too many.
    fn sift(&self, wanted: Wanted<'_>, events: &Range<Seq>) -> Option<Sifted<'_>> {
        let mut texts = 0;
        for (filter, tags) in wanted.items() {
            let own = if tags.is_empty() { filter.sources().len() } else { 1 };
            texts += own;
            if own == 0 || texts > SIFTED_TEXTS_MAX {
                return None;
            }
        }

        // Summaries of summaries rule out most of their segments with one read.
        let from = events.start.max(self.summaries.wide_end());
        let mut pieces = Vec::with_capacity(self.segments.len().min(SummaryBuilder::PARTS.pow(2)));
        self.pieces(from, events.end).for_each(|piece| pieces.push(piece));
        let mut may_match = vec![false; pieces.len()];
        for (filter, tags) in wanted.items() {
            if let Some(tag) = tags.first() {
                Column::sift(pieces.iter().map(|piece| &piece.index.tags), tag.as_bytes(), &mut may_match);
                continue;
            }
            for source in filter.sources() {
                let columns = pieces.iter().map(|piece| &piece.index.sources);
                Column::sift(columns, source.as_bytes(), &mut may_match);
            }
        }

        let count = pieces.len();
        let mut may_match = may_match.into_iter();
        pieces.retain(|_| may_match.next() == Some(true));
        Some(Sifted { from, left_out: count - pieces.len(), pieces })
    }

    /// Iterates over the indexes that have events of `from..to`.
    pub(super) fn pieces(&self, from: Seq, to: Seq) -> impl DoubleEndedIterator<Item = IndexPiece<'_>> {
        self.overlapping(from, to).flat_map(move |segment| {
            let border = segment.unindexed().end;
            let mut in_file = None;
            if border > from.max(self.first).max(segment.first) {
                let file = segment.file.as_deref().expect("the view has no index of events");
                let events = segment.first..border;
                in_file = Some(IndexPiece { segment, events, index: &file.body.events, file: Some(file) });
            }
            let mut in_memory = None;
            if border < to.min(segment.end) {
                let events = border..segment.end;
                in_memory =
                    segment.events.as_deref().map(|index| IndexPiece { segment, events, index, file: None });
            }
            in_file.into_iter().chain(in_memory)
        })
    }
}
