//! Keeps a read model up to date, and lets its readers wait for it. [`ModelRun`] has the rules.

use std::future::ready;
use std::time::Duration;

use strandline_core::base::Monotonic;
use strandline_core::storage::{Position, Query};
use strandline_core::store::ModelRun;

use super::error::StoreError;
use super::feed::StoreFeed;
use super::named::closing::unless;
use super::remote::{block_on, millis};
use super::{Backend, EventStore};
use crate::journal::read::loaded::Loaded;

impl EventStore {
    /// Keeps a read model up to date with the events that match a query, until the store is closed. Any number of
    /// instances can run on the same database.
    ///
    /// - `saved` reads the model's position from the database. That of a new model is [`Position::START`].
    /// - `apply` gets a batch, and the position after which it begins. In one transaction, it checks that this is still
    ///   the saved position, applies the events, and saves [the batch's position](Loaded::position). If the check fails,
    ///   it changes nothing, and returns `Ok`.
    ///
    /// A batch never ends inside an atomic batch. It is empty if only other events have arrived. The call outlasts the
    /// same outages as a [named follower](Self::named_follower).
    ///
    /// # Errors
    /// Returns the errors of both functions, and those of a [feed](crate::StoreFeed::next_batch) that do not pass, such
    /// as [`StoreError::StalePosition`]. Returns [`StoreError::Invalid`] if the position is unchanged after `apply`.
    pub fn run_read_model<E: From<StoreError>>(
        &self,
        query: impl Into<Query>,
        mut saved: impl FnMut() -> Result<Position, E>,
        mut apply: impl FnMut(Loaded, Position) -> Result<(), E>,
    ) -> Result<(), E> {
        block_on(self.run_read_model_async(
            query,
            || ready(saved()),
            |batch, after| ready(apply(batch, after)),
        ))
    }

    /// Works like [`run_read_model`](Self::run_read_model) without blocking the thread. You can drop the future at any
    /// time.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn run_read_model_async<E, S, A>(
        &self,
        query: impl Into<Query>,
        mut saved: impl FnMut() -> S,
        mut apply: impl FnMut(Loaded, Position) -> A,
    ) -> Result<(), E>
    where
        E: From<StoreError>,
        S: Future<Output = Result<Position, E>>,
        A: Future<Output = Result<(), E>>,
    {
        let query = query.into();
        let mut run = ModelRun::default();
        let mut feed = None;
        while !self.is_closed() {
            let position = saved().await?;
            if run.note_saved(position).map_err(StoreError::from)? {
                feed = None;
            }
            let feed = feed.get_or_insert_with(|| self.follow(query.clone().after(position)));
            match self.next_batch_in_time(feed).await {
                Ok(Some(batch)) if run.offers(batch.position()) => apply(batch, position).await?,
                Ok(_) => {}
                Err(StoreError::Closed) => break,
                Err(error) => self.outlast(&mut run, error).await?,
            }
        }
        Ok(())
    }

    /// Waits until a read model has all matching events that were stored before this call, whichever instance applies
    /// them. Returns false after `timeout`. Pass the query of the model, and a function that reads its saved position.
    ///
    /// # Errors
    /// Returns the error of `saved`, and the errors of one [selection](Self::select), which `timeout` does not limit.
    pub fn wait_for_read_model<E: From<StoreError>>(
        &self,
        query: impl Into<Query>,
        mut saved: impl FnMut() -> Result<Position, E>,
        timeout: Duration,
    ) -> Result<bool, E> {
        block_on(self.wait_for_read_model_async(query, || ready(saved()), timeout))
    }

    /// Works like [`wait_for_read_model`](Self::wait_for_read_model) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn wait_for_read_model_async<E: From<StoreError>, S: Future<Output = Result<Position, E>>>(
        &self,
        query: impl Into<Query>,
        mut saved: impl FnMut() -> S,
        timeout: Duration,
    ) -> Result<bool, E> {
        let began = self.now();
        let query: Query = query.into();
        let mut position = saved().await?;
        // The store checks this position. Its number alone could be from before a restore.
        let newest = self.select(query.after(position)).backwards().limit(1).load_async().await?;
        while newest.iter().any(|event| event.seq() > position.seq()) {
            let Some(pause_ms) = ModelRun::reader_pause_ms(self.now().since(began), millis(timeout)) else {
                return Ok(false);
            };
            self.sleep(pause_ms).await;
            if self.is_closed() {
                return Err(StoreError::Closed.into());
            }
            position = saved().await?;
        }
        Ok(true)
    }

    /// Returns `None` after a timeout, which also ends the wait for a silent server.
    async fn next_batch_in_time(&self, feed: &mut StoreFeed) -> Result<Option<Loaded>, StoreError> {
        let batch = feed.next_batch_as_task(Duration::from_millis(ModelRun::WAIT_MS));
        let in_time = unless(self.sleep(2 * ModelRun::WAIT_MS), batch).await;
        in_time.map(|batch| batch?.ok_or(StoreError::Closed)).transpose()
    }

    /// Pauses after a failure that may pass, and returns any other.
    async fn outlast(&self, run: &mut ModelRun, error: StoreError) -> Result<(), StoreError> {
        // A server can restart, but a journal of this process stays stopped.
        if self.journal().is_some() || !run.outlasts(error.kind(), self.now()) {
            return Err(error);
        }
        if let Some(warning) = run.warning(&error.to_string(), self.now()) {
            tracing::warn!("{warning}");
        }
        self.sleep(ModelRun::WAIT_MS).await;
        Ok(())
    }

    fn is_closed(&self) -> bool {
        match &self.backend {
            Backend::Local(local) => matches!(local.open_journal(), Err(StoreError::Closed)),
            Backend::Remote(remote) => matches!(remote.check_open(), Err(StoreError::Closed)),
        }
    }

    #[inline]
    pub(super) fn now(&self) -> Monotonic {
        match &self.backend {
            Backend::Local(local) => local.journal.shared().clock.monotonic(),
            Backend::Remote(remote) => remote.timer().now(),
        }
    }

    pub(super) async fn sleep(&self, ms: u64) {
        match &self.backend {
            Backend::Local(local) => local.journal.shared().sleep(ms).await,
            Backend::Remote(remote) => remote.timer().sleep(ms).await,
        }
    }
}
