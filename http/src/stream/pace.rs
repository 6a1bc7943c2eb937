//! Limits how often the streams of a server write to their sockets.
//!
//! A write costs far more than the event in it. If each stream wrote after each commit, many streams would take all
//! processor time from the publishers. A stream that pauses sends the events of several commits in one write.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use strandline::bus::Received;
use strandline_core::{ReadError, Seq};
use tokio::time::{Instant, sleep_until};

use crate::backend::Subscriber;

/// The number of writes per second and thread of the runtime that need no pause.
const WRITES_PER_SECOND: u32 = 5_000;
/// The longest pause. The writes that the streams have not used stay available for the same time.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The rate limit that all streams share.
#[derive(Debug)]
pub(crate) struct Pace {
    interval: Duration,
    /// The time at which all writes so far would have happened at the allowed rate.
    booked_until: Mutex<Instant>,
}

impl Pace {
    pub(crate) fn new(threads: usize, now: Instant) -> Self {
        let rate = WRITES_PER_SECOND.saturating_mul(threads.max(1).try_into().unwrap_or(u32::MAX));
        Self { interval: Duration::from_secs(1) / rate, booked_until: Mutex::new(now) }
    }

    /// Waits for the next delivery. If none is ready, the connection writes the earlier ones now. A subscriber that is
    /// behind the event `last` never pauses, so that it can catch up.
    pub(super) async fn recv(
        &self,
        subscriber: &mut impl Subscriber,
        last: Seq,
    ) -> Result<Received, ReadError> {
        // This registers no waker of the task, so new events do not interrupt the pause.
        if let Some(received) = subscriber.recv().now_or_never() {
            return received;
        }
        if subscriber.status().is_some_and(|status| status.passed >= last)
            && let Some(end) = self.count_write(Instant::now())
        {
            sleep_until(end).await;
        }
        subscriber.recv().await
    }

    /// Counts the write of a stream that has sent all its events. Returns the end of its pause, if it needs one.
    fn count_write(&self, now: Instant) -> Option<Instant> {
        let mut booked_until = self.booked_until.lock().unwrap_or_else(PoisonError::into_inner);
        let ahead = (booked_until.saturating_duration_since(now) + self.interval).min(2 * PAUSE_MAX);
        *booked_until = now + ahead;
        (ahead > PAUSE_MAX).then(|| now + (ahead - PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use strandline::Directory;
    use strandline::bus::{BusSettings, EventBus, SubscribeRequest};
    use strandline_core::bus::ConnectionStatus;

    use super::*;

    /// Has its next result after this many calls.
    struct Waiting(u32, Option<ConnectionStatus>);

    impl Subscriber for Waiting {
        async fn recv(&mut self) -> Result<Received, ReadError> {
            let Some(calls) = self.0.checked_sub(1) else { return Ok(Received::Closed) };
            self.0 = calls;
            std::future::pending().await
        }

        fn connection(&self) -> u64 {
            1
        }

        fn status(&self) -> Option<ConnectionStatus> {
            self.1
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_stream_that_has_sent_all_events_pauses() {
        let (bus, _) = EventBus::open_with(&Directory::in_memory(), BusSettings::default()).unwrap();
        let at_start = bus.subscribe(SubscribeRequest::durable("a")).unwrap().status();
        for (calls, last, pause) in [(0, 0, Duration::ZERO), (1, 1, Duration::ZERO), (1, 0, PAUSE_MAX)] {
            let start = Instant::now();
            let overloaded = Pace::new(1, start + 2 * PAUSE_MAX);
            let received = overloaded.recv(&mut Waiting(calls, at_start), Seq::new(last)).await;
            assert!(matches!(received, Ok(Received::Closed)));
            assert_eq!(start.elapsed(), pause, "{calls} {last}");
        }
    }

    #[test]
    fn writes_at_the_allowed_rate_need_no_pause() {
        let start = Instant::now();
        let pace = Pace::new(2, start);
        for write in 0..50_000 {
            assert_eq!(pace.count_write(start + Duration::from_millis(write / 1_000 * 100)), None, "{write}");
        }
    }

    #[test]
    fn further_writes_are_spread_out_and_no_pause_exceeds_the_maximum() {
        let now = Instant::now();
        let pace = Pace::new(1, now);
        let pauses: Vec<_> = (0..10_000).filter_map(|_| Some(pace.count_write(now)? - now)).collect();
        assert_eq!(pauses.len(), 9_500);
        assert_eq!(pauses[..3], [200, 400, 600].map(Duration::from_micros));
        assert_eq!(pauses.iter().max(), Some(&PAUSE_MAX));
        assert_eq!(pace.count_write(now + 2 * PAUSE_MAX), None, "a burst leaves no lasting debt");
    }
}
