//! Listens for connections: on TCP, on a Unix socket, or in a simulated network.

use std::future::Future;
use std::io;
use std::path::Path;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use crate::platform::{Socket, SocketStream};

/// Accepts connections, from a socket or a simulated network.
pub trait Listener: Send + 'static {
    /// A connection to a client.
    type Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Waits for the next connection.
    fn accept(&mut self) -> impl Future<Output = io::Result<Self::Connection>> + Send;
}

impl Listener for TcpListener {
    type Connection = TcpStream;

    async fn accept(&mut self) -> io::Result<TcpStream> {
        let (stream, _) = Self::accept(self).await?;
        // Send each event immediately.
        let _ = stream.set_nodelay(true);
        Ok(stream)
    }
}

/// A listener on a Unix socket that only its owner can open. Dropping the listener deletes the socket.
#[derive(Debug)]
pub struct OwnSocket(Socket);

impl OwnSocket {
    /// Listens at a path. Replaces the socket of an earlier server, unless a server still listens on it.
    ///
    /// # Errors
    /// Returns an error if the path is in use, too long for a socket, or cannot be created. On Windows, it always
    /// returns [`io::ErrorKind::Unsupported`].
    pub fn bind(path: &Path) -> io::Result<Self> {
        Socket::bind(path).map(Self)
    }
}

impl Listener for OwnSocket {
    type Connection = SocketStream;

    async fn accept(&mut self) -> io::Result<SocketStream> {
        self.0.accept().await
    }
}
