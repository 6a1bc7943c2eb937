//! The types that this crate uses for locks, condition variables, atomics, threads and the clock.
//!
//! Normally they come from the standard library. With `--cfg strandline_shuttle`, they come from a model
//! checker, which runs the same code through many interleavings. See `thread_tests` and `io/threads.sh`.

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
        self.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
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
