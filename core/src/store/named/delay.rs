//! Decides when an event is due for a follower that has a delay.
//!
//! A name has one position, so an event that is not due holds up all later ones. An event with a *stray* time, far in
//! the future, would do so for ever. Its delay therefore begins when an instance first waits for it. The checkpoints keep
//! that moment, so that restarts cannot postpone it.

use core::num::NonZeroU64;

use crate::{Seq, Timestamp};

/// A time is stray if it is further ahead than this. A smaller lead can come from the clock of another machine.
const SKEW_MS_MAX: i64 = 60_000;
/// The longest wait without a look at the clock, which can be set, and which runs on while the machine sleeps.
pub(super) const WAIT_MS_MAX: u64 = 60_000;

/// The delay of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The time between an event and the call of the handler.
    pub ms: NonZeroU64,
    /// `None` until an event has had a stray time.
    pub seen: Option<Sighting>,
}

/// A moment at which the store had all events up to a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The newest event.
    pub through: Seq,
    /// The time on the clock of the instance.
    pub time: Timestamp,
}

/// A delay at one moment.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    pub(super) delay: Delay,
    pub(super) now: Timestamp,
}

impl Schedule {
    /// Returns how long to wait before the next look at an event. `None` if it needs a [`Sighting`] first.
    pub(super) fn wait_ms(self, seq: Seq, time: Timestamp) -> Option<u64> {
        let left_ms = self.due_at(seq, time)?.as_millis().saturating_sub(self.now.as_millis());
        Some(u64::try_from(left_ms).unwrap_or(0).min(WAIT_MS_MAX))
    }

    /// `None` if the event needs a [`Sighting`] first.
    pub(super) fn due_at(self, seq: Seq, time: Timestamp) -> Option<Timestamp> {
        let start = if self.is_stray(time) { self.seen_at(seq)? } else { time };
        Some(Timestamp::from_millis(start.as_millis().saturating_add_unsigned(self.delay.ms.get())))
    }

    fn seen_at(self, seq: Seq) -> Option<Timestamp> {
        let seen = self.delay.seen?;
        (seq <= seen.through && !self.is_stray(seen.time)).then_some(seen.time)
    }

    const fn is_stray(self, time: Timestamp) -> bool {
        time.as_millis() > self.now.as_millis().saturating_add(SKEW_MS_MAX)
    }
}
