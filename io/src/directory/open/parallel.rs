//! Shares the work on the segments of a large journal among several threads, and logs its progress.

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use crate::sync::Locked;

/// A smaller journal is verified in less time than it takes to start threads.
pub(crate) const SHARED_BYTES_MIN: u64 = 4 << 20;
/// Each thread holds the unpacked index, or the identities, of one segment.
const THREADS_MAX: usize = 4;
/// The time before the first line of the log, and between two lines.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Calls `work` for each segment, until a call returns `false`. `task` names the work in the log.
pub(crate) fn for_each_segment<T: Send>(task: &str, segments: Vec<T>, work: impl Fn(T) -> bool + Sync) {
    let total = segments.len();
    let threads = thread::available_parallelism().map_or(1, usize::from).min(total).min(THREADS_MAX);
    let waiting = Mutex::new(segments.into_iter());
    let tally = Mutex::new(Tally::new(total));
    let start = Instant::now();

    let run = || {
        loop {
            let Some(segment) = waiting.locked().next() else { return };
            if !work(segment) {
                *waiting.locked() = Vec::new().into_iter();
                return;
            }
            let mut tally = tally.locked();
            if tally.count(start.elapsed()) {
                tracing::info!("{task}: {} of {total} segments", tally.done);
            }
        }
    };

    thread::scope(|scope| {
        for _ in 1..threads {
            // Without more threads, this one does all the work.
            let _ = thread::Builder::new().name("strandline-verify".into()).spawn_scoped(scope, run);
        }
        run();
    });
}

/// Counts the finished segments, and decides when to log their number.
struct Tally {
    total: usize,
    done: usize,
    logged_at: Option<Duration>,
}

impl Tally {
    const fn new(total: usize) -> Self {
        Self { total, done: 0, logged_at: None }
    }

    /// Counts a segment. Returns whether a line is due.
    fn count(&mut self, elapsed: Duration) -> bool {
        self.done += 1;
        if self.done == self.total {
            return self.logged_at.is_some();
        }
        let is_due = elapsed >= self.logged_at.unwrap_or_default() + LOG_INTERVAL;
        if is_due {
            self.logged_at = Some(elapsed);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the times at which the segments are finished, and returns those with a line.
    fn logged(times_ms: &[u64]) -> Vec<u64> {
        let mut tally = Tally::new(times_ms.len());
        times_ms.iter().copied().filter(|ms| tally.count(Duration::from_millis(*ms))).collect()
    }

    #[test]
    fn a_short_start_logs_nothing() {
        assert!(logged(&[1, 500, 1_999, 2_100]).is_empty());
    }

    #[test]
    fn a_long_start_logs_at_intervals_and_at_its_end() {
        assert_eq!(logged(&[900, 2_000, 3_999, 4_500, 6_000, 6_100]), [2_000, 4_500, 6_100]);
    }
}
