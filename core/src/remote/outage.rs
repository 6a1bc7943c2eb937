//! Measures how long requests have waited in vain. A call that waits behind them loses that time too, so the timeouts of
//! many callers do not add up. A wait behind requests that get answers costs nothing.

use crate::base::Monotonic;

/// A request reports more often. So during a longer gap, none has waited, or the process was suspended.
const GAP_MS_MAX: u64 = 1_000;

/// The last period in which requests have waited, and none has got an answer. Handles whose callers wait for each other
/// can share it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outage {
    began: Monotonic,
    /// The last time at which a request was seen to wait. `None` after an answer.
    seen_at: Option<Monotonic>,
    answered_at: Monotonic,
}

impl Outage {
    /// Returns how many of the last `waited_ms` belong to an outage that no answer has ended.
    #[must_use]
    pub fn part_of(&self, waited_ms: u64, now: Monotonic) -> u64 {
        let Some(seen_at) = self.seen_at else { return 0 };
        let waited_until_then_ms = waited_ms.saturating_sub(now.since(seen_at));
        seen_at.since(self.began).min(waited_until_then_ms)
    }

    pub(super) const fn note_answer(&mut self, now: Monotonic) {
        self.seen_at = None;
        self.answered_at = now;
    }

    /// Notes that a request still lacks the answer that it has expected from `due` on.
    pub(super) fn note_waiting(&mut self, due: Monotonic, now: Monotonic) {
        if now < due {
            return;
        }
        let is_new = self.seen_at.is_none_or(|seen_at| now.since(seen_at) > GAP_MS_MAX);
        if is_new {
            let since = due.max(self.answered_at);
            let was_suspended = now.since(since) > GAP_MS_MAX;
            self.began = if was_suspended { now } else { since };
        }
        self.seen_at = Some(now);
    }
}
