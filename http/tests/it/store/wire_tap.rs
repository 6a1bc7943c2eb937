//! A connection that counts requests, and loses answers on demand.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use strandline::EventStore;
use strandline_core::remote::STORE_HEADER;
use strandline_http::client::{Client, Connect, Connecting};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::server::Running;

#[derive(Clone, Debug)]
pub(super) struct WireTap(Arc<Mutex<Line>>);

#[derive(Debug)]
pub(super) struct Line {
    pub(super) address: SocketAddr,
    pub(super) requests: usize,
    /// How many of the next answers break their connection instead of arriving.
    pub(super) answers_to_lose: usize,
    /// Whether new connections fail, once no more answers are to be lost.
    pub(super) is_down: bool,
    /// Whether answers arrive without the header `Strandline-Store`.
    pub(super) hides_identity: bool,
}

impl WireTap {
    pub(super) fn to(server: &Running) -> Self {
        let line = Line {
            address: server.address,
            requests: 0,
            answers_to_lose: 0,
            is_down: false,
            hides_identity: false,
        };
        Self(Arc::new(Mutex::new(line)))
    }

    pub(super) fn line(&self) -> MutexGuard<'_, Line> {
        self.0.lock().unwrap()
    }

    /// Returns the number of requests since the last call.
    pub(super) fn take_requests(&self) -> usize {
        std::mem::take(&mut self.line().requests)
    }

    pub(super) fn store(&self, timeout: Duration) -> EventStore {
        Client::on(self.clone(), "localhost").store_on_this_runtime(timeout, strandline::random_seed())
    }
}

impl Connect for WireTap {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async {
            let address = {
                let line = self.line();
                if line.is_down && line.answers_to_lose == 0 {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                line.address
            };
            Ok(Box::new(Tapped { stream: TcpStream::connect(address).await?, tap: self.clone() }) as _)
        })
    }
}

struct Tapped {
    stream: TcpStream,
    tap: WireTap,
}

impl AsyncRead for Tapped {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let mut line = self.tap.line();
        if buffer.filled().len() > before && line.answers_to_lose > 0 {
            line.answers_to_lose -= 1;
            buffer.set_filled(before);
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if line.hides_identity {
            let received = &mut buffer.filled_mut()[before..];
            let name = STORE_HEADER.as_bytes();
            if let Some(at) = received.windows(name.len()).position(|it| it.eq_ignore_ascii_case(name)) {
                received[at] = b'x';
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tapped {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        if bytes.starts_with(b"POST ") {
            self.tap.line().requests += 1;
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
