//! Decides which batches the runner of a read model offers, where it continues, and which failures it outlasts.
//!
//! The position in the program's database is the only truth. The runner reads it again after each batch, so a program
//! need not report whether it has applied one, and cannot report that wrongly.

use alloc::format;
use alloc::string::String;

use super::outage::Outages;
use super::{Cause, Failure};
use crate::base::Monotonic;
use crate::storage::Position;

/// One run of a read model. Its loop reads the saved position, waits for a batch, and lets the program apply it.
#[derive(Debug, Default)]
pub struct ModelRun {
    saved: Option<Position>,
    /// The position of the batch that the program has got since the saved position was read.
    offered: Option<Position>,
    outages: Outages,
}

impl ModelRun {
    /// The longest wait for a batch, and the pause after a failure. An idle run notices a reset of its position after it.
    pub const WAIT_MS: u64 = 1_000;

    /// Takes the saved position. Returns whether the run needs a new feed, which starts there.
    ///
    /// # Errors
    /// Fails if the position is unchanged after a batch, because the run would apply that batch again and again.
    pub fn note_saved(&mut self, found: Position) -> Result<bool, Failure> {
        let earlier = self.saved.replace(found);
        let offered = self.offered.take();
        if offered.is_some() && earlier == Some(found) {
            let message = format!(
                "read model: the saved position is still {found} after a batch; let `apply` commit the new position together with its changes, and check the model for changes without one"
            );
            return Err(Failure::new(Cause::Invalid, message));
        }
        Ok(offered.or(earlier) != Some(found))
    }

    /// Takes the position of the feed's next batch. Returns whether the program gets that batch, even if it is empty.
    pub fn offers(&mut self, position: Position) -> bool {
        self.outages.note_answer();
        let is_ahead = self.saved.is_some_and(|saved| position.seq() > saved.seq());
        self.offered = is_ahead.then_some(position);
        is_ahead
    }

    /// Whether the run reads again after a failure. It outlasts the same failures as a named follower.
    pub fn outlasts(&mut self, cause: Cause, now: Monotonic) -> bool {
        self.outages.outlasts(cause, now)
    }

    /// Returns the line for the log about a failure that the run outlasts, if one is due.
    pub fn warning(&mut self, error: &str, now: Monotonic) -> Option<String> {
        self.outages.warning(error, now).map(|warning| format!("read model: {warning}"))
    }

    /// Returns how long a reader pauses before it reads the saved position again. `None` after its timeout.
    #[must_use]
    pub fn reader_pause_ms(waited_ms: u64, timeout_ms: u64) -> Option<u64> {
        let pause_ms = (waited_ms / 4).clamp(1, 100);
        (waited_ms < timeout_ms).then(|| pause_ms.min(timeout_ms - waited_ms))
    }
}
