//! The one loop of a decision on folded states, for a journal and for a server.

use std::ops::Range;

use strandline_core::Seq;
use strandline_core::storage::{OwnedDraft, Position};

use super::member::Member;
use super::sets::StateSet;
use crate::journal::append::batch_range;

/// The steps that depend on where the events are.
pub(crate) trait Steps {
    type Error;

    fn members(&self) -> &[Member];

    /// Brings all states to the same moment.
    async fn prepare(&mut self) -> Result<(), Self::Error>;

    /// Notes that the rule no longer needs the values.
    fn end_rule(&mut self);

    /// Appends the events if the states are still current.
    async fn offer(&mut self, drafts: Vec<OwnedDraft>) -> Result<Offer<Self::Error>, Self::Error>;

    /// Waits until an answer without new events may be given, and returns the position of the states. `None` if the
    /// rule must run again.
    async fn settle(&mut self) -> Result<Option<Position>, Self::Error>;

    /// Fails if other writers have been faster too often. On a journal, all defeats during one commit count as one.
    async fn note_defeat(&mut self) -> Result<(), Self::Error>;
}

/// The answer to the events of a rule.
pub(crate) enum Offer<E> {
    /// The events are acknowledged, and have these numbers.
    Stored(Range<Seq>),
    /// The events are invalid, or the journal is closed.
    Refused(E),
    /// A state has changed since the rule has seen it.
    Outdated,
}

/// Repeats a rule until its events are stored, or until an answer without new events is confirmed.
pub(crate) async fn run<T: StateSet, D: Steps, E: From<D::Error>>(
    decision: &mut D,
    shape: T::Shape,
    mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
) -> Result<Range<Seq>, E> {
    loop {
        let prepared = decision.prepare().await.map_err(E::from);
        let answer = prepared.and_then(|()| rule(T::values(&shape, &mut decision.members().iter())));
        decision.end_rule();

        // An empty answer and an error store nothing. They count only after `settle` has confirmed the states.
        let unstored = match answer {
            Ok(drafts) if !drafts.is_empty() => {
                let offer = decision.offer(drafts).await?;
                match offer {
                    Offer::Stored(numbers) => return Ok(numbers),
                    Offer::Refused(error) => Err(error.into()),
                    Offer::Outdated => {
                        decision.note_defeat().await?;
                        continue;
                    }
                }
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };

        // If the states are not confirmed, the next attempt does not count as a defeat, because the cause does not
        // repeat. After a rollback, it sees only written events while the disk is full. On a server, it sees fresh states.
        if let Some(position) = decision.settle().await? {
            return unstored.map(|()| batch_range(position.seq(), 0));
        }
    }
}
