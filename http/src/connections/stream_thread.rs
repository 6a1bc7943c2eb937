//! Moves a connection to one shared thread while its answer is a stream.
//!
//! A write costs far more than the event in it. Among other tasks, a thousand streams would delay each request by a
//! thousand writes. On their own thread they take turns, and each write has all events since the last one. So load makes
//! batches without a timer.
//!
//! The thread only polls. Sockets, timers and spawned tasks belong to the runtime of the server, and the bus reads files
//! on its own threads.

use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use tokio::runtime::{Builder, Handle, RuntimeFlavor};

use crate::detached::Detached;
use crate::transport::BoxFuture;

/// The extension of a response whose body is a stream of events.
#[derive(Clone, Copy)]
pub(crate) struct Streamed;

/// Dropping it ends the thread, and closes the connections that are on it.
pub(super) struct StreamThread(Option<Detached>);

impl StreamThread {
    /// Starts the thread, unless the program has chosen a runtime with one thread. The simulator and tests with a paused
    /// clock rely on that.
    pub(super) fn start() -> Self {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Self(None);
        }
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("strandline-streams");
        Self(Detached::build(&mut builder).ok())
    }

    /// Returns a future that drives a connection to its end, on this thread whenever `is_streaming` is set. It returns
    /// `None` if the thread has dropped the connection.
    pub(super) fn share<T: Send + 'static>(
        &self,
        served: BoxFuture<'static, T>,
        is_streaming: Arc<AtomicBool>,
    ) -> impl Future<Output = Option<T>> + use<T> {
        let thread = self.0.as_ref().map(|runtime| runtime.handle.clone());
        async move {
            let Some(thread) = thread else { return Some(served.await) };
            let mut connection = Connection { served, is_streaming, home: Handle::current() };
            loop {
                let streaming = match connection.poll_during(Phase::Requests).await {
                    Continue(streaming) => streaming,
                    Break(end) => return Some(end),
                };
                connection = match thread.spawn(streaming.poll_during(Phase::Stream)).await.ok()? {
                    Continue(returned) => returned,
                    Break(end) => return Some(end),
                };
            }
        }
    }
}

struct Connection<T> {
    served: BoxFuture<'static, T>,
    is_streaming: Arc<AtomicBool>,
    /// The runtime of the server.
    home: Handle,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Requests,
    /// From the answer with a stream to the next request.
    Stream,
}

impl<T> Connection<T> {
    /// Polls the connection until it leaves `phase`. Breaks if it has ended.
    async fn poll_during(mut self, phase: Phase) -> ControlFlow<T, Self> {
        let polled = poll_fn(|context| {
            let _inside = self.home.enter();
            match self.served.as_mut().poll(context) {
                Poll::Ready(end) => Poll::Ready(Break(end)),
                Poll::Pending if self.phase() == phase => Poll::Pending,
                Poll::Pending => Poll::Ready(Continue(())),
            }
        });
        polled.await.map_continue(|()| self)
    }

    fn phase(&self) -> Phase {
        if self.is_streaming.load(Ordering::Relaxed) { Phase::Stream } else { Phase::Requests }
    }
}
