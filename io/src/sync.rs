//! The types that this crate uses for locks, condition variables, atomics, threads and the clock.
//!
//! Normally they come from the standard library. With `--cfg strandline_shuttle`, they come from a model
//! checker, which runs the same code through many interleavings. See `thread_tests` and `io/threads.sh`.

use std::sync::PoisonError;
use std::time::Duration;

/// In tests, the system refuses to start a thread for a journal with this name, or a bus in such a directory.
#[cfg(any(test, strandline_shuttle))]
pub(crate) const THREADLESS: &str = "threadless";

/// Locks a mutex even if a thread has panicked with it. Its users never panic while its data is inconsistent.
pub(crate) trait Locked<'a, Guard> {
    fn locked(&'a self) -> Guard;
}

#[allow(unused_qualifications)] // With the model checker, these names differ from those of this module.
impl<'a, T> Locked<'a, std::sync::MutexGuard<'a, T>> for std::sync::Mutex<T> {
    fn locked(&'a self) -> std::sync::MutexGuard<'a, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sleeps while `condition` holds, at most for `timeout`. Like [`Locked`], it ignores the panic of another thread.
pub(crate) fn wait_while<'a, T>(
    condvar: &Condvar,
    guard: MutexGuard<'a, T>,
    timeout: Option<Duration>,
    condition: impl FnMut(&mut T) -> bool,
) -> MutexGuard<'a, T> {
    let Some(timeout) = timeout else {
        return condvar.wait_while(guard, condition).unwrap_or_else(PoisonError::into_inner);
    };
    let waited = condvar.wait_timeout_while(guard, timeout, condition);
    let (guard, _) = waited.unwrap_or_else(PoisonError::into_inner);
    guard
}

#[cfg(not(strandline_shuttle))]
mod native {
    pub(crate) use std::sync::{Condvar, Mutex, MutexGuard, atomic};
    pub(crate) use std::time::Instant;

    pub(crate) mod thread {
        use std::io;
        pub(crate) use std::thread::{JoinHandle, ThreadId, current, yield_now};

        /// Starts a named thread.
        pub(crate) fn spawn(name: String, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
            #[cfg(test)]
            if name.contains(crate::sync::THREADLESS) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            std::thread::Builder::new().name(name).spawn(run)
        }
    }
}
#[cfg(not(strandline_shuttle))]
pub(crate) use native::{Condvar, Instant, Mutex, MutexGuard, atomic, thread};

#[cfg(not(strandline_shuttle))]
pub(crate) use std::thread_local;

#[cfg(strandline_shuttle)]
pub(crate) use shuttle::thread_local;
#[cfg(strandline_shuttle)]
mod model;
#[cfg(strandline_shuttle)]
pub(crate) use model::{Condvar, Instant, Mutex, MutexGuard, atomic, thread};
