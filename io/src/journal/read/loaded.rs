//! Events that were read together, with their position.

use std::ops::Deref;

use strandline_core::storage::Position;

use crate::journal::read::record_iter::OwnedEvent;

/// The events of a [selection](crate::StoreSelection::load), or a batch of a [feed](crate::StoreFeed). It dereferences to
/// a slice.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub(crate) events: Vec<OwnedEvent>,
    pub(crate) position: Position,
}

impl Loaded {
    /// Returns the position up to which no matching event is missing. Save it with a state that you compute from
    /// these events, and pass it to [`Query::after`](crate::Query::after). It does not cover the events that you append later.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }
}

impl Deref for Loaded {
    type Target = [OwnedEvent];

    fn deref(&self) -> &[OwnedEvent] {
        &self.events
    }
}

impl<'a> IntoIterator for &'a Loaded {
    type Item = &'a OwnedEvent;
    type IntoIter = std::slice::Iter<'a, OwnedEvent>;

    fn into_iter(self) -> Self::IntoIter {
        self.events.iter()
    }
}
