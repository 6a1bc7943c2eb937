//! Finds the server that has a bus open, so that commands such as `ack` can change the bus.
//!
//! `serve` writes its address to a file in the directory of the bus. The file can remain after a kill, or be
//! copied with the directory. So commands read the file only if a process has the directory open. They also
//! send the identity of the directory with each request, and a server that has another directory open refuses
//! the request. Any program can take the address of a killed server, so a token is sent only while the server
//! holds the file.
//!
//! A server without tokens writes a random secret to a second file, which commands treat as its token file. Like all
//! files of the directory, only the owner can read it. The secret ends with the server, so a copy of it is worthless.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf, absolute};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strandline::disk::{DiskFile, StdDisk};
use strandline::{Directory, DirectoryError, Disk};
use strandline_http::client::{Client, ClientError};

use crate::input::secret_file::TokenSource;
use crate::input::server_flags::runtime;
use crate::outcome::{Failure, cannot_run};
use crate::platform::{OwnerProof, identity, read_own};
use crate::tls::client_of_own_server;

/// The name of the file with the server's address. No file of a journal can have this name.
const FILE: &str = strandline_core::storage::names::SERVER;
/// The name of the file with the secret of a server that has no tokens.
const SECRET_FILE: &str = strandline_core::storage::names::SERVER_SECRET;
/// The maximum number of bytes to read from [`FILE`].
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The contents of [`FILE`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Contents {
    /// The address, as `pub` and `sub` accept it. The path of a socket can be relative to the directory of
    /// the bus. The library reads this member too, and expects it first.
    address: String,
    /// The path of the file with the token. The token itself is not copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token_file: Option<PathBuf>,
    /// The path of the file with the named tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access_file: Option<PathBuf>,
    /// Whether `token_file` is [`SECRET_FILE`], which moves with the directory.
    #[serde(default)]
    has_secret: bool,
    /// Whether the server still held the file when a command read it.
    #[serde(skip)]
    is_held: bool,
}

/// The proof that commands give to the server of their directory.
pub(crate) enum Credentials {
    /// A token from this file.
    Tokens(TokenSource),
    /// The secret of a server without tokens.
    Secret(String),
}

/// The file with the address of this server. Dropping this value removes the file, and that of the secret.
pub(crate) struct ServerFile {
    disk: Arc<dyn Disk>,
    _proof: OwnerProof,
}

impl ServerFile {
    /// Writes the files, and replaces those that a killed server has left. Uses the open directory, because
    /// the directory may have been moved since it was opened.
    pub(crate) fn write(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        address: String,
        credentials: Credentials,
    ) -> io::Result<Self> {
        remove_if_present(&**disk, FILE)?;
        remove_if_present(&**disk, SECRET_FILE)?;

        let mut contents = Contents { address, ..Contents::default() };
        match credentials {
            Credentials::Tokens(TokenSource::TokenFile(path)) => contents.token_file = Some(absolute(path)?),
            Credentials::Tokens(TokenSource::AccessFile(path)) => {
                contents.access_file = Some(absolute(path)?);
            }
            Credentials::Secret(secret) => {
                write_all(&**disk, &disk.create(SECRET_FILE)?, format!("{secret}\n").as_bytes())?;
                // JSON cannot hold a path that is not UTF-8.
                let path = absolute(directory.join(SECRET_FILE))?;
                contents.token_file = path.to_str().map(Into::into);
                contents.has_secret = true;
            }
        }
        let text = serde_json::to_vec(&contents)?;

        let file = disk.create(FILE)?;
        let proof = OwnerProof::new(directory, file.get(), &text)?;
        let written = Self { disk: Arc::clone(disk), _proof: proof };
        write_all(&**disk, &file, &text)?;
        Ok(written)
    }
}

impl Drop for ServerFile {
    fn drop(&mut self) {
        // A file that remains is harmless, because commands check that the server has this directory open.
        let _ = self.disk.remove(FILE);
        let _ = self.disk.remove(SECRET_FILE);
    }
}

fn remove_if_present(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn write_all(disk: &dyn Disk, file: &DiskFile, text: &[u8]) -> io::Result<()> {
    let mut rest = text;
    while !rest.is_empty() {
        let offset = (text.len() - rest.len()) as u64;
        let len = disk.write_at(file, offset, rest)?;
        if len == 0 || len > rest.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        rest = &rest[len..];
    }
    Ok(())
}

/// Returns the address at which programs on this machine reach a server.
pub(crate) fn local_address(listening: SocketAddr) -> SocketAddr {
    let ip = match listening.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listening.port())
}

/// Returns the address of a server that listens on a Unix socket. If the socket is in the directory of the
/// bus, its path is relative. So the address stays correct if the directory is moved.
pub(crate) fn unix_address(socket: &Path, directory: &Path) -> io::Result<String> {
    let socket = absolute(socket)?;
    let directory = absolute(directory)?;
    Ok(format!("unix:{}", socket.strip_prefix(&directory).unwrap_or(&socket).display()))
}

/// The way to change a bus.
pub(crate) enum BusAccess {
    /// No process has the bus open. The command opens the files.
    Files(Directory),
    /// The command asks the server that has the bus open.
    Server(RunningServer),
}

/// The server that has a bus open.
pub(crate) struct RunningServer {
    client: Client,
    address: String,
    /// The error to report if the server does not answer or has another directory open.
    locked: DirectoryError,
}

impl BusAccess {
    /// Opens the directory of a bus, or finds its server.
    pub(crate) fn open(directory: &Path) -> Result<Self, Failure> {
        match Directory::open(directory) {
            Ok(opened) => Ok(Self::Files(opened)),
            Err(locked @ DirectoryError::Locked { .. }) => match read(directory) {
                Some(contents) => RunningServer::new(directory, contents, locked).map(Self::Server),
                None => Err(locked.into()),
            },
            Err(error) => Err(error.into()),
        }
    }
}

/// Whether a program has the directory open.
pub(crate) fn is_locked(directory: &Path) -> bool {
    StdDisk::open(directory).and_then(|disk| disk.is_locked()).unwrap_or(false)
}

/// Reads the file with the server's address. Returns `None` if there is no valid file. Ignores a file of
/// another user, because it could make this command send a token to any address.
fn read(directory: &Path) -> Option<Contents> {
    let (text, is_held) = read_own(directory, FILE, FILE_BYTES_MAX)?;
    Some(Contents { is_held, ..serde_json::from_slice(&text).ok()? })
}

/// If the error shows that no server of this directory has answered, returns the reason. Returns `None` if
/// the server of this directory has sent the error.
fn is_elsewhere(error: &ClientError) -> Option<&'static str> {
    match error {
        ClientError::Connection(_) | ClientError::Http(_) => Some("does not answer"),
        ClientError::Refused { status, .. } if status.as_u16() == 421 => Some("has another directory open"),
        _ => None,
    }
}

/// A command has no flag for its token, so the server's advice to use another one needs a place.
fn refused(error: ClientError) -> Failure {
    match error {
        ClientError::Refused { status, .. } if status.as_u16() == 403 => {
            cannot_run!("{error}, by adding one with the role `admin` to the access file of the server")
        }
        _ => Failure::cannot_run(error),
    }
}

impl RunningServer {
    /// Sends a request to the server that has the bus open, and returns its answer. Returns `None` if there
    /// is no server. Unlike [`BusAccess::open`], this function does not lock the directory.
    pub(crate) fn ask<T>(
        directory: &Path,
        request: impl AsyncFnOnce(Client) -> Result<T, ClientError>,
    ) -> Result<Option<T>, Failure> {
        if !is_locked(directory) {
            return Ok(None);
        }
        let locked = DirectoryError::Locked { path: directory.to_path_buf() };
        let server = read(directory).and_then(|contents| Self::new(directory, contents, locked).ok());
        let Some(Self { client, address, .. }) = server else { return Ok(None) };
        match runtime()?.block_on(request(client)) {
            Ok(answer) => Ok(Some(answer)),
            Err(error) if is_elsewhere(&error).is_some() => Ok(None),
            Err(error) => Err(refused(error).context(address)),
        }
    }

    fn new(directory: &Path, contents: Contents, locked: DirectoryError) -> Result<Self, Failure> {
        let Contents { address, token_file, access_file, has_secret, is_held } = contents;
        let token_file = if has_secret { Some(directory.join(SECRET_FILE)) } else { token_file };
        let tokens = TokenSource::of(token_file, access_file);
        if tokens.is_some() && !is_held {
            return Err(Failure::from(locked).context(format!("the server at {address} has ended")));
        }

        let client = match address.strip_prefix("unix:") {
            Some(socket) => Client::unix(directory.join(socket)),
            None => client_of_own_server(&address).map_err(Failure::cannot_run)?,
        };
        let client = client.with_directory(&identity(directory).map_err(Failure::cannot_run)?);
        let client = match tokens {
            Some(tokens) => {
                tokens.check_rereadable().map_err(Failure::cannot_run)?;
                client.with_token(&tokens.token().map_err(Failure::cannot_run)?)
            }
            None => client,
        };
        Ok(Self { client, address, locked })
    }

    /// Returns a client once the server has answered, and the oldest event that the server retains.
    pub(crate) fn into_client(self) -> Result<(Client, u64), Failure> {
        let client = self.client.clone();
        let first = self.answer(async |client| client.first_retained().await)?;
        Ok((client, first))
    }

    /// Waits for the answer to a request.
    pub(crate) fn answer<T>(
        self,
        request: impl AsyncFnOnce(Client) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        let Self { client, address, locked } = self;
        runtime()?.block_on(request(client)).map_err(|error| match is_elsewhere(&error) {
            // The file contains the address of an earlier server. Another program has the directory open now.
            Some(reason) => Failure::from(locked).context(format!("the server at {address} {reason}")),
            None => refused(error).context(address),
        })
    }
}
