//! Searches the events that are accepted but not written yet, and so are not in the index of a segment.
//!
//! Usually only a few events wait, and a search decodes them all. If many wait, they get an index of their own. Only
//! searches build it, so plain appends do not pay for it.

use alloc::boxed::Box;
use core::ops::Range;

use super::Journal;
use super::commit::Phase;
use crate::framing::frames_in;
use crate::index::{EventIndex, Place};
use crate::query::Wanted;
use crate::{CommitId, EventFraming, Framing as _, LOST_TYPE, Seq};

/// Decoding this many events for each search costs less than building an index.
const UNINDEXED_MAX: u64 = 32;

/// The number and the frame of a match, or the number of a placeholder for a lost event.
type Match<'a> = Result<(Seq, &'a [u8]), Seq>;

/// An index of the oldest unwritten events. The first ones may have been written since they were added.
#[derive(Debug)]
pub(super) struct UnwrittenIndex {
    events: Range<Seq>,
    /// Each offset counts from the first event of its commit.
    index: EventIndex,
}

impl UnwrittenIndex {
    /// Whether at least half of the events are written. The index is dropped then. Building it again for
    /// the rest costs no more than indexing the written events did.
    pub(super) fn is_half_written(&self, written_end: Seq) -> bool {
        self.events.start.until(written_end) >= written_end.until(self.events.end)
    }
}

/// A commit that is not written yet.
struct UnwrittenCommit<'a> {
    id: CommitId,
    events: Range<Seq>,
    /// The frames, beginning with the first event.
    frames: &'a [u8],
}

/// An unwritten event.
struct Encoded<'a> {
    /// The position of the frame in [`UnwrittenCommit::frames`].
    offset: usize,
    frame: &'a [u8],
}

impl Journal<EventFraming> {
    /// Indexes the unwritten events if there are many. Call it before a search. It changes no result, only the cost.
    #[doc(hidden)]
    pub fn index_unwritten(&mut self) {
        let first = self.view.written_end();
        let from = self.indexed_end();
        let unindexed_max = if self.queue.index.is_some() { 0 } else { UNINDEXED_MAX };
        if from.until(self.next) <= unindexed_max {
            return;
        }

        let known = self.last_indexed();
        let mut unwritten = self.queue.index.take().unwrap_or_else(|| {
            Box::new(UnwrittenIndex { events: first..first, index: EventIndex::new(self.config.salt_seed) })
        });
        for Encoded { offset, frame } in self.unwritten_from(from, known) {
            let Some(event) = EventFraming::decode(frame) else { continue };
            unwritten.index.note(&event, frame, offset as u64);
            unwritten.events.end = event.seq.next();
        }
        self.queue.index = Some(unwritten);
    }

    /// Iterates over the numbers and frames of the matches from `from` on. A placeholder for a lost event is an error.
    pub(super) fn unwritten_matches<'a>(
        &'a self,
        wanted: Wanted<'a>,
        from: Seq,
    ) -> impl Iterator<Item = Match<'a>> {
        self.indexed_matches(wanted, from).chain(self.unindexed_matches(wanted, from))
    }

    /// Returns the newest unwritten match.
    pub(super) fn last_unwritten_match(&self, wanted: Wanted<'_>) -> Option<Seq> {
        let unindexed = self.unindexed_matches(wanted, Seq::ZERO).flatten().last();
        let (seq, _) = unindexed.or_else(|| self.indexed_matches(wanted, Seq::ZERO).flatten().next_back())?;
        Some(seq)
    }

    fn indexed_matches<'a>(
        &'a self,
        wanted: Wanted<'a>,
        from: Seq,
    ) -> impl DoubleEndedIterator<Item = Match<'a>> {
        let from = from.max(self.view.written_end());
        let places =
            self.queue.index.iter().flat_map(move |unwritten| {
                unwritten.index.matches_or_lost(wanted, from, unwritten.events.end)
            });
        places.filter_map(move |place| {
            let commit = self.unwritten_commits(place.seq).next()?;
            let rest = commit.frames.get(usize::try_from(place.offset).ok()?..)?;
            let (_, frame) = frames_in::<EventFraming>(rest).next()?;
            judge(wanted, frame)
        })
    }

    fn unindexed_matches<'a>(&'a self, wanted: Wanted<'a>, from: Seq) -> impl Iterator<Item = Match<'a>> {
        let from = from.max(self.indexed_end());
        self.unwritten_from(from, self.last_indexed()).filter_map(move |event| judge(wanted, event.frame))
    }

    /// The first unwritten event that is not indexed.
    fn indexed_end(&self) -> Seq {
        self.queue.index.as_ref().map_or(self.view.written_end(), |unwritten| unwritten.events.end)
    }

    fn last_indexed(&self) -> Option<Place> {
        let seq = self.indexed_end().previous();
        let unwritten = self.queue.index.as_ref()?;
        let offset = unwritten.index.offset(seq)?;
        Some(Place { seq, offset })
    }

    /// Iterates over the unwritten events from `from` on. The walk through the first commit begins at `known`, if
    /// that event is in it.
    fn unwritten_from(&self, from: Seq, known: Option<Place>) -> impl Iterator<Item = Encoded<'_>> {
        self.unwritten_commits(from).flat_map(move |commit| {
            let known = known.filter(|known| commit.events.contains(&known.seq));
            let start = known.unwrap_or(Place { seq: commit.events.start, offset: 0 });
            let offset = usize::try_from(start.offset).unwrap_or(usize::MAX);
            let skipped = usize::try_from(start.seq.until(from)).unwrap_or(usize::MAX);
            let frames = frames_in::<EventFraming>(commit.frames.get(offset..).unwrap_or_default());
            frames.skip(skipped).map(move |(at, frame)| Encoded { offset: offset + at, frame })
        })
    }

    /// Returns the commit of an unwritten event, or else the newest written commit.
    #[doc(hidden)]
    #[must_use]
    pub fn commit_of(&self, seq: Seq) -> CommitId {
        let own = self.unwritten_commits(seq).next().filter(|commit| commit.events.contains(&seq));
        assert_eq!(own.is_none(), seq < self.view.written_end(), "each accepted event is in a commit");
        own.map_or(self.written_commit, |commit| commit.id)
    }

    /// Iterates over the commits that have an event from `from` on.
    fn unwritten_commits(&self, from: Seq) -> impl Iterator<Item = UnwrittenCommit<'_>> {
        let in_flight = match &self.phase {
            Phase::Writing(_, commit) => Some(commit),
            // The commit may be written again.
            Phase::RollbackPending(unwritten) | Phase::RollingBack { unwritten, .. } => {
                Some(&unwritten.commit)
            }
            _ => None,
        };
        let in_flight = in_flight.filter(|commit| commit.end > from).map(|commit| UnwrittenCommit {
            id: commit.commit,
            events: commit.first..commit.end,
            frames: commit.records(),
        });
        let queued = self.queue.iter_from(from).map(|commit| UnwrittenCommit {
            id: commit.id,
            events: commit.first..commit.end,
            frames: commit.records::<EventFraming>(),
        });
        in_flight.into_iter().chain(queued)
    }
}

/// Returns `None` if an event does not match, and is not lost.
fn judge<'a>(wanted: Wanted<'_>, frame: &'a [u8]) -> Option<Match<'a>> {
    let event = EventFraming::decode(frame)?;
    if event.event_type == LOST_TYPE {
        return Some(Err(event.seq));
    }
    let tags = EventFraming::tags(frame);
    wanted.selects(event.domain, event.source, event.event_type, tags).then_some(Ok((event.seq, frame)))
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::{
        Answer, Completion, Condition, Config, Listing, Output, OwnedDraft, Query, Recovery, RecoveryStep,
        Timestamp,
    };

    const NOW: Timestamp = Timestamp::from_millis(1);

    fn open() -> Box<Journal<EventFraming>> {
        let config = Config { index_events: true, commit_bytes_max: 1_000, ..Config::new(7, NOW) };
        let mut step = Recovery::start(config, Listing::Segments([].into()));
        loop {
            match step {
                RecoveryStep::Done(journal, _) => return journal,
                RecoveryStep::Perform(_, recovery) => step = recovery.resume(Answer::Done).unwrap(),
            }
        }
    }

    /// Returns the number of events that a search decodes.
    fn decoded(journal: &Journal<EventFraming>, query: &Query) -> usize {
        let from = journal.indexed_end();
        let indexed =
            journal.queue.index.iter().flat_map(|it| it.index.matches_or_lost(query.into(), Seq::ZERO, from));
        indexed.count() + journal.unwritten_from(from, journal.last_indexed()).count()
    }

    #[test]
    fn a_condition_decodes_few_events_however_many_wait() {
        let mut journal = open();
        for request in 0..500 {
            let tag = format!("request:{request}");
            let condition = Condition::unmatched(Query::tagged("shop").tag(&tag), Seq::ZERO);
            let event = OwnedDraft::new("t", "s", "").tag("shop").tag(&tag);
            journal.append_tagged_if(NOW, &condition, [event.parts()].into_iter()).unwrap();
            let expected = if request <= 32 { request + 1 } else { 1 };
            assert_eq!(decoded(&journal, condition.query()), expected);
        }
    }

    #[test]
    fn only_a_search_builds_the_index_and_the_commits_drop_it() {
        let mut journal = open();
        for _ in 0..500 {
            journal.append(NOW, OwnedDraft::new("t", "s", "").as_draft()).unwrap();
        }
        assert!(journal.queue.index.is_none());
        let query = Query::tagged("other");
        assert_eq!(journal.sync_unwritten_matches(&query), None);
        assert_eq!(decoded(&journal, &query), 0);
        while let Some(output) = journal.poll_output() {
            if let Output::Effect { id, .. } = output {
                journal.handle_completion(Completion { id, result: Ok(()) });
            }
            assert_eq!(journal.queue.index.is_some(), journal.view.written_end() <= Seq::new(250));
        }
    }
}
