//! The types of `crate::sync` for the model checker `shuttle`. The checker runs one thread at a time, and may
//! switch to another thread at each call of this module.
//!
//! This module adds the following behaviour:
//!
//! - **Timeouts.** A wait of less than [`SHORT`] may time out at any moment, before or after a notification.
//!   The clock then moves to the end of the wait. A longer wait never times out. So if no other thread wakes
//!   the waiting thread, the checker reports a deadlock. This finds missing wake-ups.
//! - **Spurious wake-ups.** The standard library allows them. A wait without a timeout may get one, with a
//!   probability of 1 in [`SPURIOUS_ONE_IN`].
//! - **The clock.** It advances by a random step at some readings, and to the end of each wait that times
//!   out.
//! - **Refused threads.** Most attempts to start a [`THREADLESS`](super::THREADLESS) thread fail.
//! - **Panics.** A panic that a test injects ends only its thread. Any other panic fails the test.
//!
//! The checker treats all atomic operations as sequentially consistent. So it does not find errors that only
//! a weaker ordering causes.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LockResult, PoisonError};
use std::time::Duration;

use shuttle::rand::{Rng, thread_rng};
pub(crate) use shuttle::sync::{Mutex, MutexGuard, atomic};

/// Only waits that are shorter than this may time out.
const SHORT: Duration = Duration::from_secs(1);
/// The probability of a spurious wake-up is 1 in this number.
const SPURIOUS_ONE_IN: u32 = 16;
/// A wait lets other threads run fewer than this many times before it times out.
const TURNS_MAX: u32 = 12;

thread_local! {
    /// The clock in microseconds. All threads of a model run on one system thread, so they share this value.
    static NOW: Cell<u64> = const { Cell::new(0) };
}

impl<'a, T> super::Locked<'a, MutexGuard<'a, T>> for Mutex<T> {
    fn locked(&'a self) -> MutexGuard<'a, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A reading of the model's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

impl Instant {
    pub(crate) fn now() -> Self {
        let step = if thread_rng().gen_ratio(1, 4) { thread_rng().gen_range(0..2_000) } else { 0 };
        NOW.set(NOW.get() + step);
        Self(Duration::from_micros(NOW.get()))
    }

    pub(crate) fn elapsed(self) -> Duration {
        Self::now().saturating_duration_since(self)
    }

    pub(crate) fn checked_add(self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    pub(crate) fn saturating_duration_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// A condition variable with timeouts and spurious wake-ups.
#[derive(Debug, Default)]
pub(crate) struct Condvar {
    inner: Arc<shuttle::sync::Condvar>,
}

impl Condvar {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn notify_one(&self) {
        self.inner.notify_one();
    }

    pub(crate) fn notify_all(&self) {
        self.inner.notify_all();
    }

    pub(crate) fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> LockResult<MutexGuard<'a, T>> {
        let alarm = thread_rng().gen_ratio(1, SPURIOUS_ONE_IN).then(|| self.wake_later(Duration::ZERO));
        let guard = self.inner.wait(guard);
        drop(alarm);
        guard
    }

    pub(crate) fn wait_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> LockResult<MutexGuard<'a, T>> {
        while condition(&mut guard) {
            guard = self.wait(guard)?;
        }
        Ok(guard)
    }

    /// Waits, and may time out. The result does not show whether it timed out, because no caller needs to
    /// know.
    pub(crate) fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> LockResult<(MutexGuard<'a, T>, ())> {
        let alarm = (timeout < SHORT).then(|| self.wake_later(timeout));
        let guard = self.inner.wait(guard).unwrap_or_else(PoisonError::into_inner);
        drop(alarm);
        Ok((guard, ()))
    }

    pub(crate) fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        timeout: Duration,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> LockResult<(MutexGuard<'a, T>, ())> {
        let end = Duration::from_micros(NOW.get()).saturating_add(timeout);
        while condition(&mut guard) && Duration::from_micros(NOW.get()) < end {
            (guard, ()) = self.wait_timeout(guard, timeout)?;
        }
        Ok((guard, ()))
    }

    /// Starts a thread that lets other threads run for a while, advances the clock by `timeout`, and then
    /// wakes the caller. The thread repeats the wake-up until the caller drops the alarm, because the first
    /// wake-up may come before the caller waits.
    fn wake_later(&self, timeout: Duration) -> Alarm {
        let condvar = Arc::clone(&self.inner);
        let turns = thread_rng().gen_range(0..TURNS_MAX);
        let end = NOW.get() + u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX);
        let alarm = Alarm(Arc::new(AtomicBool::new(true)));
        let is_set = Arc::clone(&alarm.0);
        shuttle::thread::spawn(move || {
            for _ in 0..turns {
                shuttle::thread::yield_now();
            }
            while is_set.load(Ordering::SeqCst) {
                NOW.set(NOW.get().max(end));
                condvar.notify_all();
                shuttle::thread::yield_now();
            }
        });
        alarm
    }
}

/// The result of `wake_later`. The wake-ups end when it is dropped.
struct Alarm(Arc<AtomicBool>);

impl Drop for Alarm {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

pub(crate) mod thread {
    use std::io;
    use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

    use shuttle::rand::{Rng, thread_rng};
    pub(crate) use shuttle::thread::{JoinHandle, ThreadId, current, yield_now};

    /// The payload of a panic that a test injects. Such a panic ends its thread but does not fail the test.
    pub(crate) struct Injected;

    /// Starts a named thread.
    pub(crate) fn spawn(name: String, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
        if name.contains(crate::sync::THREADLESS) && thread_rng().gen_ratio(7, 8) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        shuttle::thread::Builder::new().name(name).spawn(move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(run))
                && !panic.is::<Injected>()
            {
                resume_unwind(panic);
            }
        })
    }
}
