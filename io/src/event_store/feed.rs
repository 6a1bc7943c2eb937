//! Follows a query in a store.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use strandline_core::storage::Scope;

use super::error::StoreError;
use super::remote::feed::RemoteFeed;
use super::remote::{Remote, block_on};
use crate::journal::decide::running::Waits;
use crate::journal::read::feed::Feed;
use crate::journal::read::loaded::Loaded;

/// Returns the events that match a query, in order, and then waits for new ones.
/// [`EventStore::follow`](crate::EventStore::follow) creates it.
///
/// Each batch has a [position](Loaded::position). Store it together with the effects of the events, and pass it to
/// [`Query::after`](crate::Query::after) to continue. A batch never ends inside an atomic batch.
///
/// Every feed gets every match. So if instances share a database, check in the same transaction that the stored
/// position is still the one before the batch. If it is not, drop the batch, and follow from the stored position.
///
/// The position also advances over events that do not match. To report that, a feed returns an empty batch, at most
/// five times a second. Store its position too, or a trim of those events will keep you from continuing.
#[must_use = "a feed returns nothing until you ask for a batch"]
pub struct StoreFeed {
    source: FeedSource,
}

enum FeedSource {
    Local(Box<Feed>),
    Remote(Box<RemoteFeed>),
}

impl StoreFeed {
    pub(super) fn local(feed: Feed) -> Self {
        Self { source: FeedSource::Local(Box::new(feed)) }
    }

    pub(super) fn remote(remote: Arc<Remote>, scope: Scope) -> Self {
        Self { source: FeedSource::Remote(Box::new(RemoteFeed::new(remote, scope))) }
    }

    /// Returns the next batch. If there is none, blocks until there is one, or returns an empty batch after `timeout`.
    /// Returns `None` when the store is closed, and all its matches were returned.
    ///
    /// # Errors
    /// Fails if the position does not fit, if the next events are missing, or if no server answers. The feed keeps its
    /// position, so it never skips an event, and you can ask again. If the store is closed and no server answers, the
    /// error is [`StoreError::Closed`], because matches may be left.
    pub fn next_batch(&mut self, timeout: Option<Duration>) -> Result<Option<Loaded>, StoreError> {
        match &mut self.source {
            FeedSource::Local(feed) => feed.next_batch(timeout).map_err(StoreError::of_read),
            FeedSource::Remote(feed) => block_on(feed.next_batch(timeout, Waits::AsThread)),
        }
    }

    /// Works like [`next_batch`](Self::next_batch) without blocking the thread, and without a timeout. Dropping the
    /// future loses nothing, so you can use it in `select!`.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn next_batch_async(&mut self) -> Result<Option<Loaded>, StoreError> {
        match &mut self.source {
            FeedSource::Local(feed) => feed.next_batch_async().await.map_err(StoreError::of_read),
            FeedSource::Remote(feed) => feed.next_batch(None, Waits::AsTask).await,
        }
    }

    /// Works like [`next_batch_async`](Self::next_batch_async), but an idle server sends an empty batch after `timeout`.
    pub(super) async fn next_batch_as_task(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<Loaded>, StoreError> {
        match &mut self.source {
            FeedSource::Local(_) => self.next_batch_async().await,
            FeedSource::Remote(feed) => feed.next_batch(Some(timeout), Waits::AsTask).await,
        }
    }
}

impl fmt::Debug for StoreFeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreFeed").finish_non_exhaustive()
    }
}
