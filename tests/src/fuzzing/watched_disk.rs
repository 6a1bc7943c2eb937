//! A disk that counts reads, so that an endless loop or a repeated search fails an assertion.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use strandline::Disk;
use strandline::disk::{DiskFile, DiskLayer};
use strandline_sim::disk::SimDisk;

/// A simulated disk that counts reads.
#[derive(Debug)]
pub struct WatchedDisk {
    disk: SimDisk,
    calls: AtomicU64,
    bytes: AtomicU64,
    calls_max: AtomicU64,
}

impl WatchedDisk {
    /// Wraps a disk.
    #[must_use]
    pub const fn new(disk: SimDisk) -> Self {
        let (calls, bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { disk, calls, bytes, calls_max: AtomicU64::new(u64::MAX) }
    }

    /// Returns the disk without the counters.
    pub(super) const fn simulated(&self) -> &SimDisk {
        &self.disk
    }

    /// Resets the counters and limits the number of reads to `calls`, until the next call of
    /// [`end`](Self::end).
    pub(super) fn begin(&self, calls: u64) {
        self.calls.store(0, Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
        self.calls_max.store(calls, Ordering::Relaxed);
    }

    /// Removes the limit. Returns the number of bytes read since [`begin`](Self::begin).
    pub(super) fn end(&self) -> u64 {
        self.calls_max.store(u64::MAX, Ordering::Relaxed);
        self.bytes.load(Ordering::Relaxed)
    }
}

impl DiskLayer for WatchedDisk {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let calls = self.calls.fetch_add(1, Ordering::Relaxed);
        assert!(
            calls < self.calls_max.load(Ordering::Relaxed),
            "more than {calls} reads for files of this size"
        );
        let read = self.disk.read_at(file, offset, buffer)?;
        self.bytes.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}
