//! Proves that this user has written a file in a directory that others may share.
//!
//! Only unsafe code could ask Windows for the owner. So the writer keeps a copy in the profile of the user, where
//! other users cannot write, and a reader accepts the file only if it equals this copy.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Lets [`read_own`] accept a file while this value exists. A directory has one such file.
pub(crate) struct OwnerProof(PathBuf);

impl OwnerProof {
    pub(crate) fn new(directory: &Path, contents: &[u8]) -> io::Result<Self> {
        let copy = copy_for(directory)?;
        let written =
            copy.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&copy, contents));
        written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", copy.display())))?;
        Ok(Self(copy))
    }
}

impl Drop for OwnerProof {
    fn drop(&mut self) {
        // The next writer in this directory replaces a copy that remains.
        let _ = fs::remove_file(&self.0);
    }
}

/// Reads at most `limit` bytes of a file, unless another user has written it.
pub(crate) fn read_own(directory: &Path, name: &str, limit: u64) -> Option<Vec<u8>> {
    let copy = fs::read(copy_for(directory).ok()?).ok()?;
    let mut bytes = Vec::new();
    File::open(directory.join(name)).ok()?.take(limit).read_to_end(&mut bytes).ok()?;
    (bytes == copy).then_some(bytes)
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
        let proof = OwnerProof::new(root.path(), b"own").unwrap();
        assert_eq!(read().unwrap(), b"own");
        fs::write(root.path().join("file"), "foreign").unwrap();
        assert_eq!(read(), None);
        fs::write(root.path().join("file"), "own").unwrap();
        drop(proof);
        assert_eq!(read(), None);
    }
}
