//! Loads events, lets a rule decide, and appends its events unless the loaded ones have changed.

use std::ops::{Deref, Range};
use std::sync::Arc;

use strandline_core::{Condition, EventFraming, OwnedDraft, Position, Query, Scope, Seq};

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
    fn unsynced(&self) -> Result<Option<Ticket<EventFraming>>, AppendError> {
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

    /// The result of a rule without events.
    const fn nothing(&self) -> Range<Seq> {
        self.loaded.position.seq().next()..self.loaded.position.seq().next()
    }

    /// Whether another attempt can help. No condition can state that the event 0 was read, so a conflict with that
    /// event would repeat for ever.
    fn is_outdated(&self, appended: &Result<Range<Seq>, AppendError>) -> bool {
        matches!(appended, Err(AppendError::Conflict { seq }) if *seq > self.loaded.position.seq())
    }
}

impl EventJournal {
    /// Loads the events that match a query, calls `rule` with them, and appends the events that the rule returns as
    /// one atomic batch. If another writer has appended a matching event meanwhile, nothing is appended, and the
    /// rule is called again with all events. So it should have no other effects.
    ///
    /// Returns the numbers of the new events when they are acknowledged. The range is empty if the rule has returned
    /// none. The journal is not locked while the rule runs.
    ///
    /// ```
    /// use strandline::{AppendError, EventJournal, OwnedDraft, Query};
    ///
    /// fn claim(journal: &EventJournal, name: &str) -> Result<bool, AppendError> {
    ///     let claimed = OwnedDraft::new("name.claimed", "/users", "{}").tag(name);
    ///     let stored = journal.decide(Query::tagged(name), |claims| {
    ///         Ok::<_, AppendError>(if claims.is_empty() { vec![claimed.clone()] } else { vec![] })
    ///     })?;
    ///     Ok(!stored.is_empty())
    /// }
    /// # let root = tempfile::tempdir().unwrap();
    /// # let journal = EventJournal::open(root.path()).unwrap();
    /// # assert_eq!([claim(&journal, "name:ann"), claim(&journal, "name:ann")], [Ok(true), Ok(false)]);
    /// ```
    ///
    /// To start from a saved state, pass [`query.after(position)`](Query::after).
    ///
    /// # Errors
    /// Returns the error of the rule, or one of [`append_tagged`](Self::append_tagged) other than a conflict.
    /// [`AppendError::Unreadable`] has the error of the [selection](Self::matching).
    pub fn decide<E: From<AppendError>>(
        &self,
        query: impl Into<Scope>,
        mut rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        let mut decision = Decision::new(self, query.into());
        loop {
            decision.unsynced()?.map(Ticket::wait).transpose()?;
            for event in decision.select() {
                decision.loaded.events.push(event.map_err(AppendError::from)?);
            }
            let new = rule(&decision.loaded)?;
            if new.is_empty() {
                return Ok(decision.nothing());
            }
            let appended = self.append_tagged(Some(&decision.condition()), &new);
            if !decision.is_outdated(&appended) {
                return Ok(appended?);
            }
        }
    }

    /// Works like [`decide`](Self::decide) without blocking the thread. The rule runs in the task. If the future is
    /// dropped, the rule's events may still be stored, but only all of them.
    ///
    /// # Errors
    /// Returns the errors of [`decide`](Self::decide).
    pub async fn decide_async<E: From<AppendError>>(
        &self,
        query: impl Into<Scope>,
        mut rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        let mut decision = Decision::new(self, query.into());
        loop {
            if let Some(durable) = decision.unsynced()? {
                durable.await?;
            }
            self.ensure_index_async().await?;
            let events = self.collect_async(decision.select()).await.map_err(AppendError::from)?;
            decision.loaded.events.extend(events);
            let new = rule(&decision.loaded)?;
            if new.is_empty() {
                return Ok(decision.nothing());
            }
            let appended = self.append_tagged_async(Some(&decision.condition()), &new).await;
            if !decision.is_outdated(&appended) {
                return Ok(appended?);
            }
        }
    }
}
