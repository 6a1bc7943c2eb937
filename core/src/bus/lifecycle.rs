//! The lifecycle of a subscription, as a table of transitions.
//!
//! | state | by | what happens | becomes | effect |
//! |---|---|---|---|---|
//! | - | subscriber | subscribes | `LIVE` | the subscription is recorded, and new events are delivered |
//! | - | subscriber | subscribes after missing events | `REPLAYING` | the missed events or their gap are delivered |
//! | `SUSPENDED` | subscriber | subscribes | `LIVE` | delivery continues at the resume position |
//! | `SUSPENDED` | subscriber | subscribes after missing events | `REPLAYING` | the missed events or their gap are delivered |
//! | `EXPIRED` | subscriber | subscribes after missing events | `REPLAYING` | the gap is delivered, then new events |
//! | `LIVE` | subscriber | subscribes | `LIVE` | the older connection ends |
//! | `LIVE` | subscriber | subscribes after missing events | `REPLAYING` | the older connection ends, and unacknowledged events are delivered again |
//! | `REPLAYING` | subscriber | subscribes | `LIVE` | the older connection ends |
//! | `REPLAYING` | subscriber | subscribes after missing events | `REPLAYING` | the older connection ends, and the replay starts again |
//! | `REPLAYING` | subscriber | acknowledges the end | `LIVE` | live delivery starts after the replay or the gap |
//! | `LIVE` | subscriber | disconnects | `SUSPENDED` | its unacknowledged events are pinned |
//! | `REPLAYING` | subscriber | disconnects | `SUSPENDED` | its unacknowledged events are pinned |
//! | `LIVE` | retention | drops needed events | `REPLAYING` | the gap is recorded, the events are dropped, the gap is delivered |
//! | `REPLAYING` | retention | drops needed events | `REPLAYING` | the gap is recorded, the events are dropped, the gap is delivered |
//! | `SUSPENDED` | retention | drops needed events | `EXPIRED` | the gap is recorded, then the events are dropped |
//! | `EXPIRED` | retention | drops needed events | `EXPIRED` | the gap grows |
//! | `EXPIRED` | subscriber | acknowledges the end | `SUSPENDED` | the gap ends |
//!
//! A subscription that is not durable has the same states while it is connected. The bus deletes it when its
//! subscriber disconnects.

use core::fmt;

/// The lifecycle state of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SubscriptionState {
    /// The subscriber is connected and gets new events as they become durable.
    Live,
    /// The subscriber of a durable subscription is disconnected. The subscription pins its unacknowledged
    /// events: retention drops them only to keep its limits on size and age.
    Suspended,
    /// The subscriber is getting missed events or their gap. New events follow after the subscriber
    /// acknowledges the last missed event.
    Replaying,
    /// Retention dropped events that the disconnected subscriber needs. Its next connection starts with a
    /// gap.
    Expired,
}

/// An action that can change the state of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A subscriber connects and has not missed any events.
    Subscribe,
    /// A subscriber connects and first needs the missed events or their gap.
    SubscribeBehind,
    /// A subscriber acknowledges the end of a replay or of a gap.
    AcknowledgeEnd,
    /// A connection ends. This happens too when the subscriber or the bus exits.
    Leave,
    /// Retention drops events that the subscription still needs.
    RetentionPasses,
}

/// Returns the next state, or `None` if the table has no such transition. `from` is `None` for a new subscription.
#[must_use]
pub const fn next_state(from: Option<SubscriptionState>, on: Trigger) -> Option<SubscriptionState> {
    use SubscriptionState::{Expired, Live, Replaying, Suspended};
    match (from, on) {
        (None | Some(Suspended | Live | Replaying), Trigger::Subscribe) => Some(Live),
        (_, Trigger::SubscribeBehind) => Some(Replaying),
        (Some(Replaying), Trigger::AcknowledgeEnd) => Some(Live),
        (Some(Expired), Trigger::AcknowledgeEnd) => Some(Suspended),
        (Some(Live | Replaying), Trigger::Leave) => Some(Suspended),
        (Some(Live | Replaying), Trigger::RetentionPasses) => Some(Replaying),
        (Some(Suspended | Expired), Trigger::RetentionPasses) => Some(Expired),
        _ => None,
    }
}

impl SubscriptionState {
    /// Returns the name of the state in capital letters, as in the table.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Live => "LIVE",
            Self::Suspended => "SUSPENDED",
            Self::Replaying => "REPLAYING",
            Self::Expired => "EXPIRED",
        }
    }

    /// Returns whether a subscriber is connected in this state.
    #[must_use]
    pub const fn is_connected(self) -> bool {
        matches!(self, Self::Live | Self::Replaying)
    }
}

impl fmt::Display for SubscriptionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::format;
    use alloc::vec::Vec;

    use super::SubscriptionState::{Expired, Live, Replaying, Suspended};
    use super::*;

    const TRIGGERS: [(Trigger, &str); 5] = [
        (Trigger::Subscribe, "subscriber | subscribes"),
        (Trigger::SubscribeBehind, "subscriber | subscribes after missing events"),
        (Trigger::AcknowledgeEnd, "subscriber | acknowledges the end"),
        (Trigger::Leave, "subscriber | disconnects"),
        (Trigger::RetentionPasses, "retention | drops needed events"),
    ];

    #[test]
    fn the_documented_transitions_are_exactly_the_possible_ones() {
        let mut possible = BTreeSet::new();
        for from in [None, Some(Live), Some(Suspended), Some(Replaying), Some(Expired)] {
            let name = from.map_or("-".into(), |from| format!("`{from}`"));
            for (on, words) in TRIGGERS {
                possible.extend(next_state(from, on).map(|to| format!("{name} | {words} | `{to}`")));
            }
        }
        let rows = include_str!("lifecycle.rs").lines().filter_map(|line| line.strip_prefix("//! | "));
        let mut documented = Vec::from_iter(rows.skip(1).map(|row| row.rsplit_once(" | ").unwrap().0));
        documented.sort_unstable();
        assert_eq!(documented, Vec::from_iter(possible));
    }
}
