//! Looks up the identities of a request among the older events of a large bus, which are not in memory.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use strandline::tools::{Identities, SharedJournal};
use strandline_core::side::Identity;
use strandline_core::{ReadError, Seq};
use tokio::sync::{Semaphore, oneshot};

use super::dedup::identity_of;
use super::parse::Incoming;
use crate::backend::blocking;

/// The identities of all retained events before some number, as [`Backend::older_ids`] returns them.
///
/// [`Backend::older_ids`]: crate::Backend::older_ids
#[doc(hidden)]
#[derive(Clone)]
pub struct OlderIds {
    identities: Arc<Identities>,
    journal: SharedJournal,
    /// Limits the threads that wait while the events of a segment are read.
    readers: Arc<Semaphore>,
    /// Rises whenever identities move here from the memory, so that earlier lookups no longer count.
    pub(super) generation: u64,
}

impl OlderIds {
    pub(crate) fn new(identities: Identities, journal: SharedJournal) -> Self {
        Self {
            identities: Arc::new(identities),
            journal,
            readers: Arc::new(Semaphore::new(4)),
            generation: 1,
        }
    }

    /// The exclusive end of the events.
    pub(super) fn end(&self) -> Seq {
        self.identities.end()
    }

    /// The events whose identities may be missing, because some could not be read.
    pub(super) fn doubtful(&self) -> Vec<Range<Seq>> {
        self.identities.doubtful()
    }

    /// Reads all that the first lookup needs. If the future is dropped, the work ends after the current segments.
    pub(super) async fn load(&self) {
        let Self { identities, journal, .. } = self.clone();
        let (caller, _waiting) = oneshot::channel::<()>();
        blocking(move || identities.load(&*journal, || !caller.is_closed())).await;
    }

    /// Returns identities that reach up to the last segment, once their files are written.
    pub(super) async fn renewed(&self) -> Result<Self, ReadError> {
        let renewed = Self { identities: Arc::new(self.identities.renewed(&*self.journal)), ..self.clone() };
        renewed.prepare().await?;
        Ok(renewed)
    }

    /// Reads one segment at a time, so that the end of the server need not wait for all.
    async fn prepare(&self) -> Result<(), ReadError> {
        loop {
            let Self { identities, journal, .. } = self.clone();
            if !blocking(move || identities.prepare(&*journal)).await? {
                return Ok(());
            }
        }
    }

    /// Returns the events that have one of these identities.
    async fn find(&self, wanted: Vec<Identity>) -> Result<Vec<(Identity, Seq)>, ReadError> {
        let _permit = self.readers.acquire().await;
        if self.identities.has_unread() {
            self.prepare().await?;
        }
        let Self { identities, journal, .. } = self.clone();
        blocking(move || {
            let numbers = identities.find(&*journal, &wanted)?;
            Ok(wanted.into_iter().zip(numbers).filter_map(|(identity, seq)| Some((identity, seq?))).collect())
        })
        .await
    }
}

impl fmt::Debug for OlderIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.identities.fmt(f)
    }
}

/// The identities of the events of a request.
#[derive(Debug)]
pub(super) struct Sought {
    pub(super) identities: Vec<Option<Identity>>,
    /// The generation of the older events among which they were looked up, or 0.
    pub(super) generation: u64,
    /// The older events with these identities, sorted.
    found: Vec<(Identity, Seq)>,
}

impl Sought {
    pub(super) fn new(events: &[Incoming]) -> Self {
        Self { identities: events.iter().map(identity_of).collect(), generation: 0, found: Vec::new() }
    }

    pub(super) async fn look_up(&mut self, older: OlderIds) -> Result<(), ReadError> {
        /// More identities are checked on another thread, because they would delay other requests.
        const INLINE_MAX: usize = 64;
        let is_long = self.identities.len() > INLINE_MAX;
        let may_be_older = |identity: &Identity| is_long || older.identities.may_have(identity);
        let wanted: Vec<_> = self.identities.iter().flatten().copied().filter(may_be_older).collect();
        self.found = if wanted.is_empty() { Vec::new() } else { Box::pin(older.find(wanted)).await? };
        self.found.sort_unstable();
        self.generation = older.generation;
        Ok(())
    }

    /// Returns the number of the older event that has this identity.
    pub(super) fn found(&self, identity: &Identity) -> Option<Seq> {
        let at = self.found.binary_search_by(|(found, _)| found.cmp(identity)).ok()?;
        self.found.get(at).map(|(_, seq)| *seq)
    }
}
