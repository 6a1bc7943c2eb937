//! The calls that use the names of files, with the rules of Windows if the disk has them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use strandline::Access;
use strandline::core::storage::names::is_removed_name;
use strandline::disk::DiskFile;
use strandline::tools::SharedNames;

use super::calls::Inner;
use super::directory::Inode;
use super::{Call, SimDisk, SimFile};

/// A virus scanner blocks the last two of this many calls.
const SCANNER_PERIOD: u64 = 7;

/// The open files of a process on Windows.
#[derive(Debug, Default)]
pub(super) struct Handles {
    counts: BTreeMap<Inode, u32>,
    /// The files that were deleted, and keep their names until their last handle is closed.
    deleted: BTreeSet<Inode>,
    /// The files that a reader in another process has open.
    foreign: BTreeSet<Inode>,
    calls: u64,
    /// Whether the operator has ended all other programs.
    pub(super) is_alone: bool,
}

/// Counts a file as open until it is dropped.
#[derive(Debug)]
pub(super) struct Handle {
    disk: Weak<Mutex<Inner>>,
    inode: Inode,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let Some(disk) = self.disk.upgrade() else { return };
        let mut inner = disk.lock().unwrap_or_else(PoisonError::into_inner);
        let count = inner.handles.counts.get_mut(&self.inode).expect("each handle is counted");
        *count -= 1;
        if *count == 0 {
            inner.handles.counts.remove(&self.inode);
            inner.delete_if_closed(self.inode);
        }
    }
}

/// A disk whose calls make one attempt.
pub(super) struct Once<'a>(pub(super) &'a SimDisk);

impl Once<'_> {
    pub(super) fn create(&self, name: &str) -> io::Result<DiskFile> {
        let mut inner = self.0.inner();
        inner.call_with_name(Call::Create, name)?;
        if inner.state.inode(name).is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let inode = inner.change().create(name);
        Ok(self.file(&mut inner, inode, true))
    }

    pub(super) fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let mut inner = self.0.inner();
        inner.call_with_name(Call::Open, name)?;
        let inode = inner.state.inode(name).ok_or(ErrorKind::NotFound)?;
        Ok(self.file(&mut inner, inode, access == Access::ReadWrite))
    }

    fn file(&self, inner: &mut Inner, inode: Inode, writable: bool) -> DiskFile {
        let handle = inner.state.is_like_windows().then(|| {
            *inner.handles.counts.entry(inode).or_default() += 1;
            Handle { disk: Arc::downgrade(&self.0.inner), inode }
        });
        DiskFile::new(SimFile { inode, writable, _handle: handle })
    }
}

impl SharedNames for Once<'_> {
    fn rename_once(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.0.inner();
        inner.call_with_name(if is_removed_name(to) { Call::Remove } else { Call::Rename }, from)?;
        if is_removed_name(to) {
            inner.meet_reader(from);
        }
        if from != to && inner.state.inode(from).is_some() && inner.open_inode(to).is_some() {
            return Err(blocked("an open file cannot be replaced"));
        }
        if inner.change().rename(from, to) { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn delete_once(&self, name: &str) -> io::Result<()> {
        let mut inner = self.0.inner();
        inner.call_with_name(Call::Remove, name)?;
        if !is_removed_name(name) {
            inner.meet_reader(name);
        }
        if let Some(inode) = inner.open_inode(name) {
            inner.handles.deleted.insert(inode);
            return Ok(());
        }
        if inner.change().remove(name) { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn is_blocked(&self, error: &io::Error) -> bool {
        error.kind() == ErrorKind::ResourceBusy
    }

    fn pause(&self, _: Duration) {}

    fn new_number(&self) -> u64 {
        self.0.inner().state.next_stamp()
    }
}

impl Inner {
    /// Counts a call as one step, unless Windows blocks it.
    fn call_with_name(&mut self, call: Call, name: &str) -> io::Result<()> {
        if self.state.is_like_windows() {
            self.handles.calls += 1;
            if !self.handles.is_alone && self.handles.calls % SCANNER_PERIOD >= SCANNER_PERIOD - 2 {
                return Err(blocked("a virus scanner has the file open"));
            }
            if self.state.inode(name).is_some_and(|inode| self.handles.deleted.contains(&inode)) {
                return Err(blocked("the name belongs to a deleted file that is still open"));
            }
        }
        self.call(call).map(drop)
    }

    /// Another process reads every second file that is removed. It would keep a full disk full, so it does not
    /// read such a disk.
    fn meet_reader(&mut self, name: &str) {
        if self.state.is_like_windows() && !self.state.is_limited() && !self.handles.is_alone {
            self.handles.foreign.extend(self.state.inode(name).filter(|inode| inode % 2 == 0));
        }
    }

    pub(super) fn end_reader(&mut self) {
        std::mem::take(&mut self.handles.foreign).into_iter().for_each(|inode| self.delete_if_closed(inode));
    }

    fn delete_if_closed(&mut self, inode: Inode) {
        if !self.handles.is_open(inode) && self.handles.deleted.remove(&inode) && !self.crashed {
            self.change().remove_file(inode);
        }
    }

    fn open_inode(&self, name: &str) -> Option<Inode> {
        self.state.inode(name).filter(|inode| self.handles.is_open(*inode))
    }
}

impl Handles {
    fn is_open(&self, inode: Inode) -> bool {
        self.counts.contains_key(&inode) || self.foreign.contains(&inode)
    }
}

fn blocked(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::ResourceBusy, reason)
}

#[cfg(test)]
mod tests {
    use strandline::Disk as _;
    use strandline::tools::patiently;

    use super::*;
    use crate::disk::Survivors;

    /// Returns a disk with a durable file that is still open.
    fn with_open_file() -> (SimDisk, DiskFile) {
        let disk = SimDisk::like_windows(4);
        let file = disk.create("f").unwrap();
        disk.write_at(&file, 0, b"data").unwrap();
        disk.sync(&file).and_then(|()| disk.sync_directory()).unwrap();
        (disk, file)
    }

    #[test]
    fn an_open_file_can_be_renamed_but_not_replaced() {
        let (disk, file) = with_open_file();
        disk.rename("f", "g").unwrap();
        drop(disk.create("new").unwrap());
        assert_eq!(disk.rename("new", "g").unwrap_err().kind(), ErrorKind::ResourceBusy);
        drop(file);
        disk.rename("new", "g").unwrap();
    }

    #[test]
    fn a_deleted_open_file_blocks_its_name_and_returns_after_a_power_loss() {
        let (disk, file) = with_open_file();
        patiently(&Once(&disk), || Once(&disk).delete_once("f")).unwrap();
        disk.sync_directory().unwrap();
        assert_eq!(disk.create("f").unwrap_err().kind(), ErrorKind::ResourceBusy);
        assert_eq!(disk.state().power_loss(Survivors::All).file("f"), Some(&b"data"[..]));
        drop(file);
        disk.create("f").unwrap();
    }

    #[test]
    fn a_removed_open_file_frees_its_name_for_good_and_a_sweep_frees_its_space() {
        let (disk, _file) = with_open_file();
        disk.remove("f").and_then(|()| disk.sync_directory()).unwrap();
        assert_eq!(disk.list().unwrap(), []);
        let restarted = SimDisk::from_state(disk.state().power_loss(Survivors::None));
        assert_eq!((restarted.list().unwrap(), restarted.state().allocated_bytes()), (vec![], 4));
        restarted.sweep();
        assert_eq!(restarted.state().allocated_bytes(), 0);
        disk.create("f").unwrap();
    }

    #[test]
    fn a_virus_scanner_blocks_single_attempts_but_no_call() {
        let (disk, _file) = with_open_file();
        assert!((0..SCANNER_PERIOD).any(|_| Once(&disk).open("f", Access::Read).is_err()));
        assert!((0..SCANNER_PERIOD).all(|_| disk.open("f", Access::Read).is_ok()));
    }

    #[test]
    fn a_full_disk_does_not_keep_a_file_from_being_removed() {
        let (disk, _) = with_open_file();
        disk.plan_fault(Call::Remove, 0, false, crate::disk::Fault::NoSpace);
        disk.remove("f").unwrap();
        assert_eq!(disk.state().allocated_bytes(), 0);
    }
}
