//! What a store needs from the network. `strandline-http` provides it, so this crate needs no runtime.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use strandline_core::base::Monotonic;
use strandline_core::remote::{AskedPause, Check, Expectation, Reply, StoreIdentity, Traffic};
use strandline_core::store::Request;

/// A future that any executor can poll.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A clock.
pub trait Timer: Send + Sync {
    /// Returns the current time.
    fn now(&self) -> Monotonic;

    /// Waits for some milliseconds.
    fn sleep(&self, ms: u64) -> Boxed<'static, ()>;
}

/// The way to one server, or to the nodes of a cluster.
pub trait Link: Timer + 'static {
    /// Returns the addresses, without credentials.
    fn addresses(&self) -> Vec<String>;

    /// Sends a request to one address.
    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Attempted>;

    /// Begins a [probe](strandline_core::remote::BackgroundTask::Probe). A link with one address needs none.
    fn probe(&self, _address: usize, _report: ProbeReport) {}

    /// [Replaces](strandline_core::remote::BackgroundTask::Reconnect) the connections to an address.
    fn reconnect(&self, _address: usize) {}
}

/// One attempt of a request.
#[allow(missing_debug_implementations, reason = "it has a closure")]
pub struct Attempt<'a> {
    /// The request.
    pub request: &'a Arc<Request>,
    /// The identity that the server must have.
    pub expectation: Option<&'a Expectation>,
    /// The index of the address.
    pub address: usize,
    /// The time until the first call of `check`.
    pub nap_ms: u64,
    /// Returns whether the attempt continues.
    pub check: &'a mut (dyn FnMut(Traffic) -> Check + Send),
    /// Whether the calling thread waits for nothing else, so that the link may block it.
    pub may_block: bool,
}

/// The result of an [`Attempt`].
#[derive(Debug)]
pub struct Attempted {
    /// The answer or the failure.
    pub reply: Reply,
    /// The pause that a temporary refusal asks for.
    pub pause: Option<AskedPause>,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProbeAnswer {
    /// `None` without an answer.
    pub status: Option<u16>,
    /// The identity that the server has stated.
    pub identity: Option<StoreIdentity>,
}

/// Takes the result of a probe, and the time of its end.
pub type ProbeReport = Box<dyn FnOnce(ProbeAnswer, Monotonic) + Send>;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::park(),
        }
    }
}
