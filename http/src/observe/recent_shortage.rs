//! Remembers a recent shortage: the last publish failed because of a full disk or too many open files.
//! `/readyz` reports the shortage, and the log keeps it for longer.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use strandline::AppendError;
use strandline::disk::DiskSpace;
use tokio::time::Instant;

use crate::problem::Problem;

/// The time for which `/readyz` reports a shortage that it cannot measure, such as a quota. Afterwards, the server
/// reports that it is ready, although no event was published since. Otherwise, a load balancer would send no events,
/// and the server would never notice that the shortage has ended.
const COUNTS_FOR: Duration = Duration::from_secs(10);

/// With less free space, a disk that has refused an event is still full. File systems refuse writes before they reach 0.
const FULL_BELOW_BYTES: u64 = 1 << 20;

/// The shortest time between two lines in the log. Clients can repeat their requests thousands of times.
const LOG_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct RecentShortage {
    /// The error of the last publish if it was a shortage, and the end of [`COUNTS_FOR`].
    current: Mutex<Option<(Instant, AppendError)>>,
    logged_at: Mutex<Option<Instant>>,
}

impl RecentShortage {
    /// Records the result of a publish. A new event that is durable ends the shortage.
    pub(crate) fn note(&self, failed: Option<AppendError>, new_events: u64) {
        let shortage = match failed {
            Some(error @ (AppendError::NoSpace | AppendError::TooManyFiles)) => {
                Some((Instant::now() + COUNTS_FOR, error))
            }
            _ if new_events > 0 => None,
            _ => return,
        };
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = shortage;
    }

    /// Logs a refusal for lack of space, unless another one was logged recently.
    pub(crate) fn log(&self, refusal: &Problem) {
        let mut logged_at = self.logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged_at = Some(Instant::now());
            tracing::error!("requests are refused for lack of space: {}", refusal.detail);
        }
    }

    /// Returns the last shortage, unless an event was stored since.
    pub(crate) fn last(&self) -> Option<AppendError> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).map(|(_, error)| error)
    }

    /// Returns the current shortage. Awaits `space` only if the result depends on it.
    pub(crate) async fn now(&self, space: impl Future<Output = Option<DiskSpace>>) -> Option<AppendError> {
        let shortage = *self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let (until, error) = shortage?;
        if Instant::now() < until {
            return Some(error);
        }
        let is_full = error == AppendError::NoSpace && space.await?.free_bytes < FULL_BELOW_BYTES;
        is_full.then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_shortage_ends_with_a_new_event_or_after_a_while() {
        let shortage = RecentShortage::default();
        assert_eq!(shortage.now(async { None }).await, None);
        shortage.note(Some(AppendError::NoSpace), 0);
        shortage.note(None, 0);
        assert_eq!(shortage.now(async { None }).await, Some(AppendError::NoSpace), "no new event was stored");
        shortage.note(None, 1);
        assert_eq!(shortage.now(async { None }).await, None);
        shortage.note(Some(AppendError::TooManyFiles), 3);
        assert_eq!(shortage.now(async { None }).await, Some(AppendError::TooManyFiles));
        tokio::time::advance(COUNTS_FOR).await;
        assert_eq!(shortage.now(async { None }).await, None, "the shortage has expired");
        shortage.note(Some(AppendError::Closed), 0);
        assert_eq!(shortage.now(async { None }).await, None, "a closed bus is not a temporary shortage");
    }
}
