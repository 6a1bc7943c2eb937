//! Decides how long a task waits for an answer of its store.

use crate::base::Monotonic;
use crate::store::{Cause, Failure};

/// How long a closed holder waits for its store. This outlasts an election, and leaves half of the time that a container
/// usually gets to stop.
pub const CLOSING_MS: u64 = 15_000;

/// The time at which a host abandons the calls of its store. By default, that is as soon as the follower is closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deadline {
    end: Option<Monotonic>,
    after_close_ms: u64,
}

impl Deadline {
    /// The deadline of an instance that may have work to store, or a name to release.
    pub(super) const OF_HOLDER: Self = Self { end: None, after_close_ms: CLOSING_MS };

    pub(super) const fn at(end: Monotonic) -> Self {
        Self { end: Some(end), after_close_ms: 0 }
    }

    /// Starts the time that remains after a close. Further calls change nothing.
    pub fn note_close(&mut self, now: Monotonic) {
        self.end.get_or_insert(now.after(self.after_close_ms));
    }

    /// Returns the time that remains. `None` if it has no limit until the follower is closed.
    #[must_use]
    pub fn left_ms(&self, now: Monotonic) -> Option<u64> {
        self.end.map(|end| end.since(now))
    }

    /// Returns the result of an abandoned call. An append may still be stored.
    #[must_use]
    pub fn failure() -> Failure {
        Failure::new(Cause::Temporary, "the store has not answered in time; check its server")
    }
}
