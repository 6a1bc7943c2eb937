//! Reads the identities that a server or a node does not have in memory.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use strandline::bus::EventBus;
use strandline::tools::{Identities, NewIdentities, SharedJournal};
use strandline_core::storage::side::{Identity, IdentityGroup};
use strandline_core::{ReadError, Seq};
use tokio::sync::{Semaphore, oneshot};

use super::dedup::{event_identity, identity_of};
use super::parse::Incoming;
use super::repeats::Repeat;
use crate::backend::blocking;

/// How often a server or node checks for sealed segments, whose identities can leave its memory.
pub(super) const RENEWAL: Duration = Duration::from_secs(1);

/// More identities are checked on another thread, because they would delay other requests.
const INLINE_MAX: usize = 64;

/// The identities of all retained events before some number, which only rises. A node shares them with its server.
#[derive(Clone)]
pub struct OlderIds(Arc<SharedIds>);

struct SharedIds {
    identities: Mutex<Arc<Identities>>,
    journal: SharedJournal,
    /// Limits the threads that wait while the events of a segment are read.
    readers: Semaphore,
    /// Keeps a slow renewal from replacing a later one.
    renewal: Semaphore,
    has_failed: AtomicBool,
}

impl OlderIds {
    /// Covers the events that are durable now. Reads nothing.
    pub(crate) fn of(bus: &EventBus) -> Self {
        let (identities, journal) = bus.identities(event_identity);
        Self(Arc::new(SharedIds {
            identities: Mutex::new(Arc::new(identities)),
            journal,
            readers: Semaphore::new(4),
            renewal: Semaphore::new(1),
            has_failed: AtomicBool::new(false),
        }))
    }

    /// Covers the events that are durable now. Blocks while it reads the filters, and builds the missing files.
    #[must_use]
    pub fn of_node(bus: &EventBus) -> Self {
        let older = Self::of(bus);
        older.current().load_sealed(&*older.0.journal);
        older
    }

    /// Waits for the next renewal. Returns the events that each later search finds.
    pub async fn next_renewal(self) -> Vec<Range<Seq>> {
        tokio::time::sleep(RENEWAL).await;
        self.renew().await
    }

    /// Returns the oldest retained event with each of these identities, for a node.
    ///
    /// # Errors
    /// Returns [`ReadError::Corrupt`] or [`ReadError::Lost`] if such an event may have one of them. Other nodes can still
    /// read it, so they would have it twice. Returns another error if a shortage prevents a read.
    pub async fn find_all(&self, wanted: Vec<Identity>) -> Result<Vec<(Identity, Seq)>, ReadError> {
        let identities = self.current();
        let count = wanted.len();
        let found = self.find(Arc::clone(&identities), wanted).await?;
        if found.len() < count
            && let Some(error) = identities.unknown(&*self.0.journal)
        {
            return Err(error);
        }
        Ok(found)
    }

    /// Returns the oldest retained and readable event with each of these identities.
    async fn find(
        &self,
        identities: Arc<Identities>,
        mut wanted: Vec<Identity>,
    ) -> Result<Vec<(Identity, Seq)>, ReadError> {
        if wanted.len() <= INLINE_MAX {
            wanted.retain(|identity| identities.may_have(identity));
        }
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        Box::pin(self.find_in_files(identities, wanted)).await
    }

    pub(super) fn current(&self) -> Arc<Identities> {
        Arc::clone(&self.0.identities.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads all that the first lookup needs. If the future is dropped, the work ends after the current segments.
    pub(super) async fn load(&self) {
        let older = self.clone();
        let (caller, _waiting) = oneshot::channel::<()>();
        blocking(move || older.current().load(&*older.0.journal, || !caller.is_closed())).await;
    }

    /// Returns the identities of the next durable events. `from` returns the first event that is still needed.
    pub(super) async fn read_new(&self, from: impl Fn() -> Seq) -> Result<Option<NewIdentities>, ReadError> {
        let may_block = false;
        if let Some(new) = self.current().read_from(&*self.0.journal, from(), may_block)? {
            return Ok(Some(new));
        }
        let _permit = self.0.readers.acquire().await;
        let older = self.clone();
        let from = from();
        let may_block = true;
        blocking(move || older.current().read_from(&*older.0.journal, from, may_block)).await
    }

    /// Covers all sealed segments, once their files are written. Returns the events that each later search finds, or
    /// none after a failure.
    pub(super) async fn renew(&self) -> Vec<Range<Seq>> {
        let renewed = self.try_renew().await;
        let had_failed = self.0.has_failed.swap(renewed.is_err(), Ordering::Relaxed);
        if !had_failed && let Err(error) = renewed {
            tracing::warn!("the ids of older events stay in memory for now: {error}");
        }
        renewed.unwrap_or_default()
    }

    async fn try_renew(&self) -> Result<Vec<Range<Seq>>, ReadError> {
        let _permit = self.0.renewal.acquire().await;
        let renewed = Arc::new(self.current().renewed(&*self.0.journal));
        self.prepare(&renewed).await?;
        let complete = renewed.complete();
        self.replace(renewed);
        self.make_groups().await;
        Ok(complete)
    }

    fn replace(&self, identities: Arc<Identities>) {
        *self.0.identities.lock().unwrap_or_else(PoisonError::into_inner) = identities;
    }

    /// Makes one group at a time, so that the memory of the filters that it replaces is free for the next.
    async fn make_groups(&self) {
        loop {
            let older = self.clone();
            let next = move || older.current().with_next_group(&*older.0.journal, IdentityGroup::MEMBERS_MAX);
            let Some(grouped) = blocking(next).await else { return };
            self.replace(Arc::new(grouped));
        }
    }

    /// Reads one segment at a time, so that the end of the server need not wait for all.
    async fn prepare(&self, identities: &Arc<Identities>) -> Result<(), ReadError> {
        loop {
            let identities = Arc::clone(identities);
            let journal = Arc::clone(&self.0.journal);
            if !blocking(move || identities.prepare(&*journal)).await? {
                return Ok(());
            }
        }
    }

    async fn find_in_files(
        &self,
        identities: Arc<Identities>,
        wanted: Vec<Identity>,
    ) -> Result<Vec<(Identity, Seq)>, ReadError> {
        let _permit = self.0.readers.acquire().await;
        if identities.has_unread() {
            self.prepare(&identities).await?;
        }
        let journal = Arc::clone(&self.0.journal);
        blocking(move || {
            let numbers = identities.find(&*journal, &wanted)?;
            Ok(wanted.into_iter().zip(numbers).filter_map(|(identity, seq)| Some((identity, seq?))).collect())
        })
        .await
    }
}

impl fmt::Debug for OlderIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

/// The identities of the events of a request.
#[derive(Debug)]
pub(super) struct Sought {
    pub(super) identities: Vec<Option<Identity>>,
    /// The generation in which they were looked up. In generation 0, no identity is in a file.
    pub(super) generation: u64,
    /// The older events with these identities, sorted.
    found: Vec<(Identity, Seq)>,
    /// For each event, the original of which it has proved to be a duplicate. Empty before the first comparison.
    originals: Vec<Option<Seq>>,
}

impl Sought {
    pub(super) fn new(events: &[Incoming]) -> Self {
        let identities = events.iter().map(identity_of).collect();
        Self { identities, generation: 0, found: Vec::new(), originals: Vec::new() }
    }

    pub(super) fn is_duplicate(&self, Repeat { index, original }: Repeat) -> bool {
        self.originals.get(index) == Some(&Some(original))
    }

    pub(super) fn note_duplicates(&mut self, repeats: &[Repeat]) {
        for repeat in repeats {
            self.originals.resize(self.identities.len(), None);
            self.originals[repeat.index] = Some(repeat.original);
        }
    }

    pub(super) async fn look_up(&mut self, older: &OlderIds, generation: u64) -> Result<(), ReadError> {
        if generation != self.generation {
            let wanted = self.identities.iter().flatten().copied().collect();
            self.found = older.find(older.current(), wanted).await?;
            self.found.sort_unstable();
            self.generation = generation;
        }
        Ok(())
    }

    /// Returns the number of the older event that has this identity.
    pub(super) fn found(&self, identity: &Identity) -> Option<Seq> {
        let at = self.found.binary_search_by(|(found, _)| found.cmp(identity)).ok()?;
        self.found.get(at).map(|(_, seq)| *seq)
    }
}
