//! The store of a node that runs in this process. It takes the steps of the server, without HTTP.

use std::io;
use std::pin::pin;

use strandline::EventStore;
use strandline::tools::{Attempt, Attempted, Boxed, Link, Timer};
use strandline_core::base::Monotonic;
use strandline_core::remote::{Check, Ending};
use strandline_core::store::Failure;

use super::{DEFAULT_TIMEOUT, on_own_runtime};
use crate::backend::Backend;
use crate::client::watched::{after, watched};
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
    on_own_runtime(link, DEFAULT_TIMEOUT)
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
    fn addresses(&self) -> Vec<String> {
        vec!["this node".into()]
    }

    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Attempted> {
        Box::pin(async move {
            let Attempt { request, expectation, nap_ms, check, .. } = attempt;
            // No answer can get lost, so only the deadline ends an attempt.
            let check = |traffic| match check(traffic) {
                end @ Check::End(Ending::Deadline) => end,
                _ => Check::Wait(nap_ms),
            };
            let served = pin!(self.service.serve(request, expectation, &self.shutdown));
            let reply = match watched(served, &mut after(nap_ms), check).await {
                Ok(outcome) => outcome.reply,
                Err(_) => Failure::uncertain("the node has not answered in time; see its health").into(),
            };
            Attempted { reply, pause: None }
        })
    }
}
