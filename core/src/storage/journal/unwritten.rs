//! Searches the events that are accepted but not written yet, and so are not in the index of a segment.
//!
//! Usually only a few events wait, and a search checks them all. If many wait, they get an index of their own. Only
//! searches build it, so plain appends do not pay for it.

use alloc::boxed::Box;
use core::ops::{ControlFlow, Range};

use super::Journal;
use crate::base::CommitId;
use crate::storage::LOST_TYPE;
use crate::storage::framing::{RawLabels, frames_in};
use crate::storage::index::{EventIndex, Location};
use crate::storage::query::Wanted;
use crate::{EventFraming, Framing as _, Seq};

/// Checking this many events for each search costs less than building an index.
const UNINDEXED_MAX: u64 = 64;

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
    /// The newest event, if its offset is known. A decision on a busy entity usually lacks only that one.
    newest: Option<Location>,
}

impl<'a> UnwrittenCommit<'a> {
    /// Iterates over the events from `from` on. The walk to that event begins at `known`, if that is on the way.
    fn events_from(&self, from: Seq, known: Option<Location>) -> impl Iterator<Item = Encoded<'a>> + use<'a> {
        let is_on_the_way = |place: &Location| (self.events.start..=from).contains(&place.seq);
        let nearest = self.newest.filter(is_on_the_way).or(known.filter(is_on_the_way));
        let start = nearest.unwrap_or(Location { seq: self.events.start, offset: 0 });

        let offset = usize::try_from(start.offset).unwrap_or(usize::MAX);
        let skipped = usize::try_from(start.seq.until(from)).unwrap_or(usize::MAX);
        let frames = frames_in::<EventFraming>(self.frames.get(offset..).unwrap_or_default());
        frames.skip(skipped).map(move |(at, frame)| Encoded { offset: offset + at, frame })
    }
}

/// An unwritten event.
struct Encoded<'a> {
    /// The position of the frame in [`UnwrittenCommit::frames`].
    offset: usize,
    frame: &'a [u8],
}

impl Journal<EventFraming> {
    /// Indexes the unwritten events if there are many. Call it before a search. It changes no result, only the cost.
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
        for commit in self.unwritten_commits(from) {
            for Encoded { offset, frame } in commit.events_from(from, known) {
                let Some(event) = EventFraming::decode(frame) else { continue };
                unwritten.index.note(&event, frame, offset as u64);
                unwritten.events.end = event.seq.next();
            }
        }
        self.queue.index = Some(unwritten);
    }

    /// Passes the matches from `from` on to `take`, until it breaks. A placeholder for a lost event is an error.
    ///
    /// Each decision calls this under the journal's lock. An iterator would be large, and slow to move.
    pub(super) fn visit_unwritten<B>(
        &self,
        wanted: Wanted<'_>,
        from: Seq,
        mut take: impl FnMut(Match<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let from = from.max(self.view.written_end());
        if let Some(unwritten) = &self.queue.index
            && from < unwritten.events.end
        {
            for place in unwritten.index.matches_or_lost(wanted, from, unwritten.events.end) {
                if let Some(found) = self.judge_at(wanted, place) {
                    take(found)?;
                }
            }
        }

        let from = from.max(self.indexed_end());
        for commit in self.unwritten_commits(from) {
            for event in commit.events_from(from, self.last_indexed()) {
                if let Some(found) = judge(wanted, event.frame) {
                    take(found)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Returns the oldest unwritten match from `from` on, or as an error the number of an earlier lost event.
    pub(super) fn first_unwritten_match(&self, wanted: Wanted<'_>, from: Seq) -> Option<Result<Seq, Seq>> {
        let first = self.visit_unwritten(wanted, from, |found| ControlFlow::Break(found.map(|(seq, _)| seq)));
        first.break_value()
    }

    /// Returns the newest unwritten match.
    pub(super) fn last_unwritten_match(&self, wanted: Wanted<'_>) -> Option<Seq> {
        let mut last = None;
        _ = self.visit_unwritten(wanted, self.indexed_end(), |found| {
            if let Ok((seq, _)) = found {
                last = Some(seq);
            }
            ControlFlow::<()>::Continue(())
        });
        last.or_else(|| self.last_indexed_match(wanted))
    }

    fn last_indexed_match(&self, wanted: Wanted<'_>) -> Option<Seq> {
        let unwritten = self.queue.index.as_ref()?;
        let places = unwritten.index.matches_or_lost(wanted, self.view.written_end(), unwritten.events.end);
        let (seq, _) = places.rev().find_map(|place| self.judge_at(wanted, place)?.ok())?;
        Some(seq)
    }

    /// Works like [`judge`] for an event that the index has found.
    fn judge_at(&self, wanted: Wanted<'_>, place: Location) -> Option<Match<'_>> {
        let commit = self.unwritten_commits(place.seq).next()?;
        let event = commit.events_from(place.seq, Some(place)).next()?;
        judge(wanted, event.frame)
    }

    pub(super) fn unwritten_frame(&self, seq: Seq) -> Option<&[u8]> {
        let offset = self.queue.index.as_ref().and_then(|unwritten| unwritten.index.offset(seq));
        let known = offset.map(|offset| Location { seq, offset }).or_else(|| self.last_indexed());
        let commit = self.unwritten_commits(seq).next()?;
        commit.events_from(seq, known).next().map(|event| event.frame)
    }

    /// The first unwritten event that is not indexed.
    fn indexed_end(&self) -> Seq {
        self.queue.index.as_ref().map_or(self.view.written_end(), |unwritten| unwritten.events.end)
    }

    fn last_indexed(&self) -> Option<Location> {
        let seq = self.indexed_end().previous();
        let unwritten = self.queue.index.as_ref()?;
        let offset = unwritten.index.offset(seq)?;
        Some(Location { seq, offset })
    }

    /// Returns the commit of an unwritten event, or else the newest written commit.
    #[must_use]
    pub fn commit_of(&self, seq: Seq) -> CommitId {
        let own = self.unwritten_commits(seq).next().filter(|commit| commit.events.contains(&seq));
        assert_eq!(own.is_none(), seq < self.view.written_end(), "each accepted event is in a commit");
        own.map_or(self.written_commit, |commit| commit.id)
    }

    /// Iterates over the commits that have an event from `from` on.
    fn unwritten_commits(&self, from: Seq) -> impl Iterator<Item = UnwrittenCommit<'_>> {
        let in_flight = self.phase.in_flight().filter(|commit| commit.end > from);
        let in_flight = in_flight.map(|commit| UnwrittenCommit {
            id: commit.commit,
            events: commit.first..commit.end,
            frames: commit.records(),
            newest: None,
        });
        let queued = self.queue.iter_from(from).map(|commit| UnwrittenCommit {
            id: commit.id,
            events: commit.first..commit.end,
            frames: commit.records::<EventFraming>(),
            newest: Some(Location { seq: commit.end.previous(), offset: commit.newest_at as u64 }),
        });
        in_flight.into_iter().chain(queued)
    }
}

/// Returns `None` if an event does not match, and is not lost.
fn judge<'a>(wanted: Wanted<'_>, frame: &'a [u8]) -> Option<Match<'a>> {
    let labels = RawLabels::of(frame)?;
    if labels.event_type == LOST_TYPE.as_bytes() {
        return EventFraming::stated_seq(frame).map(Err);
    }
    // Most events belong to other entities, and need not be decoded.
    if !labels.has_tags_of(wanted) {
        return None;
    }

    let event = EventFraming::decode(frame)?;

    wanted.selects(event.domain, event.source, event.event_type, event.tags).then_some(Ok((event.seq, frame)))
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::storage::{Condition, OwnedDraft, Query};
    use crate::{Answer, Completion, Config, Listing, Output, Recovery, RecoveryStep, Timestamp};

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
        let commits = journal.unwritten_commits(from);
        let unindexed = commits.flat_map(|commit| commit.events_from(from, journal.last_indexed()));
        indexed.count() + unindexed.count()
    }

    #[test]
    fn a_condition_decodes_few_events_however_many_wait() {
        let mut journal = open();
        for request in 0..500 {
            let tag = format!("request:{request}");
            let condition = Condition::unmatched(Query::tagged("shop").tag(&tag), Seq::ZERO);
            let event = OwnedDraft::new("t", "s", "").tag("shop").tag(&tag);
            journal.append_if(NOW, &condition, [event.as_draft()].into_iter()).unwrap();
            let expected = if request <= 64 { request + 1 } else { 1 };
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
        assert_eq!(journal.last_unwritten_commit(&query), None);
        assert_eq!(decoded(&journal, &query), 0);
        while let Some(output) = journal.poll_output() {
            if let Output::Effect { id, .. } = output {
                journal.handle_completion(Completion { id, result: Ok(()) });
            }
            assert_eq!(journal.queue.index.is_some(), journal.view.written_end() <= Seq::new(250));
        }
    }
}
