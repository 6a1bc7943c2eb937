//! A journal in a temporary directory, on a disk that fails on request.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use happenstance_core::StoreId;
use happenstance_testkit::{Capability, Fixture};
use strandline::{Config, Directory, Disk, DiskFile, DiskLayer, EventJournal, StdDisk};
use tempfile::TempDir;

use crate::Store;

#[derive(Clone, Default)]
pub(crate) struct Faults {
    /// The number of events after which the disk is full in the next write that has more.
    full_after: Arc<Mutex<Option<usize>>>,
    is_unreadable: Arc<AtomicBool>,
}

impl Faults {
    pub fn end_read(&self) {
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

pub(crate) struct OnDisk {
    journal: Mutex<EventJournal>,
    directory: Directory,
    id: StoreId,
    faults: Faults,
    _root: TempDir,
}

/// Queries cross the small segments, and read every event from its file.
fn open(directory: &Directory) -> EventJournal {
    let config = Config {
        segment_bytes: 1024,
        preallocate_bytes: 0,
        tail_bytes_max: 0,
        index_events: true,
        ..Config::default()
    };
    EventJournal::open_with(directory, "event-journal", config).unwrap().0
}

impl OnDisk {
    pub fn new() -> Self {
        let (root, faults) = (TempDir::new().unwrap(), Faults::default());
        let directory = Directory::on(Failing(StdDisk::open(root.path()).unwrap(), faults.clone()));
        let id = StoreId::from_bytes(u128::from(strandline::random_seed()).to_le_bytes());
        Self { journal: Mutex::new(open(&directory)), directory, id, faults, _root: root }
    }
}

impl Fixture for OnDisk {
    type Store = Store;
    const SECOND_HANDLE: Capability = Capability::SUPPORTED;
    const REOPEN: Capability = Capability::SUPPORTED;
    const MID_BATCH_FAULT: Capability = Capability::SUPPORTED;
    const READ_FAULT: Capability = Capability::SUPPORTED;
    const HELD_ABOVE_FRONTIER: Capability = Capability::declined("an acknowledged event is visible at once");
    const MAX_TAGS_PER_EVENT: Option<usize> = Some(strandline::TAGS_MAX);

    async fn connect(&self) -> Store {
        Store { journal: self.journal.lock().unwrap().clone(), id: self.id, faults: self.faults.clone() }
    }

    async fn reopen(&self) {
        let mut journal = self.journal.lock().unwrap();
        journal.close().unwrap();
        *journal = open(&self.directory);
    }

    async fn arm_mid_batch_fault(&self, after: usize) {
        *self.faults.full_after.lock().unwrap() = Some(after);
    }

    async fn arm_read_fault(&self) {
        self.faults.is_unreadable.store(true, Ordering::SeqCst);
    }
}
