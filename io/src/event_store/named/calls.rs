//! The reads and appends of named followers, on any store.

use strandline_core::Seq;
use strandline_core::storage::{OwnedDraft, Position, Query};
use strandline_core::store::named::{Matches, Search, Store};
use strandline_core::store::{Cause, Failure};

use crate::event_store::error::StoreError;
use crate::event_store::{Backend, EventStore, read_of};
use crate::journal::decide::running::Waits;

/// A store for the functions of [`strandline_core::store::named`].
#[derive(Clone, Copy)]
pub struct StoreCalls<'a> {
    pub(super) store: &'a EventStore,
    pub(super) waits: Waits,
}

impl<'a> StoreCalls<'a> {
    /// Returns calls that do not block their thread.
    #[must_use]
    pub const fn new(store: &'a EventStore) -> Self {
        Self { store, waits: Waits::AsTask }
    }

    pub(super) async fn read(&self, search: &Search) -> Result<Matches, StoreError> {
        Ok(self.store.read(search.request(), self.waits).await?.into())
    }

    pub(super) async fn append(
        &self,
        unmatched: &Query,
        after: Position,
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, StoreError> {
        let unmatched = unmatched.clone().after(after);
        let appended = match (&self.store.backend, self.waits) {
            (Backend::Local(local), Waits::AsThread) => local.append(Some(unmatched), events),
            (Backend::Local(local), Waits::AsTask) => local.append_async(Some(unmatched), events).await,
            (Backend::Remote(remote), waits) => {
                remote.append_if(read_of(unmatched), previous, events, waits).await
            }
        };
        match appended {
            Err(StoreError::Conflict { .. }) => Ok(false),
            appended => appended.map(|_| true),
        }
    }
}

impl Store for StoreCalls<'_> {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        self.read(search).await.map_err(|error| failure_of(&error))
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        _: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        self.append(unmatched, after, None, events).await.map_err(|error| failure_of(&error))
    }
}

pub(super) fn failure_of(error: &StoreError) -> Failure {
    let cause = match error {
        StoreError::Unconfirmed { message } => return Failure::uncertain(message),
        StoreError::Unavailable { .. } => Cause::Temporary,
        StoreError::StalePosition { .. } => Cause::StalePosition,
        StoreError::MissingEvents { .. } => Cause::MissingEvents,
        StoreError::Corrupt { .. } => Cause::Corrupt,
        StoreError::Storage { .. } => Cause::Storage,
        StoreError::Invalid { .. } => Cause::Invalid,
        StoreError::Refused { is_wrong_server: true, .. } => Cause::Foreign,
        _ => Cause::Refused,
    };
    Failure::new(cause, error)
}
