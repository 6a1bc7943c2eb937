//! The store of a node that runs in this process. It takes the steps of the server, without HTTP.

use std::io;

use strandline::EventStore;
use strandline::tools::{Attempt, Boxed, Link, Timer};
use strandline_core::Monotonic;
use strandline_core::remote::{Nodes, Reply};

use super::{REPEAT_FOR, on_own_runtime};
use crate::backend::Backend;
use crate::connections::Shutdown;
use crate::store::service::{RuntimeClock, StoreService};

/// Returns the store of a backend.
///
/// # Errors
/// Fails if the system cannot start a thread.
pub fn store_of(backend: impl Backend) -> io::Result<EventStore> {
    let link = || InProcess {
        service: StoreService::new(backend),
        clock: RuntimeClock::new(),
        shutdown: Shutdown::default(),
    };
    on_own_runtime(link, REPEAT_FOR)
}

struct InProcess<S> {
    service: StoreService<S>,
    clock: RuntimeClock,
    /// It never begins, because a closed store ends its own waits.
    shutdown: Shutdown,
}

impl<S: Backend> Timer for InProcess<S> {
    fn now(&self) -> Monotonic {
        self.clock.now()
    }

    fn sleep(&self, ms: u64) -> Boxed<'static, ()> {
        self.clock.sleep(ms)
    }
}

impl<S: Backend> Link for InProcess<S> {
    fn address(&self) -> String {
        "this node".into()
    }

    fn nodes(&self) -> Nodes {
        Nodes { count: 1, preferred: 0 }
    }

    /// The node has its own deadlines, and no answer can get lost.
    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Reply> {
        Box::pin(async move {
            self.service.serve(attempt.request, attempt.expectation, &self.shutdown).await.reply
        })
    }
}
