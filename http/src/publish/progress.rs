//! The events that a request has passed to the bus. The request records their outcomes. If it is cancelled,
//! a task does that.
//!
//! A request with a duplicate of such an event waits for that outcome. Each request records its own outcomes before it
//! waits for another one, so two requests cannot deadlock.

use std::sync::Arc;

use strandline::AppendError;
use strandline_core::Seq;
use strandline_core::storage::side::Identity;
use tokio::sync::oneshot;

use super::dedup::Published;
use crate::backend::{Backend, PublishTicket};
use crate::transport::BoxFuture;

/// The outcome of an accepted event.
pub(super) type Stored = Result<Seq, AppendError>;

/// The state of an event in a request.
pub(super) enum EventState<T> {
    /// The outcome, and whether this request has published the event.
    Done {
        stored: Stored,
        is_new: bool,
    },
    Published(T, Option<Identity>),
    /// The event repeats an earlier one of its request, which is not durable yet.
    Repeated(oneshot::Receiver<Stored>),
}

impl<T: PublishTicket> EventState<T> {
    async fn settle(&mut self, published: &Published) {
        *self = match self {
            Self::Done { .. } => return,
            Self::Published(ticket, identity) => {
                let stored = ticket.await;
                if let Some(identity) = identity {
                    published.settle(*identity, stored);
                }
                Self::Done { stored, is_new: true }
            }
            Self::Repeated(outcome) => {
                let stored = outcome.await.unwrap_or(Err(AppendError::Closed));
                Self::Done { stored, is_new: false }
            }
        };
    }
}

/// The events of a request that were passed to the bus so far.
pub(super) struct Progress<S: Backend> {
    published: Arc<Published>,
    pub(super) receipts: Vec<EventState<S::Accepted>>,
    /// The number of receipts at the start of the list that are done.
    settled: usize,
    /// The error of the first event that was not accepted.
    pub(super) refused: Option<AppendError>,
    /// The ticket of the last event that a batch has published.
    pub(super) previous: Option<S::Accepted>,
}

impl<S: Backend> Progress<S> {
    pub(super) fn new(published: &Arc<Published>) -> Self {
        Self {
            published: Arc::clone(published),
            receipts: Vec::new(),
            settled: 0,
            refused: None,
            previous: None,
        }
    }

    /// Whether the event at `index` has this identity, and is pending because of this request.
    pub(super) fn has_published(&self, index: usize, identity: Option<Identity>) -> bool {
        matches!(self.receipts.get(index), Some(EventState::Published(_, own)) if *own == identity)
    }

    async fn settle(&mut self) {
        while let Some(receipt) = self.receipts.get_mut(self.settled) {
            receipt.settle(&self.published).await;
            self.settled += 1;
        }
    }

    /// Waits for another request. That one may wait for an event of this one, so these are settled first.
    pub(super) async fn wait_for(&mut self, other: BoxFuture<'static, ()>) {
        self.settle().await;
        other.await;
    }

    /// Waits for all events. Returns the number of each, and whether this request has published it.
    pub(super) async fn outcomes(&mut self) -> impl Iterator<Item = Result<(Seq, bool), AppendError>> {
        self.settle().await;
        self.receipts.iter().map(|receipt| match receipt {
            EventState::Done { stored, is_new } => stored.map(|seq| (seq, *is_new)),
            _ => unreachable!("all receipts are settled"),
        })
    }
}

impl<S: Backend> Drop for Progress<S> {
    fn drop(&mut self) {
        self.receipts.retain(|receipt| matches!(receipt, EventState::Published(..)));
        if !self.receipts.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let receipts = Vec::from_iter(self.receipts.drain(..));
            let published = Arc::clone(&self.published);
            runtime.spawn(async move {
                for mut receipt in receipts {
                    receipt.settle(&published).await;
                }
            });
        }
    }
}
