//! Unix sockets that only their owner can open.

use std::fs::{self, Permissions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixSocket, UnixStream};

pub(crate) type SocketStream = UnixStream;

pub(crate) const TOO_MANY_FILES_REMEDY: &str = "close some, or raise the limit of open files (ulimit -n)";

/// The number of connections that can wait. The system lowers it to its own limit.
const BACKLOG: u32 = i32::MAX.unsigned_abs();

/// A listener that deletes its socket when it is dropped.
#[derive(Debug)]
pub(crate) struct Socket {
    listener: UnixListener,
    path: PathBuf,
    identity: (u64, u64),
}

impl Socket {
    pub(crate) fn bind(path: &Path) -> io::Result<Self> {
        // Refuse a path that is too long for a socket, because clients could not connect to it.
        SocketAddr::from_pathname(path)?;
        remove_stale(path)?;
        // With a rename, a client that waits for the path finds a socket that already listens. A long
        // path leaves no room for the hidden name, and its client may have to try again.
        let hidden = hidden_sibling(path);
        let new = if SocketAddr::from_pathname(&hidden).is_ok() { &hidden } else { path };
        remove_stale(new)?;
        let socket = UnixSocket::new_stream()?;
        socket.bind(new)?;
        let listen = || {
            // No client can connect before `listen`, so the first mode of the socket does not matter.
            fs::set_permissions(new, Permissions::from_mode(0o600))?;
            let listener = socket.listen(BACKLOG)?;
            fs::rename(new, path)?;
            Ok(Self { listener, path: path.to_path_buf(), identity: identity(path)? })
        };
        listen().inspect_err(|_| _ = fs::remove_file(new))
    }

    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        self.listener.accept().await.map(|(stream, _)| stream)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // Delete only our own socket. Another server may have replaced it.
        if identity(&self.path).is_ok_and(|found| found == self.identity) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

pub(crate) async fn connect(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

/// Returns the device and the inode of a file. They identify the file even if it is renamed.
fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let found = fs::symlink_metadata(path)?;
    Ok((found.dev(), found.ino()))
}

/// Removes a socket that no server listens on.
fn remove_stale(path: &Path) -> io::Result<()> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() || std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "a file or another server uses this path"));
    }
    fs::remove_file(path)
}

/// Returns a hidden path in the directory of `path`. Every server gets the same one, so a new server can remove
/// the socket that a killed server left there.
fn hidden_sibling(path: &Path) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    path.file_name().hash(&mut hasher);
    path.with_file_name(format!(".{:016x}.new", hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most bytes in the path of a socket.
    const PATH_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

    /// Checks that a private socket replaces one of a killed server, and that it leaves no file.
    async fn replaces_stale(path: &Path) {
        drop(UnixListener::bind(path).unwrap());
        let socket = Socket::bind(path).unwrap();
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o777, 0o600);
        connect(path).await.unwrap();
        drop(socket);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 0, "no file remains");
    }

    #[tokio::test]
    async fn the_socket_of_a_killed_server_is_replaced_even_at_the_longest_path() {
        let root = tempfile::tempdir().unwrap();
        let name_len = PATH_MAX - root.path().as_os_str().len() - 1;
        let path = root.path().join("s".repeat(name_len));
        drop(UnixListener::bind(hidden_sibling(&path)).unwrap());
        replaces_stale(&path).await;
        let longer = root.path().join("s".repeat(name_len + 1));
        assert!(Socket::bind(&longer).is_err(), "no client could connect to it");
    }

    #[tokio::test]
    async fn a_directory_without_room_for_a_hidden_name_can_have_a_socket() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("d".repeat(PATH_MAX - root.path().as_os_str().len() - 3));
        fs::create_dir(&directory).unwrap();
        replaces_stale(&directory.join("s")).await;
    }
}
