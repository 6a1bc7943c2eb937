//! A locked directory that contains journals.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use strandline_core::JournalName;

use crate::directory::files::listing::{ListingError, journals};
use crate::directory::files::switch::finish_switch;
use crate::disk::Disk;
use crate::disk::address::NEXT_STEP;
use crate::disk::memory::InMemory;
use crate::disk::std_disk::{DirectoryLock, StdDisk};
use crate::sync::{Locked, Mutex};

/// The pause between two attempts of [`Directory::open_waiting`].
const WAIT_PAUSE: Duration = Duration::from_millis(25);

/// A directory of journals. No other process can open it for writing while this value or an open journal of
/// the directory exists. Reading needs no lock: see [`inspect`](crate::inspect).
///
/// The directory may be moved while it is open. Its journals then continue in the moved directory, and ignore
/// a new directory at the old path. If the directory is deleted, its journals stop at their next write and
/// report the cause. Windows refuses to move or delete an open directory.
///
/// Clones are handles of the same directory.
#[derive(Clone)]
pub struct Directory {
    shared: Arc<SharedDirectory>,
}

struct SharedDirectory {
    disk: Arc<dyn Disk>,
    open: Mutex<BTreeSet<JournalName>>,
    /// The lock on the directory. It is released when all handles of the directory are dropped and all
    /// journals are closed. Readers of a closed journal do not keep the directory locked.
    _lock: Option<DirectoryLock>,
}

/// The error of opening a directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirectoryError {
    /// This or another process has the directory open for writing. A child that a writer has forked holds
    /// the lock too, until it ends or calls `exec`.
    #[error(
        "{path} is already open for writing, in this process, another one, or a child that a writer has \
         forked; close it there first (reading needs no lock)"
    )]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The path does not lead to a directory.
    #[error("{path} is not a directory; choose another path or rename the existing file")]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },
    /// The path is a symbolic link whose target is missing.
    #[error("{path} is a symbolic link to a missing directory; create that directory, or remove the link")]
    DanglingLink {
        /// The path.
        path: PathBuf,
    },
    /// The user has no permission to open or create the directory.
    #[error("{path} cannot be opened: {source}; {}", remedy_of_denial(source))]
    Denied {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another error of the system.
    #[error("{path} cannot be opened: {source}")]
    Io {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The path does not exist, and is the address of a server, such as `http://host:7878`, `unix:bus.sock` or
    /// `localhost:7878`. A path that begins with `/` or `./` is never an address.
    #[error("{address} is an address, not a directory; {NEXT_STEP}")]
    Address {
        /// The address, without its credentials.
        address: String,
    },
    /// The path does not exist, and is probably not meant as a directory, such as `:memory:`, `~/shop` or `${DATA}`.
    #[error("the path {path:?} {cause}; to use a directory with this very name, create it first")]
    Placeholder {
        /// The path.
        path: PathBuf,
        /// The probable mistake, and its remedy.
        cause: &'static str,
    },
    /// Neither the path nor its parent exists. Only the last component of a path is created.
    #[error(
        "{path} is not created, because its parent {parent} is missing; check the path and that its volume is \
         mounted, or create the parent first"
    )]
    MissingParent {
        /// The path.
        path: PathBuf,
        /// The absolute path of the parent.
        parent: PathBuf,
    },
}

/// A file system can make itself read-only after a disk error.
fn remedy_of_denial(source: &io::Error) -> &'static str {
    match source.kind() {
        ErrorKind::ReadOnlyFilesystem => "check for disk errors, and mount the file system again for writing",
        _ => "check the permissions of the directory and its parents",
    }
}

/// The journal with this name is already open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the journal {0} is already open; clone its handle, or close it first")]
pub struct AlreadyOpen(pub JournalName);

impl Directory {
    /// Opens a directory for writing. A missing directory is created with mode 0700, if its parent exists.
    ///
    /// The operating system holds the lock, on the file `.lock` and, except on Windows, on the directory. So
    /// the lock ends with the process, even after a crash, unless a forked child has inherited it.
    ///
    /// # Errors
    /// Returns a [`DirectoryError`] if the directory cannot be opened or created. If another writer holds the
    /// lock, the call retries for about 20 milliseconds before it fails.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, DirectoryError> {
        Self::open_through(path, |disk| disk)
    }

    /// Opens a directory like [`open`](Directory::open), but waits up to `timeout` for another writer to close
    /// it. Waiting writers get the lock in no particular order.
    ///
    /// # Errors
    /// Returns [`DirectoryError::Locked`] after the timeout, and any other [`DirectoryError`] at once.
    pub fn open_waiting(path: impl AsRef<Path>, timeout: Duration) -> Result<Self, DirectoryError> {
        let started = std::time::Instant::now();
        loop {
            // Each attempt opens the path again, because the other writer may replace the directory.
            match Self::open(&path) {
                Err(DirectoryError::Locked { .. }) if started.elapsed() < timeout => {
                    std::thread::sleep(WAIT_PAUSE.min(timeout.saturating_sub(started.elapsed())));
                }
                result => return result,
            }
        }
    }

    /// Creates an empty directory in memory, for tests. Journals, buses and sessions can be closed and opened
    /// again in it. Its files end with its last handle, and preallocated zeros take no memory.
    ///
    /// ```
    /// use strandline::{Config, Directory, EventDraft, EventJournal};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let directory = Directory::in_memory();
    /// let (journal, _) = EventJournal::open_with(&directory, "orders", Config::default())?;
    /// journal.append(EventDraft::new("order.placed", "/shop", b"7"))?;
    /// journal.close()?;
    ///
    /// let (journal, _) = EventJournal::open_with(&directory, "orders", Config::default())?;
    /// assert_eq!(journal.events(..).count(), 1);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn in_memory() -> Self {
        Self::on(InMemory::default())
    }

    /// Opens a directory like [`open`](Directory::open), with a [layer](crate::disk::DiskLayer) over the file
    /// system.
    ///
    /// # Errors
    /// Returns a [`DirectoryError`], as [`open`](Directory::open) does.
    pub fn open_through<D: Disk>(
        path: impl AsRef<Path>,
        layer: impl FnOnce(StdDisk) -> D,
    ) -> Result<Self, DirectoryError> {
        let path = path.as_ref();
        let disk = StdDisk::create(path).map_err(|error| DirectoryError::new(path, error))?;
        let lock = disk.lock().map_err(|error| DirectoryError::new(path, error))?;
        finish_switch(&disk).map_err(|error| DirectoryError::new(path, io::Error::other(error)))?;
        Ok(Self::with_lock(layer(disk), Some(lock)))
    }

    /// Uses a directory on the caller's disk. This takes no lock, so the caller must ensure that there is
    /// only one writer.
    #[must_use]
    pub fn on(disk: impl Disk) -> Self {
        Self::with_lock(disk, None)
    }

    fn with_lock(disk: impl Disk, lock: Option<DirectoryLock>) -> Self {
        Self {
            shared: Arc::new(SharedDirectory { disk: Arc::new(disk), open: Mutex::default(), _lock: lock }),
        }
    }

    /// Returns the names of the existing journals, in alphabetical order.
    ///
    /// # Errors
    /// Returns a [`ListingError`] if the directory cannot be listed.
    pub fn journals(&self) -> Result<Vec<JournalName>, ListingError> {
        journals(&*self.shared.disk)
    }

    /// Returns the disk that contains the directory.
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.shared.disk
    }

    /// Reserves a journal's name until the lease is dropped.
    pub(crate) fn lease(&self, journal: &JournalName) -> Result<Lease, AlreadyOpen> {
        if self.shared.open.locked().insert(journal.clone()) {
            Ok(Lease { directory: Arc::clone(&self.shared), journal: journal.clone() })
        } else {
            Err(AlreadyOpen(journal.clone()))
        }
    }
}

impl DirectoryError {
    /// Wraps the refusal of a new directory, for a call that returns the errors of the system.
    pub(crate) fn into_io(self) -> io::Error {
        let is_missing = matches!(self, Self::MissingParent { .. });
        io::Error::new(if is_missing { ErrorKind::NotFound } else { ErrorKind::InvalidInput }, self)
    }

    fn new(path: &Path, source: io::Error) -> Self {
        let source = match source.downcast::<Self>() {
            Ok(error) => return error,
            Err(source) => source,
        };
        let path = path.to_path_buf();
        match source.kind() {
            ErrorKind::WouldBlock => Self::Locked { path },
            _ if path.is_symlink() && !path.exists() => Self::DanglingLink { path },
            ErrorKind::NotADirectory => Self::NotADirectory { path },
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Self::Denied { path, source },
            _ => Self::Io { path, source },
        }
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory").field("open", &*self.shared.open.locked()).finish_non_exhaustive()
    }
}

/// The right to write one journal. It keeps the directory locked.
pub(crate) struct Lease {
    directory: Arc<SharedDirectory>,
    journal: JournalName,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.directory.open.locked().remove(&self.journal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RecordJournal;
    use std::error::Error;
    use strandline_core::Seq;

    #[test]
    fn a_locked_directory_cannot_be_opened_again() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("journal");
        let first = Directory::open(&path).unwrap();
        let error = Directory::open(&path).err().unwrap();
        assert!(matches!(&error, DirectoryError::Locked { path: locked } if *locked == path), "{error}");
        let lease = first.lease(&JournalName::parse("a").unwrap()).unwrap();
        drop(first);
        assert!(Directory::open(&path).is_err(), "an open journal keeps the lock");
        drop(lease);
        assert!(Directory::open(&path).is_ok());
    }

    #[test]
    fn waiting_writers_take_turns() {
        let root = tempfile::tempdir().unwrap();
        let held = Directory::open(root.path()).unwrap();
        let timeout = Duration::from_millis(60);
        let started = std::time::Instant::now();
        let error = Directory::open_waiting(root.path(), timeout).unwrap_err();
        assert!(started.elapsed() >= timeout);
        assert!(matches!(error, DirectoryError::Locked { .. }) && error.to_string().contains("forked"));
        let append = || {
            let directory = Directory::open_waiting(root.path(), Duration::MAX).unwrap();
            let config = crate::Config { preallocate_bytes: 0, ..crate::Config::default() };
            RecordJournal::open_with(&directory, "a", config).unwrap().0.append(b"x").unwrap().get()
        };
        let numbers = std::thread::scope(|scope| {
            let writers = [(); 4].map(|()| scope.spawn(append));
            drop(held);
            BTreeSet::from(writers.map(|writer| writer.join().unwrap()))
        });
        assert!(numbers.into_iter().eq(0..4));
        let file = Directory::open_waiting(root.path().join(".lock"), Duration::MAX);
        assert!(matches!(file, Err(DirectoryError::NotADirectory { .. })));
    }

    #[test]
    fn a_bus_in_memory_can_be_opened_again() {
        use crate::bus::{BusSettings, EventBus};
        let directory = Directory::in_memory();
        for expected in 1..=3 {
            let (bus, _) = EventBus::open_with(&directory, BusSettings::default()).unwrap();
            assert!(EventBus::open_with(&directory, BusSettings::default()).is_err());
            assert_eq!(bus.publish(crate::EventDraft::new("t", "/s", b"1")).unwrap(), Seq::new(expected));
            bus.close().unwrap();
        }
        assert_eq!(Directory::in_memory().journals().unwrap(), []);
    }

    /// The other process is this test, started again.
    #[test]
    fn another_process_cannot_open_a_locked_directory() {
        const CHILD: &str = "STRANDLINE_LOCK_TEST";
        if let Ok(path) = std::env::var(CHILD) {
            assert!(matches!(Directory::open(path), Err(DirectoryError::Locked { .. })));
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let _held = Directory::open(root.path()).unwrap();
        strandline_testkit::assert_one_test_passes(
            std::process::Command::new(std::env::current_exe().unwrap())
                .args([
                    "--exact",
                    "directory::files::directory::tests::another_process_cannot_open_a_locked_directory",
                ])
                .env(CHILD, root.path()),
        );
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1, "only the lock file remains");
    }

    #[test]
    fn an_open_journal_cannot_be_opened_again() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path()).unwrap();
        let (a, b) = (JournalName::parse("a").unwrap(), JournalName::parse("b").unwrap());
        let lease = directory.lease(&a).unwrap();
        assert_eq!(directory.lease(&a).err(), Some(AlreadyOpen(a.clone())));
        assert!(directory.lease(&b).is_ok());
        drop(lease);
        assert!(directory.lease(&a).is_ok());
    }

    #[test]
    fn a_file_cannot_be_opened_as_a_directory() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        std::fs::write(&path, "").unwrap();
        let error = Directory::open(&path).err().unwrap();
        assert!(matches!(error, DirectoryError::NotADirectory { .. }), "{error}");
        assert!(error.to_string().contains("file is not a directory"), "{error}");
        let denied = DirectoryError::new(&path, ErrorKind::PermissionDenied.into());
        assert!(matches!(denied, DirectoryError::Denied { .. }), "{denied}");
        assert!(denied.to_string().contains("check the permissions"), "{denied}");
        let read_only = DirectoryError::new(&path, ErrorKind::ReadOnlyFilesystem.into());
        assert!(read_only.to_string().contains("mount the file system again"), "{read_only}");
    }

    #[test]
    fn a_closed_journal_does_not_keep_the_lock() {
        let root = tempfile::tempdir().unwrap();
        let open = || {
            RecordJournal::open_with(&Directory::open(root.path())?, "a", crate::Config::default())
                .map_err(Box::<dyn Error>::from)
        };
        let (first, _) = open().unwrap();
        assert!(open().is_err());
        first.append(b"one").unwrap();
        first.close().unwrap();
        let (second, _) = open().unwrap();
        assert_eq!(second.append(b"two").unwrap(), Seq::new(1));
        assert_eq!(first.durable_end(), Seq::new(1));
    }
}
