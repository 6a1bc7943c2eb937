//! Performs the waits of a named follower, calls its handler, and sorts the errors of its store.

use std::future::pending;
use std::ops::Range;

use bytes::Bytes;
use strandline_core::base::Monotonic;
use strandline_core::storage::{OwnedDraft, Position, Query};
use strandline_core::store::named::{
    Deadline, Handled, Handler, HandlerError, Host, Last, LockId, Matches, Notice, Program, Search, Store,
};
use strandline_core::store::{Cause, Failure};
use strandline_core::{Seq, Timestamp};

use super::calls::{StoreCalls, failure_of};
use super::closing::{Closing, unless};
use super::{Reaction, SetAside};
use crate::clock::timestamp;
use crate::event_store::error::StoreError;
use crate::event_store::{Backend, EventStore};
use crate::journal::decide::running::Waits;
use crate::journal::read::record_iter::OwnedEvent;

pub(super) struct FollowerHost<'a, H> {
    calls: StoreCalls<'a>,
    closing: &'a Closing,
    pub(super) handler: H,
    pub(super) set_aside: Option<&'a SetAside>,
    deadline: Deadline,
    /// The error of the last call, if its [`Failure`] has lost its kind.
    exact: Option<StoreError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Read,
    Append,
}

impl<'a, H> FollowerHost<'a, H> {
    pub(super) fn new(store: &'a EventStore, closing: &'a Closing, handler: H, waits: Waits) -> Self {
        // A request that blocks its thread could not be abandoned at the deadline.
        let waits = if matches!(store.backend, Backend::Remote(_)) { Waits::AsTask } else { waits };
        Self {
            calls: StoreCalls { store, waits },
            closing,
            handler,
            set_aside: None,
            deadline: Deadline::default(),
            exact: None,
        }
    }

    pub(super) const fn store(&self) -> &'a EventStore {
        self.calls.store
    }

    /// Returns the error for the program.
    pub(super) fn error_of(&mut self, failure: Failure) -> StoreError {
        self.exact.take().unwrap_or_else(|| failure.into())
    }

    /// Performs a call, unless the deadline comes first.
    async fn in_time<T>(
        &mut self,
        kind: Call,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, Failure> {
        let overdue = until(&mut self.deadline, self.calls.store, self.closing);
        let Some(result) = unless(overdue, call).await else {
            self.exact = None;
            return Err(Deadline::failure());
        };
        self.sorted(kind, result)
    }

    fn sorted<T>(&mut self, call: Call, result: Result<T, StoreError>) -> Result<T, Failure> {
        self.exact = None;
        let error = match result {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        // A server can restart. But a journal of this process stays stopped after any failure other than a full disk.
        let is_remote = matches!(self.calls.store.backend, Backend::Remote(_));
        let cause = match error {
            StoreError::Storage { .. } if is_remote || call == Call::Append => Cause::Storage,
            StoreError::Storage { .. } => Cause::Refused,
            StoreError::Unconfirmed { .. } if is_remote => Cause::Temporary,
            StoreError::Unconfirmed { .. } | StoreError::Closed | StoreError::Locked { .. } => Cause::Refused,
            _ => return Err(failure_of(&error)),
        };
        let failure = Failure { cause, ..failure_of(&error) };
        self.exact = Some(error);
        Err(failure)
    }
}

impl<H> Store for FollowerHost<'_, H> {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        let calls = self.calls;
        self.in_time(Call::Read, calls.read(search)).await
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        let calls = self.calls;
        self.in_time(Call::Append, calls.append(unmatched, after, previous, events)).await
    }
}

impl<H> Host for FollowerHost<'_, H> {
    fn now(&self) -> Monotonic {
        self.calls.store.now()
    }

    fn time(&self) -> Timestamp {
        timestamp()
    }

    fn is_closing(&self) -> bool {
        self.closing.has_begun()
    }

    async fn wait(&mut self, query: &Query, after: Position, timeout_ms: Option<u64>) -> Result<(), Failure> {
        let store = self.calls.store;
        let timeout = async {
            match timeout_ms {
                Some(ms) => store.sleep(ms).await,
                None => pending().await,
            }
        };
        let matched = unless(timeout, next_match(store, query, after));
        let result = unless(self.closing.wait(), matched).await.flatten();
        self.sorted(Call::Read, result.unwrap_or(Ok(())))
    }

    async fn sleep(&mut self, ms: u64) {
        unless(self.closing.wait(), self.calls.store.sleep(ms)).await;
    }

    fn set_deadline(&mut self, deadline: Deadline) {
        self.deadline = deadline;
    }

    fn lock(&self) -> Option<LockId> {
        match &self.calls.store.backend {
            Backend::Local(local) => Some(local.lock()),
            Backend::Remote(_) => None,
        }
    }

    fn log(&mut self, notice: Notice, message: &str) {
        match notice {
            Notice::Warning => tracing::warn!("{message}"),
            Notice::Error => tracing::error!("{message}"),
        }
    }
}

impl<H> Program for FollowerHost<'_, H> {
    async fn set_aside(&mut self, frame: &Bytes, error: HandlerError) -> Last {
        let set_aside =
            self.set_aside.expect("the settings have the attempts only together with this function");
        last_of((set_aside.function)(&OwnedEvent::new(frame.clone()), &*error))
    }
}

impl<H: FnMut(OwnedEvent) -> F, F: Future<Output = Last>> Handler for FollowerHost<'_, H> {
    async fn handle(&mut self, matches: &Matches, indexes: Range<usize>, until: Monotonic) -> Handled {
        let mut count = 0;
        for frame in &matches.frames[indexes] {
            count += 1;
            let last = (self.handler)(OwnedEvent::new(frame.clone())).await;
            if !matches!(&last, Last::Returned(events) if events.is_empty()) {
                return Handled { count, last };
            }
            if self.is_closing() || self.now() >= until {
                break;
            }
        }
        Handled { count, last: Last::Returned(Vec::new()) }
    }
}

async fn until(deadline: &mut Deadline, store: &EventStore, closing: &Closing) {
    if deadline.left_ms(store.now()).is_none() {
        closing.wait().await;
        deadline.note_close(store.now());
    }
    store.sleep(deadline.left_ms(store.now()).unwrap_or_default()).await;
}

async fn next_match(store: &EventStore, query: &Query, after: Position) -> Result<(), StoreError> {
    let mut feed = store.follow(query.clone().after(after));
    loop {
        let batch = feed.next_batch_async().await?.ok_or(StoreError::Closed)?;
        if !batch.is_empty() {
            return Ok(());
        }
    }
}

#[inline]
pub(super) fn last_of(result: Reaction) -> Last {
    result.map_or_else(Last::Failed, Last::Returned)
}
