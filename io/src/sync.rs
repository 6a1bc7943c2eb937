//! The types that this crate uses for locks, condition variables, atomics, threads and the clock.
//!
//! Normally they come from the standard library. With `--cfg strandline_shuttle`, they come from a model
//! checker, which runs the same code through many interleavings. See `thread_tests` and `io/threads.sh`.

/// In tests, the system refuses to start a thread for a journal with this name, or a bus in such a directory.
#[cfg(any(test, strandline_shuttle))]
pub(crate) const THREADLESS: &str = "threadless";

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

#[cfg(strandline_shuttle)]
mod model;
#[cfg(strandline_shuttle)]
pub(crate) use model::{Condvar, Instant, Mutex, MutexGuard, atomic, thread};
