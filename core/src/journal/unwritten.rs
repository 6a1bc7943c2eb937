//! Searches the events that are accepted but not written yet, and so are not in the index.

use core::ops::Range;

use super::Journal;
use super::commit::Phase;
use crate::framing::frames_in;
use crate::query::Wanted;
use crate::{CommitId, EventFraming, Framing as _, LOST_TYPE, Seq};

/// A commit that is not written yet.
struct Commit<'a> {
    id: CommitId,
    events: Range<Seq>,
    /// The frames, beginning with the first event.
    frames: &'a [u8],
}

impl Journal<EventFraming> {
    /// Iterates over the numbers and frames of the matches from `from` on. A placeholder for a lost event is an error.
    pub(super) fn unwritten_matches<'a>(
        &'a self,
        wanted: Wanted<'a>,
        from: Seq,
    ) -> impl Iterator<Item = Result<(Seq, &'a [u8]), Seq>> {
        let commits = self.unwritten_commits().filter(move |commit| commit.events.end > from);
        let frames = commits.flat_map(move |commit| {
            let known = usize::try_from(commit.events.start.until(from)).unwrap_or(usize::MAX);
            frames_in::<EventFraming>(commit.frames).skip(known)
        });
        frames.filter_map(move |(_, frame)| {
            let event = EventFraming::decode(frame)?;
            if event.event_type == LOST_TYPE {
                return Some(Err(event.seq));
            }
            let tags = EventFraming::tags(frame);
            wanted
                .selects(event.domain, event.source, event.event_type, tags)
                .then_some(Ok((event.seq, frame)))
        })
    }

    /// Returns the commit of an unwritten event, or else the newest written commit.
    #[doc(hidden)]
    #[must_use]
    pub fn commit_of(&self, seq: Seq) -> CommitId {
        let own = self.unwritten_commits().find(|commit| commit.events.contains(&seq));
        assert_eq!(own.is_none(), seq < self.view.written_end(), "each accepted event is in a commit");
        own.map_or(self.written_commit, |commit| commit.id)
    }

    fn unwritten_commits(&self) -> impl Iterator<Item = Commit<'_>> {
        let in_flight = match &self.phase {
            Phase::Writing(_, commit) => Some(commit),
            // The commit may be written again.
            Phase::RollbackPending(unwritten) | Phase::RollingBack { unwritten, .. } => {
                Some(&unwritten.commit)
            }
            _ => None,
        };
        let in_flight =
            in_flight.map(|it| Commit { id: it.commit, events: it.first..it.end, frames: it.records() });
        let queued = self.queue.iter().map(|it| Commit {
            id: it.id,
            events: it.first..it.end,
            frames: it.records::<EventFraming>(),
        });
        in_flight.into_iter().chain(queued)
    }
}
