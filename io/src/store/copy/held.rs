//! Lets a copy finish although a writer trims the segments before they are read.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use strandline_core::names::FileName;

use crate::disk::layer::DiskLayer;
use crate::disk::{Access, Disk, DiskFile, Entry, Named};

/// The number of oldest segments that a listing opens for each journal. Trims reach the others later, and a
/// process can open only a limited number of files.
const HELD_MAX: usize = 128;

/// A directory for reading, whose listed segments stay readable after their removal.
pub(super) struct Held {
    disk: Arc<dyn Disk>,
    files: Mutex<BTreeMap<String, Arc<DiskFile>>>,
}

impl Held {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, files: Mutex::default() }
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<String, Arc<DiskFile>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskLayer for Held {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let (mut entries, mut counts, mut files) = (self.disk.list()?, BTreeMap::new(), self.files());
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        for Entry { name, .. } in entries.iter().filter(|entry| entry.is_file) {
            let FileName::Segment(journal, _) = FileName::of(name) else { continue };
            let count = counts.entry(journal).and_modify(|count| *count += 1).or_insert(1);
            // If a file cannot be opened, its reader gets the error.
            if *count <= HELD_MAX
                && !files.contains_key(name)
                && let Ok(file) = self.disk.open(name, Access::Read)
            {
                files.insert(name.clone(), Arc::new(file));
            }
        }
        Ok(entries)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        // The name comes first, because a writer may have replaced the file.
        let file = self.disk.open(name, access).map(Arc::new).or_else(|error| {
            self.files().get(name).filter(|_| error.kind() == ErrorKind::NotFound).cloned().ok_or(error)
        });
        file.map(DiskFile::new)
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
