//! Decides whether an acknowledgement counts that names no connection.
//!
//! Its sender may be an older connection, which knows nothing of what the newest one has missed. So it counts
//! only for events that the newest connection was given. After a takeover, two subscribers may be running, so
//! it settles no gap: the newer one may not have handled the gap yet.

use super::{AckRequest, AcknowledgeError, ConnectionId, Subscription, SubscriptionGap, SubscriptionId};
use crate::Seq;

/// Stands for an unknown connection. No connection has this number.
const UNNAMED: u64 = u64::MAX;

impl AckRequest {
    /// Creates an acknowledgement for a subscriber that does not know its connection. It counts only for
    /// events that the newest connection was given. If that connection took over from an open one, it settles
    /// no gap.
    #[must_use]
    pub const fn without_connection(subscription: SubscriptionId, sequence: Seq) -> Self {
        Self { connection: ConnectionId { subscription, number: UNNAMED }, sequence }
    }

    /// Returns false for a request of [`without_connection`](Self::without_connection).
    #[doc(hidden)]
    #[must_use]
    pub const fn names_connection(&self) -> bool {
        self.connection.number != UNNAMED
    }
}

/// The deliveries to the newest connection of a subscription, which may have ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Given {
    /// Whether the connection replaced one that was still open.
    took_over: bool,
    /// The last event that the connection received, or that its subscriber had when it connected.
    last: Option<Seq>,
    /// The first event and the `resume_after` of the reported gaps that are not settled.
    gaps: Option<(Seq, Seq)>,
}

impl Given {
    /// Starts a connection whose subscriber has the events up to `last`. `None` if it starts with a gap.
    pub(super) const fn new(took_over: bool, last: Option<Seq>) -> Self {
        Self { took_over, last, gaps: None }
    }

    pub(super) fn note_events(&mut self, last: Seq) {
        self.last = self.last.max(Some(last));
    }

    pub(super) fn note_gap(&mut self, gap: &SubscriptionGap) {
        // A gap in an empty journal starts after its `resume_after`.
        let from = gap.from.min(gap.resume_after);
        self.gaps = Some((self.gaps.map_or(from, |(earlier, _)| earlier.min(from)), gap.resume_after));
    }

    pub(super) fn note_acknowledged(&mut self, sequence: Seq) {
        self.gaps = self.gaps.filter(|(_, end)| sequence < *end);
    }
}

impl Subscription {
    /// Checks an acknowledgement without a connection. The rules for all acknowledgements apply too.
    pub(super) fn check_given(&self, sequence: Seq) -> Result<(), AcknowledgeError> {
        let (subscription, Given { took_over, last, gaps }) = (self.id, self.given);
        let covers_gap = self.gap.is_some_and(|gap| sequence.next() >= gap.end);
        if sequence <= self.acknowledged && !covers_gap {
            // A repetition skips nothing.
            return Ok(());
        }
        if took_over && gaps.is_some_and(|(from, _)| sequence >= from) {
            return Err(AcknowledgeError::GapAfterTakeover { subscription, sequence });
        }
        if Some(sequence) <= last || gaps.is_some_and(|(_, end)| sequence == end) {
            return Ok(());
        }
        Err(AcknowledgeError::NotGiven { subscription, sequence })
    }
}
