//! A connection that does its handshake when it is first used. The server has then already counted it, and the time
//! for the head of its first request runs. So a handshake needs no limits of its own, and delays no other client.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;

/// The answer to plain HTTP. Its `kind` tells a client that nothing was stored.
const NEEDS_TLS: &str = r#"{"title":"Bad Request","status":400,"detail":"this port needs TLS; begin the address with https://","kind":"refused"}"#;
/// The most bytes of such a request to discard. It exceeds the longest body.
const DISCARDED_BYTES_MAX: u64 = 32 << 20;

type Secure = Box<TlsStream<TcpStream>>;

pub(super) enum Connection {
    Opening(Pin<Box<dyn Future<Output = io::Result<Secure>> + Send>>),
    Open(Secure),
    Failed,
}

impl Connection {
    pub(super) fn new(plain: TcpStream, acceptor: TlsAcceptor) -> Self {
        Self::Opening(Box::pin(shake_hands(plain, acceptor)))
    }

    /// Continues the handshake, unless it is over.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Secure>>> {
        if let Self::Opening(handshake) = self {
            let opened = ready!(handshake.as_mut().poll(context));
            *self = Self::Failed;
            *self = Self::Open(opened?);
        }
        Poll::Ready(self.stream().ok_or_else(|| ErrorKind::NotConnected.into()))
    }

    fn stream(&mut self) -> Option<Pin<&mut Secure>> {
        match self {
            Self::Open(stream) => Some(Pin::new(stream)),
            Self::Opening(_) | Self::Failed => None,
        }
    }
}

async fn shake_hands(plain: TcpStream, acceptor: TlsAcceptor) -> io::Result<Secure> {
    let mut first = [HANDSHAKE];
    plain.peek(&mut first).await?;
    if first != [HANDSHAKE] {
        refuse_plain(plain).await?;
        return Err(io::Error::other("the client has not used TLS"));
    }
    Ok(Box::new(acceptor.accept(plain).await?))
}

async fn refuse_plain(mut plain: TcpStream) -> io::Result<()> {
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{NEEDS_TLS}",
        NEEDS_TLS.len()
    );
    plain.write_all(answer.as_bytes()).await?;
    plain.shutdown().await?;
    // Closing with an unread request would reset the connection, and could drop the answer.
    tokio::io::copy(&mut plain.take(DISCARDED_BYTES_MAX), &mut tokio::io::sink()).await?;
    Ok(())
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write(context, data)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream().map_or(Poll::Ready(Ok(())), |stream| stream.poll_flush(context))
    }

    /// Abandons an unfinished handshake, which would otherwise get more time.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let connection = self.get_mut();
        if let Some(stream) = connection.stream() {
            return stream.poll_shutdown(context);
        }
        *connection = Self::Failed;
        Poll::Ready(Ok(()))
    }
}
