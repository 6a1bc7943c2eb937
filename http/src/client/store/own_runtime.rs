//! Lets threads, and tasks of any executor, use a link that needs tokio.
//!
//! A caller polls its own request, and so writes and reads the socket itself. The thread of the runtime only reports
//! when a socket is ready or a timer has expired.

use std::future::poll_fn;
use std::io;

use strandline::tools::{Attempt, Boxed, Link, Timer};
use strandline_core::Monotonic;
use strandline_core::remote::{Answer, Failure};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::unconstrained;

pub(super) struct OwnRuntime<L> {
    link: L,
    runtime: Detached,
}

/// A runtime that can be dropped anywhere, also inside a task.
struct Detached {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Detached {
    fn new(runtime: Runtime) -> Self {
        Self { handle: runtime.handle().clone(), runtime: Some(runtime) }
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl<L> OwnRuntime<L> {
    pub(super) fn new(link: impl FnOnce() -> L) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("strandline-client").enable_io().enable_time();
        let runtime = Detached::new(builder.build()?);
        let link = {
            let _inside = runtime.handle.enter();
            link()
        };
        Ok(Self { link, runtime })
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
    fn address(&self) -> String {
        self.link.address()
    }

    fn nodes(&self) -> u32 {
        self.link.nodes()
    }

    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Result<Answer, Failure>> {
        self.inside(self.link.attempt(attempt))
    }
}
