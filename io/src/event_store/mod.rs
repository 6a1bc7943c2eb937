//! One handle for the events of a directory, a server or a cluster.
//!
//! # Design choices
//!
//! - **A caller polls its own request.** The thread of a client only reports that a socket is ready, so the
//!   calls work on any executor, and a cancelled call leaves nothing running. A blocking caller waits for its
//!   socket itself. The server does not sync a lone append on the thread of its request, because that is no
//!   faster.

pub(crate) mod error;
pub(crate) mod feed;
mod local;
mod model;
pub(crate) mod named;
mod once;
pub(crate) mod remote;
pub(crate) mod selection;

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use strandline_core::remote::parse_store_id;
use strandline_core::storage::{Filter, OwnedDraft, Position, Scope};
use strandline_core::store::erase::Copies;
use strandline_core::store::{After, Cause, Failure, Read, Request, StoreAnswer};
use strandline_core::{Config, Seq};

use crate::bus::EventBus;
use crate::directory::files::directory::Directory;
use crate::journal::decide::running::{Waits, as_rule};
use crate::journal::decide::sets::StateSet;
use crate::journal::decide::states::State;
use crate::journal::{EVENT_JOURNAL, EventJournal};
use error::StoreError;
use feed::StoreFeed;
use local::Local;
use remote::{Connected, block_on};
use selection::StoreSelection;

/// A store of events. Clones are handles on the same store, and threads and tasks can share them.
///
/// [`open`](Self::open) keeps the events in a directory. `strandline_http::connect` returns the same type for a server
/// or a cluster, so only the opening line of a program depends on the place.
///
/// ```
/// use strandline::{EventStore, OwnedDraft, Query, States, StoreError};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// # let path = root.path();
/// let store = EventStore::open(path)?;
/// let sales = States::new(1_000, 0_u32, |sold, event| {
///     if event.event_type() == "ticket.sold" {
///         *sold += 1;
///     }
///     Ok(())
/// });
/// for _ in 0..3 {
///     store.decide_on(sales.of(Query::tagged("concert:9")), |sold| {
///         let ticket = OwnedDraft::new("ticket.sold", "/shop", "{}").tag("concert:9");
///         Ok::<_, StoreError>(if *sold < 2 { vec![ticket] } else { vec![] })
///     })?;
/// }
/// assert_eq!(store.select(Query::tagged("concert:9")).load()?.len(), 2);
/// # Ok(())
/// # }
/// ```
///
/// Each call takes effect at most once, and its answer reflects all events that were acknowledged before it began.
/// The calls that end in `_async` work with any runtime. If you drop such a future, its events may still be stored,
/// but only all of them.
///
/// The checkpoints of [named followers](Self::named_follower) match a query only if it names their type.
#[derive(Clone)]
pub struct EventStore {
    backend: Backend,
}

#[derive(Clone)]
enum Backend {
    Local(Arc<Local>),
    Remote(Arc<Connected>),
}

impl EventStore {
    /// Opens the store in a directory, and creates both if they are missing. Only one handle and its clones can have a
    /// directory open.
    ///
    /// The call reads little, however large the store is, because it uses [`Verify::Quick`](crate::Verify::Quick). Each
    /// event is verified when it is read.
    ///
    /// # Errors
    /// Fails if the directory is [locked](StoreError::Locked), corrupt or unusable. No event is changed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StoreError> {
        let journal = EventJournal::open(path);
        Self::unless_node(journal.map_err(|error| StoreError::of_opening(&error))?)
    }

    /// Works like [`open`](Self::open) with other settings, or on another disk, such as
    /// [`Directory::in_memory`].
    ///
    /// # Errors
    /// Returns the errors of `open`.
    pub fn open_with(directory: &Directory, config: Config) -> Result<Self, StoreError> {
        match EventJournal::open_with(directory, EVENT_JOURNAL, config) {
            Ok((journal, _report)) => Self::unless_node(journal),
            Err(error) => Err(StoreError::of_opening(&error)),
        }
    }

    /// Accepts only the store with this id, which `strandline stat` prints. The id stays the same after a restore, and
    /// when the store moves to a server or a cluster.
    ///
    /// A handle always keeps to the first store that answers. With the id, a program also notices a wrong address or a
    /// missing volume when it starts.
    ///
    /// ```no_run
    /// let store = strandline::EventStore::open("shop")?.expecting("9f3b5c0d12e4a678")?;
    /// # Ok::<(), strandline::StoreError>(())
    /// ```
    ///
    /// # Errors
    /// Returns [`StoreError::Invalid`] if the text is not an id, and [`StoreError::Refused`] if a directory has another
    /// store. This call sends nothing, so a server with another store refuses the later calls instead.
    pub fn expecting(self, store_id: &str) -> Result<Self, StoreError> {
        let store = parse_store_id(store_id).map_err(|error| Failure::new(Cause::Invalid, error))?;
        match &self.backend {
            Backend::Local(local) => local.expect(store)?,
            Backend::Remote(remote) => remote.expect(store)?,
        }
        Ok(self)
    }

    /// Stores all events or none, and returns their numbers once they survive a power loss.
    ///
    /// The notice of an erasure and the checkpoint of a follower are invalid as new events. You can copy a notice with
    /// its time, but the copy names no events, because their numbers differ here.
    ///
    /// # Errors
    /// Fails if an event is [invalid](StoreError::Invalid), or cannot be stored.
    pub fn append(&self, events: &[OwnedDraft]) -> Result<Range<Seq>, StoreError> {
        let events = &*admitted(events)?;
        match &self.backend {
            Backend::Local(local) => local.append(None, events),
            Backend::Remote(remote) => block_on(remote.append(events, Waits::AsThread)),
        }
    }

    /// Works like [`append`](Self::append) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn append_async(&self, events: &[OwnedDraft]) -> Result<Range<Seq>, StoreError> {
        let events = &*admitted(events)?;
        match &self.backend {
            Backend::Local(local) => local.append_async(None, events).await,
            Backend::Remote(remote) => remote.append(events, Waits::AsTask).await,
        }
    }

    /// Works like [`append`](Self::append), but only if no event matches `unmatched`. Pass a query, or
    /// [`query.after(position)`](crate::Query::after) with the position of the events that you have seen.
    ///
    /// # Errors
    /// Returns [`StoreError::Conflict`] if an event matches, and the errors of `append` and of a
    /// [selection](Self::select).
    pub fn append_if(
        &self,
        unmatched: impl Into<Scope>,
        events: &[OwnedDraft],
    ) -> Result<Range<Seq>, StoreError> {
        let events = &*admitted(events)?;
        let unmatched = visible(unmatched);
        match &self.backend {
            Backend::Local(local) => local.append(Some(unmatched), events),
            Backend::Remote(remote) => {
                block_on(remote.append_if(read_of(unmatched), None, events, Waits::AsThread))
            }
        }
    }

    /// Works like [`append_if`](Self::append_if) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn append_if_async(
        &self,
        unmatched: impl Into<Scope>,
        events: &[OwnedDraft],
    ) -> Result<Range<Seq>, StoreError> {
        let events = &*admitted(events)?;
        let unmatched = visible(unmatched);
        match &self.backend {
            Backend::Local(local) => local.append_async(Some(unmatched), events).await,
            Backend::Remote(remote) => {
                remote.append_if(read_of(unmatched), None, events, Waits::AsTask).await
            }
        }
    }

    /// Selects the events that match a query, from the start or [after a position](crate::Query::after). This reads
    /// nothing until you iterate over the selection, or [load](StoreSelection::load) it.
    pub fn select(&self, query: impl Into<Scope>) -> StoreSelection {
        StoreSelection::new(self.clone(), read_of(visible(query)))
    }

    /// Follows the events that match a query, from the start or [after a position](crate::Query::after).
    pub fn follow(&self, query: impl Into<Scope>) -> StoreFeed {
        let query = visible(query);
        match &self.backend {
            Backend::Local(local) => StoreFeed::local(local.journal.follow(query)),
            Backend::Remote(remote) => StoreFeed::remote(Arc::clone(remote), query),
        }
    }

    /// Returns the position of an event. Save it instead of the number, because a restore reuses numbers.
    ///
    /// # Errors
    /// Returns [`StoreError::StalePosition`] if the store ends before that event.
    pub fn position(&self, seq: Seq) -> Result<Position, StoreError> {
        Ok(self.up_to(seq).load()?.position())
    }

    /// Works like [`position`](Self::position) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn position_async(&self, seq: Seq) -> Result<Position, StoreError> {
        Ok(self.up_to(seq).load_async().await?.position())
    }

    /// Calls `rule` with the current values of one or [several](StateSet) states, and appends the events that it returns
    /// as one atomic batch. Returns their numbers, or an empty range if the rule has returned none.
    ///
    /// If a state has changed meanwhile, nothing is appended, and the rule is called again. It can also see an outdated
    /// state, or events that a full disk then discards. So it must have no side effects. Only its last answer counts.
    /// Callers on the same entity take turns.
    ///
    /// # Errors
    /// Returns the error of the rule, of a [fold](StoreError::Fold), of an [append](Self::append) or of a
    /// [selection](Self::select).
    pub fn decide_on<T: StateSet, E: From<StoreError>>(
        &self,
        states: T,
        mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        let mut rule = move |values: T::Values<'_>| admitted_result(rule(values));
        match &self.backend {
            Backend::Local(local) => local.decide_on(states, rule),
            Backend::Remote(remote) => {
                block_on(remote.decide_on(states, |values| as_rule(|| rule(values)), Waits::AsThread))
            }
        }
    }

    /// Works like [`decide_on`](Self::decide_on) without blocking the thread. The folds and the rule run in the task. To
    /// spawn the future on several threads, the error must be `Send`.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn decide_on_async<T: StateSet, E: From<StoreError>>(
        &self,
        states: T,
        mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        let mut rule = move |values: T::Values<'_>| admitted_result(rule(values));
        match &self.backend {
            Backend::Local(local) => local.decide_on_async(states, rule).await,
            Backend::Remote(remote) => {
                remote.decide_on(states, |values| as_rule(|| rule(values)), Waits::AsTask).await
            }
        }
    }

    /// Returns the current value of a state, and its position. You can save both, and pass them to
    /// [`State::start_from`] later.
    ///
    /// # Errors
    /// Returns the error of a [fold](StoreError::Fold) or of a [selection](Self::select).
    pub fn read_state<S: Clone + Send + Sync + 'static>(
        &self,
        state: State<S>,
    ) -> Result<(S, Position), StoreError> {
        match &self.backend {
            Backend::Local(local) => local.open_journal()?.read_state(state).map_err(StoreError::of_state),
            Backend::Remote(remote) => block_on(remote.read_state(state, Waits::AsThread)),
        }
    }

    /// Works like [`read_state`](Self::read_state) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn read_state_async<S: Clone + Send + Sync + 'static>(
        &self,
        state: State<S>,
    ) -> Result<(S, Position), StoreError> {
        match &self.backend {
            Backend::Local(local) => {
                local.open_journal()?.read_state_async(state).await.map_err(StoreError::of_state)
            }
            Backend::Remote(remote) => remote.read_state(state, Waits::AsTask).await,
        }
    }

    /// Closes this handle and its clones, and releases the directory. Later calls fail, and each feed ends when it has
    /// returned its remaining events. Dropping the last handle closes the store too.
    ///
    /// # Errors
    /// Fails if the disk has failed.
    pub fn close(&self) -> Result<(), StoreError> {
        match &self.backend {
            Backend::Local(local) => local.close(),
            Backend::Remote(remote) => remote.close(),
        }
    }

    /// Works like [`close`](Self::close) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn close_async(&self) -> Result<(), StoreError> {
        match &self.backend {
            Backend::Local(local) => local.close_async().await,
            Backend::Remote(remote) => remote.close(),
        }
    }

    /// Returns the journal of a directory, which can trim events and make backups. `None` on a server or a cluster.
    #[must_use]
    pub fn journal(&self) -> Option<&EventJournal> {
        match &self.backend {
            Backend::Local(local) => Some(&local.journal),
            Backend::Remote(_) => None,
        }
    }

    fn unless_node(journal: EventJournal) -> Result<Self, StoreError> {
        match journal.node_refusal() {
            Some(message) => Err(StoreError::Locked { message }),
            None => Ok(journal.into()),
        }
    }

    /// Returns an empty selection that ends with an event.
    fn up_to(&self, seq: Seq) -> StoreSelection {
        self.select(Filter::all()).after(seq).before(seq.next())
    }

    /// Performs a request that only reads.
    async fn read(&self, request: Request, waits: Waits) -> Result<StoreAnswer, StoreError> {
        match &self.backend {
            Backend::Local(local) => local.read(request, waits).await,
            Backend::Remote(remote) => remote.read(request, waits).await,
        }
    }
}

fn visible(scope: impl Into<Scope>) -> Scope {
    scope.into().hiding_bookkeeping()
}

fn read_of(scope: impl Into<Scope>) -> Read {
    let (query, after) = scope.into().into_parts();
    Read::new(query, after.map_or(After::START, After::Position))
}

impl From<EventJournal> for EventStore {
    fn from(journal: EventJournal) -> Self {
        Self { backend: Backend::Local(Local::new(journal, None)) }
    }
}

impl EventBus {
    /// Returns the events of this bus as a store. Closing the store closes the bus. Open the bus with
    /// [`keep_all`](crate::bus::BusSettings::keep_all), because a decision fails on dropped events.
    #[must_use]
    pub fn store(&self) -> EventStore {
        EventStore { backend: Backend::Local(Local::new(self.events().clone(), Some(self.clone()))) }
    }
}

/// Applies the core's rules for forged events and for copies.
fn admitted(events: &[OwnedDraft]) -> Result<Cow<'_, [OwnedDraft]>, StoreError> {
    let mut copies = Copies::default();
    let stored = copies.of_append(events).map_err(StoreError::invalid)?;
    for warning in copies.take_warnings("STORE") {
        tracing::warn!("{warning}");
    }
    Ok(stored)
}

fn admitted_result<E: From<StoreError>>(result: Result<Vec<OwnedDraft>, E>) -> Result<Vec<OwnedDraft>, E> {
    let events = result?;
    match admitted(&events)? {
        Cow::Owned(changed) => Ok(changed),
        Cow::Borrowed(_) => Ok(events),
    }
}

impl fmt::Debug for EventStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_tuple("EventStore");
        match &self.backend {
            Backend::Local(local) => out.field(&local.journal),
            Backend::Remote(remote) => out.field(&remote.address()),
        };
        out.finish()
    }
}
