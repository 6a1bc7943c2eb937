//! Readers that follow a query in an open journal.
//!
//! A feed is *behind* if it may have a match to read, and otherwise *idle*. All idle feeds share one position, which
//! moves after each commit. Only the feeds that the commit may match stay back. So events that an idle feed
//! does not match neither wake it nor cause work for it, and trimming them does not make it fail.
//!
//! Every feed searches the index instead if that is cheaper, or if the new events are lost or no longer in memory.

mod interests;
mod part;
#[cfg(test)]
mod search_tests;
mod waiting;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

pub use interests::Interests;
pub use part::{Part, PartStep};
use waiting::{News, Waiting};

use crate::base::Monotonic;
use crate::storage::framing::records_in;
use crate::storage::{History, OPEN_END, Position, Query, Trims};
use crate::{EventFraming, ReadError, Seq, View};

/// A feed reports progress without a match at most this often, because its caller may store each position.
pub(crate) const PROGRESS_MS: u64 = 200;

const REMOVED: &str = "a feed is not used after its removal";

/// Identifies a feed of one journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedId(u64);

/// The feeds of one journal. `W` wakes the caller of a feed.
#[derive(Debug)]
pub struct Feeds<W> {
    feeds: BTreeMap<FeedId, FeedState<W>>,
    last_id: FeedId,
    /// The queries of the idle feeds.
    idle: Interests<FeedId>,
    /// Every idle feed has returned all its matches before this number.
    searched: Seq,
    waiting: Waiting,
}

#[derive(Debug)]
struct FeedState<W> {
    query: Query,
    /// All matches before this number were returned. An idle feed may be further; see [`FeedState::next`].
    next: Seq,
    /// The value of `next` when the caller last got a position.
    reported: Seq,
    /// Whether the durable events from `next` on have to be searched by a [`Part`].
    is_behind: bool,
    /// The earliest time to report progress without a match.
    due: Monotonic,
    waker: Option<W>,
}

/// The result of [`Feeds::poll`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "the value is not stored")]
pub enum FeedStep {
    /// The caller must read this part, and pass it to [`Feeds::finish`].
    Read(Part),
    /// The feed has advanced without a match. The caller returns the position of [`Feeds::report`].
    Progress,
    /// The caller [waits](Feeds::wait), unless the journal is over.
    CaughtUp,
}

impl<W> Default for Feeds<W> {
    fn default() -> Self {
        Self {
            feeds: BTreeMap::new(),
            last_id: FeedId::default(),
            idle: Interests::default(),
            searched: Seq::ZERO,
            waiting: Waiting::default(),
        }
    }
}

impl<W> Feeds<W> {
    /// Adds a feed of the matches after a position.
    ///
    /// # Errors
    /// Fails if the position does not fit, or if the journal has lost its newest files since then.
    pub fn add(
        &mut self,
        (query, after): (Query, Position),
        view: &View<EventFraming>,
        history: &History,
    ) -> Result<FeedId, ReadError> {
        let next = history.first_after(after, view.durable_end().previous())?;
        view.check_files(next..OPEN_END, Trims::Reported)?;
        let next = next.max(view.origin());

        self.search(view);
        let is_behind = next < view.durable_end();
        self.last_id.0 += 1;
        if !is_behind {
            self.idle.insert(self.last_id, &query);
        }
        let feed =
            FeedState { query, next, reported: next, is_behind, due: self.waiting.first_due(), waker: None };
        self.feeds.insert(self.last_id, feed);
        Ok(self.last_id)
    }

    /// Removes a feed, and returns its waker.
    pub fn remove(&mut self, id: FeedId) -> Option<W> {
        let feed = self.feeds.remove(&id)?;
        self.idle.remove(id);
        self.waiting.remove(id, feed.due);
        feed.waker
    }

    /// Returns the next step of a feed. `now` is `None` if the journal is over.
    pub fn poll(&mut self, id: FeedId, view: &View<EventFraming>, now: Option<Monotonic>) -> FeedStep {
        self.search(view);
        let searched = self.searched;
        let feed = self.feed(id);
        if feed.is_behind {
            FeedStep::Read(Part::new(feed.query.clone(), feed.next..view.durable_end(), view))
        } else if feed.reported < feed.next(searched) && now.is_none_or(|now| feed.due <= now) {
            FeedStep::Progress
        } else {
            FeedStep::CaughtUp
        }
    }

    /// Moves a feed past a part that is completely read, and returns its frames.
    pub fn finish(&mut self, id: FeedId, part: Part, view: &View<EventFraming>) -> Vec<bytes::Bytes> {
        self.search(view);
        let (events, frames) = part.into_frames();
        let feed = self.feeds.get_mut(&id).expect(REMOVED);
        assert!(feed.is_behind && feed.next == events.start, "a feed skips no event");
        feed.next = events.end;

        // The events that have arrived during the read are usually few. A long search is left to the next part.
        let new = events.end..view.durable_end();
        let is_idle = new.is_empty() || view.tail.has(new.start) && !feed.may_match(view, new);
        if is_idle {
            self.idle.insert(id, &feed.query);
            self.change(id, |feed| feed.is_behind = false);
        }
        frames
    }

    /// Returns the position up to which all matches were returned.
    pub fn report(
        &mut self,
        id: FeedId,
        (view, history): (&View<EventFraming>, &History),
        now: Monotonic,
    ) -> Position {
        let searched = self.searched;
        let next = self.feed(id).next(searched);
        self.change(id, |feed| {
            feed.reported = next;
            feed.due = now.after(PROGRESS_MS);
        });
        history.position_before(next, view.origin())
    }

    /// Stores the waker of a feed that has caught up, and returns its previous one.
    pub fn wait(&mut self, id: FeedId, waker: W) -> Option<W> {
        self.change(id, |feed| feed.waker.replace(waker))
    }

    /// Searches the new durable events, and collects the wakers of the feeds that have a match. If the journal is
    /// over, it collects all.
    pub fn advance(&mut self, view: &View<EventFraming>, is_over: bool, woken: &mut Vec<W>) {
        self.search(view);
        let ids = if is_over { self.waiting.take_all() } else { self.waiting.take_behind() };
        for id in ids {
            woken.extend(self.feed(id).waker.take());
        }
    }

    /// Collects the wakers of the feeds whose progress is due, as far as the limit for all feeds allows.
    pub fn tick(&mut self, now: Monotonic, woken: &mut Vec<W>) {
        while let Some(id) = self.waiting.take_due(now) {
            woken.extend(self.feed(id).waker.take());
        }
    }

    /// Returns when the next [`tick`](Self::tick) is needed.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.waiting.next_deadline()
    }

    /// Moves the idle feeds to the durable end, except those that may have a match on the way.
    fn search(&mut self, view: &View<EventFraming>) {
        let new = self.searched..view.durable_end();
        if new.is_empty() {
            return;
        }
        for id in self.candidates(view, &new) {
            let feed = self.feed(id);
            let next = feed.next(new.start);
            if feed.may_match(view, next..new.end) {
                self.idle.remove(id);
                self.change(id, |feed| {
                    feed.next = next;
                    feed.is_behind = true;
                });
            }
        }
        self.searched = new.end;
        self.waiting.note_progress();
    }

    /// Returns the idle feeds that have to search the index, because they may match one of the new events.
    fn candidates(&self, view: &View<EventFraming>, new: &Range<Seq>) -> BTreeSet<FeedId> {
        // With fewer events than feeds, it is faster to look up the feeds of each event. Otherwise, each feed
        // searches the index.
        let are_few = new.start.until(new.end) < self.idle.ids().len() as u64;
        if are_few
            && view.is_indexed()
            && view.unknown(new.clone()).next().is_none()
            && let Some(matched) = self.matched_in_tail(view, new)
        {
            return matched;
        }
        self.idle.ids().collect()
    }

    /// Returns the idle feeds that match one of the new events. `None` if an event has left the memory, or if the
    /// events have more matches than there are idle feeds.
    fn matched_in_tail(&self, view: &View<EventFraming>, new: &Range<Seq>) -> Option<BTreeSet<FeedId>> {
        let mut matched = BTreeSet::new();
        let mut matches_left = self.idle.ids().len();
        let mut next = new.start;
        while next < new.end {
            let commit = view.tail.find_even_oversized(next)?;
            for (_, _, event) in records_in::<EventFraming>(&commit.frames) {
                let ids = self.idle.matching(event.domain, event.source, event.event_type, event.tags);
                matches_left = matches_left.checked_sub(ids.len())?;
                matched.extend(ids);
            }
            next = commit.end;
        }
        Some(matched)
    }

    /// Changes a feed, and keeps its place among the waiting feeds correct.
    fn change<T>(&mut self, id: FeedId, change: impl FnOnce(&mut FeedState<W>) -> T) -> T {
        let feed = self.feeds.get_mut(&id).expect(REMOVED);
        self.waiting.remove(id, feed.due);
        let result = change(feed);
        if feed.waker.is_some() {
            self.waiting.insert(id, feed.due, feed.news(self.searched));
        }
        result
    }

    fn feed(&mut self, id: FeedId) -> &mut FeedState<W> {
        self.feeds.get_mut(&id).expect(REMOVED)
    }
}

impl<W> FeedState<W> {
    /// Returns the number before which all matches were returned.
    fn next(&self, searched: Seq) -> Seq {
        if self.is_behind { self.next } else { self.next.max(searched) }
    }

    fn may_match(&self, view: &View<EventFraming>, events: Range<Seq>) -> bool {
        !events.is_empty() && (!view.is_indexed() || view.may_match((&self.query).into(), events))
    }

    fn news(&self, searched: Seq) -> News {
        if self.is_behind {
            News::Match
        } else if self.reported < self.next(searched) {
            News::Progress
        } else {
            News::Nothing
        }
    }
}
