//! An open directory. Files are reached by their paths, so the directory must not move.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use winapi_util::file::information;
use windows_sys::Win32::Storage::FileSystem::{
    FILE_ATTRIBUTE_REPARSE_POINT, FILE_FLAG_BACKUP_SEMANTICS, FILE_FLAG_OPEN_REPARSE_POINT, FILE_SHARE_READ,
    FILE_SHARE_WRITE,
};

use crate::disk::sharing::{SharedNames, patiently, remove_aside};
use crate::disk::std_disk::{FileStatus, Links};
use crate::disk::whole_file::if_found;
use crate::disk::{Access, DiskSpace, Entry};
use crate::sync::Locked;

#[derive(Debug)]
pub(crate) struct Folder {
    /// The path without links, which could be changed. Its form also allows long paths, and names such as
    /// `aux.manifest`.
    path: PathBuf,
    /// While this handle is open, no program can move or delete the directory.
    _pin: File,
    /// The new names since the last sync.
    renamed: Mutex<BTreeSet<String>>,
}

impl Folder {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        // Some drivers cannot resolve a path. If the directory is missing, the next call reports it.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.into());
        let pin = open_directory(&path, Access::Read)?;
        if !pin.metadata()?.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        Ok(Self { path, _pin: pin, renamed: Mutex::default() })
    }

    /// On NTFS, flushing a directory also makes the path to it durable.
    pub(crate) fn sync_parents(&self, _path: &Path, _is_new: bool) -> io::Result<()> {
        self.sync()
    }

    /// No dependency offers the system's call without unsafe code.
    pub(crate) fn space(&self) -> Option<DiskSpace> {
        None
    }

    pub(super) fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the names that are UTF-8.
    pub(crate) fn names(&self) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(&self.path)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.insert(name);
            }
        }
        Ok(names)
    }

    /// Looks up an entry. Returns `None` if it was removed meanwhile. This asks the file, because the length in
    /// the directory can be stale.
    pub(crate) fn entry(&self, name: &str) -> io::Result<Option<Entry>> {
        let path = self.path_of(name);
        let (len, is_file) = match patiently(self, || fs::metadata(&path)) {
            Ok(found) if found.is_file() => (found.len(), true),
            Ok(_) => (0, false),
            // If a link without a target has the name of a segment, opening it reports the error. Without the
            // entry, or with a length of 0, the journal would just look shorter.
            Err(_) if path.is_symlink() => (1, true),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(Entry { name: name.into(), len, is_file }))
    }

    pub(crate) fn modified(&self, name: &str) -> Option<std::time::SystemTime> {
        fs::metadata(self.path_of(name)).ok()?.modified().ok()
    }

    pub(crate) fn create(&self, name: &str) -> io::Result<File> {
        let created = self.open_with(name, File::options().read(true).write(true).create_new(true));
        created.map_err(|error| match error.kind() {
            ErrorKind::IsADirectory => ErrorKind::AlreadyExists.into(),
            _ => error,
        })
    }

    pub(crate) fn open_existing(&self, name: &str, access: Access) -> io::Result<File> {
        self.open_with(name, File::options().read(true).write(access == Access::ReadWrite))
    }

    fn open_with(&self, name: &str, options: &OpenOptions) -> io::Result<File> {
        patiently(self, || options.open(self.path_of(name)).map_err(|error| self.explain(name, error)))
    }

    /// Windows reports a directory in place of a file as a lack of permission.
    fn explain(&self, name: &str, error: io::Error) -> io::Error {
        let is_directory = error.kind() == ErrorKind::PermissionDenied && self.path_of(name).is_dir();
        if is_directory { ErrorKind::IsADirectory.into() } else { error }
    }

    /// Returns the file that a name leads to, or `None` if there is none.
    pub(crate) fn identity(&self, name: &str, links: Links) -> io::Result<Option<FileStatus>> {
        let path = self.path_of(name);
        let flags = if links == Links::Keep { FILE_FLAG_OPEN_REPARSE_POINT } else { 0 };
        // A handle without any access blocks no other call.
        let opened =
            File::options().access_mode(0).custom_flags(flags | FILE_FLAG_BACKUP_SEMANTICS).open(&path);
        let file = match opened {
            // A deleted file can keep its name while it is open, and then denies this. Other causes are rare, and
            // it is safer to stop a writer than to let it write into such a file.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
                return Ok(None);
            }
            file => file?,
        };
        let found = identity_of(&file)?;
        // Deduplication and cloud folders use reparse points too.
        Ok(Some(FileStatus { is_symbolic_link: found.is_symbolic_link && path.is_symlink(), ..found }))
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        // Windows reports an open file in the way as a lack of permission.
        patiently(self, || self.rename_once(from, to)).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied if self.path_of(to).is_file() => {
                io::Error::new(ErrorKind::ResourceBusy, error)
            }
            _ => error,
        })?;
        self.renamed.locked().insert(to.into());
        Ok(())
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        // A rename would accept a directory.
        if fs::symlink_metadata(self.path_of(name)).is_ok_and(|found| found.is_dir()) {
            return Err(ErrorKind::IsADirectory.into());
        }
        remove_aside(self, name)
    }

    /// Flushing the directory is documented to be enough. But NTFS also keeps a name in the file's own record, so
    /// this flushes the renamed files too. It holds their lock, so that no other sync returns before that.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut renamed = self.renamed.locked();
        for name in &*renamed {
            // A file that is gone needs no flush, and a read-only one allows none.
            let is_writable =
                fs::metadata(self.path_of(name)).is_ok_and(|found| !found.permissions().readonly());
            if is_writable && let Some(file) = if_found(self.open_with(name, File::options().write(true)))? {
                file.sync_all()?;
            }
        }
        renamed.clear();
        patiently(self, || open_directory(&self.path, Access::ReadWrite))?.sync_all()
    }
}

impl SharedNames for Folder {
    fn rename_once(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path_of(from), self.path_of(to)).map_err(|error| self.explain(to, error))
    }

    fn delete_once(&self, name: &str) -> io::Result<()> {
        let path = self.path_of(name);
        fs::remove_file(&path).or_else(|error| {
            // Not every file system deletes a read-only file.
            let found = fs::symlink_metadata(&path).map(|found| found.permissions());
            let Some(mut permissions) = found.ok().filter(fs::Permissions::readonly) else {
                return Err(error);
            };
            #[allow(clippy::permissions_set_readonly_false, reason = "this only clears an attribute here")]
            permissions.set_readonly(false);
            fs::set_permissions(&path, permissions).and_then(|()| fs::remove_file(&path))
        })
    }

    /// An open or deleted file in the way is reported as a lack of permission.
    fn is_blocked(&self, error: &io::Error) -> bool {
        super::is_in_use(error) || error.kind() == ErrorKind::PermissionDenied
    }
}

/// A virus scanner that reads a file in the directory blocks this.
pub(crate) fn rename_directory(from: &Path, to: &Path) -> io::Result<()> {
    let parent = Folder::open(from.parent().unwrap_or(from))?;
    patiently(&parent, || fs::rename(from, to))
}

/// Only a handle with write access can flush.
fn open_directory(path: &Path, access: Access) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(access == Access::ReadWrite).share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE);
    options.custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
}

pub(crate) fn identity_of(file: &File) -> io::Result<FileStatus> {
    let found = information(file)?;
    Ok(FileStatus {
        // Wine reports 0 for a file that was renamed while it was open.
        device: Some(found.volume_serial_number()).filter(|volume| *volume != 0),
        inode: found.file_index(),
        len: found.file_size(),
        links: found.number_of_links(),
        is_symbolic_link: found.file_attributes() & u64::from(FILE_ATTRIBUTE_REPARSE_POINT) != 0,
    })
}
