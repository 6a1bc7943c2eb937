//! Where the processes of the demo meet. Other users of the machine cannot connect there.

use std::ffi::OsString;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::platform::HAS_UNIX_SOCKETS;

pub(super) enum Address {
    Socket(PathBuf),
    Loopback { listen: String, token_file: PathBuf },
}

impl Address {
    /// Chooses an address. Its files are in `root`, which must be private.
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        if HAS_UNIX_SOCKETS {
            return Ok(Self::Socket(root.join("socket")));
        }
        let (token_file, keys) = (root.join("token"), RandomState::new());
        fs::write(&token_file, format!("{:016x}{:016x}", keys.hash_one(0), keys.hash_one(1)))?;
        Ok(Self::Loopback { listen: "127.0.0.1:0".into(), token_file })
    }

    /// Takes the port from the first line of a server. The next server needs the same one, because the publisher
    /// keeps running.
    pub(super) fn keep_port(&mut self, line: &str) {
        if let (Self::Loopback { listen, .. }, Some((_, address))) = (self, line.split_once("http://")) {
            *listen = address.into();
        }
    }

    pub(super) fn server_arguments(&self) -> Vec<OsString> {
        match self {
            Self::Socket(path) => vec!["--unix".into(), path.into()],
            Self::Loopback { listen, token_file } => {
                vec!["--listen".into(), listen.into(), "--token-file".into(), token_file.into()]
            }
        }
    }

    pub(super) fn client_arguments(&self) -> Vec<OsString> {
        match self {
            Self::Socket(path) => vec![["unix:".as_ref(), path.as_os_str()].into_iter().collect()],
            Self::Loopback { listen, token_file } => {
                vec![format!("http://{listen}").into(), "--token-file".into(), token_file.into()]
            }
        }
    }
}
