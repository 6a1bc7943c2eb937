//! Publishes each event once. If a new event has the source and the id of a retained event, it is not stored.
//! Its publisher gets the number of the retained event, once a [comparison](super::repeats) has shown a duplicate.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use futures_util::future::FutureExt as _;
use sha2::{Digest as _, Sha256};
use strandline::random_seed;
use strandline_core::storage::side::{Identity, RecentIds, Repetition};
use strandline_core::storage::{Condition, OwnedDraft};
use strandline_core::{ReadError, Seq};
use tokio::sync::oneshot;

use super::atomic::{self, BatchError, StoredBatch};
use super::older::{OlderIds, RENEWAL, Sought};
use super::parse::Incoming;
use super::progress::{EventState, Progress, Stored};
use super::repeats::Repeat;
use super::retained::read_retained;
use crate::backend::Backend;
use crate::cloud_event;
use crate::transport::BoxFuture;

/// Completes when an atomic batch is stored or refused, and its events have their new states.
pub(super) type Decided = oneshot::Receiver<atomic::Outcome>;

/// The maximum number of events that one request publishes before other requests get the lock.
const CHUNK_EVENTS_MAX: usize = 64;

/// The retained events, by source and id.
#[derive(Debug, Default)]
pub(crate) struct Published {
    known: Mutex<KnownIds>,
    /// `None` if the backend gives no access to its journal.
    older: Option<OlderIds>,
}

#[derive(Debug, Default)]
struct KnownIds {
    /// The events that are not durable yet.
    pending: HashMap<Identity, PendingEvent>,
    recent: RecentIds,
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

/// Returns the numbers of the events of a request that are stored from `first` on.
const fn numbers_from(first: Seq, sought: &Sought) -> Range<Seq> {
    first..Seq::new(first.get() + sought.identities.len() as u64)
}

/// Returns a digest of the source and the `id` of a CloudEvent, as the server stores it. Two events with the
/// same digest are the same event. Returns `None` if the payload is not a CloudEvent.
#[must_use]
pub fn event_identity(payload: &[u8]) -> Option<[u8; 16]> {
    let stored = cloud_event::SourceAndId::read(payload)?;
    Some(identity(&stored.source, &stored.id))
}

impl Published {
    /// Reads the identities of the retained events, so that no request has to wait for them.
    pub(crate) async fn read_back<S: Backend>(backend: &S) -> Result<Arc<Self>, ReadError> {
        let older = backend.older_ids();
        let is_node = backend.health().is_some();
        let in_files = older.clone().filter(|older| is_node || older.current().has_files());
        let mut recent = RecentIds::new(random_seed());
        if let Some(older) = &in_files {
            // A node has read what it needs for its start.
            if !is_node {
                older.load().await;
            }
            recent.move_to_files(Seq::ZERO..older.current().end());
        } else {
            recent = read_retained(backend, recent).await?;
        }

        let known = Mutex::new(KnownIds { pending: HashMap::new(), recent });
        let published = Arc::new(Self { known, older });
        if in_files.is_some() {
            tokio::spawn(Self::keep_renewing(Arc::downgrade(&published)));
        }
        Ok(published)
    }

    async fn keep_renewing(published: Weak<Self>) {
        loop {
            tokio::time::sleep(RENEWAL).await;
            let Some(published) = published.upgrade() else { return };
            published.renew().await;
        }
    }

    /// Moves the identities of sealed segments out of memory.
    async fn renew(&self) {
        let Some(older) = &self.older else { return };
        for events in older.renew().await {
            self.lock().recent.move_to_files(events);
        }
    }

    /// Looks up the events of a request among the older ones. Call this before each attempt to publish.
    pub(super) async fn look_up(&self, backend: &impl Backend, sought: &mut Sought) -> Result<(), ReadError> {
        let Some(older) = &self.older else { return Ok(()) };
        if sought.identities.iter().any(Option::is_some) {
            self.read_commits(older, backend.last()).await?;
        }
        let generation = self.lock().recent.generation();
        sought.look_up(older, generation).await
    }

    /// Adds the events up to `last` that no request has reported: those of the store, of the bus's handle, and of
    /// other nodes.
    async fn read_commits(&self, older: &OlderIds, last: Seq) -> Result<(), ReadError> {
        let unread = || self.lock().recent.end();
        while unread() <= last {
            let Some(new) = Box::pin(older.read_new(unread)).await? else { break };
            let recent = &mut self.lock().recent;
            for (identity, number) in new.found {
                recent.add(number, identity);
            }
            recent.note_read(new.events);
        }
        Ok(())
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
        known.recent.forget(Seq::ZERO..first);
        if known.recent.generation() != sought.generation {
            return None;
        }
        Some((known, first))
    }

    /// Returns the events from the position `from` on that have a durable original, and were not compared with it.
    pub(super) fn uncompared(&self, backend: &impl Backend, sought: &Sought, from: usize) -> Vec<Repeat> {
        let Some((known, first)) = self.lock_for(backend, sought) else { return Vec::new() };
        let repeats = sought.identities.iter().enumerate().skip(from).filter_map(|(index, identity)| {
            Some(Repeat { index, original: known.number(identity.as_ref()?, sought, first)? })
        });
        repeats.filter(|repeat| !sought.is_duplicate(*repeat)).collect()
    }

    /// Publishes the events after those in `progress`, in order, until one is not accepted. If the disk is
    /// full, the journal can roll back (discard) an accepted event. The bus then refuses the later events.
    ///
    /// Returns a future if the caller has to [wait for it](Progress::wait_for), compare the
    /// [repeats](Self::uncompared), and then call this again.
    pub(super) fn publish<S: Backend>(
        &self,
        backend: &S,
        events: &[OwnedDraft],
        sought: &Sought,
        progress: &mut Progress<S>,
    ) -> Option<BoxFuture<'static, ()>> {
        while progress.receipts.len() < events.len() {
            let blocked = self.publish_chunk(backend, events, sought, progress);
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
        let remaining = events.iter().zip(sought.identities.iter().copied()).skip(progress.receipts.len());
        let Some((mut known, first)) = self.lock_for(backend, sought) else {
            return Some(Box::pin(async {}));
        };

        for (event, identity) in remaining.take(CHUNK_EVENTS_MAX) {
            let receipt = if let Some(identity) = &identity
                && let Some(seq) = known.number(identity, sought, first)
            {
                if !sought.is_duplicate(Repeat { index: progress.receipts.len(), original: seq }) {
                    return Some(Box::pin(async {}));
                }
                EventState::Done { stored: Ok(seq), is_new: false }
            } else if let Some(pending) = identity.and_then(|identity| known.pending.get_mut(&identity)) {
                // Any other event than an exact copy from the same request is compared when it is durable.
                let is_copy =
                    |index| progress.has_published(index, identity) && events.get(index) == Some(event);
                if !pending.index.is_some_and(is_copy) {
                    return Some(pending.settled());
                }
                EventState::Repeated(pending.outcome())
            } else {
                let ticket = match backend.publish(event, progress.previous.as_ref()) {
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
                EventState::Published(ticket, identity)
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
        let Some((mut known, first)) = self.lock_for(backend, sought) else {
            return Attempt::Blocked(Box::pin(async {}));
        };
        for identity in identities.iter().flatten() {
            if let Some(pending) = known.pending.get_mut(identity) {
                return Attempt::Blocked(pending.settled());
            }
        }

        let find = |identity: &Identity| known.number(identity, sought, first);
        let are_distinct = || Repetition::of(identities, |_| None) == Repetition::New;
        match Repetition::of(identities, find) {
            Repetition::Whole(first) => {
                return Attempt::Done(Ok(StoredBatch {
                    numbers: numbers_from(first, sought),
                    is_new: false,
                }));
            }
            // The journal of a node may still lack some of the events, so the node decides.
            Repetition::Partial(_) if backend.health().is_some() && are_distinct() => {}
            Repetition::Partial(index) => return Attempt::Done(Err(BatchError::Duplicate { index })),
            Repetition::New => {}
        }

        let stored = backend.publish_atomic(events, condition);
        Attempt::Submitted(self.record_batch(&mut known, stored, identities.clone()))
    }

    /// Returns the numbers of the events if all are durable, adjacent and in this order.
    pub(super) async fn stored(
        &self,
        backend: &impl Backend,
        sought: &mut Sought,
    ) -> Result<Option<Range<Seq>>, ReadError> {
        loop {
            self.look_up(backend, sought).await?;
            let Some((known, first)) = self.lock_for(backend, sought) else { continue };
            return Ok(
                match Repetition::of(&sought.identities, |identity| known.number(identity, sought, first)) {
                    Repetition::Whole(first) => Some(numbers_from(first, sought)),
                    Repetition::New | Repetition::Partial(_) => None,
                },
            );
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
        sought.found(identity).filter(|seq| *seq >= first).or_else(|| self.recent.find(identity))
    }

    /// Records the outcome of an event. If it was not stored, it can be published again.
    fn settle(&mut self, identity: Identity, stored: Option<Seq>) -> PendingEvent {
        if let Some(seq) = stored {
            self.recent.add(seq, identity);
        }
        self.pending.remove(&identity).unwrap_or_default()
    }
}

#[cfg(test)]
#[path = "dedup_tests.rs"]
mod tests;
