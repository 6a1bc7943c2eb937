//! A disk that changes some operations of another disk, for example to count them, delay them or make them
//! fail.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::SystemTime;

use crate::disk::{Access, Disk, DiskFile, DiskSpace, Entry, Named};

/// A layer over another disk. Operations that the layer does not implement go to the disk below. Every layer
/// is also a [`Disk`]:
///
/// ```
/// use std::io;
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use strandline::disk::{DiskFile, DiskLayer, StdDisk};
/// use strandline::Disk;
///
/// struct Counting {
///     disk: StdDisk,
///     syncs: AtomicU64,
/// }
///
/// impl DiskLayer for Counting {
///     fn below(&self) -> &dyn Disk {
///         &self.disk
///     }
///
///     fn sync(&self, file: &DiskFile) -> io::Result<()> {
///         self.syncs.fetch_add(1, Ordering::Relaxed);
///         self.disk.sync(file)
///     }
/// }
/// ```
///
/// Each method has the same errors and guarantees as the [`Disk`] method of this name.
#[allow(missing_docs, reason = "`Disk` documents the methods with the same names")]
pub trait DiskLayer: Send + Sync + 'static {
    /// Returns the disk below.
    fn below(&self) -> &dyn Disk;

    fn location(&self) -> Option<PathBuf> {
        self.below().location()
    }

    fn real_name(&self, name: &str) -> String {
        self.below().real_name(name)
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        self.below().list()
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.below().create(name)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        self.below().open(name, access)
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        self.below().len(file)
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        self.below().look_up(name, file)
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.below().read_at(file, offset, buffer)
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        self.below().write_at(file, offset, data)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        self.below().sync(file)
    }

    fn write_through(&self, file: &DiskFile, range: Range<u64>) -> io::Result<()> {
        self.below().write_through(file, range)
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        self.below().set_len(file, len)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.below().rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.below().remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.below().sync_directory()
    }

    fn sweep(&self) {
        self.below().sweep();
    }

    fn modified(&self, name: &str) -> Option<SystemTime> {
        self.below().modified(name)
    }

    fn set_modified(&self, name: &str, time: SystemTime) -> io::Result<()> {
        self.below().set_modified(name, time)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.below().disk_space()
    }
}

impl DiskLayer for Box<dyn Disk> {
    fn below(&self) -> &dyn Disk {
        &**self
    }
}

impl<L: DiskLayer> Disk for L {
    fn location(&self) -> Option<PathBuf> {
        DiskLayer::location(self)
    }

    fn real_name(&self, name: &str) -> String {
        DiskLayer::real_name(self, name)
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        DiskLayer::list(self)
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        DiskLayer::create(self, name)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        DiskLayer::open(self, name, access)
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        DiskLayer::len(self, file)
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        DiskLayer::look_up(self, name, file)
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        DiskLayer::read_at(self, file, offset, buffer)
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        DiskLayer::write_at(self, file, offset, data)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        DiskLayer::sync(self, file)
    }

    fn write_through(&self, file: &DiskFile, range: Range<u64>) -> io::Result<()> {
        DiskLayer::write_through(self, file, range)
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        DiskLayer::set_len(self, file, len)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        DiskLayer::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        DiskLayer::remove(self, name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        DiskLayer::sync_directory(self)
    }

    fn sweep(&self) {
        DiskLayer::sweep(self);
    }

    fn undeleted(&self) -> io::Result<Vec<String>> {
        self.below().undeleted()
    }

    fn modified(&self, name: &str) -> Option<SystemTime> {
        DiskLayer::modified(self, name)
    }

    fn set_modified(&self, name: &str, time: SystemTime) -> io::Result<()> {
        DiskLayer::set_modified(self, name, time)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        DiskLayer::disk_space(self)
    }
}
