//! The invariants of a bus, which debug builds check.
//!
//! The order of stored positions is not among them, because a record can contain any numbers. The code that
//! moves a position checks that move.

use super::lifecycle::SubscriptionState;
use super::subscription::DeliveryPhase;
use super::{EventBus, Subscription, Unrecorded};

impl EventBus {
    /// Checks all subscriptions. To keep debug builds fast, call it only from steps that visit them all anyway.
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert!(self.recorded.max(self.refused) <= self.requested, "only requested records have a result");
        let bytes: usize = self.subscriptions.values().map(Subscription::record_bytes).sum();
        assert_eq!(self.recorded_bytes, bytes, "each subscription counts once towards the limit");
        for (name, id) in &self.names {
            let found = self.subscriptions.get(id).and_then(|found| found.name.as_ref());
            assert_eq!(found, Some(name), "a name leads to its subscription");
        }
        for subscription in self.subscriptions.values() {
            assert!(subscription.id.get() < self.next_id, "no identity is reused");
            assert!(subscription.latest_connection <= self.newest_connection, "no connection is reused");
            subscription.assert_invariants();
        }
    }
}

impl Subscription {
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert!(self.is_durable() || self.unrecorded == Unrecorded::Nothing, "a record needs a name");
        assert_eq!(self.state.is_connected(), self.connection.is_some(), "the state shows the connection");

        let Some(connection) = &self.connection else { return };
        let phase = connection.phase;
        assert_eq!(connection.number, self.latest_connection, "only the newest connection is open");
        assert_eq!(
            self.state == SubscriptionState::Live,
            phase == DeliveryPhase::Live,
            "the state shows the phase"
        );
        let is_at_gap = matches!(phase, DeliveryPhase::GapDue | DeliveryPhase::AwaitingAck { gap: true, .. });
        assert_eq!(connection.undelivered.is_some(), is_at_gap, "delivery stops at missed events");
        assert!(!is_at_gap || self.gap.is_some(), "a gap stays until the subscriber has it");
        let waits = matches!(phase, DeliveryPhase::AwaitingAck { .. });
        assert!(!waits || connection.awaits_acks, "delivery waits only for a subscriber that acknowledges");
    }
}
