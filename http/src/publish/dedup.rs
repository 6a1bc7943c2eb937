//! Publishes each event once. If a new event has the source and the id of a retained event, it is not stored.
//! Its publisher then gets the number of the retained event.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::FutureExt as _;
use sha2::{Digest as _, Sha256};
use strandline_core::side::Identity;
use strandline_core::{Condition, Event, OwnedDraft, ReadError, Seq};
use tokio::sync::oneshot;

use super::atomic::{self, BatchError, StoredBatch};
use super::older::{OlderIds, Sought};
use super::parse::Incoming;
use super::progress::{Progress, Receipt, Stored};
use crate::backend::Backend;
use crate::cloud_event;
use crate::transport::BoxFuture;

/// Completes when an atomic batch is stored or refused, and its events have their new states.
pub(super) type Decided = oneshot::Receiver<atomic::Outcome>;

/// The maximum number of events that one request publishes before other requests get the lock.
const CHUNK_EVENTS_MAX: usize = 64;

/// How often the server checks for sealed segments, whose identities can leave its memory.
const RENEWAL: Duration = Duration::from_secs(1);

/// The retained events, by source and id.
#[derive(Debug, Default)]
pub(crate) struct Published {
    known: Mutex<KnownIds>,
}

#[derive(Debug, Default)]
struct KnownIds {
    /// The events that are not in the other fields.
    older: Option<OlderIds>,
    /// The events that are not durable yet.
    pending: HashMap<Identity, PendingEvent>,
    by_identity: HashMap<Identity, Seq>,
    /// The later copies of events that the journal has more than once. Each counts once the earlier ones are gone.
    copies: BTreeSet<(Identity, Seq)>,
    /// The durable events in the order of their numbers, so that the oldest are removed first.
    durable: VecDeque<(Seq, Identity)>,
}

/// An event that the bus has accepted.
#[derive(Debug, Default)]
struct PendingEvent {
    /// Its position in the request that published it. `None` in an atomic batch, which may be refused for a reason
    /// that does not apply to another request with this event.
    index: Option<usize>,
    /// The repetitions that wait for its outcome.
    waiters: Vec<oneshot::Sender<Stored>>,
}

impl PendingEvent {
    fn outcome(&mut self) -> oneshot::Receiver<Stored> {
        let (sender, outcome) = oneshot::channel();
        // While the disk stalls, clients give up and repeat their requests.
        if self.waiters.len() == self.waiters.capacity() {
            self.waiters.retain(|waiter| !waiter.is_closed());
        }
        self.waiters.push(sender);
        outcome
    }

    /// Completes when the event is no longer pending.
    fn settled(&mut self) -> BoxFuture<'static, ()> {
        Box::pin(self.outcome().map(drop))
    }
}

/// The state of an atomic request.
pub(super) enum Attempt {
    Done(atomic::Outcome),
    /// The bus has the batch.
    Submitted(Decided),
    /// Another request is publishing one of the events. Try again after its outcome.
    Blocked(BoxFuture<'static, ()>),
}

fn identity(source: &str, id: &str) -> Identity {
    let mut digest = Sha256::new();
    // The length separates the source from the id, so that no two pairs give the same bytes.
    digest.update((source.len() as u64).to_le_bytes());
    digest.update(source);
    digest.update(id);
    let digest: [u8; 32] = digest.finalize().into();
    digest.first_chunk().copied().unwrap_or_default()
}

pub(super) fn identity_of(event: &Incoming) -> Option<Identity> {
    event.id.as_ref().map(|id| identity(event.source(), id))
}

/// Returns the range of the numbers if all are known, and each follows the one before it.
fn adjacent(numbers: &[Option<u64>]) -> Option<Range<Seq>> {
    let first = (*numbers.first()?)?;
    let follow = numbers.iter().zip(first..).all(|(number, expected)| *number == Some(expected));
    follow.then(|| Seq::new(first)..Seq::new(first + numbers.len() as u64))
}

/// Returns a digest of the source and the `id` of a CloudEvent, as the server stores it. Two events with the
/// same digest are the same event. Returns `None` if the payload is not a CloudEvent.
#[must_use]
pub fn event_identity(payload: &[u8]) -> Option<[u8; 16]> {
    let stored = cloud_event::Identity::read(payload)?;
    Some(identity(&stored.source, &stored.id))
}

impl Published {
    /// Reads the identities of the retained events, so that no request has to wait for them.
    pub(crate) async fn read_back<S: Backend>(backend: &S) -> Result<Arc<Self>, ReadError> {
        let Some(older) = backend.older_ids() else {
            let known = backend.read_back(KnownIds::default(), KnownIds::add).await?;
            return Ok(Arc::new(Self { known: Mutex::new(known) }));
        };
        older.load().await;
        let known = KnownIds { older: Some(older), ..KnownIds::default() };
        let published = Arc::new(Self { known: Mutex::new(known) });
        tokio::spawn(Self::keep_renewing(Arc::downgrade(&published)));
        Ok(published)
    }

    async fn keep_renewing(published: Weak<Self>) {
        let mut has_failed = false;
        loop {
            tokio::time::sleep(RENEWAL).await;
            let Some(published) = published.upgrade() else { return };
            let renewed = published.renew().await;
            if !has_failed && let Err(error) = renewed {
                tracing::warn!("the ids of older events stay in memory for now: {error}");
            }
            has_failed = renewed.is_err();
        }
    }

    /// Moves the identities of sealed segments out of memory.
    async fn renew(&self) -> Result<(), ReadError> {
        let Some(older) = self.lock().older.clone() else { return Ok(()) };
        let mut older = older.renewed().await?;

        let doubtful = older.doubtful();
        let mut known = self.lock();
        // The identities of a segment stay while some of its events cannot be read.
        let mut from = Seq::ZERO;
        let before = known.durable.len();
        for kept in doubtful {
            known.forget(from..kept.start);
            from = kept.end;
        }
        known.forget(from..older.end());
        if known.durable.len() < before {
            older.generation += 1;
        }
        known.older = Some(older);
        Ok(())
    }

    /// Looks up the events of a request among the older ones. Call this before each attempt to publish.
    pub(super) async fn look_up(&self, sought: &mut Sought) -> Result<(), ReadError> {
        let older = match &self.lock().older {
            Some(older) if older.generation != sought.generation => older.clone(),
            _ => return Ok(()),
        };
        sought.look_up(older).await
    }

    /// Takes the lock, and returns the oldest retained event. Returns `None` if identities have left the memory
    /// since the request was [looked up](Self::look_up). Otherwise, this race would store an event twice:
    ///
    /// 1. A request does not find its event among the older ones, because the identity is still in memory.
    /// 2. [`renew`](Self::renew) moves that identity to the older ones.
    /// 3. The request does not find it in memory either, and publishes the event again.
    fn lock_for(&self, backend: &impl Backend, sought: &Sought) -> Option<(MutexGuard<'_, KnownIds>, Seq)> {
        let mut known = self.lock();
        let first = backend.first();
        known.forget(Seq::ZERO..first);
        let generation = known.older.as_ref().map_or(0, |older| older.generation);
        if generation != sought.generation {
            return None;
        }
        Some((known, first))
    }

    /// Publishes the events after those in `progress`, in order, until one is not accepted. If the disk is
    /// full, the journal can roll back (discard) an accepted event. The bus then refuses the later events.
    ///
    /// Returns a future if the caller has to [wait for it](Progress::wait_for), and then call this again.
    pub(super) fn publish<S: Backend>(
        &self,
        backend: &S,
        events: &[OwnedDraft],
        sought: &Sought,
        progress: &mut Progress<S>,
    ) -> Option<BoxFuture<'static, ()>> {
        let remaining = events.get(progress.receipts.len()..)?;
        for chunk in remaining.chunks(CHUNK_EVENTS_MAX) {
            let blocked = self.publish_chunk(backend, chunk, sought, progress);
            if blocked.is_some() || progress.refused.is_some() {
                return blocked;
            }
        }
        None
    }

    fn publish_chunk<S: Backend>(
        &self,
        backend: &S,
        events: &[OwnedDraft],
        sought: &Sought,
        progress: &mut Progress<S>,
    ) -> Option<BoxFuture<'static, ()>> {
        let is_ordered = sought.identities.len() > 1;
        let identities = sought.identities.iter().skip(progress.receipts.len()).copied();
        let Some((mut known, first)) = self.lock_for(backend, sought) else {
            return Some(Box::pin(async {}));
        };

        for (event, identity) in events.iter().zip(identities) {
            let receipt = if let Some(identity) = &identity
                && let Some(seq) = known.number(identity, sought, first)
            {
                Receipt::Done { stored: Ok(seq), is_new: false }
            } else if let Some(pending) = identity.and_then(|identity| known.pending.get_mut(&identity)) {
                // If another request loses the event, later ones must not be stored without it.
                let can_continue =
                    pending.index.is_some_and(|index| !is_ordered || progress.has_published(index, identity));
                if !can_continue {
                    return Some(pending.settled());
                }
                Receipt::Repeated(pending.outcome())
            } else {
                let ticket = match backend.publish_tagged(event, progress.previous.as_ref()) {
                    Ok(ticket) => ticket,
                    Err(error) => {
                        progress.refused = Some(error);
                        break;
                    }
                };
                progress.previous = is_ordered.then(|| ticket.clone());
                if let Some(identity) = identity {
                    let pending = PendingEvent { index: Some(progress.receipts.len()), waiters: Vec::new() };
                    known.pending.insert(identity, pending);
                }
                Receipt::Published(ticket, identity)
            };
            progress.receipts.push(receipt);
        }
        None
    }

    /// Records the outcome of an event, and passes it to its repetitions.
    pub(super) fn settle(&self, identity: Identity, stored: Stored) {
        let pending = self.lock().settle(identity, stored.ok());
        for waiter in pending.waiters {
            let _ = waiter.send(stored);
        }
    }

    /// Publishes events as one atomic batch. A repetition is recognised before the condition is checked, so
    /// that it does not conflict with itself.
    pub(super) fn publish_atomic<S: Backend>(
        self: &Arc<Self>,
        backend: &S,
        events: &[OwnedDraft],
        sought: &Sought,
        condition: Option<&Condition>,
    ) -> Attempt {
        let identities = &sought.identities;
        let mut seen = HashSet::new();
        for (index, identity) in identities.iter().enumerate() {
            if let Some(identity) = identity
                && !seen.insert(*identity)
            {
                return Attempt::Done(Err(BatchError::Duplicate { index }));
            }
        }

        let Some((mut known, first)) = self.lock_for(backend, sought) else {
            return Attempt::Blocked(Box::pin(async {}));
        };
        let mut numbers = Vec::with_capacity(events.len());
        for identity in identities {
            let Some(identity) = identity else {
                numbers.push(None);
                continue;
            };
            if let Some(pending) = known.pending.get_mut(identity) {
                return Attempt::Blocked(pending.settled());
            }
            numbers.push(known.number(identity, sought, first).map(Seq::get));
        }
        if let Some(stored) = adjacent(&numbers) {
            return Attempt::Done(Ok(StoredBatch { numbers: stored, is_new: false }));
        }
        // The server of a node knows only the events of its own clients, so the node decides.
        if let Some(index) = numbers.iter().position(Option::is_some)
            && backend.health().is_none()
        {
            return Attempt::Done(Err(BatchError::Duplicate { index }));
        }

        let stored = backend.publish_atomic_tagged(events, condition);
        let new = identities
            .iter()
            .zip(numbers)
            .map(|(identity, number)| if number.is_none() { *identity } else { None });
        Attempt::Submitted(self.record_batch(&mut known, stored, new.collect()))
    }

    /// Returns the numbers of the events if all are durable, adjacent and in this order.
    pub(super) async fn stored(
        &self,
        backend: &impl Backend,
        sought: &mut Sought,
    ) -> Result<Option<Range<Seq>>, ReadError> {
        loop {
            self.look_up(sought).await?;
            let Some((known, first)) = self.lock_for(backend, sought) else { continue };
            let number =
                |identity: &Option<Identity>| known.number(identity.as_ref()?, sought, first).map(Seq::get);
            let numbers: Vec<_> = sought.identities.iter().map(number).collect();
            return Ok(adjacent(&numbers));
        }
    }

    /// Waits for the outcome of a batch in a new task, so that it is recorded even if the request is
    /// cancelled.
    fn record_batch(
        self: &Arc<Self>,
        known: &mut KnownIds,
        stored: BoxFuture<'static, Result<Range<Seq>, BatchError>>,
        identities: Vec<Option<Identity>>,
    ) -> Decided {
        let (sender, decided) = oneshot::channel();
        let published = Arc::clone(self);
        for identity in identities.iter().flatten() {
            known.pending.insert(*identity, PendingEvent::default());
        }

        tokio::spawn(async move {
            let result = stored.await;
            // One lock for all events, so that no request finds a part of the batch.
            let mut known = published.lock();
            for (identity, index) in identities.into_iter().zip(0..) {
                let seq = result.as_ref().ok().map(|numbers| Seq::new(numbers.start.get() + index));
                if let Some(identity) = identity {
                    known.settle(identity, seq);
                }
            }
            drop(known);
            let _ = sender.send(result.map(|numbers| StoredBatch { numbers, is_new: true }));
        });
        decided
    }

    fn lock(&self) -> MutexGuard<'_, KnownIds> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KnownIds {
    /// Returns the number of an event of a request, if it is durable. `first` is the oldest retained event.
    fn number(&self, identity: &Identity, sought: &Sought, first: Seq) -> Option<Seq> {
        if let Some(seq) = sought.found(identity)
            && seq >= first
        {
            return Some(seq);
        }
        if let Some(seq) = self.by_identity.get(identity) {
            return Some(*seq);
        }
        let (_, oldest_copy) = self.copies.range((*identity, Seq::ZERO)..=(*identity, Seq::LAST)).next()?;
        Some(*oldest_copy)
    }

    /// Adds an event that is already durable.
    fn add(&mut self, event: &Event<'_>) {
        let Some(identity) = event_identity(event.payload) else { return };
        let original = *self.by_identity.entry(identity).or_insert(event.seq);
        if original != event.seq {
            self.copies.insert((identity, event.seq));
        }
        self.durable.push_back((event.seq, identity));
    }

    fn settle(&mut self, identity: Identity, stored: Option<Seq>) -> PendingEvent {
        // If the event was not stored, it can be published again.
        let pending = self.pending.remove(&identity).unwrap_or_default();
        let Some(seq) = stored else { return pending };
        self.by_identity.insert(identity, seq);

        // Events with higher numbers may be in the list already, because the requests of one commit finish in
        // any order.
        let near = self.durable.iter().rev().take(64).position(|(before, _)| *before < seq);
        let at = match near {
            Some(later) => self.durable.len() - later,
            None => self.durable.partition_point(|(before, _)| *before < seq),
        };
        self.durable.insert(at, (seq, identity));
        pending
    }

    /// Removes events that are no longer retained, or are among the older ones.
    fn forget(&mut self, events: Range<Seq>) {
        if self.durable.front().is_none_or(|(oldest, _)| *oldest >= events.end) {
            return;
        }
        let start = self.durable.partition_point(|(seq, _)| *seq < events.start);
        let end = self.durable.partition_point(|(seq, _)| *seq < events.end);
        for (seq, identity) in self.durable.drain(start..end) {
            self.copies.remove(&(identity, seq));
            if self.by_identity.get(&identity) == Some(&seq) {
                self.by_identity.remove(&identity);
            }
        }
    }
}

#[cfg(test)]
#[path = "dedup_tests.rs"]
mod tests;
