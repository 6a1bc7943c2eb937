//! A disk in memory.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
// These locks are never held during another call, so the model checker need not know them.
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::disk::sparse::SparseBytes;
use crate::disk::{Access, Disk, DiskFile, Entry, Named};
use crate::sync::Locked;

/// A directory in memory. Nothing in it is durable, and syncs do nothing.
#[derive(Default)]
pub(crate) struct InMemory {
    names: Mutex<BTreeMap<String, Contents>>,
}

/// The bytes of a file. Its name and its handles share them.
#[derive(Clone, Default)]
pub(crate) struct Contents(Arc<Mutex<SparseBytes>>);

struct MemoryFile {
    contents: Contents,
    access: Access,
}

impl Contents {
    pub(crate) fn of(file: &DiskFile) -> &Self {
        &file.get::<MemoryFile>().contents
    }

    pub(crate) fn bytes(&self) -> MutexGuard<'_, SparseBytes> {
        self.0.locked()
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn len(&self) -> u64 {
        self.bytes().size() as u64
    }
}

impl InMemory {
    pub(crate) fn names(&self) -> MutexGuard<'_, BTreeMap<String, Contents>> {
        self.names.locked()
    }
}

fn to_change(file: &DiskFile) -> io::Result<MutexGuard<'_, SparseBytes>> {
    match file.get::<MemoryFile>() {
        MemoryFile { contents, access: Access::ReadWrite } => Ok(contents.bytes()),
        MemoryFile { access: Access::Read, .. } => Err(ErrorKind::PermissionDenied.into()),
    }
}

/// Converts an offset. Adding the length of a slice to the result cannot overflow.
fn position(offset: u64) -> io::Result<usize> {
    isize::try_from(offset).map(isize::unsigned_abs).map_err(|_| ErrorKind::InvalidInput.into())
}

impl Disk for InMemory {
    fn list(&self) -> io::Result<Vec<Entry>> {
        let entry = |(name, contents): (&String, &Contents)| Entry {
            name: name.clone(),
            len: contents.len(),
            is_file: true,
        };
        Ok(self.names().iter().map(entry).collect())
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        let mut names = self.names();
        if names.contains_key(name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let contents = names.entry(name.to_string()).or_default().clone();
        Ok(DiskFile::new(MemoryFile { contents, access: Access::ReadWrite }))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let contents = self.names().get(name).cloned().ok_or(ErrorKind::NotFound)?;
        Ok(DiskFile::new(MemoryFile { contents, access }))
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        Ok(Contents::of(file).len())
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        let contents = Contents::of(file);
        let is_same = self.names().get(name).is_some_and(|named| named.is(contents));
        Ok(is_same.then(|| Named { len: contents.len(), is_linked: false }))
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(Contents::of(file).bytes().read(position(offset)?, buffer))
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        to_change(file)?.write(position(offset)?, data);
        Ok(data.len())
    }

    fn sync(&self, _: &DiskFile) -> io::Result<()> {
        Ok(())
    }

    /// No sync fails in memory.
    fn write_through(&self, _: &DiskFile, _: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        to_change(file)?.resize(position(len)?);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = self.names();
        let contents = names.remove(from).ok_or(ErrorKind::NotFound)?;
        names.insert(to.to_string(), contents);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.names().remove(name).map(drop).ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }
}
