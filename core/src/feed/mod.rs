//! Readers that follow a query in an open journal.
//!
//! After each commit, the journal moves every feed over the events that do not match it. So a feed is woken only by
//! its own events, and a trim of other events does not fail it.

mod interests;
mod part;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

pub use interests::Interests;
pub use part::{Part, PartStep};

use crate::{EventFraming, History, Monotonic, OPEN_END, Position, Query, ReadError, Seq, Trims, View};

/// A feed reports progress without a match at most this often, because its caller may store each position.
const PROGRESS_MS: u64 = 200;

/// Identifies a feed of one journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedId(u64);

/// The feeds of one journal. `W` wakes the caller of a feed.
#[derive(Debug)]
pub struct Feeds<W> {
    feeds: BTreeMap<FeedId, Feed<W>>,
    last_id: FeedId,
    deadline: Option<Monotonic>,
}

#[derive(Debug)]
struct Feed<W> {
    query: Query,
    /// All matches before this number were returned.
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
        Self { feeds: BTreeMap::new(), last_id: FeedId::default(), deadline: None }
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
        let (next, due) = (next.max(view.origin()), Monotonic::default());
        self.last_id.0 += 1;
        self.feeds.insert(
            self.last_id,
            Feed { query, next, reported: next, is_behind: next < view.durable_end(), due, waker: None },
        );
        Ok(self.last_id)
    }

    /// Removes a feed, and returns its waker.
    pub fn remove(&mut self, id: FeedId) -> Option<W> {
        self.feeds.remove(&id)?.waker
    }

    /// Returns the next step of a feed. `now` is `None` if the journal is over.
    pub fn poll(&mut self, id: FeedId, view: &View<EventFraming>, now: Option<Monotonic>) -> FeedStep {
        let feed = self.feed(id);
        feed.advance(view);
        if feed.is_behind {
            FeedStep::Read(Part::new(feed.query.clone(), feed.next, view))
        } else if feed.reported < feed.next && now.is_none_or(|now| feed.due <= now) {
            FeedStep::Progress
        } else {
            FeedStep::CaughtUp
        }
    }

    /// Moves a feed past a part that is completely read, and returns its frames.
    pub fn finish(&mut self, id: FeedId, part: Part, view: &View<EventFraming>) -> Vec<bytes::Bytes> {
        let (feed, (events, frames)) = (self.feed(id), part.into_frames());
        assert!(feed.is_behind && feed.next == events.start, "a feed skips no event");
        // The events that have arrived during the read are usually few. A long search is left to the next part.
        let is_near = events.end == view.durable_end() || view.tail().has(events.end);
        (feed.next, feed.is_behind) = (events.end, !is_near);
        feed.advance(view);
        frames
    }

    /// Returns the position up to which all matches were returned.
    pub fn report(
        &mut self,
        id: FeedId,
        (view, history): (&View<EventFraming>, &History),
        now: Monotonic,
    ) -> Position {
        let feed = self.feed(id);
        (feed.reported, feed.due) = (feed.next, now.after(PROGRESS_MS));
        history.position_before(feed.next, view.origin())
    }

    /// Stores the waker of a feed that has caught up, and returns its previous one.
    pub fn wait(&mut self, id: FeedId, waker: W) -> Option<W> {
        let feed = self.feed(id);
        let (previous, deadline) = (feed.waker.replace(waker), feed.deadline());
        self.deadline = self.deadline.into_iter().chain(deadline).min();
        previous
    }

    /// Searches the new durable events, and collects the wakers of the feeds that have a match. If the journal is
    /// over, it collects all.
    pub fn advance(&mut self, view: &View<EventFraming>, is_over: bool, woken: &mut Vec<W>) {
        self.feeds.values_mut().for_each(|feed| feed.advance(view));
        self.wake(|feed| feed.is_behind || is_over, woken);
    }

    /// Collects the wakers of the feeds whose progress is due.
    pub fn tick(&mut self, now: Monotonic, woken: &mut Vec<W>) {
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            self.wake(|feed| feed.deadline().is_some_and(|deadline| deadline <= now), woken);
        }
    }

    /// Returns when the next [`tick`](Self::tick) is needed.
    #[must_use]
    pub const fn next_deadline(&self) -> Option<Monotonic> {
        self.deadline
    }

    fn wake(&mut self, is_woken: impl Fn(&Feed<W>) -> bool, woken: &mut Vec<W>) {
        woken.extend(
            self.feeds.values_mut().filter(|feed| is_woken(feed)).filter_map(|feed| feed.waker.take()),
        );
        self.deadline = self.feeds.values().filter_map(Feed::deadline).min();
    }

    fn feed(&mut self, id: FeedId) -> &mut Feed<W> {
        self.feeds.get_mut(&id).expect("a feed is not used after its removal")
    }
}

impl<W> Feed<W> {
    fn advance(&mut self, view: &View<EventFraming>) {
        let new = self.next..view.durable_end();
        if !self.is_behind && !new.is_empty() {
            self.is_behind = !view.is_indexed() || view.may_match((&self.query).into(), new.clone());
            self.next = if self.is_behind { new.start } else { new.end };
        }
    }

    fn deadline(&self) -> Option<Monotonic> {
        (self.waker.is_some() && self.reported < self.next).then_some(self.due)
    }
}
