//! Decides whether to accept an acknowledgement that names no connection.
//!
//! Its sender may be an older connection, which knows nothing of what the newest one has missed. So it counts
//! only for events that the newest connection was given. After a takeover, two subscribers may be running, so
//! it settles no gap: the newer one may not have handled the gap yet.

use alloc::collections::VecDeque;

use super::{
    AckRequest, AcknowledgeError, ConnectionId, EventBatch, EventBus, Subscription, SubscriptionGap,
    SubscriptionId,
};
use crate::Seq;

/// Stands for an unknown connection. No connection has this number.
const UNNAMED: u64 = u64::MAX;
/// The most events that are remembered singly. The acknowledgement of an older one is refused, which is safe.
const EVENTS_MAX: usize = 4_096;

impl AckRequest {
    /// Creates an acknowledgement for a subscriber that does not know its connection. It counts only for
    /// events that the newest connection was given. If that connection took over from an open one, it settles
    /// no gap.
    #[must_use]
    pub const fn without_connection(subscription: SubscriptionId, sequence: Seq) -> Self {
        Self { connection: ConnectionId { subscription, number: UNNAMED }, sequence }
    }

    /// Returns false for a request of [`without_connection`](Self::without_connection).
    #[must_use]
    pub const fn names_connection(&self) -> bool {
        self.connection.number != UNNAMED
    }
}

impl EventBus {
    /// Reports that the newest connection of a subscription may be on another node. Until a subscriber connects
    /// here again, the bus refuses acknowledgements that name no connection. The next connection is a takeover.
    pub fn handle_connected_elsewhere(&mut self, name: &str) {
        if let Some(subscription) = self.find(name).and_then(|id| self.subscriptions.get_mut(&id)) {
            subscription.deliveries.is_elsewhere = true;
        }
    }
}

/// The span of the reported gaps that are not settled.
#[derive(Clone, Copy, Debug)]
struct UnsettledGaps {
    from: Seq,
    resume_after: Seq,
}

/// The deliveries to the newest connection of a subscription, which may have ended.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// Whether another node may have a newer connection.
    is_elsewhere: bool,
    /// Whether the connection replaced one that may still have been open.
    took_over: bool,
    /// The connection received all matching events up to this one, or its subscriber had them already.
    last: Option<Seq>,
    /// The received events after `last`, once the filter has changed. An older connection may then have
    /// received other events between them.
    events: Option<VecDeque<Seq>>,
    gaps: Option<UnsettledGaps>,
}

impl Deliveries {
    /// Starts a connection whose subscriber has the events up to `last`. `None` if it starts with a gap.
    pub(super) fn note_connection(&mut self, was_open: bool, last: Option<Seq>) {
        let took_over = was_open || self.is_elsewhere;
        let events = if self.events.is_some() { Some(VecDeque::new()) } else { None };
        *self = Self { is_elsewhere: false, took_over, last, events, gaps: None };
    }

    pub(super) fn note_new_filter(&mut self) {
        self.events = Some(VecDeque::new());
    }

    pub(super) fn note_events(&mut self, batch: &EventBatch, last: Seq) {
        let Some(events) = &mut self.events else {
            self.last = self.last.max(Some(last));
            return;
        };
        for event in batch.events() {
            if events.len() == EVENTS_MAX {
                events.pop_front();
            }
            events.push_back(event.seq);
        }
    }

    pub(super) fn note_gap(&mut self, gap: &SubscriptionGap) {
        // A gap in an empty journal starts after its `resume_after`.
        let from = gap.from.min(gap.resume_after);
        let earliest = self.gaps.map_or(from, |gaps| gaps.from.min(from));
        self.gaps = Some(UnsettledGaps { from: earliest, resume_after: gap.resume_after });
    }

    pub(super) fn note_acknowledged(&mut self, sequence: Seq) {
        if self.gaps.is_some_and(|gaps| sequence >= gaps.resume_after) {
            self.gaps = None;
        }
    }
}

impl Subscription {
    /// Checks an acknowledgement without a connection. The rules for all acknowledgements apply too.
    pub(super) fn check_given(&self, sequence: Seq) -> Result<(), AcknowledgeError> {
        let subscription = self.id;
        let Deliveries { is_elsewhere, took_over, last, ref events, gaps } = self.deliveries;
        if is_elsewhere {
            return Err(AcknowledgeError::NotGiven { subscription, sequence });
        }

        let covers_gap = self.gap.is_some_and(|gap| sequence.next() >= gap.end);
        if sequence <= self.acknowledged && !covers_gap {
            // A repetition skips nothing.
            return Ok(());
        }
        if took_over && gaps.is_some_and(|gaps| sequence >= gaps.from) {
            return Err(AcknowledgeError::GapAfterTakeover { subscription, sequence });
        }

        let is_listed = events.as_ref().is_some_and(|events| events.contains(&sequence));
        if Some(sequence) <= last || is_listed || gaps.is_some_and(|gaps| sequence == gaps.resume_after) {
            return Ok(());
        }
        Err(AcknowledgeError::NotGiven { subscription, sequence })
    }
}
