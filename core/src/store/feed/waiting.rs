//! Decides which waiting feed is woken next, without visiting the other feeds.

use alloc::collections::BTreeSet;
use core::mem::take;

use super::{FeedId, PROGRESS_MS};
use crate::base::Monotonic;

/// The most feeds of a journal that are woken for progress in a round of [`PROGRESS_MS`]. Each of them takes the
/// journal's lock, so without a limit, many idle feeds would slow the writers.
const ROUND_WAKES_MAX: usize = 100;

/// The next thing that a feed can return to its caller.
#[derive(Clone, Copy)]
pub(super) enum News {
    Nothing,
    /// A later position.
    Progress,
    /// An event, unless a search shows otherwise.
    Match,
}

/// The feeds that have a waker, by their [`News`].
#[derive(Debug, Default)]
pub(super) struct Waiting {
    unchanged: BTreeSet<WaitingFeed>,
    advanced: BTreeSet<WaitingFeed>,
    behind: BTreeSet<WaitingFeed>,
    round_start: Monotonic,
    /// The number of feeds that were woken for progress in this round.
    round_wakes: usize,
}

/// A waiting feed. The feed whose last report is the oldest sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WaitingFeed {
    /// The earliest time to report progress.
    due: Monotonic,
    id: FeedId,
}

impl Waiting {
    pub(super) fn insert(&mut self, id: FeedId, due: Monotonic, news: News) {
        let waiters = match news {
            News::Nothing => &mut self.unchanged,
            News::Progress => &mut self.advanced,
            News::Match => &mut self.behind,
        };
        waiters.insert(WaitingFeed { due, id });
    }

    pub(super) fn remove(&mut self, id: FeedId, due: Monotonic) {
        for waiters in [&mut self.unchanged, &mut self.advanced, &mut self.behind] {
            waiters.remove(&WaitingFeed { due, id });
        }
    }

    /// Notes that the position of the idle feeds has moved.
    pub(super) fn note_progress(&mut self) {
        // `append` would rebuild the whole set.
        self.advanced.extend(take(&mut self.unchanged));
    }

    /// Removes and returns the feeds that may have a match.
    pub(super) fn take_behind(&mut self) -> BTreeSet<FeedId> {
        take(&mut self.behind).into_iter().map(|waiter| waiter.id).collect()
    }

    pub(super) fn take_all(&mut self) -> BTreeSet<FeedId> {
        let all = [&mut self.unchanged, &mut self.advanced, &mut self.behind];
        all.into_iter().flat_map(take).map(|waiter| waiter.id).collect()
    }

    /// Removes and returns the next feed that may report its progress now.
    pub(super) fn take_due(&mut self, now: Monotonic) -> Option<FeedId> {
        if now < self.next_deadline()? {
            return None;
        }
        if now >= self.round_end() {
            self.round_start = now;
            self.round_wakes = 0;
        }
        self.round_wakes += 1;
        self.advanced.pop_first().map(|waiter| waiter.id)
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        let due = self.advanced.first()?.due;
        Some(if self.round_wakes < ROUND_WAKES_MAX { due } else { due.max(self.round_end()) })
    }

    /// Returns when the progress of a new feed is due. It is due at once, but not before the feeds that
    /// [`ROUND_WAKES_MAX`] has delayed. Otherwise, a steady flow of new feeds could delay them forever.
    pub(super) const fn first_due(&self) -> Monotonic {
        self.round_start
    }

    const fn round_end(&self) -> Monotonic {
        self.round_start.after(PROGRESS_MS)
    }
}
