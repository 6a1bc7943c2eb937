//! Lets a client reconnect while the clock is stopped.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use strandline_http::client::{Connect, Connecting};
use strandline_testkit::PATIENCE;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::server::{Running, pause};

/// Connects to a server, and can refuse new connections.
#[derive(Clone, Debug)]
pub(crate) struct SwitchableConnection {
    address: Arc<Mutex<SocketAddr>>,
    pub(crate) is_closed: Arc<AtomicBool>,
    pub(crate) tried: Arc<AtomicUsize>,
    /// The number of requests whose answer has not begun.
    unanswered: Arc<AtomicUsize>,
}

impl SwitchableConnection {
    pub(crate) fn to(running: &Running) -> Self {
        let address = Arc::new(Mutex::new(running.address));
        Self { address, is_closed: Arc::default(), tried: Arc::default(), unanswered: Arc::default() }
    }

    pub(crate) fn redirect_to(&self, running: &Running) {
        *self.address.lock().unwrap() = running.address;
    }

    /// Advances a stopped clock until `future` completes, but not while the client waits for an answer. So its
    /// pauses end, and none of its requests times out.
    pub(crate) async fn while_pauses_pass<T>(&self, future: impl Future<Output = T>) -> T {
        let start = Instant::now();
        let passes = async {
            while start.elapsed() < PATIENCE {
                pause().await;
                if self.unanswered.load(Ordering::SeqCst) == 0 {
                    tokio::time::advance(Duration::from_millis(10)).await;
                }
            }
        };
        tokio::select! { biased; result = future => result, () = passes => panic!("waited in vain for the client") }
    }
}

impl Connect for SwitchableConnection {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async {
            self.tried.fetch_add(1, Ordering::SeqCst);
            if self.is_closed.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (address, request) = (*self.address.lock().unwrap(), Some(Request::begin(&self.unanswered)));
            let stream = TcpStream::connect(address).await?;
            Ok(Box::new(Watched { stream, request, unanswered: Arc::clone(&self.unanswered) }) as _)
        })
    }
}

/// Counts as unanswered until it is dropped.
struct Request(Arc<AtomicUsize>);

impl Request {
    fn begin(unanswered: &Arc<AtomicUsize>) -> Self {
        unanswered.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(unanswered))
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A connection that has an unanswered request from each write until the next read.
struct Watched {
    stream: TcpStream,
    request: Option<Request>,
    unanswered: Arc<AtomicUsize>,
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        self.request = None;
        Poll::Ready(read)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.request = Some(Request::begin(&self.unanswered));
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
