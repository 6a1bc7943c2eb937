//! Runs a named follower on a store. [`strandline_core::store::named`] makes all its decisions.

pub(crate) mod calls;
mod closing;
mod host;

use std::error::Error;
use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use strandline_core::storage::{OwnedDraft, Scope};
use strandline_core::store::Read;
use strandline_core::store::named::{self, PATIENCE_MS, Settings};

use super::error::StoreError;
use super::remote::{block_on, millis};
use super::{EventStore, read_of};
use crate::clock::random_seed;
use crate::journal::decide::running::Waits;
use crate::journal::read::record_iter::OwnedEvent;
use crate::platform::host_name;
use closing::Closing;
use host::FollowerHost;

/// The result of a handler: the events to store with the checkpoint, or any error.
type Reaction = Result<Vec<OwnedDraft>, Box<dyn Error + Send + Sync>>;

/// A follower whose position is in the store. Any number of instances can run with the same name. One of them works, and
/// another takes over if it crashes or stalls. [`EventStore::named_follower`] creates it.
///
/// ```
/// use strandline::{EventStore, Filter, OwnedDraft};
/// # use std::time::Duration;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// let store = EventStore::open(root.path())?;
/// store.append(&[OwnedDraft::new("invoice.issued", "/billing", "7").tag("invoice:7")])?;
///
/// let invoices = Filter::all().event_type("invoice.issued");
/// let mailer = store.named_follower("mailer", invoices).checkpoint_every(1);
/// let instance = mailer.clone();
/// let thread = std::thread::spawn(move || {
///     instance.run(|invoice| {
///         // With the tags of the invoice, the mail would reach the folds of that invoice.
///         let cause = format!("cause:invoice-{}", str::from_utf8(&invoice.content())?);
///         Ok(vec![OwnedDraft::new("mail.sent", "/mailer", "{}").tag(&cause)])
///     })
/// });
///
/// assert!(mailer.wait_caught_up(Duration::from_secs(60))?);
/// mailer.close();
/// thread.join().expect("the handler does not panic")?;
/// assert_eq!(store.select(Filter::all().event_type("mail.sent")).count(), 1);
/// # Ok(())
/// # }
/// ```
///
/// Events that the handler returns are stored **exactly once**. Its other effects happen **at least once**, and those of
/// a stalled instance can overlap those of its successor.
#[derive(Clone)]
#[must_use = "a follower does nothing until you run it"]
pub struct NamedFollower {
    store: EventStore,
    name: String,
    /// The query, and the start of a new name.
    read: Read,
    patience_ms: u64,
    checkpoint_every: Option<u64>,
    closing: Arc<Closing>,
}

impl EventStore {
    /// Returns a follower that keeps its position in this store, under a name of up to 128 letters, digits and `._-`.
    /// A new name starts with the first event, or [after a position](crate::Query::after). Any other continues after
    /// its checkpoint.
    pub fn named_follower(&self, name: &str, query: impl Into<Scope>) -> NamedFollower {
        NamedFollower {
            store: self.clone(),
            name: name.into(),
            read: read_of(query),
            patience_ms: PATIENCE_MS,
            checkpoint_every: None,
            closing: Arc::default(),
        }
    }
}

impl NamedFollower {
    /// Sets how long an event may be pending before another instance takes over, or tries a failed event again. Choose
    /// more than the longest run of the handler. The default is 30 seconds, and the minimum half a second.
    pub fn patience(self, patience: Duration) -> Self {
        Self { patience_ms: millis(patience), ..self }
    }

    /// Lets a checkpoint cover at most this many matches, whatever their atomic batches are. By default, a checkpoint
    /// covers only whole batches, so a crash repeats the effects for a whole batch.
    ///
    /// Choose 1 for effects such as mail. A higher number is faster, because the returned events of several matches share
    /// one append. But the handler then does not yet see its latest returned events in the store.
    pub fn checkpoint_every(self, matches: u64) -> Self {
        Self { checkpoint_every: Some(matches), ..self }
    }

    /// Calls `handler` with each match while this instance holds the name, until [`close`](Self::close).
    ///
    /// An error of the handler is logged through `tracing`, with the number of its event. Nothing is skipped, and only
    /// that event is tried again, after the patience. The call also outlasts a server that is down, and a full disk. Once
    /// it has reached its store, it outlasts a wrong store or a failed check of a certificate for 15 minutes.
    ///
    /// # Errors
    /// Fails if the follower needs an operator, for example because [its events were trimmed](StoreError::MissingEvents),
    /// or because the name [has another query](StoreError::Refused). Also fails if the handler returns an event that
    /// matches a query which does not name its type, and if the store is closed first. Each such end is logged too.
    pub fn run(&self, mut handler: impl FnMut(&OwnedEvent) -> Reaction) -> Result<(), StoreError> {
        block_on(self.run_with(|event| ready(handler(&event)), Waits::AsThread))
    }

    /// Works like [`run`](Self::run) without blocking the thread. Dropping the future counts as a crash, so close the
    /// follower and await it instead.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn run_async<F: Future<Output = Reaction>>(
        &self,
        handler: impl FnMut(OwnedEvent) -> F,
    ) -> Result<(), StoreError> {
        self.run_with(handler, Waits::AsTask).await
    }

    /// Waits until any instance has handled all matches that were stored before this call. Returns false after `timeout`,
    /// or a few seconds later if the store is silent.
    /// This only reads, so any process can call it.
    ///
    /// # Errors
    /// Returns the errors of [`run`](Self::run), and fails if a call of the store times out first.
    pub fn wait_caught_up(&self, timeout: Duration) -> Result<bool, StoreError> {
        block_on(self.wait_with(timeout, Waits::AsThread))
    }

    /// Works like [`wait_caught_up`](Self::wait_caught_up) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn wait_caught_up_async(&self, timeout: Duration) -> Result<bool, StoreError> {
        self.wait_with(timeout, Waits::AsTask).await
    }

    /// Lets the runs of this follower and its clones finish their atomic batch, release the name, and return. This call
    /// does not wait for that. Close the store only after they have returned.
    ///
    /// With [`checkpoint_every`](Self::checkpoint_every), a run finishes only its current event. It then waits at most 15
    /// seconds for the store.
    pub fn close(&self) {
        self.closing.begin();
    }

    async fn run_with<F: Future<Output = Reaction>>(
        &self,
        handler: impl FnMut(OwnedEvent) -> F,
        waits: Waits,
    ) -> Result<(), StoreError> {
        let _panic = PanicLog(&self.name);
        let result = self.run_instance(handler, waits).await;
        match &result {
            Ok(()) => {}
            Err(error) if self.closing.has_begun() => tracing::warn!("{}: {error}", ended(&self.name)),
            Err(error) => tracing::error!("{}: {error}", ended(&self.name)),
        }
        result
    }

    async fn run_instance<F: Future<Output = Reaction>>(
        &self,
        handler: impl FnMut(OwnedEvent) -> F,
        waits: Waits,
    ) -> Result<(), StoreError> {
        let settings = self.settings()?;
        let holder = format!("{}:{}:{:016x}", host_name(), std::process::id(), random_seed());
        let mut host = FollowerHost::new(&self.store, &self.closing, handler, waits);
        let result = named::run(&mut host, &settings, holder).await;
        result.map_err(|failure| host.error_of(failure))
    }

    async fn wait_with(&self, timeout: Duration, waits: Waits) -> Result<bool, StoreError> {
        let settings = self.settings()?;
        // Other instances can catch up after this one is closed.
        let never = Closing::default();
        let mut host = FollowerHost::new(&self.store, &never, (), waits);
        let result = named::wait_caught_up(&mut host, &settings, millis(timeout)).await;
        result.map_err(|failure| host.error_of(failure))
    }

    fn settings(&self) -> Result<Settings, StoreError> {
        let settings = Settings::new(&self.name, self.read.query.clone(), self.read.after, self.patience_ms)?;
        match self.checkpoint_every {
            Some(matches) => Ok(settings.checkpoint_every(matches)?),
            None => Ok(settings),
        }
    }
}

fn ended(name: &str) -> String {
    format!("a run of the follower {} has ended", name.escape_debug())
}

/// Logs a panic of the handler, because nobody may be waiting for its thread or task.
struct PanicLog<'a>(&'a str);

impl Drop for PanicLog<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!("{} with a panic; correct the handler, and start it again", ended(self.0));
        }
    }
}

impl fmt::Debug for NamedFollower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("NamedFollower");
        out.field("name", &self.name);
        out.field("query", &self.read.query);
        out.finish_non_exhaustive()
    }
}
