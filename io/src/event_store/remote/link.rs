//! What a store needs from the network. `strandline-http` provides it, so this crate needs no runtime.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use strandline_core::Monotonic;
use strandline_core::remote::{Expectation, Nodes, Reply, Request};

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
    fn address(&self) -> String;

    /// Returns the address of one node.
    fn address_of(&self, _node: usize) -> String {
        self.address()
    }

    /// Returns the number of nodes, and the one at which a new request starts.
    fn nodes(&self) -> Nodes;

    /// Sends a request to one node. After a failure, new requests start at another node.
    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Reply>;
}

/// One attempt of a request.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The request.
    pub request: &'a Arc<Request>,
    /// The identity that the server must have.
    pub expectation: Option<&'a Expectation>,
    /// The index of the node.
    pub node: usize,
    /// The time after which the node counts as silent.
    pub limit_ms: u64,
    /// Whether the calling thread waits for nothing else, so that the link may block it.
    pub may_block: bool,
}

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
