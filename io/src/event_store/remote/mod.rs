//! A store on a server or a cluster. [`strandline_core::remote`] has the rules that make its calls safe.

mod decision;
pub(super) mod feed;
mod gathering;
mod lines;
pub(crate) mod link;
mod sending;
mod shared_request;
pub(crate) mod turns;

use std::collections::BTreeMap;
use std::ops::{Deref, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use strandline_core::Seq;
use strandline_core::remote::{ClientState, Unanswered};
use strandline_core::storage::{CallId, HistoryId, OwnedDraft, Position};
use strandline_core::store::{After, Append, Cause, Failure, Read, Request, StoreAnswer};

use super::error::StoreError;
use super::{Backend, EventStore};
use crate::journal::decide::running::Waits;
use crate::journal::shared::next_journal_id;
use crate::sync::{Locked as _, Mutex};
use crate::threads::fork::Process;
use lines::Lines;
pub(super) use link::block_on;
use link::{Link, Timer};
use turns::SharedTurns;

/// How often an append gets a new cursor because a trim or a restore has invalidated the last one.
const RENEWALS_MAX: u32 = 3;

pub(super) struct Remote {
    link: Arc<dyn Link>,
    timeout_ms: u64,
    /// The key of this store in the caches of states.
    id: u64,
    process: Process,
    /// The first id of a request. Later ids count up from it.
    first_id: u128,
    next_number: AtomicU64,
    /// Callers of this process take turns, so that each one starts from the state that the last one has cached.
    turns: SharedTurns,
    /// The decisions in progress, and their groups.
    lines: Lines,
    /// The end of the store in the last answer.
    cursor: Mutex<Option<Position>>,
    /// Probes share this, because they can outlive a call.
    client_state: Arc<Mutex<ClientState>>,
    is_closed: AtomicBool,
    /// The feeds that a close has to wake, by their numbers.
    feeds: Mutex<BTreeMap<u64, Waker>>,
}

/// The handles of a store share this. Its feeds do not, so they end with the last handle, as on a directory.
pub(super) struct Connected(Arc<Remote>);

impl Deref for Connected {
    type Target = Arc<Remote>;

    fn deref(&self) -> &Arc<Remote> {
        &self.0
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        // A fork has nothing to close.
        _ = self.0.close();
    }
}

impl From<Unanswered> for StoreError {
    fn from(Unanswered { failure, may_be_stored }: Unanswered) -> Self {
        if may_be_stored { Self::Unconfirmed { message: failure.message } } else { failure.into() }
    }
}

/// Returns a store that sends its requests over a link. `first_id` must be random, because it names the requests.
pub fn store_on(link: impl Link, timeout: Duration, first_id: u128) -> EventStore {
    let client_state = ClientState::new(link.addresses());
    let remote = Remote {
        link: Arc::new(link),
        timeout_ms: millis(timeout),
        id: next_journal_id(),
        process: Process::current(),
        first_id,
        next_number: AtomicU64::new(0),
        turns: SharedTurns::default(),
        lines: Lines::default(),
        cursor: Mutex::new(None),
        client_state: Arc::new(Mutex::new(client_state)),
        is_closed: AtomicBool::new(false),
        feeds: Mutex::new(BTreeMap::new()),
    };
    let connected = Connected(Arc::new(remote));
    EventStore { backend: Backend::Remote(Arc::new(connected)) }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Remote {
    pub(super) fn address(&self) -> String {
        self.link.addresses().join(",")
    }

    pub(super) fn timer(&self) -> &dyn Timer {
        &*self.link
    }

    pub(super) fn expect(&self, store: HistoryId) -> Result<(), Failure> {
        self.client_state.locked().binding.expect(store).map_err(|failure| failure.at(&self.address()))
    }

    pub(super) async fn read(&self, request: Request, waits: Waits) -> Result<StoreAnswer, StoreError> {
        self.check_open()?;
        Ok(self.send(request, waits).await?)
    }

    /// Appends without a condition. The request names a recent cursor, so that the server can prove that it has not
    /// trimmed an earlier attempt.
    pub(super) async fn append(&self, events: &[OwnedDraft], waits: Waits) -> Result<Range<Seq>, StoreError> {
        self.check_open()?;
        self.append_unchecked(events, waits).await
    }

    async fn append_unchecked(&self, events: &[OwnedDraft], waits: Waits) -> Result<Range<Seq>, StoreError> {
        let mut known = *self.cursor.locked();
        let mut renewals = 0;
        loop {
            let append = Append::new(self.new_id(), events.to_vec()).map_err(StoreError::invalid)?;
            let cursor = match known.take() {
                Some(cursor) => cursor,
                None => {
                    let request = Request { is_fresh: false, ..Request::reading(Vec::new()) };
                    self.send(request, waits).await?.cursor
                }
            };

            let append = Some(append.searched_after(After::Position(cursor)));
            let request = Request { append, ..Request::reading(Vec::new()) };
            let unanswered = match self.send(request, waits).await {
                Ok(answer) => return numbers(&answer, events.len()),
                Err(unanswered) => unanswered,
            };

            let is_outdated =
                matches!(unanswered.certain_cause(), Some(Cause::StalePosition | Cause::MissingEvents));
            if !is_outdated || renewals == RENEWALS_MAX {
                return Err(unanswered.into());
            }
            renewals += 1;
        }
    }

    /// With `kept`, the append also fails if the server has trimmed that event.
    pub(super) async fn append_if(
        &self,
        unmatched: Read,
        kept: Option<Seq>,
        events: &[OwnedDraft],
        waits: Waits,
    ) -> Result<Range<Seq>, StoreError> {
        self.check_open()?;
        let mut append = Append::new(self.new_id(), events.to_vec()).map_err(StoreError::invalid)?;
        if let Some(kept) = kept {
            append = append.searched_after(After::Number(kept.previous()));
        }
        let reads = vec![Read { limit: Some(0), ..unmatched }];
        let answer = self.send(Request { append: Some(append), ..Request::reading(reads) }, waits).await?;
        numbers(&answer, events.len())
    }

    pub(super) fn close(&self) -> Result<(), StoreError> {
        self.check_process()?;
        self.client_state.locked().is_closed = true;
        self.is_closed.store(true, Ordering::SeqCst);
        let feeds = std::mem::take(&mut *self.feeds.locked());
        feeds.into_values().for_each(Waker::wake);
        Ok(())
    }

    pub(super) fn check_open(&self) -> Result<(), StoreError> {
        self.check_process()?;
        if self.is_closed.load(Ordering::SeqCst) { Err(StoreError::Closed) } else { Ok(()) }
    }

    /// A fork lacks the thread of the link, and would repeat the ids of its parent.
    fn check_process(&self) -> Result<(), StoreError> {
        let message = "this process was forked after the store was connected; connect after the fork";
        self.process.check().map_err(|_| StoreError::refused(message.into()))
    }

    /// Returns a number that is higher than all earlier ones.
    fn new_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::SeqCst)
    }

    fn new_id(&self) -> CallId {
        CallId(self.first_id.wrapping_add(self.new_number().into()))
    }
}

impl Drop for Remote {
    /// A fork shares the sockets and the poller of its parent, and must not change them.
    fn drop(&mut self) {
        if self.process.check().is_err() {
            std::mem::forget(Arc::clone(&self.link));
        }
    }
}

/// Returns the numbers of the appended events.
fn numbers(answer: &StoreAnswer, count: usize) -> Result<Range<Seq>, StoreError> {
    match answer.stored {
        Some(first) => Ok(first..Seq::new(first.get() + count as u64)),
        None => Err(StoreError::conflict(answer.conflict.unwrap_or_default())),
    }
}
