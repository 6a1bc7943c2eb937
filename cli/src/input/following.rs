//! Follows a journal for `tail` and `relay`, and reports a torn tail.

use std::time::Duration;

use strandline::{FollowError, Follower, ReadStep};
use strandline_core::storage::TornTail;
use strandline_core::{Framing, Seq};

use crate::input::source::Source;
use crate::outcome::{Failure, warn};

/// The longest time before a torn tail is reported.
pub(crate) const WAIT: Duration = Duration::from_millis(500);

/// A follower of durable records. In format version 1, which has no marks, it follows written records.
pub(crate) struct Following<'a, F: Framing> {
    source: &'a Source,
    follower: Follower<F>,
    reported: Option<TornTail>,
}

impl<'a, F: Framing> Following<'a, F> {
    pub(crate) fn start(source: &'a Source, from: Seq) -> Result<Self, Failure> {
        let mut follower = source.follow(from)?;
        follower.trust_unmarked();
        follower.pass_losses();
        Ok(Self { source, follower, reported: None })
    }

    pub(crate) const fn next_seq(&self) -> Seq {
        self.follower.next_seq()
    }

    /// Waits for the next records, and returns them or a timeout.
    pub(crate) fn next_batch(&mut self, wait: Duration) -> Result<ReadStep<F>, FollowError> {
        let step = self.follower.next_batch(Some(wait))?;
        if let Some(torn) = self.follower.torn_tail().filter(|torn| self.reported != Some(*torn)) {
            warn(format_args!("{}: {torn}; waiting for a writer", self.source.name()));
            self.reported = Some(torn);
        }
        Ok(step)
    }
}
