//! The ages of events, which decide when retention drops them.

use alloc::collections::VecDeque;

use crate::Seq;
use crate::base::Monotonic;

/// The times when the running process first saw each event, on its monotonic clock. Changes of the wall clock
/// do not affect the age of events.
#[derive(Debug)]
pub(in crate::bus) struct Ages {
    points: VecDeque<AgePoint>,
    /// Milliseconds between two points. `None` if there is no limit on the age.
    stride: Option<u64>,
}

/// A time, and the end of the events that existed then.
#[derive(Debug)]
struct AgePoint {
    at: Monotonic,
    end: Seq,
}

/// Number of points within the maximum age. Retention may drop an event too late, by at most the time between
/// two points.
const POINTS: u64 = 1_024;

impl Ages {
    /// Starts with one point: all events before `end` count as seen now.
    pub(in crate::bus) fn new(now: Monotonic, end: Seq, age_ms_max: Option<u64>) -> Self {
        let stride = age_ms_max.map(|age| (age / POINTS).max(1));
        let mut points = VecDeque::new();
        if stride.is_some() {
            points.push_back(AgePoint { at: now, end });
        }
        Self { points, stride }
    }

    /// Adds a point if there are new events before `end` and the last point is old enough.
    pub(in crate::bus) fn observe(&mut self, now: Monotonic, end: Seq) {
        if self.observe_at(now, end).is_some_and(|due| due <= now) {
            debug_assert!(
                self.points.back().is_none_or(|last| last.at <= now && last.end < end),
                "the points ascend"
            );
            self.points.push_back(AgePoint { at: now, end });
        }
    }

    /// Returns when [`observe`](Self::observe) will record a new point, or `None` if there is nothing to
    /// record.
    pub(in crate::bus) fn observe_at(&self, now: Monotonic, end: Seq) -> Option<Monotonic> {
        let stride = self.stride?;
        match self.points.back() {
            None => Some(now),
            Some(last) if last.end < end => Some(now.max(last.at.after(stride))),
            Some(_) => None,
        }
    }

    /// Returns the first event that is at most `age` milliseconds old.
    pub(in crate::bus) fn young(&self, now: Monotonic, age: u64) -> Seq {
        let old = self.points.partition_point(|point| point.at.after(age) < now);
        let Some(last_old) = old.checked_sub(1) else { return Seq::ZERO };
        self.points.get(last_old).map_or(Seq::ZERO, |point| point.end)
    }

    /// Returns when the next event becomes older than `age` milliseconds.
    pub(in crate::bus) fn next_expiry(&self, now: Monotonic, age: u64) -> Option<Monotonic> {
        let old = self.points.partition_point(|point| point.at.after(age) < now);
        self.points.get(old).map(|point| point.at.after(age).after(1))
    }

    /// Removes the points whose events are all trimmed. `first` is the oldest retained event.
    pub(in crate::bus) fn trim(&mut self, first: Seq) {
        while self.points.front().is_some_and(|point| point.end <= first) {
            self.points.pop_front();
        }
    }
}
