//! Tests on an almost full disk. A journal preallocates zeros in its current segment, and prepares a spare
//! file of zeros for the next one. Neither must take the space of records.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use strandline_core::Config;
use strandline_testkit::wait_until;

use crate::disk::test_disk::ENOSPC;
use crate::disk::{Access, Disk, DiskFile, DiskLayer, StdDisk};
use crate::platform::identity_of;
use crate::{AppendError, Directory, RecordJournal};

/// The size of a block in bytes. The disk has `BLOCKS` blocks.
const BLOCK: u64 = 64 * 1024;
const BLOCKS: usize = 16;

struct SmallDisk {
    disk: StdDisk,
    /// Each block in use: the inode of its file, and the block's index in the file.
    taken: Mutex<BTreeSet<(u64, u64)>>,
    /// Whether the next long write of records waits until preallocated zeros have taken all free blocks.
    awaits_zeros: AtomicBool,
}

impl SmallDisk {
    fn new(disk: StdDisk, awaits_zeros: bool) -> Self {
        Self { disk, taken: Mutex::default(), awaits_zeros: awaits_zeros.into() }
    }
}

impl DiskLayer for SmallDisk {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    /// Writes at most one block.
    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let is_long_record = data.len() as u64 > BLOCK && data.iter().any(|byte| *byte != 0);
        if is_long_record && self.awaits_zeros.swap(false, Ordering::SeqCst) {
            wait_until("zeros fill the disk", || self.taken.lock().unwrap().len() == BLOCKS);
        }
        let block = (identity_of(file.get::<File>())?.inode, offset / BLOCK);
        let mut taken = self.taken.lock().unwrap();
        if taken.len() == BLOCKS && !taken.contains(&block) {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        taken.insert(block);
        let rest = usize::try_from(BLOCK - offset % BLOCK).unwrap();
        self.disk.write_at(file, offset, &data[..rest.min(data.len())])
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        let ino = identity_of(file.get::<File>())?.inode;
        self.taken.lock().unwrap().retain(|(of, block)| *of != ino || block * BLOCK < len);
        self.disk.set_len(file, len)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let ino = identity_of(self.disk.open(name, Access::Read)?.get::<File>())?.inode;
        self.taken.lock().unwrap().retain(|(of, _)| *of != ino);
        self.disk.remove(name)
    }
}

#[test]
fn preallocation_does_not_take_the_space_of_a_record() {
    let root = tempfile::tempdir().unwrap();
    RecordJournal::open_with(&Directory::open(root.path()).unwrap(), "a", Config::default())
        .unwrap()
        .0
        .append(b"1")
        .unwrap();
    let directory = Directory::open_through(root.path(), |disk| SmallDisk::new(disk, true)).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, "a", Config::default()).unwrap();
    for _ in 0..8 {
        journal.append(b"too early for zeros").unwrap();
    }
    // Zeros fill the disk while the record is written. The journal must remove them to make room for the
    // record.
    journal.append(&[1; 500_000]).unwrap();
    assert_eq!(journal.append(&[1; 800_000]), Err(AppendError::NoSpace));
    journal.append(&[1; 400_000]).unwrap();
}

#[test]
fn a_spare_segment_does_not_take_the_space_of_a_record() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open_through(root.path(), |disk| SmallDisk::new(disk, false)).unwrap();
    let config = Config { preallocate_bytes: 0, ..Config::default() };
    let (journal, _) = RecordJournal::open_with(&directory, "a", config).unwrap();
    journal.shared().performer.prepare_spare(800_000).unwrap();
    journal.append(&[1; 500_000]).unwrap();
}
