//! Where the processes of the demo meet. Other users of the machine cannot connect there.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use strandline_http::OwnSocket;

use crate::input::secret_file::new_secret;
use crate::input::server_flags::runtime;
use crate::outcome::Failure;
use crate::platform::HAS_UNIX_SOCKETS;

pub(super) enum Address {
    /// Clients connect to `path`. A socket is created at `next`, and replaces that one once it listens.
    Socket {
        path: PathBuf,
        next: PathBuf,
    },
    Loopback {
        listen: String,
        token_file: PathBuf,
    },
}

impl Address {
    /// Chooses an address. Its files are in `root`, which must be private.
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        if HAS_UNIX_SOCKETS {
            return Ok(Self::Socket { path: root.join("socket"), next: root.join("next") });
        }
        let token_file = root.join("token");
        fs::write(&token_file, new_secret())?;
        Ok(Self::Loopback { listen: "127.0.0.1:0".into(), token_file })
    }

    /// Leads clients to the server that has printed this first line. The next server needs the same port, because
    /// the publisher keeps running.
    pub(super) fn switch_to_server(&mut self, line: &str) -> Result<(), Failure> {
        match (self, line.split_once("http://")) {
            (Self::Socket { path, next }, _) => fs::rename(next, path).map_err(cannot_replace)?,
            (Self::Loopback { listen, .. }, Some((_, address))) => *listen = address.into(),
            (Self::Loopback { .. }, None) => {}
        }
        Ok(())
    }

    /// Lets new connections wait until the result is dropped. Refused connections would use up the attempts of the
    /// publisher within seconds. A port cannot be held, because the next server has to bind it.
    pub(super) fn hold_clients(&self) -> Result<Option<OwnSocket>, Failure> {
        let Self::Socket { path, next } = self else { return Ok(None) };
        let socket = runtime()?.block_on(async { OwnSocket::bind(next) }).map_err(cannot_replace)?;
        fs::rename(next, path).map_err(cannot_replace)?;
        Ok(Some(socket))
    }

    pub(super) fn server_arguments(&self) -> Vec<OsString> {
        match self {
            Self::Socket { next, .. } => vec!["--unix".into(), next.into()],
            Self::Loopback { listen, token_file } => {
                vec!["--listen".into(), listen.into(), "--token-file".into(), token_file.into()]
            }
        }
    }

    pub(super) fn client_arguments(&self) -> Vec<OsString> {
        match self {
            Self::Socket { path, .. } => vec![["unix:".as_ref(), path.as_os_str()].into_iter().collect()],
            Self::Loopback { listen, token_file } => {
                vec![format!("http://{listen}").into(), "--token-file".into(), token_file.into()]
            }
        }
    }
}

fn cannot_replace(error: io::Error) -> Failure {
    Failure::cannot_run(error).context("cannot replace the socket of the demo")
}
