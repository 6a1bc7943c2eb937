//! Windows has no Unix sockets in tokio. The same types exist there, so that programs need no `cfg`.

use std::io;
use std::path::Path;

pub(crate) type SocketStream = tokio::net::TcpStream;

pub(crate) const TOO_MANY_FILES_REMEDY: &str = "close some";

/// A listener that cannot be created.
#[derive(Debug)]
pub(crate) enum Socket {}

impl Socket {
    pub(crate) fn bind(_: &Path) -> io::Result<Self> {
        Err(unsupported())
    }

    pub(crate) async fn accept(&self) -> io::Result<SocketStream> {
        match *self {}
    }
}

pub(crate) async fn connect(_: &Path) -> io::Result<SocketStream> {
    Err(unsupported())
}

fn unsupported() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "Unix sockets are not supported on Windows; use TCP on 127.0.0.1",
    )
}

#[cfg(test)]
mod tests {
    use crate::OwnSocket;
    use crate::client::{Client, SubscribeRequest};

    #[tokio::test]
    async fn a_unix_socket_is_refused_without_retries() {
        let client = Client::unix("socket");
        for error in [
            OwnSocket::bind("socket".as_ref()).unwrap_err().to_string(),
            client.publish("{}").await.unwrap_err().to_string(),
            client.subscribe(SubscribeRequest::default()).recv().await.unwrap_err().to_string(),
        ] {
            assert!(error.contains("use TCP"), "{error}");
        }
    }
}
