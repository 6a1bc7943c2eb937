//! A request for which several callers wait. Whichever of them is polled continues it, so it needs no thread, and a
//! cancelled caller strands nobody.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, TryLockError};
use std::task::{Context, Poll, Wake, Waker, ready};

use super::link::Boxed;
use crate::journal::decide::running::Waits;
use crate::sync::Locked as _;

pub(super) struct SharedRequest<T> {
    /// `None` before the start and after the end.
    running: Mutex<Option<Boxed<'static, T>>>,
    /// Whether only threads may continue it. A thread is never cancelled.
    may_block: AtomicBool,
    result: OnceLock<T>,
    waiters: Arc<Waiters>,
}

/// The waiting callers, by their numbers. As a waker, this wakes all of them.
#[derive(Default)]
struct Waiters(Mutex<BTreeMap<u64, Waker>>);

impl Wake for Waiters {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.locked());
        wakers.into_values().for_each(Waker::wake);
    }
}

impl<T> SharedRequest<T> {
    pub(super) fn new() -> Self {
        Self {
            running: Mutex::new(None),
            may_block: AtomicBool::new(false),
            result: OnceLock::new(),
            waiters: Arc::default(),
        }
    }

    /// Sets the request. It begins with the next poll.
    pub(super) fn start(&self, request: Boxed<'static, T>, waits: Waits) {
        self.may_block.store(waits == Waits::AsThread, Ordering::SeqCst);
        *self.running.locked() = Some(request);
    }

    /// Continues the request, unless another caller is doing that. Wakes this caller when it can continue, or has ended.
    pub(super) fn poll(&self, caller: u64, waits: Waits, context: &Context<'_>) -> Poll<&T> {
        self.waiters.0.locked().insert(caller, context.waker().clone());
        if waits == Waits::AsTask && self.may_block.load(Ordering::SeqCst) {
            return self.poll_result();
        }
        let mut running = match self.running.try_lock() {
            Ok(running) => running,
            Err(TryLockError::WouldBlock) => return self.poll_result(),
            Err(TryLockError::Poisoned(_)) => panic!("the request has panicked in another caller"),
        };
        let Some(request) = running.as_mut() else { return self.poll_result() };

        let all = Waker::from(Arc::clone(&self.waiters));
        let result = ready!(request.as_mut().poll(&mut Context::from_waker(&all)));
        *running = None;
        let result = self.result.get_or_init(|| result);
        self.forget(caller);
        all.wake();
        Poll::Ready(result)
    }

    /// Ends the wait of a caller.
    pub(super) fn forget(&self, caller: u64) {
        self.waiters.0.locked().remove(&caller);
    }

    /// Wakes one of the waiting callers.
    pub(super) fn wake_one(&self) {
        let waiter = self.waiters.0.locked().pop_last();
        if let Some((_, waker)) = waiter {
            waker.wake();
        }
    }

    pub(super) fn result(&self) -> Option<&T> {
        self.result.get()
    }

    fn poll_result(&self) -> Poll<&T> {
        self.result().map_or(Poll::Pending, Poll::Ready)
    }
}
