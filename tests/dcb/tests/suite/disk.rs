//! Disks that fail on request.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::{Directory, Disk};

/// The faults of all disks of a store. Only the first disk that reaches the limit becomes full.
#[derive(Clone, Default)]
pub(crate) struct Faults {
    /// The number of events after which the disk is full in the next write that has more.
    full_after: Arc<Mutex<Option<usize>>>,
    is_unreadable: Arc<AtomicBool>,
}

impl Faults {
    /// Creates a real directory that has these faults.
    pub(crate) fn directory(&self, path: &Path) -> Directory {
        std::fs::create_dir_all(path).unwrap();
        Directory::on(Failing(StdDisk::open(path).unwrap(), self.clone()))
    }

    /// Whether the disk is yet to become full.
    pub(crate) fn will_fill(&self) -> bool {
        self.full_after.lock().unwrap().is_some()
    }

    pub(crate) fn fill_after(&self, events: usize) {
        *self.full_after.lock().unwrap() = Some(events);
    }

    pub(crate) fn fail_reads(&self) {
        self.is_unreadable.store(true, Ordering::SeqCst);
    }

    pub(crate) fn end_read(&self) {
        self.is_unreadable.store(false, Ordering::SeqCst);
    }
}

struct Failing(StdDisk, Faults);

impl DiskLayer for Failing {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        match self.1.is_unreadable.load(Ordering::SeqCst) {
            true => Err(io::Error::other("the disk cannot be read")),
            false => self.0.read_at(file, offset, buffer),
        }
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        // A frame with the domain 0 is a mark.
        let is_event = |(_, head): &(usize, &[u8])| head.starts_with(b"PCPJ") && head[5] != 0;
        let mut full_after = self.1.full_after.lock().unwrap();
        let Some((start, _)) = full_after.and_then(|n| data.windows(6).enumerate().filter(is_event).nth(n))
        else {
            return self.0.write_at(file, offset, data);
        };
        *full_after = None;
        self.0.write_at(file, offset, &data[..start + 20])?;
        Err(io::ErrorKind::StorageFull.into())
    }
}
