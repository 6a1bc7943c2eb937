//! Ends the waits of a follower when its program closes it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};

use crate::sync::{Locked as _, Mutex};

/// The clones of a follower share this.
#[derive(Default)]
pub(super) struct Closing {
    has_begun: AtomicBool,
    /// The waits in progress, by their numbers.
    waits: Mutex<BTreeMap<u64, Waker>>,
    next_number: AtomicU64,
}

impl Closing {
    pub(super) fn begin(&self) {
        self.has_begun.store(true, Ordering::SeqCst);
        let waits = std::mem::take(&mut *self.waits.locked());
        waits.into_values().for_each(Waker::wake);
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::SeqCst)
    }

    /// Waits until the follower is closed.
    pub(super) async fn wait(&self) {
        let number = DropGuard::new(self.next_number.fetch_add(1, Ordering::Relaxed), |number| {
            let _waker = self.waits.locked().remove(&number);
        });
        let closed = poll_fn(|context| {
            let _replaced = self.waits.locked().insert(*number, context.waker().clone());
            if self.has_begun() { Poll::Ready(()) } else { Poll::Pending }
        });
        closed.await;
    }
}

/// Returns the result of `work`, or `None` if `limit` ends first.
pub(crate) async fn unless<T>(limit: impl Future<Output = ()>, work: impl Future<Output = T>) -> Option<T> {
    let mut limit = pin!(limit);
    let mut work = pin!(work);
    let first = poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => limit.as_mut().poll(context).map(|()| None),
    });
    first.await
}
