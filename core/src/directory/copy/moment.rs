//! Finds the ends that several journals of events had at one moment, without stopping their writer.
//!
//! A program's journals can refer to each other in any direction, so no order of reading keeps a copy from having an
//! effect without its cause. Instead, the caller cuts all journals at one time:
//!
//! 1. It reads each journal.
//! 2. It waits for the next millisecond, which is the time of the cut.
//! 3. It lists and reads the journals again.
//! 4. It ends each journal before its first new event of that time or later.
//!
//! The causes of an event from before that time were also written before it. So the second reading has them all.

use alloc::format;
use alloc::string::String;

use crate::{Seq, Timestamp};

/// An event can wait this long for its write. If a new event is older, its time is not from this clock.
const DELAY_MS: i64 = 1_000;
/// The two clocks are not read at once, so they may differ by this many microseconds.
const JITTER_US: i64 = 100;

/// A reading of both clocks, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clocks {
    /// The time since 1970.
    pub wall: i64,
    /// The time since any fixed moment.
    pub monotonic: i64,
}

impl Clocks {
    const fn time(self) -> Timestamp {
        Timestamp::from_millis(self.wall.div_euclid(1_000))
    }

    const fn is_set_back_since(self, earlier: Self) -> bool {
        let wall_passed = self.wall.saturating_sub(earlier.wall);
        let monotonic_passed = self.monotonic.saturating_sub(earlier.monotonic);
        wall_passed < monotonic_passed.saturating_sub(JITTER_US)
    }
}

/// The end of one journal at a time: before its first event of that time or later. A copy also leaves out the rest of
/// that event's atomic batch.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    before: Timestamp,
    end: Seq,
    /// The times of the first and the last added event.
    times: Option<(Timestamp, Timestamp)>,
    is_ordered: bool,
    /// The last event that is older than the time, but follows the end.
    last_left_out: Option<Seq>,
}

impl Cut {
    /// Starts with the events before `end`.
    #[must_use]
    pub const fn new(before: Timestamp, end: Seq) -> Self {
        Self { before, end, times: None, is_ordered: true, last_left_out: None }
    }

    /// Takes the next event, and returns whether the end is still open.
    pub fn add(&mut self, seq: Seq, time: Timestamp) -> bool {
        let (first, last) = self.times.unwrap_or((time, time));
        self.times = Some((first, time));
        self.is_ordered = self.is_ordered && last <= time;
        if seq == self.end && time < self.before {
            self.end = seq.next();
        } else if time < self.before {
            self.last_left_out = Some(seq);
        }
        self.end > seq
    }

    /// Checks that the end leaves out no event that is older than the time. Add all later events first.
    ///
    /// # Errors
    /// Returns the refusal. No end would keep exactly the older events, and only a person knows which time is wrong.
    pub fn check_exact(&self) -> Result<(), String> {
        let Some(older) = self.last_left_out else { return Ok(()) };
        Err(format!(
            "has times that do not ascend: event {} is the first that is not older than this time, but event {older} is older; look at them with `strandline cat`, and choose another time or pass the number of the last event to keep, such as {} or {older}",
            self.end,
            self.end.previous()
        ))
    }

    /// The exclusive end.
    #[must_use]
    pub const fn end(&self) -> Seq {
        self.end
    }
}

/// One attempt to find a common moment.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    began: Clocks,
    between: Clocks,
}

impl Moment {
    /// Takes the clocks before and after the first reading.
    #[must_use]
    pub const fn new(began: Clocks, between: Clocks) -> Self {
        Self { began, between }
    }

    /// The time at which the journals are cut.
    #[must_use]
    pub const fn time(&self) -> Timestamp {
        Timestamp::from_millis(self.between.time().as_millis() + 1)
    }

    /// Whether the second reading may begin.
    #[must_use]
    pub fn has_come(&self, now: Clocks) -> bool {
        now.time() >= self.time()
    }

    /// Whether the cuts of all journals are one moment. The clocks are from before and after the second reading.
    #[must_use]
    pub fn is_proven<'a>(
        &self,
        mut cuts: impl Iterator<Item = &'a Cut>,
        (listed, ended): (Clocks, Clocks),
    ) -> bool {
        let steps = [(self.began, self.between), (self.between, listed), (listed, ended)];
        let is_steady =
            self.has_come(listed) && !steps.iter().any(|(earlier, later)| later.is_set_back_since(*earlier));
        let earliest = Timestamp::from_millis(self.began.time().as_millis() - DELAY_MS);

        cuts.all(|cut| {
            // If the second reading has found no new event, the clocks do not matter.
            let Some((first, last)) = cut.times else { return true };
            is_steady && cut.is_ordered && earliest <= first && last <= ended.time()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_events_need_a_steady_clock_and_times_from_it() {
        let at = |ms: i64, step| Clocks { wall: ms * 1_000 + step, monotonic: ms * 1_000 };
        let moment = Moment::new(at(5_000, 0), at(5_009, 0));
        for (times, listed, step, end) in [
            (&[][..], 5_009, -9_000, Some(1)),
            (&[4_000, 5_009, 5_010], 5_010, -100, Some(3)),
            (&[5_020], 5_010, 0, Some(1)),
            (&[5_021], 5_010, 0, None),
            (&[3_999], 5_010, 0, None),
            (&[5_008, 5_007], 5_010, 0, None),
            (&[5_008], 5_010, -101, None),
            (&[5_008], 5_009, 0, None),
        ] {
            let mut cut = Cut::new(moment.time(), Seq::new(1));
            (1..)
                .zip(times)
                .for_each(|(seq, time)| _ = cut.add(Seq::new(seq), Timestamp::from_millis(*time)));
            let is_proven = moment.is_proven([cut].iter(), (at(listed, 0), at(5_020, step)));
            assert_eq!(is_proven.then_some(cut.end().get()), end, "{times:?}");
        }
    }
}
