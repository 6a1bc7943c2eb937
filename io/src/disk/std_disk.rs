//! The real disk: a directory of the operating system's file system.

use std::ffi::CStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, openat, renameat, statat, unlinkat};
use rustix::io::{Errno, retry_on_intr};

use crate::disk::backlog::start_storing;
use crate::disk::failure::DirectoryRemoved;
use crate::disk::{Access, Disk, DiskFile, Entry, Named};

/// Records can be private, so only the owner can read the files, whatever the umask is.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// A directory of the operating system's file system.
///
/// The path is used only once, to open the directory. All files are accessed through the open directory. So a
/// directory that is moved while it is open remains the same journal, and a new directory at the old path is
/// ignored.
///
/// New files get the mode 0600 and new directories 0700, whatever the umask is. Opening and listing files
/// follows symbolic links.
#[derive(Debug)]
pub struct StdDisk {
    /// The path at which the directory was opened, for messages.
    path: PathBuf,
    directory: File,
}

impl StdDisk {
    /// Opens the directory. If it is missing, this creates it and its missing parents, and makes their
    /// entries durable.
    ///
    /// # Errors
    /// Returns `NotADirectory` if the path leads to something else, or another error of the file system.
    pub fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let created = create_missing(&path)?;
        let disk = Self::open(path)?;
        disk.sync_parents(created)?;
        Ok(disk)
    }

    /// Opens an existing directory. This changes nothing, so a reader needs no write permission.
    ///
    /// # Errors
    /// Returns `NotFound`, `NotADirectory` or another error of the file system.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        // With `DIRECTORY`, opening a FIFO fails instead of blocking.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = retry_on_intr(|| rustix::fs::open(&path, flags, Mode::empty()))?;
        Ok(Self { path, directory: directory.into() })
    }

    /// Returns the absolute path at which the directory was opened. It may have been moved since.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Syncs the directories above this one, so that the path to this directory is durable.
    ///
    /// This includes directories that existed before, because an earlier run may have created them and been
    /// killed before it synced them. Such a run created directories on one file system only, and made them
    /// readable. So the function stops at a mount point, and at a directory that the user cannot read.
    ///
    /// The nearest `created` parents contain directories that this run has created. They must be synced, so
    /// it is an error if the user cannot read them.
    fn sync_parents(&self, created: usize) -> io::Result<()> {
        let device = self.directory.metadata()?.dev();
        for (index, parent) in self.path.ancestors().skip(1).enumerate() {
            let parent = match File::open(parent) {
                Err(error) if index >= created && error.kind() == ErrorKind::PermissionDenied => break,
                parent => parent?,
            };
            if parent.metadata()?.dev() != device {
                break;
            }
            parent.sync_all()?;
        }
        Ok(())
    }

    pub(super) fn open_file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let mode = Mode::RUSR | Mode::WUSR;
        let file = retry_on_intr(|| openat(&self.directory, name, flags | OFlags::CLOEXEC, mode));
        file.map(File::from).map_err(|error| self.explain(error))
    }

    /// Looks up an entry. Returns `None` if it was removed meanwhile, or if its name is not UTF-8.
    fn entry(&self, name: &CStr) -> io::Result<Option<Entry>> {
        let Ok(text) = name.to_str() else { return Ok(None) };
        let found = match statat(&self.directory, name, AtFlags::empty()) {
            Ok(found) => found,
            Err(error) => match statat(&self.directory, name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => return Ok(None),
                Ok(found) if error == Errno::NOENT || is_symbolic_link(found.st_mode) => found,
                _ => return Err(error.into()),
            },
        };
        let len = u64::try_from(found.st_size).unwrap_or(0);
        let (len, is_file) = match FileType::from_raw_mode(found.st_mode) {
            FileType::RegularFile => (len, true),
            // A link whose target cannot be read is listed as a file. If the link has the name of a segment,
            // opening the segment then reports an error. Without this entry, the journal would just look
            // shorter. The length must not be 0, because an empty segment might be accepted without opening
            // it.
            FileType::Symlink => (len.max(1), true),
            _ => (0, false),
        };
        Ok(Some(Entry { name: text.to_owned(), len, is_file }))
    }

    /// Returns the file that a name leads to, or `None` if there is none.
    fn identity(&self, name: &str, flags: AtFlags) -> io::Result<Option<Identity>> {
        match Identity::of(&self.directory, name, flags) {
            Ok(found) => Ok(Some(found)),
            Err(Errno::NOENT) if self.directory.metadata()?.nlink() > 0 => Ok(None),
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Distinguishes a missing file from a deleted directory.
    fn explain(&self, error: Errno) -> io::Error {
        let removed =
            error == Errno::NOENT && self.directory.metadata().is_ok_and(|found| found.nlink() == 0);
        if removed { DirectoryRemoved.into() } else { error.into() }
    }
}

impl Disk for StdDisk {
    fn location(&self) -> Option<PathBuf> {
        Some(self.path.clone())
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in Dir::read_from(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if ![c".", c".."].contains(&name) {
                entries.extend(self.entry(name)?);
            }
        }
        // A deleted directory must not look like an empty journal.
        if entries.is_empty() && self.directory.metadata()?.nlink() == 0 {
            return Err(DirectoryRemoved.into());
        }
        Ok(entries)
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        let file = self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        // The umask may have removed permissions. Without them, the next open would fail.
        file.set_permissions(Permissions::from_mode(FILE_MODE))?;
        Ok(DiskFile::new(file))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let flags = if access == Access::ReadWrite { OFlags::RDWR } else { OFlags::RDONLY };
        self.open_file(name, flags).map(DiskFile::new)
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        Ok(file.get::<File>().metadata()?.len())
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        let Some(mut found) = self.identity(name, AtFlags::SYMLINK_NOFOLLOW)? else { return Ok(None) };
        let is_symbolic = found.is_symbolic_link;
        if is_symbolic {
            let Some(target) = self.identity(name, AtFlags::empty())? else { return Ok(None) };
            found = target;
        }
        // An open file keeps its inode from being used again, so a match needs no second system call.
        let is_same = file.identity.get().is_some_and(|own| found.is_same_file(own)) || {
            let own = Identity::of_open(file.get::<File>())?;
            file.identity.get_or_init(|| own);
            found.is_same_file(&own)
        };
        Ok(is_same.then_some(Named { len: found.len, is_linked: is_symbolic || found.links > 1 }))
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        file.get::<File>().read_at(buffer, offset)
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let written = file.get::<File>().write_at(data, offset)?;
        if let Some(range) = file.backlog.add(offset, &data[..written]) {
            start_storing(file.get::<File>(), range);
        }
        Ok(written)
    }

    /// Uses `fdatasync`, which also covers the length. It only omits the timestamps.
    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        file.backlog.clear();
        file.get::<File>().sync_data()
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        file.get::<File>().set_len(len)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        renameat(&self.directory, from, &self.directory, to).map_err(|error| self.explain(error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        unlinkat(&self.directory, name, AtFlags::empty()).map_err(|error| self.explain(error))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.directory.sync_all()
    }
}

/// Creates the directory and its missing parents, from the top down. Returns the number of directories that
/// were missing.
fn create_missing(path: &Path) -> io::Result<usize> {
    if path.is_dir() {
        return Ok(0);
    }
    let above = path.parent().map_or(Ok(0), create_missing)?;
    match DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE))?,
        // Another process has created the directory meanwhile.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            return Err(ErrorKind::NotADirectory.into());
        }
        Err(error) => return Err(error),
    }
    Ok(above + 1)
}

/// Identifies a file, with the metadata that the disk needs. It contains no timestamps.
///
/// Since Linux 6.13, reading a file's timestamps makes the next write update them. Reading them before each
/// write made synced appends a third slower.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    device: u64,
    inode: u64,
    pub(crate) len: u64,
    pub(crate) links: u64,
    pub(crate) is_symbolic_link: bool,
}

impl Identity {
    /// Looks up the file that a name refers to.
    #[cfg(target_os = "linux")]
    pub(crate) fn of(directory: impl AsFd, name: &str, flags: AtFlags) -> Result<Self, Errno> {
        use rustix::fs::{StatxFlags, makedev, statx};
        let fields = StatxFlags::TYPE | StatxFlags::INO | StatxFlags::SIZE | StatxFlags::NLINK;
        match statx(&directory, name, flags, fields) {
            // The kernel does not have `statx` yet, or a container forbids it.
            Err(Errno::NOSYS) => Self::with_timestamps(directory, name, flags),
            result => result.map(|stat| Self {
                device: makedev(stat.stx_dev_major, stat.stx_dev_minor),
                inode: stat.stx_ino,
                len: stat.stx_size,
                links: stat.stx_nlink.into(),
                is_symbolic_link: is_symbolic_link(stat.stx_mode.into()),
            }),
        }
    }

    /// Looks up the file that a name refers to.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn of(directory: impl AsFd, name: &str, flags: AtFlags) -> Result<Self, Errno> {
        Self::with_timestamps(directory, name, flags)
    }

    /// Returns the identity of an open file.
    #[cfg(target_os = "linux")]
    pub(crate) fn of_open(file: impl AsFd) -> Result<Self, Errno> {
        Self::of(file, "", AtFlags::EMPTY_PATH)
    }

    /// Returns the identity of an open file.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn of_open(file: impl AsFd) -> Result<Self, Errno> {
        rustix::fs::fstat(file).map(Self::from)
    }

    fn with_timestamps(directory: impl AsFd, name: &str, flags: AtFlags) -> Result<Self, Errno> {
        statat(directory, name, flags).map(Self::from)
    }

    pub(crate) fn is_same_file(&self, other: &Self) -> bool {
        (self.device, self.inode) == (other.device, other.inode)
    }
}

impl From<Stat> for Identity {
    #[allow(clippy::useless_conversion, clippy::unnecessary_cast, reason = "the types depend on the system")]
    fn from(stat: Stat) -> Self {
        Self {
            device: stat.st_dev as u64,
            inode: stat.st_ino.into(),
            len: u64::try_from(stat.st_size).unwrap_or(0),
            links: stat.st_nlink.into(),
            is_symbolic_link: is_symbolic_link(stat.st_mode.into()),
        }
    }
}

fn is_symbolic_link(mode: rustix::fs::RawMode) -> bool {
    FileType::from_raw_mode(mode) == FileType::Symlink
}
