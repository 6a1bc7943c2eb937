//! Protects a forked process from the journals of its parent.
//!
//! The child has none of the parent's other threads. A lock that one of them held at the fork stays locked
//! for ever, and nothing would end a wait. So each entry point calls [`Process::check`] before it takes a
//! lock. Where that system call would cost too much, it takes the lock with [`Process::try_lock`], and checks
//! before it waits.

use std::sync::TryLockError;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use strandline_core::storage::{ScanOptions, ScanStep};
use strandline_core::{Framing, Listing, Scan, Seq, View};

use crate::poisoned::Poisoned;
use crate::sync::{Locked, Mutex, MutexGuard};

/// The process in which the threads of a journal run.
pub(crate) struct Process {
    pub(crate) id: AtomicU32,
}

impl Process {
    pub(crate) fn current() -> Self {
        Self { id: AtomicU32::new(std::process::id()) }
    }

    /// Fails in a fork of the process. This costs a system call.
    pub(crate) fn check(&self) -> Result<(), Poisoned> {
        let is_forked = std::process::id() != self.id.load(Ordering::Relaxed);
        if is_forked { Err(Poisoned::Forked) } else { Ok(()) }
    }

    /// Takes a lock, even if a thread has panicked while it held the lock. A forked process gets an error
    /// instead of waiting for it. A free lock costs no system call, so success does not rule out a fork.
    pub(crate) fn try_lock<'a, T>(&self, mutex: &'a Mutex<T>) -> Result<MutexGuard<'a, T>, Poisoned> {
        // The model checker has no forks, and a second attempt would only multiply its interleavings.
        if cfg!(not(strandline_shuttle)) {
            match mutex.try_lock() {
                Ok(guard) => return Ok(guard),
                Err(TryLockError::Poisoned(poisoned)) => return Ok(poisoned.into_inner()),
                Err(TryLockError::WouldBlock) => self.check()?,
            }
        }
        Ok(mutex.locked())
    }

    /// Works like [`try_lock`](Self::try_lock) for a caller that has ruled out a fork. If it has not, a panic
    /// with the reason is better than a hang.
    pub(crate) fn lock<'a, T>(&self, mutex: &'a Mutex<T>) -> MutexGuard<'a, T> {
        self.try_lock(mutex).unwrap_or_else(|forked| panic!("{forked}"))
    }
}

/// The start and the durable end of a journal after its last commit. Getters return them in a forked process
/// that cannot take the journal's lock.
#[derive(Default)]
pub(crate) struct LastEnds {
    first: AtomicU64,
    durable_end: AtomicU64,
}

impl LastEnds {
    pub(crate) fn note<F: Framing>(&self, view: &View<F>) {
        self.durable_end.store(view.durable_end().get(), Ordering::Relaxed);
        self.first.store(view.first().get(), Ordering::Release);
    }

    pub(crate) fn first(&self) -> Seq {
        Seq::new(self.first.load(Ordering::Acquire))
    }

    pub(crate) fn durable_end(&self) -> Seq {
        Seq::new(self.durable_end.load(Ordering::Relaxed))
    }
}

/// Returns the view of a journal without segments.
pub(crate) fn empty_view<F: Framing>() -> View<F> {
    match Scan::start(Listing::Segments(Vec::new()), ScanOptions::default()) {
        ScanStep::Done(view, _) => *view,
        ScanStep::Read(..) => unreachable!("there is no file to read"),
    }
}
