//! The work of a holder that no checkpoint covers yet.

use alloc::vec::Vec;

use super::checkpoint::{Landmark, Place};
use crate::store::{InvalidRequest, check_own_tags};
use crate::{OwnedDraft, Seq};

pub(super) struct Progress {
    /// The end of the atomic batch of the last handled event. More of its events may match.
    pub(super) open: Seq,
    /// The first handled event.
    pub(super) first: Option<Seq>,
    /// The last handled event.
    pub(super) last: Option<Landmark>,
    /// The number of handled events.
    pub(super) count: usize,
    /// The size of all returned events.
    pub(super) bytes: usize,
    pub(super) reactions: Vec<Reaction>,
}

/// The events that the handler has returned for one match.
pub(super) struct Reaction {
    pub(super) cause: Seq,
    /// A place that passes all earlier matches.
    pub(super) before: Place,
    pub(super) events: Vec<OwnedDraft>,
}

impl Progress {
    pub(super) const fn new(open: Seq) -> Self {
        Self { open, first: None, last: None, count: 0, bytes: 0, reactions: Vec::new() }
    }

    /// Returns the place after the last handled event, which may be inside its atomic batch.
    pub(super) fn after_last(&self) -> Option<Place> {
        self.last.map(|last| Place { through: last.seq, is_inside_batch: last.seq < self.open })
    }

    /// Returns a place between the handled events and the next match. It splits a batch only if that has both.
    pub(super) fn before(&self, next: Seq) -> Option<Place> {
        let after_last = self.after_last()?;
        Some(if next > self.open { Place::after_batch(self.open) } else { after_last })
    }

    pub(super) fn add_reaction(&mut self, reaction: Reaction, bytes: usize) {
        if !reaction.events.is_empty() {
            self.bytes += bytes;
            self.reactions.push(reaction);
        }
    }
}

/// Checks the events that a handler has returned, and returns their size.
pub(super) fn check_returned(events: &[OwnedDraft]) -> Result<usize, InvalidRequest> {
    let mut bytes = 0;
    for event in events {
        bytes += event.check()?;
    }
    check_own_tags(events)?;
    Ok(bytes)
}
