//! Moves a connection to one shared thread while its answer is a stream.
//!
//! A write costs far more than the event in it. Among other tasks, a thousand streams would delay each request by a
//! thousand writes. On their own thread they take turns, and each write has all events since the last one. So load makes
//! batches without a timer.
//!
//! The thread only polls. Sockets, timers and spawned tasks belong to the runtime of the server, and the bus reads files
//! on its own threads.

use std::future::poll_fn;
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

    /// Returns a future that drives a connection to its end, on this thread whenever `is_streaming` is set.
    pub(super) fn share(
        &self,
        served: BoxFuture<'static, ()>,
        is_streaming: Arc<AtomicBool>,
    ) -> impl Future<Output = ()> + use<> {
        let thread = self.0.as_ref().map(|runtime| runtime.handle.clone());
        async move {
            let Some(thread) = thread else { return served.await };
            let mut connection = Connection { served, is_streaming, home: Handle::current() };
            while let Some(streaming) = connection.poll_during(Phase::Requests).await
                && let Ok(Some(returned)) = thread.spawn(streaming.poll_during(Phase::Stream)).await
            {
                connection = returned;
            }
        }
    }
}

struct Connection {
    served: BoxFuture<'static, ()>,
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

impl Connection {
    /// Polls the connection until it leaves `phase`. Returns `None` if it has ended.
    async fn poll_during(mut self, phase: Phase) -> Option<Self> {
        let is_open = poll_fn(|context| {
            let _inside = self.home.enter();
            match self.served.as_mut().poll(context) {
                Poll::Ready(()) => Poll::Ready(false),
                Poll::Pending if self.phase() == phase => Poll::Pending,
                Poll::Pending => Poll::Ready(true),
            }
        });
        is_open.await.then_some(self)
    }

    fn phase(&self) -> Phase {
        if self.is_streaming.load(Ordering::Relaxed) { Phase::Stream } else { Phase::Requests }
    }
}
