//! Random pauses between attempts, so that clients do not all retry at the same time. The longest possible
//! pause doubles with each attempt.

use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

/// The shortest first pause that a server can request.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Computes the pause before the next attempt.
#[derive(Debug)]
pub(super) struct Backoff {
    first: Duration,
    pause: Duration,
    longest: Duration,
    choice: Rng,
}

impl Backoff {
    pub(super) fn new(seed: u64) -> Self {
        let first = Duration::from_millis(100);
        Self { first, pause: first, longest: PAUSE_MAX, choice: Rng::with_seed(seed) }
    }

    /// Limits the growth of the pauses.
    pub(super) fn at_most(self, longest: Duration) -> Self {
        Self { longest, ..self }
    }

    /// Sets the first pause, as the server requested it.
    pub(super) fn set_first(&mut self, first: Duration) {
        self.first = first.clamp(PAUSE_MIN, PAUSE_MAX);
    }

    /// Starts again with the first pause, after a successful attempt.
    pub(super) fn reset(&mut self) {
        self.pause = self.first;
    }

    pub(super) async fn pause(&mut self) {
        let pause = self.next();
        sleep(pause).await;
    }

    /// Returns a random time between half of the current pause and all of it. Doubles the pause.
    pub(super) fn next(&mut self) -> Duration {
        let pause = self.pause.mul_f64(0.5 + self.choice.f64() / 2.0);
        self.pause = (self.pause * 2).min(self.longest);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_limit_until_a_reset() {
        let mut backoff = Backoff::new(1);
        backoff.set_first(Duration::from_millis(400));
        backoff.reset();
        let mut longest = Duration::from_millis(400);
        for _ in 0..10 {
            let pause = backoff.next();
            assert!(pause <= longest && pause >= longest / 2, "{pause:?} of {longest:?}");
            longest = (longest * 2).min(PAUSE_MAX);
        }
        backoff.reset();
        assert!(backoff.next() <= Duration::from_millis(400));
        let others: Vec<_> = (2..6).map(|seed| Backoff::new(seed).next()).collect();
        assert!(others.windows(2).any(|two| two[0] != two[1]), "{others:?}");
    }
}
