//! Decisions with the id of a request. [`RequestId`] has the rules.
//!
//! The state of an id only shows whether it is used. A state that kept the events would get estimates of their numbers
//! in a shared append, so a selection reads them after the decision.

use std::ops::Range;

use strandline_core::Seq;
use strandline_core::storage::{OwnedDraft, Query};
use strandline_core::store::{RequestEvent, RequestId, ReusedId};

use super::EventStore;
use super::error::StoreError;
use super::selection::StoreSelection;
use crate::journal::decide::sets::StateSet;
use crate::journal::decide::states::{State, States};
use crate::journal::read::loaded::Loaded;
use crate::journal::read::record_iter::OwnedEvent;

const UNREAD: &str = "the events of the request cannot be read back";

impl EventStore {
    /// Works like [`decide_on`](Self::decide_on), but stores events at most once for the id of a request, and returns
    /// them. A retry gets the same events, without a call of the rule. So repeat the call after any
    /// [transient](StoreError::is_transient) error.
    ///
    /// `content` is what the client has sent, without generated ids or times. Each event gets the tag `request:ID`, and
    /// a tag with a digest of the content. If the rule returns an error or no events, the id stays unused.
    ///
    /// On a trimmed store, pass `(id, position)` as the id. Only the requests after that position are then recognised.
    ///
    /// ```
    /// use strandline::{EventStore, OwnedDraft, Query, States, StoreError};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let root = tempfile::tempdir()?;
    /// # let store = EventStore::open(root.path())?;
    /// let sales = States::new(1_000, 0_u32, |sold, _| Ok(*sold += 1));
    /// let sell = || {
    ///     store.decide_once("web/a1", "concert 9", sales.of(Query::tagged("concert:9")), |sold| {
    ///         let ticket = OwnedDraft::new("ticket.sold", "/shop", format!("seat {sold}"));
    ///         Ok::<_, StoreError>(vec![ticket.tag("concert:9")])
    ///     })
    /// };
    /// assert_eq!(sell()?, sell()?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`StoreError::ReusedRequestId`] if the id was used for other content, and the errors of `decide_on`.
    pub fn decide_once<T: StateSet, E: From<StoreError>>(
        &self,
        id: impl Into<RequestId>,
        content: impl AsRef<[u8]>,
        states: T,
        mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Vec<OwnedEvent>, E> {
        let once = Once::new(id.into(), content.as_ref())?;
        let states = (states, once.is_used());
        let stored = self.decide_on(states, |(values, is_used)| once.events(*is_used, || rule(values)))?;
        let found = once.selection(self, &stored).load();
        Ok(once.answer(&stored, found)?)
    }

    /// Works like [`decide_once`](Self::decide_once) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn decide_once_async<T: StateSet, E: From<StoreError>>(
        &self,
        id: impl Into<RequestId>,
        content: impl AsRef<[u8]>,
        states: T,
        mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Vec<OwnedEvent>, E> {
        let once = Once::new(id.into(), content.as_ref())?;
        let states = (states, once.is_used());
        let decision =
            self.decide_on_async(states, |(values, is_used)| once.events(*is_used, || rule(values)));
        let stored = decision.await?;
        let found = once.selection(self, &stored).load_async().await;
        Ok(once.answer(&stored, found)?)
    }
}

/// One call of `decide_once`.
struct Once<'a> {
    id: RequestId,
    content: &'a [u8],
    query: Query,
}

impl<'a> Once<'a> {
    fn new(id: RequestId, content: &'a [u8]) -> Result<Self, StoreError> {
        let query = Query::tagged(id.tag()?);
        Ok(Self { id, content, query })
    }

    fn is_used(&self) -> State<bool> {
        let uncached = States::new(0, false, |is_used, _| {
            *is_used = true;
            Ok(())
        });
        uncached.of(self.query.clone()).start_from(false, self.id.after())
    }

    /// Returns the events to append.
    fn events<E>(
        &self,
        is_used: bool,
        rule: impl FnOnce() -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Vec<OwnedDraft>, E> {
        if is_used {
            return Ok(Vec::new());
        }
        let events = rule()?;
        let tags = self.id.tags(self.content, events.iter().map(|event| event.as_draft().payload));
        Ok(events.into_iter().map(|event| event.tagged(&tags)).collect())
    }

    fn selection(&self, store: &EventStore, stored: &Range<Seq>) -> StoreSelection {
        if stored.is_empty() {
            return store.select(self.query.clone().after(self.id.after()));
        }
        store.select(&self.query).after(stored.start.previous()).before(stored.end)
    }

    fn answer(
        &self,
        stored: &Range<Seq>,
        found: Result<Loaded, StoreError>,
    ) -> Result<Vec<OwnedEvent>, StoreError> {
        if !stored.is_empty() {
            // Any other error would promise that nothing is stored.
            let unread = |error| StoreError::Unconfirmed { message: format!("{UNREAD}: {error}") };
            return found.map(|loaded| loaded.events).map_err(unread);
        }
        let found = found?;
        let events: Vec<_> = found.iter().map(request_event).collect();
        let refusal =
            |ReusedId { message, may_be_retry }| StoreError::ReusedRequestId { message, may_be_retry };
        let indexes = self.id.answer(self.content, &events).map_err(refusal)?;
        Ok(indexes.into_iter().map(|index| found[index].clone()).collect())
    }
}

fn request_event(event: &OwnedEvent) -> RequestEvent<'_> {
    let payload = (!event.is_erased()).then(|| event.payload());
    RequestEvent { tags: event.tags().iter().collect(), payload }
}
