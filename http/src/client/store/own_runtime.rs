//! Lets threads, and tasks of any executor, use a link that needs tokio.
//!
//! A caller polls its own request, and so writes and reads the socket itself. The thread of the runtime only reports
//! when a socket is ready or a timer has expired. A blocking caller saves even that hand-over: it borrows a *lane*, which
//! is a runtime without a thread, and waits for its socket there.

use std::future::poll_fn;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use strandline::tools::{Attempt, Attempted, Boxed, Link, ProbeReport, Timer};
use strandline_core::base::Monotonic;
use tokio::runtime::{Builder, Handle};
use tokio::task::unconstrained;

use crate::detached::Detached;

/// Each lane needs a few file descriptors. Further blocking callers use the thread.
const LANES_MAX: usize = 8;

pub(super) struct OwnRuntime<L> {
    link: L,
    runtime: Detached,
    lanes: Mutex<Lanes>,
}

#[derive(Default)]
struct Lanes {
    /// The last one was used last, so it probably has an open connection.
    idle: Vec<Detached>,
    count: usize,
}

impl<L> OwnRuntime<L> {
    pub(super) fn new(link: impl FnOnce() -> L) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("strandline-client").enable_io().enable_time();
        let runtime = Detached::build(&mut builder)?;
        let link = {
            let _inside = runtime.handle.enter();
            link()
        };
        Ok(Self { link, runtime, lanes: Mutex::default() })
    }

    /// Returns a lane, unless there is none, or this thread already belongs to a runtime.
    fn take_lane(&self) -> Option<Detached> {
        if Handle::try_current().is_ok() {
            return None;
        }
        let mut lanes = self.lanes();
        if lanes.idle.is_empty() && lanes.count < LANES_MAX {
            let lane = Detached::build(Builder::new_current_thread().enable_io().enable_time()).ok()?;
            lanes.idle.push(lane);
            lanes.count += 1;
        }
        lanes.idle.pop()
    }

    fn lanes(&self) -> MutexGuard<'_, Lanes> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a future use the sockets and timers of this runtime, whoever polls it.
    fn inside<'a, T: 'a>(&self, mut future: Boxed<'a, T>) -> Boxed<'a, T> {
        let handle = self.runtime.handle.clone();
        // A blocking call inside a task never yields, so its budget would never be renewed.
        Box::pin(unconstrained(poll_fn(move |context| {
            let _inside = handle.enter();
            future.as_mut().poll(context)
        })))
    }
}

impl<L: Link> Timer for OwnRuntime<L> {
    fn now(&self) -> Monotonic {
        // The caller's runtime may have a paused clock.
        let _inside = self.runtime.handle.enter();
        self.link.now()
    }

    fn sleep(&self, ms: u64) -> Boxed<'static, ()> {
        let _inside = self.runtime.handle.enter();
        self.inside(self.link.sleep(ms))
    }
}

impl<L: Link> Link for OwnRuntime<L> {
    fn addresses(&self) -> Vec<String> {
        self.link.addresses()
    }

    fn probe(&self, address: usize, report: ProbeReport) {
        let _inside = self.runtime.handle.enter();
        self.link.probe(address, report);
    }

    fn reconnect(&self, address: usize) {
        self.link.reconnect(address);
    }

    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Attempted> {
        if attempt.may_block
            && let Some(lane) = self.take_lane()
        {
            let answer = lane.block_on(self.link.attempt(attempt));
            self.lanes().idle.push(lane);
            return Box::pin(std::future::ready(answer));
        }
        self.inside(self.link.attempt(Attempt { may_block: false, ..attempt }))
    }
}
