//! The errors of the bus.

use alloc::boxed::Box;

use super::subscription::SubscriptionId;
use crate::Seq;
use crate::base::sbe::SbeError;

/// An error of [`EventBus::subscribe`](super::EventBus::subscribe). Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// The name is not valid.
    #[error(
        "`{name}` is not a valid subscription name; use 1 to {max} bytes without control characters, and neither `.` nor `..`"
    )]
    Name {
        /// The requested name.
        name: Box<str>,
        /// The length limit in bytes.
        max: usize,
    },
    /// The filter is too long to be recorded.
    #[error(
        "the filter of `{name}` has {len} bytes, but the limit is {max}; use a shorter filter and select the events on arrival"
    )]
    Filter {
        /// The name of the subscription.
        name: Box<str>,
        /// The length of the filter in bytes.
        len: usize,
        /// The length limit in bytes.
        max: usize,
    },
    /// The subscription has waiting events that only its stored filter matches.
    #[error(
        "{waiting} events wait for `{name}` that the new filter does not match; keep the stored filter, or use another name. To give these events up, remove the subscription, and subscribe after {after}"
    )]
    #[non_exhaustive]
    OtherFilter {
        /// The name of the subscription.
        name: Box<str>,
        /// The number of these events.
        waiting: u64,
        /// The last event before those that wait.
        after: Seq,
    },
    /// There is no space for another durable subscription.
    #[error(
        "{count} durable subscriptions take {bytes} bytes, and the limit is {max}; remove unused subscriptions, then subscribe again"
    )]
    Full {
        /// The number of durable subscriptions.
        count: usize,
        /// The size in bytes of all durable subscriptions, each counted as one full record.
        bytes: usize,
        /// The size limit in bytes.
        max: usize,
    },
}

/// An error of an acknowledgement. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcknowledgeError {
    /// The subscription does not exist.
    #[error(
        "subscription {subscription} does not exist: it was removed, or it was not durable and its connection ended; subscribe again"
    )]
    Unknown {
        /// The requested subscription.
        subscription: SubscriptionId,
    },
    /// Another connection took over, or the bus was reopened.
    #[error(
        "subscription {subscription} cannot acknowledge event {sequence} on connection {connection}: another connection took over, or the bus was reopened; subscribe again and acknowledge on the new connection"
    )]
    TakenOver {
        /// The subscription.
        subscription: SubscriptionId,
        /// The number of the connection that sent the acknowledgement.
        connection: u64,
        /// The event to acknowledge.
        sequence: Seq,
    },
    /// The event was never delivered.
    #[error(
        "subscription {subscription} cannot acknowledge event {sequence}: the last delivered event is {delivered}; acknowledge a processed event, or the `resume_after` of a gap"
    )]
    NeverDelivered {
        /// The subscription.
        subscription: SubscriptionId,
        /// The event to acknowledge.
        sequence: Seq,
        /// The last delivered event.
        delivered: Seq,
    },
    /// The event was not delivered. It may be the end of a gap that was not reported on this connection.
    #[error(
        "subscription {subscription} cannot acknowledge event {sequence} yet: the last delivered event is {delivered}, and a gap was not reported on this connection. Subscribe again, receive the gap, then acknowledge its `resume_after` on the same connection"
    )]
    GapNotDelivered {
        /// The subscription.
        subscription: SubscriptionId,
        /// The event to acknowledge.
        sequence: Seq,
        /// The last delivered event.
        delivered: Seq,
    },
    /// The event does not exist yet.
    #[error(
        "subscription {subscription} cannot acknowledge event {sequence}: the journal ends before {end}; acknowledge an earlier event"
    )]
    PastEnd {
        /// The subscription.
        subscription: SubscriptionId,
        /// The event to acknowledge.
        sequence: Seq,
        /// The number after the last durable event.
        end: Seq,
    },
    /// The acknowledgement names no connection, and the newest connection was not given the event.
    #[error(
        "subscription {subscription} cannot acknowledge event {sequence}: its current connection was not given this event; subscribe, and acknowledge a received event or the `resume_after` of a received gap"
    )]
    #[non_exhaustive]
    NotGiven {
        /// The subscription.
        subscription: SubscriptionId,
        /// The event to acknowledge.
        sequence: Seq,
    },
    /// The acknowledgement names no connection, and would settle a gap after a takeover.
    #[error(
        "subscription {subscription} cannot acknowledge event {sequence} without `connection`: a connection took over and got a gap; name that connection, or close it and subscribe again"
    )]
    #[non_exhaustive]
    GapAfterTakeover {
        /// The subscription.
        subscription: SubscriptionId,
        /// The event to acknowledge.
        sequence: Seq,
    },
}

/// An invalid record in the journal `subscriptions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "journal `subscriptions`, record {seq}: {cause}; nothing was changed. To start without subscriptions, move the files of this journal away"
)]
pub struct RestoreError {
    /// The number of the record.
    pub seq: Seq,
    /// The reason why the record is invalid.
    pub cause: SbeError,
}
