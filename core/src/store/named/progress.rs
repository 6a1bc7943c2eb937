//! The work of a holder that no checkpoint covers yet.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::checkpoint::{Landmark, Place};
use super::store::{HandlerError, Last};
use crate::Seq;
use crate::storage::{OwnedDraft, Query};
use crate::store::{InvalidRequest, check_own_tags, check_unforged};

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
    /// The frame of that event.
    pub(super) frame: Bytes,
    /// A place that passes all earlier matches.
    pub(super) before: Place,
    pub(super) events: Arc<[OwnedDraft]>,
    /// The size of these events.
    pub(super) bytes: usize,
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

    pub(super) fn add_reaction(&mut self, reaction: Reaction) {
        if !reaction.events.is_empty() {
            self.bytes += reaction.bytes;
            self.reactions.push(reaction);
        }
    }
}

/// The checked result of one call of the handler.
pub(super) enum Outcome {
    Succeeded {
        events: Arc<[OwnedDraft]>,
        bytes: usize,
    },
    Failed(HandlerError),
    /// It has returned an event of this type, for which it would be called again.
    FeedsItself(String),
    Interrupted,
}

impl Outcome {
    pub(super) fn of(last: Last, query: &Query) -> Self {
        let events = match last {
            Last::Returned(events) => events,
            Last::Failed(error) => return Self::Failed(error),
            Last::Interrupted => return Self::Interrupted,
        };
        match (check_returned(&events), unintended_match(query, &events)) {
            (Err(error), _) => Self::Failed(format!("it has returned an invalid event: {error}").into()),
            (Ok(_), Some(event_type)) => Self::FeedsItself(event_type.into()),
            (Ok(bytes), None) => Self::Succeeded { events: events.into(), bytes },
        }
    }
}

/// Checks the events that a handler has returned, and returns their size.
fn check_returned(events: &[OwnedDraft]) -> Result<usize, InvalidRequest> {
    let mut bytes = 0;
    for event in events {
        bytes += event.check()?;
        check_unforged(event.as_draft())?;
    }
    check_own_tags(events)?;
    Ok(bytes)
}

/// Returns the type of a returned event that the handler would get, although its query does not name that type.
fn unintended_match<'a>(query: &Query, events: &'a [OwnedDraft]) -> Option<&'a str> {
    events.iter().map(OwnedDraft::as_draft).find_map(|event| {
        let is_match = query.selects(event.domain, event.source, event.event_type, event.tags);
        (is_match && !query.names_type(event.event_type)).then_some(event.event_type)
    })
}
