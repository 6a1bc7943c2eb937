//! Follows a query on a server, with one waiting request after the other.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use strandline_core::remote::FOLLOW_WAIT_MS;
use strandline_core::storage::{Position, Query, Scope};
use strandline_core::store::{After, Read, Request, StoreAnswer};

use super::link::Boxed;
use super::{Remote, millis};
use crate::event_store::error::StoreError;
use crate::journal::decide::running::Waits;
use crate::journal::read::loaded::Loaded;
use crate::journal::read::record_iter::OwnedEvent;
use crate::sync::Locked as _;

pub(in crate::event_store) struct RemoteFeed {
    remote: Arc<Remote>,
    /// The key of this feed among those that a close wakes.
    number: u64,
    query: Query,
    cursor: Position,
    /// The request in progress. It waits here, so that a cancelled task loses no work.
    pending: Option<Boxed<'static, Result<StoreAnswer, StoreError>>>,
    /// Whether the last request was sent after the store was closed. It does not wait then.
    is_after_close: bool,
    is_over: bool,
}

impl RemoteFeed {
    pub(in crate::event_store) fn new(remote: Arc<Remote>, scope: Scope) -> Self {
        let (query, after) = scope.into_parts();
        let cursor = after.unwrap_or(Position::START);
        let number = remote.new_number();
        Self { remote, number, query, cursor, pending: None, is_after_close: false, is_over: false }
    }

    pub(in crate::event_store) async fn next_batch(
        &mut self,
        timeout: Option<Duration>,
        waits: Waits,
    ) -> Result<Option<Loaded>, StoreError> {
        self.remote.check_process()?;
        if waits == Waits::AsThread {
            // The request of a cancelled task could wait for longer than the timeout.
            self.pending = None;
        }

        let deadline = self.remote.link.now().after(timeout.map_or(u64::MAX, millis));
        while !self.is_over {
            let left_ms = deadline.as_millis().saturating_sub(self.remote.link.now().as_millis());
            let Some(answer) = self.answer(left_ms.min(FOLLOW_WAIT_MS), waits).await else { continue };

            let answer = match answer {
                // A caller asks again after an outage, but a closed store no longer waits for its server.
                Err(StoreError::Unavailable { .. }) if self.is_after_close => return Err(StoreError::Closed),
                answer => answer?,
            };
            let page = answer.pages.into_iter().next().expect("an answer has a page for each read");
            let has_news = page.cursor.seq() > self.cursor.seq();
            // A failure ends a wait early. Both sides round their clocks to milliseconds.
            let has_timed_out = self.remote.link.now().after(2) >= deadline && !self.is_after_close;
            self.cursor = page.cursor;
            self.is_over = self.is_after_close && !page.has_more;
            if has_news || has_timed_out {
                let events = page.frames.into_iter().map(OwnedEvent::new).collect();
                return Ok(Some(Loaded { events, position: page.position }));
            }
        }
        Ok(None)
    }

    /// Returns the next answer, or `None` if a close has ended the wait.
    async fn answer(&mut self, wait_ms: u64, waits: Waits) -> Option<Result<StoreAnswer, StoreError>> {
        if self.pending.is_none() {
            self.begin_request(wait_ms, waits);
        }
        let answer = self.pending.as_mut()?;
        let answered = poll_fn(|context| {
            self.remote.feeds.locked().insert(self.number, context.waker().clone());
            if !self.is_after_close && self.remote.is_closed.load(Ordering::SeqCst) {
                return Poll::Ready(None);
            }
            answer.as_mut().poll(context).map(Some)
        });
        let answered = answered.await;
        self.pending = None;
        answered
    }

    fn begin_request(&mut self, wait_ms: u64, waits: Waits) {
        let remote = Arc::clone(&self.remote);
        self.is_after_close = remote.is_closed.load(Ordering::SeqCst);
        let wait_ms = if self.is_after_close { 0 } else { wait_ms };
        let read = Read::new(self.query.clone(), After::Position(self.cursor));
        let request = Request { wait_ms, ..Request::reading(vec![read]) };
        self.pending = Some(Box::pin(async move { Ok(remote.send(request, waits).await?) }));
    }
}

impl Drop for RemoteFeed {
    fn drop(&mut self) {
        if self.remote.check_process().is_err() {
            // The connection belongs to the parent.
            std::mem::forget(self.pending.take());
            return;
        }
        let _waker = self.remote.feeds.locked().remove(&self.number);
    }
}
