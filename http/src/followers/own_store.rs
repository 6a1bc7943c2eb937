//! The journal of this server, as the store of named followers.

use std::ops::ControlFlow;
use std::sync::Arc;

use strandline::AppendError;
use strandline::bus::{EventQuery, Found};
use strandline::tools::append_failure;
use strandline_core::Seq;
use strandline_core::storage::{Condition, OwnedDraft, Position, Query};
use strandline_core::store::named::{Matches, Search, Store};
use strandline_core::store::{Cause, Failure, LookedUp, Place};

use super::events_of_followers;
use crate::backend::Backend;
use crate::publish::BatchError;
use crate::store::reads::StoreReads;

/// Its reads never ask a cluster, so those of a node can lack the newest events. Its appends also pass a default size
/// limit, because they only keep existing followers alive.
pub(crate) struct OwnStore<S> {
    backend: S,
    reads: Arc<dyn StoreReads>,
    /// Whether the last append has failed on a full disk.
    pub(crate) is_full: bool,
}

impl<S: Backend> OwnStore<S> {
    /// Returns `None` if the backend has no store.
    pub(crate) fn of(backend: &S) -> Option<Self> {
        Some(Self { backend: backend.clone(), reads: backend.store_reads()?.0, is_full: false })
    }

    /// Whether a follower has left an event after a number. Ask this first, because any search makes a plain bus log that
    /// it is used as a store.
    pub(crate) async fn has_followers(&self, after: Option<Seq>) -> Result<bool, Failure> {
        let query = EventQuery { after, ..EventQuery::default() };
        self.backend.check_files(&query)?;
        let searched = self.backend.query(query, events_of_followers().into(), false, |is_found, found| {
            *is_found = matches!(found, Found::Event(_));
            if *is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        Ok(searched.await?)
    }
}

impl<S: Backend> Store for OwnStore<S> {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        let request = Arc::new(search.request());
        match self.reads.look_up(Place::Directory, &request, None).await? {
            LookedUp::Answer(answer) => Ok(answer.into()),
            LookedUp::Unmatched(_) => unreachable!("a search appends nothing"),
        }
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        _: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        // No restore can replace the events of an open journal, so the number is enough.
        let condition = Condition::unmatched(unmatched.clone(), after.seq());
        let stored = self.backend.publish_atomic(events, Some(&condition)).await;
        self.is_full = matches!(stored, Err(BatchError::Append(AppendError::NoSpace)));
        match stored {
            Ok(_) => Ok(true),
            Err(BatchError::Append(AppendError::Conflict { seq })) => {
                // The next read must see the other event.
                self.backend.confirm(seq).await.map_err(|error| Failure::new(Cause::Temporary, error))?;
                Ok(false)
            }
            Err(BatchError::Append(error)) => Err(append_failure(error)),
            Err(error) => Err(Failure::new(Cause::Refused, error)),
        }
    }
}
