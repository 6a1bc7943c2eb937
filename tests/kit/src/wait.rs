//! Waiting that does not depend on the speed of the machine.

use std::thread;
use std::time::{Duration, Instant};

/// The deadline for something that must happen. It only turns a hang into a failure, so no test may wait for
/// it to pass.
pub const PATIENCE: Duration = Duration::from_secs(300);

/// The longest pause between two checks of a condition.
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// Blocks until `condition` returns true. `what` describes the condition, as in "the server listens".
///
/// # Panics
/// Panics if the condition is still false after [`PATIENCE`].
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        let waited = start.elapsed();
        assert!(waited < PATIENCE, "waited {PATIENCE:?} in vain until {what}");
        // The pause grows, so that a long wait leaves the processor to the work that it waits for.
        thread::sleep((waited / 4).clamp(Duration::from_millis(1), LONGEST_PAUSE));
    }
}
