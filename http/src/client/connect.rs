//! Connections from a client to its server.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;

use tokio::net::TcpStream;

use crate::platform;
use crate::transport::Stream;

/// A connection that is being opened.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send + 'a>>;

/// Opens connections to one server, over a real or a simulated network.
pub trait Connect: Debug + Send + Sync + 'static {
    /// Opens a new connection.
    fn connect(&self) -> Connecting<'_>;
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A host and a port.
    Tcp(String, u16),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl Connect for Address {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move {
            Ok(match self {
                Self::Tcp(host, port) => {
                    let stream = TcpStream::connect((&**host, *port)).await?;
                    stream.set_nodelay(true)?;
                    Box::new(stream) as Box<dyn Stream>
                }
                Self::Unix(path) => Box::new(platform::connect(path).await?),
            })
        })
    }
}
