//! The status of subscriptions, for users and metrics.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::EventBus;
use super::gap::SubscriptionGap;
use super::lifecycle::SubscriptionState;
use super::subscription::{ConnectionId, DeliveryPhase, Subscription, SubscriptionId};
use crate::storage::Filter;
use crate::{EventFraming, Seq, Timestamp, View};

/// The status of one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionStatus {
    /// The identity of the subscription.
    pub id: SubscriptionId,
    /// The name. `None` if the subscription is not durable.
    pub name: Option<Box<str>>,
    /// The filter that selects its events.
    pub filter: Arc<Filter>,
    /// The lifecycle state.
    pub state: SubscriptionState,
    /// The time of the last state change.
    pub since: Timestamp,
    /// The last acknowledged event.
    pub acknowledged: Seq,
    /// The last delivered event.
    pub delivered: Seq,
    /// How many events are not acknowledged, and match the filter or are lost. Without a name, only undelivered
    /// events count.
    pub lag_events: u64,
    /// Bytes of the journal from the first unacknowledged matching event to the end.
    pub lag_bytes: u64,
    /// The oldest event that the subscription pins. Retention drops pinned events only to keep its limits on
    /// size and age.
    pub pins: Option<Seq>,
    /// The gap that the subscriber has not acknowledged yet.
    pub gap: Option<SubscriptionGap>,
    /// The newest connection, which may have ended. Its number is 0 if no subscriber has connected since the
    /// bus was opened.
    pub connection: ConnectionId,
}

/// The progress of a connection, for a server that reports it to the subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionStatus {
    /// The subscriber has all events up to this one that it needs.
    pub passed: Seq,
    /// Whether the next delivery is a gap.
    pub is_gap_due: bool,
}

impl EventBus {
    /// Returns the status of a connection, or `None` if it has ended.
    #[must_use]
    pub fn connection_status(&self, id: ConnectionId) -> Option<ConnectionStatus> {
        let subscription = self.subscriptions.get(&id.subscription)?;
        let connection = subscription.connection.as_ref().filter(|current| current.number == id.number)?;
        let is_gap_due = connection.phase == DeliveryPhase::GapDue;
        let next = if is_gap_due { subscription.resume_from.get() } else { connection.cursor.next_seq() };
        Some(ConnectionStatus {
            passed: next.previous(),
            is_gap_due: is_gap_due || connection.dropped_end.is_some(),
        })
    }

    /// Returns the status of every subscription, ordered by identity.
    pub fn statuses<'a>(
        &'a self,
        events: &'a View<EventFraming>,
    ) -> impl Iterator<Item = SubscriptionStatus> + 'a {
        self.subscriptions.values().map(|subscription| subscription.status(events))
    }

    /// Returns the status of one subscription, or `None` if it does not exist.
    #[must_use]
    pub fn status(&self, id: SubscriptionId, events: &View<EventFraming>) -> Option<SubscriptionStatus> {
        self.subscriptions.get(&id).map(|subscription| subscription.status(events))
    }
}

impl Subscription {
    fn status(&self, events: &View<EventFraming>) -> SubscriptionStatus {
        let end = events.durable_end();
        let from = self.resume_from.get().max(events.first());
        let first = events.first_possible_match(&self.filter, from, end);
        let report = |gap: super::gap::RecordedGap| {
            let more = events.possible_matches(&self.filter, self.uncounted_from(), end);
            gap.report(end, more.exact())
        };
        SubscriptionStatus {
            id: self.id,
            name: self.name.clone(),
            filter: Arc::clone(&self.filter),
            state: self.state,
            since: self.since,
            acknowledged: self.acknowledged,
            delivered: self.delivered,
            lag_events: events.possible_matches(&self.filter, from, end).at_most(),
            lag_bytes: first.map_or(0, |place| events.bytes_from(&place)),
            pins: self.pins(events),
            gap: self
                .gap
                .map(report)
                .or_else(|| SubscriptionGap::of_dropped(events.origin(), self.dropped_end?)),
            connection: ConnectionId { subscription: self.id, number: self.latest_connection },
        }
    }
}
