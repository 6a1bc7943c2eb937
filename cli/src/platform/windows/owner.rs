//! Proves that this user has written a file in a directory that others may share.
//!
//! Only unsafe code could ask Windows for the owner. So the writer keeps a copy in the profile of the user, where
//! other users cannot write, and a reader accepts the file only if it equals this copy.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use windows_sys::Win32::Foundation::ERROR_SHARING_VIOLATION;

/// `FILE_SHARE_READ | FILE_SHARE_DELETE`, with which opening fails while a writer has the file open.
const SHARE_WITHOUT_WRITERS: u32 = 1 | 4;

/// Lets [`read_own`] accept a file while this value exists. A directory has one such file.
pub(crate) struct OwnerProof {
    copy: PathBuf,
    /// The handle that distinguishes the copy from one that a kill has left.
    _open: File,
}

impl OwnerProof {
    pub(crate) fn new(directory: &Path, _file: &File, contents: &[u8]) -> io::Result<Self> {
        let copy = copy_for(directory)?;
        let created = copy.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| File::create(&copy));
        let written = created.and_then(|mut file| file.write_all(contents).map(|()| file));
        let file =
            written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", copy.display())))?;
        Ok(Self { copy, _open: file })
    }
}

impl Drop for OwnerProof {
    fn drop(&mut self) {
        // The next writer in this directory replaces a copy that remains.
        let _ = fs::remove_file(&self.copy);
    }
}

/// Reads at most `limit` bytes of a file, unless another user has written it. Also returns whether its
/// [`OwnerProof`] still exists.
pub(crate) fn read_own(directory: &Path, name: &str, limit: u64) -> Option<(Vec<u8>, bool)> {
    let copy = copy_for(directory).ok()?;
    let opened = File::options().read(true).share_mode(SHARE_WITHOUT_WRITERS).open(&copy);
    let is_held =
        opened.is_err_and(|error| error.raw_os_error() == Some(ERROR_SHARING_VIOLATION.cast_signed()));
    let copy = fs::read(copy).ok()?;
    let mut bytes = Vec::new();
    File::open(directory.join(name)).ok()?.take(limit).read_to_end(&mut bytes).ok()?;
    (bytes == copy).then_some((bytes, is_held))
}

fn copy_for(directory: &Path) -> io::Result<PathBuf> {
    let profile = std::env::var_os("LOCALAPPDATA").map(PathBuf::from).filter(|path| path.is_absolute());
    let profile = profile.ok_or_else(|| io::Error::other("the variable LOCALAPPDATA names no directory"))?;
    let name = super::identity(directory)?.replace(':', "-");
    Ok(profile.join("strandline").join("servers").join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_only_while_it_equals_its_proof() {
        let root = tempfile::tempdir().unwrap();
        let read = || read_own(root.path(), "file", 100);
        fs::write(root.path().join("file"), "own").unwrap();
        assert_eq!(read(), None);
        let file = File::open(root.path().join("file")).unwrap();
        let proof = OwnerProof::new(root.path(), &file, b"own").unwrap();
        assert_eq!(read(), Some((b"own".to_vec(), true)));
        fs::write(root.path().join("file"), "foreign").unwrap();
        assert_eq!(read(), None);
        fs::write(root.path().join("file"), "own").unwrap();
        drop(proof);
        assert_eq!(read(), None);
    }
}
