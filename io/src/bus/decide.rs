//! Decisions, which run directly on the journal of the events.

use std::ops::Range;

use strandline_core::{OwnedDraft, Position, Scope, Seq};

use super::EventBus;
use crate::journal::decide::loaded::Loaded;
use crate::journal::decide::sets::StateSet;
use crate::journal::decide::states::State;
use crate::journal::error::{AppendError, DecideError};

impl EventBus {
    /// Works like [`EventJournal::decide_on`](crate::EventJournal::decide_on). Open the bus with
    /// [`keep_all`](super::BusSettings::keep_all), because the default limit refuses decisions.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub fn decide_on<T: StateSet, E: From<DecideError>>(
        &self,
        states: T,
        rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        self.inner.events.decide_on(states, rule)
    }

    /// Works like [`EventJournal::decide_on_async`](crate::EventJournal::decide_on_async).
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn decide_on_async<T: StateSet, E: From<DecideError>>(
        &self,
        states: T,
        rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        self.inner.events.decide_on_async(states, rule).await
    }

    /// Works like [`EventJournal::read_state`](crate::EventJournal::read_state).
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub fn read_state<S: Clone + Send + Sync + 'static>(
        &self,
        state: State<S>,
    ) -> Result<(S, Position), DecideError> {
        self.inner.events.read_state(state)
    }

    /// Works like [`EventJournal::read_state_async`](crate::EventJournal::read_state_async).
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn read_state_async<S: Clone + Send + Sync + 'static>(
        &self,
        state: State<S>,
    ) -> Result<(S, Position), DecideError> {
        self.inner.events.read_state_async(state).await
    }

    /// Loads events, and publishes those of a rule, like [`EventJournal::decide`](crate::EventJournal::decide). Open
    /// the bus with [`keep_all`](super::BusSettings::keep_all), because the default limit refuses decisions.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub fn decide<E: From<AppendError>>(
        &self,
        query: impl Into<Scope>,
        rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        self.inner.events.decide(query, rule)
    }

    /// Works like [`decide`](Self::decide) without blocking the thread. If the future is dropped, the rule's events
    /// may still be published.
    ///
    /// # Errors
    /// Returns the errors of [`decide`](Self::decide).
    pub async fn decide_async<E: From<AppendError>>(
        &self,
        query: impl Into<Scope>,
        rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        self.inner.events.decide_async(query, rule).await
    }
}
