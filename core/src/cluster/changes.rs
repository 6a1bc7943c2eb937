//! The effect of a record on the subscriptions. It depends only on the record and those before it.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use super::bus_record::{EventBlock, SubscriptionChange};
use super::outbox::Token;
use crate::base::sbe::SbeError;
use crate::bus::EventBus;
use crate::bus::record::LogPlace;
use crate::bus::shared::{Applying, ChangeRefused, ChangeStep};
use crate::{EventFraming, Timestamp, View};

/// A record that a node has read. [`GroupStep`](super::GroupStep) orders its changes and its events.
#[derive(Clone, Debug)]
pub struct ReadBlock {
    /// The record.
    pub block: EventBlock,
    /// The tokens of the changes. Empty if another process has appended the record.
    pub tokens: Vec<Token>,
    pub(super) place: LogPlace,
}

/// The outcome of [`ReadBlock::apply`].
#[derive(Debug)]
#[non_exhaustive]
pub struct AppliedChanges {
    /// The result of each change, in the order of the record.
    pub results: Vec<Result<(), ChangeRefused>>,
    /// Whether the bus has something to record.
    pub must_record: bool,
}

impl ReadBlock {
    /// Applies the changes, unless the bus has them already. The journal must have all earlier events.
    ///
    /// # Errors
    /// Returns an [`SbeError`] and changes nothing if a change is invalid.
    pub fn apply(
        &self,
        bus: &mut EventBus,
        wall: Timestamp,
        events: &View<EventFraming>,
    ) -> Result<AppliedChanges, SbeError> {
        let mut results = vec![Ok(()); self.block.changes.len()];
        if bus.has_applied(self.place) {
            return Ok(AppliedChanges { results, must_record: false });
        }

        let at = Applying { place: self.place, is_own: !self.tokens.is_empty(), wall, events };
        let steps = steps(&self.block)?;
        let has_changes = steps.iter().any(|(_, name, _)| !name.is_empty());
        for (index, name, step) in steps {
            if let Some(result) = results.get_mut(index) {
                *result = bus.apply_step(&name, step, at);
            }
        }

        let bytes = self.block.events.iter().map(bytes::Bytes::len).sum();
        let must_record = bus.note_applied(self.place, has_changes, bytes);
        Ok(AppliedChanges { results, must_record })
    }
}

/// Returns the steps of a record in the order in which they apply, each with the index of its change.
fn steps(block: &EventBlock) -> Result<Vec<(usize, Box<str>, ChangeStep)>, SbeError> {
    let mut acknowledgements = Vec::new();
    let mut others = Vec::new();
    for (index, change) in block.changes.iter().enumerate() {
        match SubscriptionChange::decode(change)? {
            SubscriptionChange::Acknowledged { name, sequence } => {
                let step = if sequence < block.first { ChangeStep::Acknowledge } else { ChangeStep::Refuse };
                acknowledgements.push((index, name, step(sequence)));
            }
            SubscriptionChange::Removed { name } => others.push((index, name, ChangeStep::Remove)),
            SubscriptionChange::Subscribed { name, filter, after, connects } => {
                // A removal directly before a subscription without a connection means a replacement.
                let removal = others
                    .pop_if(|(_, other, step)| !connects && *other == name && *step == ChangeStep::Remove);
                let after = after.unwrap_or(block.first.previous());
                let step = match removal {
                    Some(_) => ChangeStep::Replace(filter, after),
                    None if connects => ChangeStep::Connect(filter, after),
                    None => ChangeStep::Merge(filter, after),
                };
                others.push((index, name, step));
            }
        }
    }
    acknowledgements.append(&mut others);
    Ok(acknowledgements)
}

/// Returns the changes that lead to a step if they are in one record.
pub(super) fn changes_of(name: Box<str>, step: ChangeStep) -> Vec<SubscriptionChange> {
    let subscribed = |filter, after, connects| SubscriptionChange::Subscribed {
        name: name.clone(),
        filter,
        after: Some(after),
        connects,
    };
    match step {
        ChangeStep::Acknowledge(sequence) | ChangeStep::Refuse(sequence) => {
            vec![SubscriptionChange::Acknowledged { name, sequence }]
        }
        ChangeStep::Connect(filter, after) => vec![subscribed(filter, after, true)],
        ChangeStep::Merge(filter, after) => vec![subscribed(filter, after, false)],
        ChangeStep::Replace(filter, after) => {
            vec![SubscriptionChange::Removed { name: name.clone() }, subscribed(filter, after, false)]
        }
        ChangeStep::Remove => vec![SubscriptionChange::Removed { name }],
    }
}
