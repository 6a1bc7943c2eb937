//! The socket on which the server accepts connections.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use strandline_http::client::Stream;
use strandline_http::{Listener, OwnSocket};
use tokio::net::TcpListener;

use super::Flags;
use crate::input::running_server::{local_address, unix_address};
use crate::outcome::{Failure, cannot_run};
use crate::platform::HAS_UNIX_SOCKETS;
use crate::tls::Certificate;

pub(super) enum Listening {
    Tcp { listener: TcpListener, address: SocketAddr, certificate: Option<Certificate> },
    Unix { listener: OwnSocket, path: PathBuf },
}

impl Listening {
    pub(super) async fn new(flags: &Flags, certificate: Option<Certificate>) -> Result<Self, Failure> {
        if let Some(path) = &flags.unix {
            let listener = OwnSocket::bind(path).map_err(|error| cannot_listen(path.display(), &error))?;
            return Ok(Self::Unix { listener, path: path.clone() });
        }

        let address = flags.listen;
        let listener = TcpListener::bind(address).await.map_err(|error| cannot_listen(address, &error))?;
        let address = listener.local_addr().unwrap_or(address);
        Ok(Self::Tcp { listener, address, certificate })
    }

    /// Returns the address that the server prints.
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Tcp { address, .. } => format!("{}://{address}", self.scheme()),
            Self::Unix { path, .. } => path.display().to_string(),
        }
    }

    /// Returns the address for the commands that work on the server's directory.
    pub(super) fn for_commands(&self, directory: &Path) -> io::Result<String> {
        match self {
            Self::Tcp { address, .. } => Ok(format!("{}://{}", self.scheme(), local_address(*address))),
            Self::Unix { path, .. } => unix_address(path, directory),
        }
    }

    const fn scheme(&self) -> &'static str {
        if matches!(self, Self::Tcp { certificate: Some(_), .. }) { "https" } else { "http" }
    }
}

impl Listener for Listening {
    type Connection = Box<dyn Stream>;

    async fn accept(&mut self) -> io::Result<Box<dyn Stream>> {
        match self {
            Self::Tcp { listener, certificate, .. } => {
                let plain = Listener::accept(listener).await?;
                match certificate {
                    Some(certificate) => Ok(certificate.secure(plain)),
                    None => Ok(Box::new(plain)),
                }
            }
            Self::Unix { listener, .. } => Ok(Box::new(listener.accept().await?)),
        }
    }
}

fn cannot_listen(place: impl std::fmt::Display, error: &io::Error) -> Failure {
    let or_unix = if HAS_UNIX_SOCKETS { " or --unix" } else { "" };
    cannot_run!("cannot listen on {place}: {error}; choose another address with --listen{or_unix}")
}
