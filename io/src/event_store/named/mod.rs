//! Runs a named follower on a store. [`strandline_core::store::named`] makes all its decisions.

pub(crate) mod calls;
pub(super) mod closing;
mod host;
mod parallel;

use std::error::Error;
use std::fmt;
use std::future::ready;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use strandline_core::storage::{OwnedDraft, Scope};
use strandline_core::store::Read;
use strandline_core::store::named::{self, Last, PATIENCE_MS, Settings};

use super::error::StoreError;
use super::remote::{block_on, millis};
use super::{EventStore, read_of};
use crate::clock::random_seed;
use crate::journal::decide::running::Waits;
use crate::journal::read::record_iter::OwnedEvent;
use crate::platform::host_name;
use closing::Closing;
use host::{FollowerHost, last_of};

/// The result of a handler: the events to store with the checkpoint, or any error.
type Reaction = Result<Vec<OwnedDraft>, Box<dyn Error + Send + Sync>>;

type SetAsideFunction = dyn Fn(&OwnedEvent, &(dyn Error + Send + Sync + 'static)) -> Reaction + Send + Sync;

#[derive(Clone)]
struct SetAside {
    attempts: u32,
    function: Arc<SetAsideFunction>,
}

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
    delay_ms: u64,
    set_aside: Option<SetAside>,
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
            delay_ms: 0,
            set_aside: None,
            closing: Arc::default(),
        }
    }
}

impl NamedFollower {
    /// Sets how long an event may be pending before another instance takes over. Choose more than the longest run of
    /// the handler. The default is 30 seconds, and the minimum half a second.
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

    /// Lets the handler get each event no earlier than this long after the event's time. The delay is stored like the
    /// query, so an instance with another delay is refused. `checkpoint_every` is then 1 unless you set it.
    pub fn delay(self, delay: Duration) -> Self {
        Self { delay_ms: millis(delay), ..self }
    }

    /// Calls `set_aside` with an event and its error when the handler has failed on it `attempts` times. The events that it
    /// returns are stored in place of the handler's, and the follower continues. If it fails too, the attempts continue.
    pub fn set_aside_after(
        self,
        attempts: u32,
        set_aside: impl Fn(&OwnedEvent, &(dyn Error + Send + Sync + 'static)) -> Reaction + Send + Sync + 'static,
    ) -> Self {
        Self { set_aside: Some(SetAside { attempts, function: Arc::new(set_aside) }), ..self }
    }

    /// Calls `handler` with each match while this instance holds the name, until [`close`](Self::close).
    ///
    /// An error of the handler is logged through `tracing`, with the number of its event. Nothing is skipped, and only
    /// that event is tried again, after a pause that doubles from 100 ms to a minute. The call also outlasts a server that
    /// is down, and a full disk. Once it has reached its store, it outlasts a wrong store or a failed check of a
    /// certificate for 15 minutes.
    ///
    /// # Errors
    /// Fails if the follower needs an operator, for example because [its events were trimmed](StoreError::MissingEvents),
    /// or because the name [has another query](StoreError::Refused). Also fails if the handler returns an event that
    /// matches a query which does not name its type, and if the store is closed first. Each such end is logged too.
    pub fn run(&self, mut handler: impl FnMut(&OwnedEvent) -> Reaction) -> Result<(), StoreError> {
        block_on(self.run_with(|event| ready(last_of(handler(&event))), Waits::AsThread))
    }

    /// Works like [`run`](Self::run) without blocking the thread. Dropping the future counts as a crash, so close the
    /// follower and await it instead.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn run_async<F: Future<Output = Reaction>>(
        &self,
        mut handler: impl FnMut(OwnedEvent) -> F,
    ) -> Result<(), StoreError> {
        let handler = move |event| {
            let call = handler(event);
            async move { last_of(call.await) }
        };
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
    /// With [`checkpoint_every`](Self::checkpoint_every), a run finishes only its current event. A parallel run
    /// finishes all events up to the last one that it has started. It then waits at most 15 seconds for the store.
    pub fn close(&self) {
        self.closing.begin();
    }

    async fn run_with<F: Future<Output = Last>>(
        &self,
        handler: impl FnMut(OwnedEvent) -> F,
        waits: Waits,
    ) -> Result<(), StoreError> {
        let mut host = self.host(handler, waits);
        let run = async {
            let result = named::run(&mut host, &self.settings()?, new_holder()).await;
            result.map_err(|failure| host.error_of(failure))
        };
        self.logging_end(run).await
    }

    fn host<H>(&self, handler: H, waits: Waits) -> FollowerHost<'_, H> {
        let mut host = FollowerHost::new(&self.store, &self.closing, handler, waits);
        host.set_aside = self.set_aside.as_ref();
        host
    }

    async fn logging_end(&self, run: impl Future<Output = Result<(), StoreError>>) -> Result<(), StoreError> {
        // Logs a panic of the handler, because nobody may be waiting for its thread or task.
        let _panic = DropGuard::new(&self.name, |name| {
            if std::thread::panicking() {
                tracing::error!("{} with a panic; correct the handler, and start it again", ended(name));
            }
        });
        let result = run.await;
        match &result {
            Ok(()) => {}
            Err(error) if self.closing.has_begun() => tracing::warn!("{}: {error}", ended(&self.name)),
            Err(error) => tracing::error!("{}: {error}", ended(&self.name)),
        }
        result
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
        let mut settings = settings.delay(self.delay_ms);
        if let Some(matches) = self.checkpoint_every {
            settings = settings.checkpoint_every(matches)?;
        }
        if let Some(set_aside) = &self.set_aside {
            settings = settings.set_aside_after(set_aside.attempts)?;
        }
        Ok(settings)
    }
}

fn new_holder() -> String {
    format!("{}:{}:{:016x}", host_name(), std::process::id(), random_seed())
}

fn ended(name: &str) -> String {
    format!("a run of the follower {} has ended", name.escape_debug())
}

impl fmt::Debug for NamedFollower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("NamedFollower");
        out.field("name", &self.name);
        out.field("query", &self.read.query);
        out.finish_non_exhaustive()
    }
}
