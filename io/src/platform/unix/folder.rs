//! An open directory. All files are reached through its handle, never through its path.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, Stat, StatVfs, StatVfsMountFlags, fstatvfs, openat, renameat,
    statat, unlinkat,
};
use rustix::io::{Errno, retry_on_intr};

use crate::disk::failure::DirectoryRemoved;
use crate::disk::sharing::SharedNames;
use crate::disk::std_disk::{FileStatus, Links};
use crate::disk::{Access, DiskSpace, Entry};

/// Records can be private, so only the owner can read the files, whatever the umask is.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

#[derive(Debug)]
pub(crate) struct Folder {
    directory: File,
}

impl Folder {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        // With `DIRECTORY`, opening a FIFO fails instead of blocking.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let directory = retry_on_intr(|| rustix::fs::open(path, flags, Mode::empty()))?;
        Ok(Self { directory: directory.into() })
    }

    /// Syncs the directories above this one, so that the path to this directory is durable.
    ///
    /// This includes directories that existed before, because `mkdir` or a killed run may have created them
    /// without a sync. The function stops at a mount point, and at a directory that the user cannot read.
    ///
    /// If this directory `is_new`, its parent must be synced, so it is an error if the user cannot read that one.
    pub(crate) fn sync_parents(&self, path: &Path, is_new: bool) -> io::Result<()> {
        let device = self.directory.metadata()?.dev();
        for (index, parent) in path.ancestors().skip(1).enumerate() {
            let is_optional = index > 0 || !is_new;
            let parent = match File::open(parent) {
                Err(error) if is_optional && error.kind() == ErrorKind::PermissionDenied => break,
                parent => parent?,
            };
            if parent.metadata()?.dev() != device {
                break;
            }
            // On macOS, the read-only system volume has the same device as the data below it.
            let is_read_only =
                || fstatvfs(&parent).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY));
            match parent.sync_all() {
                Err(_) if is_optional && is_read_only() => break,
                synced => synced?,
            }
        }
        Ok(())
    }

    pub(super) fn open_file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let mode = Mode::RUSR | Mode::WUSR;
        let file = retry_on_intr(|| openat(&self.directory, name, flags | OFlags::CLOEXEC, mode));
        file.map(File::from).map_err(|error| self.explain(error))
    }

    /// Looks up an entry. Returns `None` if it was removed meanwhile.
    pub(crate) fn entry(&self, name: &str) -> io::Result<Option<Entry>> {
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
        Ok(Some(Entry { name: name.to_owned(), len, is_file }))
    }

    /// Returns the file that a name leads to, or `None` if there is none.
    pub(crate) fn identity(&self, name: &str, links: Links) -> io::Result<Option<FileStatus>> {
        let flags = if links == Links::Keep { AtFlags::SYMLINK_NOFOLLOW } else { AtFlags::empty() };
        match identity_at(&self.directory, name, flags) {
            Ok(found) => Ok(Some(found)),
            Err(Errno::NOENT) if self.directory.metadata()?.nlink() > 0 => Ok(None),
            Err(error) => Err(self.explain(error)),
        }
    }

    #[allow(
        clippy::useless_conversion,
        clippy::unnecessary_fallible_conversions,
        reason = "the types differ between systems"
    )]
    pub(crate) fn modified(&self, name: &str) -> Option<SystemTime> {
        let found = statat(&self.directory, name, AtFlags::empty()).ok()?;
        let seconds = Duration::from_secs(found.st_mtime.try_into().ok()?);
        let fraction = Duration::from_nanos(found.st_mtime_nsec.try_into().ok()?);
        SystemTime::UNIX_EPOCH.checked_add(seconds)?.checked_add(fraction)
    }

    /// Distinguishes a missing file from a deleted directory.
    fn explain(&self, error: Errno) -> io::Error {
        let removed =
            error == Errno::NOENT && self.directory.metadata().is_ok_and(|found| found.nlink() == 0);
        if removed { DirectoryRemoved.into() } else { error.into() }
    }

    /// Returns the names that are UTF-8.
    pub(crate) fn names(&self) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for entry in Dir::read_from(&self.directory)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().to_str() else { continue };
            if name != "." && name != ".." {
                names.insert(name.to_owned());
            }
        }
        // A deleted directory must not look like an empty journal.
        if names.is_empty() && self.directory.metadata()?.nlink() == 0 {
            return Err(DirectoryRemoved.into());
        }
        Ok(names)
    }

    pub(crate) fn create(&self, name: &str) -> io::Result<File> {
        let file = self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        // The umask may have removed permissions. Without them, the next open would fail.
        file.set_permissions(Permissions::from_mode(FILE_MODE))?;
        hand_over(&file, || self.directory.metadata());
        Ok(file)
    }

    pub(crate) fn open_existing(&self, name: &str, access: Access) -> io::Result<File> {
        match access {
            Access::ReadWrite => self.open_file(name, OFlags::RDWR),
            Access::Read => self.open_file(name, OFlags::RDONLY).inspect(skip_access_times),
        }
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.rename_once(from, to)
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        self.delete_once(name)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.directory.sync_all()
    }

    pub(crate) fn space(&self) -> Option<DiskSpace> {
        usable_space(&fstatvfs(&self.directory).ok()?)
    }
}

/// Leaves out the reserve of root, as the percentage of `df` does. Some file systems report no blocks at all.
fn usable_space(found: &StatVfs) -> Option<DiskSpace> {
    let used_blocks = found.f_blocks.saturating_sub(found.f_bfree);
    let free_bytes = found.f_bavail.saturating_mul(found.f_frsize);
    let size_bytes = used_blocks.saturating_mul(found.f_frsize).saturating_add(free_bytes);
    (size_bytes > 0).then_some(DiskSpace { free_bytes, size_bytes })
}

/// An open file blocks nothing, so one attempt is enough.
impl SharedNames for Folder {
    fn rename_once(&self, from: &str, to: &str) -> io::Result<()> {
        renameat(&self.directory, from, &self.directory, to).map_err(|error| self.explain(error))
    }

    fn delete_once(&self, name: &str) -> io::Result<()> {
        unlinkat(&self.directory, name, AtFlags::empty()).map_err(|error| self.explain(error))
    }

    fn is_blocked(&self, _: &io::Error) -> bool {
        false
    }
}

pub(crate) fn rename_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(DIRECTORY_MODE).create(path)?;
    fs::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE))
}

/// Transfers a directory that root has created to the owner of `original`.
pub(crate) fn copy_owner(original: &Path, directory: &Path) {
    // Another user may have put a link in the place of the directory.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(directory) = rustix::fs::open(directory, flags, Mode::empty()) {
        hand_over(&directory.into(), || fs::metadata(original));
    }
}

/// Transfers a private file that root has created to the owner of another file, so that this user can open it. A failure
/// is not an error, because some file systems have no owners.
fn hand_over(file: &File, other: impl FnOnce() -> io::Result<fs::Metadata>) {
    if rustix::process::geteuid().is_root()
        && let Ok(other) = other()
        && other.uid() != 0
    {
        _ = fchown(file, Some(other.uid()), Some(other.gid()));
    }
}

/// Saves each read the check of the file's access time. Only the owner of the file may ask for that.
#[cfg(target_os = "linux")]
fn skip_access_times(file: &File) {
    _ = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
}

#[cfg(not(target_os = "linux"))]
fn skip_access_times(_: &File) {}

/// Looks up the file that a name refers to, without its timestamps.
#[cfg(target_os = "linux")]
fn identity_at(directory: impl AsFd, name: &str, flags: AtFlags) -> Result<FileStatus, Errno> {
    use rustix::fs::{StatxFlags, makedev, statx};
    let fields = StatxFlags::TYPE | StatxFlags::INO | StatxFlags::SIZE | StatxFlags::NLINK;
    match statx(&directory, name, flags, fields) {
        // The kernel does not have `statx` yet, or a container forbids it.
        Err(Errno::NOSYS) => statat(directory, name, flags).map(FileStatus::from),
        result => result.map(|stat| FileStatus {
            device: Some(makedev(stat.stx_dev_major, stat.stx_dev_minor)),
            inode: stat.stx_ino,
            len: stat.stx_size,
            links: stat.stx_nlink.into(),
            is_symbolic_link: is_symbolic_link(stat.stx_mode.into()),
        }),
    }
}

#[cfg(not(target_os = "linux"))]
fn identity_at(directory: impl AsFd, name: &str, flags: AtFlags) -> Result<FileStatus, Errno> {
    statat(directory, name, flags).map(FileStatus::from)
}

#[cfg(target_os = "linux")]
pub(crate) fn identity_of(file: &File) -> io::Result<FileStatus> {
    Ok(identity_at(file, "", AtFlags::EMPTY_PATH)?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn identity_of(file: &File) -> io::Result<FileStatus> {
    Ok(rustix::fs::fstat(file)?.into())
}

impl From<Stat> for FileStatus {
    #[allow(
        clippy::useless_conversion,
        clippy::unnecessary_cast,
        clippy::cast_sign_loss,
        reason = "the types depend on the system"
    )]
    fn from(stat: Stat) -> Self {
        Self {
            device: Some(stat.st_dev as u64),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_of_root_is_neither_free_nor_a_part_of_the_size() {
        let real = || rustix::fs::statvfs("/").unwrap();
        let reserved = StatVfs { f_frsize: 512, f_blocks: 100, f_bfree: 30, f_bavail: 10, ..real() };
        assert_eq!(usable_space(&reserved), Some(DiskSpace { free_bytes: 10 * 512, size_bytes: 80 * 512 }));
        assert_eq!(usable_space(&StatVfs { f_blocks: 0, f_bfree: 0, f_bavail: 0, ..real() }), None);
    }
}
