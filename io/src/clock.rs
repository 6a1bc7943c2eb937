//! The clocks and the random seed that this crate passes to the core, which cannot read them itself.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, SystemTime};

use strandline_core::base::Monotonic;
use strandline_core::{Config, Timestamp};

use crate::sync::Instant;

/// Reads the monotonic clock, in milliseconds since the creation of this value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self { origin: Instant::now() }
    }

    /// Returns the milliseconds since this clock was created.
    #[inline]
    pub(crate) fn monotonic(self) -> Monotonic {
        Monotonic::from_millis(u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns the time until [`monotonic`](Self::monotonic) reaches `deadline`.
    pub(crate) fn until(self, deadline: Monotonic) -> Duration {
        Duration::from_millis(deadline.as_millis()).saturating_sub(self.origin.elapsed())
    }
}

/// Returns the time of the wall clock. It is negative before 1970.
#[must_use]
pub fn timestamp() -> Timestamp {
    let ms = match SystemTime::now().duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => i64::try_from(after.as_millis()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |ms| -ms),
    };
    Timestamp::from_millis(ms)
}

/// Returns an unpredictable seed, for [`Config::salt_seed`](strandline_core::Config::salt_seed) and
/// [`ScanOptions::index_events`](strandline_core::storage::ScanOptions::index_events).
///
/// The seed is a hash with the random keys that the standard library creates for its hash maps. This is
/// random enough, because the salts that the core derives from the seed are not secret. The marks of a
/// segment, which prove that records are durable, contain its salt. So recovery does not mistake old marks,
/// or payloads with similar bytes, for them.
#[must_use]
pub fn random_seed() -> u64 {
    RandomState::new().hash_one(SystemTime::now())
}

/// Gives settings without a seed a random one, and the current time.
pub(crate) fn seeded(config: Config) -> Config {
    if config.salt_seed == 0 {
        Config { salt_seed: random_seed(), opened_at: timestamp(), ..config }
    } else {
        config
    }
}
