//! Lets a copy finish although a writer trims the segments before they are read.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use strandline_core::storage::names::FileName;

use crate::disk::layer::DiskLayer;
use crate::disk::whole_file::if_found;
use crate::disk::{Access, Disk, DiskFile, Entry, Named};
use crate::sync::Locked;

/// The number of oldest segments that a listing opens for each journal. Trims reach the others later.
const OLDEST_MAX: usize = 64;
/// The number of open files after all listings. macOS allows a process 256 by default.
const HELD_MAX: usize = 160;

/// A directory for reading, whose listed segments stay readable after their removal.
pub(super) struct HeldSegments {
    disk: Arc<dyn Disk>,
    files: Mutex<BTreeMap<String, Arc<DiskFile>>>,
}

impl HeldSegments {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, files: Mutex::default() }
    }
}

impl DiskLayer for HeldSegments {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut entries = self.disk.list()?;
        let mut counts = BTreeMap::new();
        let mut files = self.files.locked();
        entries.sort_by(|a, b| a.name.cmp(&b.name));

        for Entry { name, .. } in entries.iter().filter(|entry| entry.is_file) {
            let FileName::Segment(journal, _) = FileName::of(name) else { continue };
            let count = counts.entry(journal).or_insert(0);
            *count += 1;
            if *count > OLDEST_MAX || files.len() == HELD_MAX || files.contains_key(name) {
                continue;
            }
            match if_found(self.disk.open(name, Access::Read)) {
                Ok(Some(file)) => {
                    files.insert(name.clone(), Arc::new(file));
                }
                Ok(None) => {}
                // The process may have no descriptor left, and the copy and the writer need some.
                Err(_) => {
                    files.clear();
                    break;
                }
            }
        }
        Ok(entries)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        // A held file is only the fallback, because a writer may have replaced it with a newer one.
        let file = match self.disk.open(name, access) {
            Ok(file) => Arc::new(file),
            Err(error) => match self.files.locked().get(name) {
                Some(held) if error.kind() == ErrorKind::NotFound => Arc::clone(held),
                _ => return Err(error),
            },
        };
        Ok(DiskFile::new(file))
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        self.disk.len(file.get::<Arc<DiskFile>>())
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        self.disk.look_up(name, file.get::<Arc<DiskFile>>())
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.disk.read_at(file.get::<Arc<DiskFile>>(), offset, buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::InMemory;

    #[test]
    fn only_a_limited_number_of_the_oldest_segments_stays_readable() {
        let disk: Arc<dyn Disk> = Arc::new(InMemory::default());
        let (held, name) = (HeldSegments::new(Arc::clone(&disk)), |n| format!("a-{n:020}.seg"));
        for first in [0, 100, 200, 300] {
            (first..first + 100).for_each(|n| drop(disk.create(&name(n)).unwrap()));
            assert_eq!(Disk::list(&held).unwrap().len(), 100);
            (first..first + 100).for_each(|n| disk.remove(&name(n)).unwrap());
        }
        let readable = (0..400).filter(|n| Disk::open(&held, &name(*n), Access::Read).is_ok());
        assert_eq!(Vec::from_iter(readable), Vec::from_iter((0..64).chain(100..164).chain(200..232)));
    }
}
