//! Loads events, lets a rule decide, and appends its events unless the loaded ones have changed.

use std::ops::Deref;
use std::sync::Arc;

use strandline_core::{Condition, OwnedDraft, Position, Query, Scope, Seq};

use crate::journal::EventJournal;
use crate::journal::error::AppendError;
use crate::journal::read::record_iter::OwnedEvent;
use crate::journal::read::selection::Selection;
use crate::journal::shared::Watch;
use crate::journal::ticket::{Pending, Ticket};

/// The events on which a rule [decides](EventJournal::decide), oldest first. It dereferences to a slice.
#[derive(Clone, Debug)]
pub struct Loaded {
    events: Vec<OwnedEvent>,
    position: Position,
}

impl Loaded {
    /// Returns the position up to which no matching event is missing. Save it with a state that you compute from
    /// these events, and pass it to [`Query::after`]. It does not cover the events that the rule appends.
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

/// The state of a decision between its attempts.
struct Decision<'a> {
    journal: &'a EventJournal,
    query: Query,
    loaded: Loaded,
}

impl<'a> Decision<'a> {
    fn new(journal: &'a EventJournal, scope: Scope) -> Self {
        let (query, after) = scope.into_parts();
        let loaded = Loaded { events: Vec::new(), position: after.unwrap_or(Position::START) };
        Self { journal, query, loaded }
    }

    /// Returns a ticket that completes when all acknowledged events of the query are durable, and so can be read.
    fn unsynced(&self) -> Result<Option<Ticket<strandline_core::EventFraming>>, AppendError> {
        let shared = self.journal.shared();
        let mut state = shared.try_lock()?;
        state.poisoned().map_or(Ok(()), Err)?;
        let Some(commit) = state.core()?.sync_matches(&self.query) else { return Ok(None) };
        let durable = Pending::stored(Seq::ZERO, state.watch(Watch::Durable(commit)));
        Ok(Some(Ticket::new(Arc::clone(shared), durable)))
    }

    /// Selects the events that are not loaded yet. The caller must add all of them.
    fn select(&mut self) -> Selection {
        let selection = self.journal.matching(self.query.clone().after(self.loaded.position));
        self.loaded.position = selection.position();
        selection
    }

    fn condition(&self) -> Condition {
        Condition::unmatched(self.query.clone(), self.loaded.position.seq())
    }

    /// Returns whether an append has stored the events. `false` if another attempt can help.
    fn is_stored<T>(&self, appended: Result<T, AppendError>) -> Result<bool, AppendError> {
        match appended {
            // No condition can state that the event 0 was read, so its conflict would repeat for ever.
            Err(AppendError::Conflict { seq }) if seq > self.loaded.position.seq() => Ok(false),
            other => other.map(|_| true),
        }
    }
}

impl EventJournal {
    /// Loads the events that match a query, calls `rule` with them, and appends the events that the rule pushes as
    /// one atomic batch. If another writer has appended a matching event meanwhile, nothing is appended, and the
    /// rule is called again with all events. So it should have no other effects.
    ///
    /// Returns the result of the last call of the rule, when its events are acknowledged. If the rule fails or
    /// pushes no event, nothing is appended. The journal is not locked while the rule runs.
    ///
    /// ```
    /// use strandline::{AppendError, EventJournal, OwnedDraft, Query};
    ///
    /// fn claim(journal: &EventJournal, name: &str) -> Result<bool, AppendError> {
    ///     let tag = format!("name:{name}");
    ///     journal.decide(Query::tagged(&tag), |claims, new| {
    ///         if claims.is_empty() {
    ///             new.push(OwnedDraft::new("name.claimed", "/users", "{}").tag(&tag));
    ///         }
    ///         Ok(claims.is_empty())
    ///     })
    /// }
    /// # let root = tempfile::tempdir().unwrap();
    /// # let journal = EventJournal::open(root.path()).unwrap();
    /// # assert_eq!([claim(&journal, "ann"), claim(&journal, "ann")], [Ok(true), Ok(false)]);
    /// ```
    ///
    /// To start from a saved state, pass [`query.after(position)`](Query::after).
    ///
    /// # Errors
    /// Returns the error of the rule, or one of [`append_tagged`](Self::append_tagged) other than a conflict.
    /// [`AppendError::Unreadable`] has the error of the [selection](Self::matching).
    pub fn decide<T, E: From<AppendError>>(
        &self,
        query: impl Into<Scope>,
        mut rule: impl FnMut(&Loaded, &mut Vec<OwnedDraft>) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut decision = Decision::new(self, query.into());
        loop {
            decision.unsynced()?.map(Ticket::wait).transpose()?;
            for event in decision.select() {
                decision.loaded.events.push(event.map_err(AppendError::from)?);
            }
            let mut new = Vec::new();
            let value = rule(&decision.loaded, &mut new)?;
            if new.is_empty() || decision.is_stored(self.append_tagged(Some(&decision.condition()), &new))? {
                return Ok(value);
            }
        }
    }

    /// Works like [`decide`](Self::decide) without blocking the thread. The rule runs in the task. If the future is
    /// dropped, the rule's events may still be stored, but only all of them.
    ///
    /// # Errors
    /// Returns the errors of [`decide`](Self::decide).
    pub async fn decide_async<T, E: From<AppendError>>(
        &self,
        query: impl Into<Scope>,
        mut rule: impl FnMut(&Loaded, &mut Vec<OwnedDraft>) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut decision = Decision::new(self, query.into());
        loop {
            if let Some(durable) = decision.unsynced()? {
                durable.await?;
            }
            self.ensure_index_async().await?;
            let events = self.collect_async(decision.select()).await.map_err(AppendError::from)?;
            decision.loaded.events.extend(events);
            let mut new = Vec::new();
            let value = rule(&decision.loaded, &mut new)?;
            if new.is_empty()
                || decision.is_stored(self.append_tagged_async(Some(&decision.condition()), &new).await)?
            {
                return Ok(value);
            }
        }
    }
}
