//! Accepts and serves connections up to a maximum number, and closes all of them when the server ends.
//!
//! If a connection cannot be accepted, the server pauses before it tries again. The usual cause is too many
//! open files, and other connections close their files when they end.

mod connection_io;
mod listener;
mod stream_thread;

use std::convert::Infallible;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use connection_io::{ConnectionIo, LingerLimits, linger};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use stream_thread::StreamThread;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Semaphore, SetOnce, mpsc};
use tokio::time::{Instant, sleep, timeout};

use crate::observe::Metrics;
use crate::platform::TOO_MANY_FILES_REMEDY;
use crate::problem::Problem;
use crate::server::{Routes, Server};
use crate::transport::Stream;

pub use listener::{Listener, OwnSocket};
pub(crate) use stream_thread::Streamed;

/// The maximum number of refused connections that stay open until the client has read the answer. Further
/// refused connections are closed at once, without an answer. The journal may need their file descriptors.
const REFUSED_MAX: usize = 16;
const REFUSED_LINGER: LingerLimits = LingerLimits { bytes_max: 1 << 20, time_max: Duration::from_secs(1) };

pub(crate) struct Connections {
    routes: Routes,
    limits: ConnectionLimits,
    /// Limits on what a client may still send after the server's last answer.
    linger: LingerLimits,
    room: Arc<Semaphore>,
    room_to_refuse: Arc<Semaphore>,
    shutdown: Arc<Shutdown>,
    /// Each connection holds a clone of the sender until its last answer. The receiver returns when all
    /// senders are dropped, so [`end`](Self::end) waits for it.
    open: mpsc::Sender<Infallible>,
    closed: mpsc::Receiver<Infallible>,
    metrics: Arc<Metrics>,
    stream_thread: StreamThread,
}

impl Connections {
    fn new(server: &Server, routes: Routes, limits: ConnectionLimits) -> Self {
        // The server refuses a body above the limit before it has read all of it. It then discards up to
        // twice the limit, so that the client can finish sending and read the answer.
        let bytes_max = server.body_bytes_max.saturating_mul(2);
        let (open, closed) = mpsc::channel(1);
        Self {
            routes,
            limits,
            linger: LingerLimits { bytes_max, time_max: LINGER_TIME_MAX },
            room: Arc::new(Semaphore::new(limits.connections_max.min(Semaphore::MAX_PERMITS))),
            room_to_refuse: Arc::new(Semaphore::new(REFUSED_MAX)),
            shutdown: Arc::clone(&server.streams.shutdown),
            open,
            closed,
            metrics: Arc::clone(&server.streams.metrics),
            stream_thread: StreamThread::start(),
        }
    }

    pub(crate) fn serve(&self, connection: Box<dyn Stream>) {
        let Ok(room) = Arc::clone(&self.room).try_acquire_owned() else { return self.refuse(connection) };

        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(self.limits.head_timeout)
            .max_buf_size(self.limits.head_bytes_max.max(8 << 10));
        let io = ConnectionIo::new(connection, self.limits.write_timeout);
        let routes = self.routes.for_new_connection();
        let is_streaming = Arc::clone(&routes.is_streaming);
        let served = Box::pin(serve_until_closed(builder, io, routes, Arc::clone(&self.shutdown)));
        let served = self.stream_thread.share(served, is_streaming);

        let metrics = Arc::clone(&self.metrics);
        let open = self.open.clone();
        let limits = self.linger;
        metrics.connections.inc();
        tokio::spawn(async move {
            let io = served.await;
            // Drop the sender first. Otherwise, a server that ends would wait until `linger` has discarded
            // the remaining input of this client.
            drop(open);
            if let Some(connection) = io.and_then(ConnectionIo::into_open) {
                linger(connection, limits).await;
            }
            metrics.connections.dec();
            drop(room);
        });
    }

    /// Refuses a connection because there are too many.
    fn refuse(&self, mut connection: Box<dyn Stream>) {
        self.metrics.refused.get_or_create(&[("status", "503".to_string())]).inc();
        let Ok(room) = Arc::clone(&self.room_to_refuse).try_acquire_owned() else { return };
        let within = self.limits.head_timeout;
        tokio::spawn(async move {
            if let Ok(Ok(())) = timeout(within, connection.write_all(&refusal())).await {
                linger(connection, REFUSED_LINGER).await;
            }
            drop(room);
        });
    }

    pub(crate) async fn end(self) {
        let mut closed = self.closed;
        drop(self.open);
        if timeout(self.limits.end_timeout, closed.recv()).await.is_err() {
            tracing::warn!("closing the connections that did not end in time");
        }
    }
}

/// Serves a connection until it closes. When the server ends, the connection closes after its current answer.
async fn serve_until_closed(
    builder: http1::Builder,
    mut io: ConnectionIo,
    routes: Routes,
    shutdown: Arc<Shutdown>,
) -> ConnectionIo {
    let closed = {
        let mut served = pin!(builder.serve_connection(TokioIo::new(&mut io), routes));
        tokio::select! {
            biased;
            result = &mut served => result,
            () = shutdown.wait() => {
                served.as_mut().graceful_shutdown();
                served.await
            }
        }
    };
    if let Err(error) = closed {
        tracing::debug!(%error, "a connection ended early");
    }
    io
}

/// Returns the answer to a connection that exceeds the limit. The server sends it without reading a request.
fn refusal() -> Vec<u8> {
    let detail = "too many connections; try again in a moment";
    let body = Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail).to_json();
    let head = format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    [head.into_bytes(), body].concat()
}

/// Limits on connections: their number, the length of a request's head, and timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum number of connections. The server refuses more with status 503. Default 10,000.
    pub connections_max: usize,
    /// The maximum time to receive the head of a request. Default 10 s.
    pub head_timeout: Duration,
    /// The maximum length of the head of a request, in bytes. Default 64 KiB.
    pub head_bytes_max: usize,
    /// The maximum time for which a client may read nothing while the server writes. Default 60 s.
    pub write_timeout: Duration,
    /// The maximum time to wait for open connections when the server ends. Default 5 s.
    pub end_timeout: Duration,
}

/// The maximum time for which a client may still send after the server's last answer.
const LINGER_TIME_MAX: Duration = Duration::from_secs(10);
/// The time between two checks whether the bus stopped. Each check takes a lock of the journal, and failures
/// are rare.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after the first failure to accept a connection. It doubles with each further failure.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A failure to accept within this time after the last one belongs to the same outage, and is not logged
/// again.
const CALM: Duration = Duration::from_secs(60);

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            head_timeout: Duration::from_secs(10),
            head_bytes_max: 64 << 10,
            write_timeout: Duration::from_secs(60),
            end_timeout: Duration::from_secs(5),
        }
    }
}

/// The bus stopped because one of its journals failed. Open the bus again to recover it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct BusStopped {
    /// The journal, the error and the next step.
    pub cause: String,
}

impl Server {
    /// Serves connections until `end` completes. Then it ends all streams and closes the connections.
    ///
    /// On a multi-threaded runtime, one more thread writes to all streams. It ends with this future.
    ///
    /// # Errors
    /// Returns [`BusStopped`] if a journal of the bus failed. The server has then logged the failure and
    /// closed its connections, as after `end`.
    pub async fn serve<L: Listener>(
        &self,
        listener: L,
        limits: ConnectionLimits,
        end: impl Future<Output = ()>,
    ) -> Result<(), BusStopped> {
        self.serve_routes(self.routes(), listener, limits, end).await
    }

    /// Works like [`serve`](Self::serve), but with your own router, which has to contain the
    /// [routes](Self::router) of this server.
    ///
    /// # Errors
    /// Returns [`BusStopped`] if a journal of the bus failed.
    pub async fn serve_router<L: Listener>(
        &self,
        router: Router,
        listener: L,
        limits: ConnectionLimits,
        end: impl Future<Output = ()>,
    ) -> Result<(), BusStopped> {
        self.serve_routes(router.into(), listener, limits, end).await
    }

    async fn serve_routes<L: Listener>(
        &self,
        routes: Routes,
        mut listener: L,
        limits: ConnectionLimits,
        end: impl Future<Output = ()>,
    ) -> Result<(), BusStopped> {
        let connections = Connections::new(self, routes, limits);

        let mut end = pin!(end);
        let mut stopped = pin!(self.stopped());
        let mut backoff = AcceptBackoff::default();
        // The time to wait before the next connection is accepted.
        let mut pause = Duration::ZERO;
        let ended = loop {
            let accepts = async {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                listener.accept().await
            };
            let accepted = tokio::select! {
                biased;
                () = &mut end => break Ok(()),
                stopped = &mut stopped => {
                    tracing::error!("{stopped}");
                    break Err(stopped);
                }
                accepted = accepts => accepted,
            };
            pause = match accepted {
                Ok(connection) => {
                    connections.serve(Box::new(connection));
                    backoff.accepted()
                }
                Err(error) => backoff.failed(&error),
            };
        };

        drop(listener);
        self.end();
        connections.end().await;
        ended
    }

    /// Waits until a journal of the bus fails. Returns at most a second after that. [`serve`](Self::serve)
    /// then ends by itself. A program that serves the [routes](Self::router) itself should end too, so that
    /// its supervisor restarts it.
    pub async fn stopped(&self) -> BusStopped {
        loop {
            if let Some(cause) = (self.stopped)() {
                return BusStopped { cause };
            }
            sleep(CHECK_EVERY).await;
        }
    }
}

/// Computes the pauses while connections cannot be accepted. Logs each such outage once.
#[derive(Debug, Default)]
struct AcceptBackoff {
    pause: Duration,
    failed: Option<Instant>,
}

impl AcceptBackoff {
    /// Records a failure, and logs the first one of an outage. Returns the time to pause.
    fn failed(&mut self, error: &io::Error) -> Duration {
        if is_of_one_connection(error) {
            return Duration::ZERO;
        }
        let now = Instant::now();
        let last = self.failed.replace(now);
        if last.is_none_or(|last| now.duration_since(last) > CALM) {
            tracing::warn!(%error, "cannot accept connections for now; {TOO_MANY_FILES_REMEDY}");
        }
        self.pause = (self.pause * 2).clamp(PAUSE_FIRST, PAUSE_MAX);
        self.pause
    }

    /// Records an accepted connection. Returns a pause of zero.
    fn accepted(&mut self) -> Duration {
        self.pause = Duration::ZERO;
        self.pause
    }
}

/// Returns whether the client closed the connection before it was accepted. The server can then accept other
/// connections without a pause.
fn is_of_one_connection(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// Set when the server ends. Tasks that wait for the end wake in the order in which they began to wait.
/// This makes a run over a simulated network reproducible. A `watch` channel would wake them in any order.
pub(crate) type Shutdown = SetOnce<()>;

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use strandline::tools::codes::TOO_MANY_FILES;

    use super::*;

    #[test]
    fn pauses_grow_to_a_second_until_a_connection_is_accepted() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let (mut backoff, too_many) =
                (AcceptBackoff::default(), io::Error::from_raw_os_error(TOO_MANY_FILES));
            let pauses: Vec<_> = (0..9).map(|_| backoff.failed(&too_many).as_millis()).collect();
            assert_eq!(pauses, [10, 20, 40, 80, 160, 320, 640, 1_000, 1_000]);
            assert_eq!(backoff.accepted(), Duration::ZERO);
            assert_eq!(backoff.failed(&too_many), PAUSE_FIRST);
            assert_eq!(backoff.failed(&ErrorKind::ConnectionAborted.into()), Duration::ZERO);
        });
    }

    #[test]
    fn tasks_that_wait_before_or_after_the_end_are_woken() {
        let shutdown = Shutdown::default();
        let mut context = Context::from_waker(Waker::noop());
        let mut before = pin!(shutdown.wait());
        assert!(before.as_mut().poll(&mut context).is_pending());
        shutdown.set(()).unwrap();
        assert!(before.as_mut().poll(&mut context).is_ready());
        assert!(pin!(shutdown.wait()).poll(&mut context).is_ready());
    }
}
