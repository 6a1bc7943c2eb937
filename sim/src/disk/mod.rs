//! A simulated disk with one directory. It can lose unsynced changes, fail chosen calls, and crash at any
//! step.
//!
//! # The model
//!
//! For each file, the disk stores the *cache*, which reads return, and the *platter*, which survives a power
//! loss. For the directory, it stores the entries that are listed and those that are durable. A list of
//! *unsynced changes* contains the difference. A change is a whole sector, a new length, or an entry
//! operation (creating, renaming or removing a file). The list has the changes of the whole disk in the order
//! in which they were made.
//!
//! - **Power loss** ([`DiskState::power_loss`]): any subset of the unsynced changes survives, as
//!   [`Survivors`] choose. The surviving changes are applied to the platter in order. A length survives
//!   independently of the sectors that it makes visible. A file can therefore end up long but full of zeros,
//!   or short although its sectors survived. If several versions of one sector survive, the latest one
//!   counts. A later version always includes the earlier ones, because it is a copy of the whole sector. A
//!   file is lost if no entry for it survives.
//! - **Truncate**: a truncate that survives erases the bytes after the new end, so that a later extension
//!   shows zeros. If the truncate is lost, the old bytes remain, except where later writes replaced them.
//! - **Process kill** ([`SimDisk::state`]): the whole cache survives. Unsynced changes stay unsynced, and a
//!   later power loss can still lose them.
//! - **Failed sync** ([`Fault::Error`] at [`Call::Sync`]): only the sectors that the fault chooses reach the
//!   platter, but *all* pages are marked clean. So a later successful sync does not write the other sectors,
//!   although reads show them. Lengths and entry operations stay unsynced until a later sync succeeds.
//! - **ext4** (every disk but that of Windows): a new sector that a failed sync has not written is *stuck*. Reads show later
//!   writes to it, and their syncs succeed, but the platter keeps its zeros. This lasts until the sector leaves the
//!   cache: by [`Disk::write_through`], a truncate that removes all of it, or a power loss.
//! - **Space** ([`SimDisk::set_capacity`]): a sector takes up space when it is first written. A write stops
//!   where the space ends, and the next one fails with ENOSPC. Overwriting needs no space. `set_len` needs
//!   none either, because it creates a hole, but writing into the hole does. Removing and truncating files
//!   frees space.
//! - **Crash point** ([`SimDisk::crash_after`]): every call is a step, and so is every byte of a write. After
//!   the last allowed step, every call fails and changes nothing. A write that is interrupted there leaves
//!   its first bytes.
//! - **Large writes**: a write of more than 16 KiB has about four parts, whose sectors survive together. Only
//!   its [landmarks](Detail::Landmarks) get snapshots. If it extends the file with zeros, it has one part,
//!   which also takes in the next such writes. Long runs of zeros take no memory.
//! - **Windows** ([`SimDisk::like_windows`]): a rename cannot replace an open file. A deleted open file keeps
//!   its name until its last handle is closed, also through a power loss. Another process has every second
//!   removed file open, and a virus scanner blocks some attempts to open, rename or delete. The disk handles
//!   these rules with the same code as the real disk.
//!
//! Nothing here is random: the same calls produce the same states.

mod calls;
mod directory;
mod faults;
mod file;
mod names;
mod sector_set;
mod space;
mod state;
mod survivors;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use strandline::core::storage::names::is_removed_name;
use strandline::disk::{DiskFile, Entry, Named};
use strandline::tools::{SharedNames as _, patiently, remove_aside};
use strandline::{Access, Disk};

use calls::{Inner, Recorder, writable};
use directory::Inode;
use faults::Faults;
use names::{Handle, Handles, Once};

pub use faults::{Call, Fault};
pub use state::DiskState;
pub(crate) use state::{WINDOWS, system_of};
pub use survivors::{Survivors, UnknownSurvivors};

/// A simulated disk. Its clones share one state.
#[derive(Clone, Debug)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

/// An open file of a [`SimDisk`].
#[derive(Debug)]
struct SimFile {
    inode: Inode,
    writable: bool,
    _handle: Option<Handle>,
}

/// The state of the disk before one step.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The number of steps taken before this state.
    pub step: u64,
    /// The state that a crash at this moment leaves.
    pub state: DiskState,
}

/// The steps before which the disk records snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// Every step, but only the landmarks of a write of more than 16 KiB.
    #[default]
    EveryStep,
    /// Every call, and the first, middle and last byte of every write.
    Landmarks,
}

/// The error of every call after the crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the simulated machine has crashed; open its disk state in a new disk")]
pub struct Crashed;

impl SimDisk {
    /// Creates an empty disk with sectors of `sector_bytes` bytes. As on ext4, a new sector ignores writes after a
    /// failed sync.
    ///
    /// # Panics
    /// If `sector_bytes` is zero.
    #[must_use]
    pub fn new(sector_bytes: usize) -> Self {
        Self::from_state(DiskState::new(sector_bytes))
    }

    /// Creates an empty disk on which open files block their names, as on Windows. Its states keep these rules.
    ///
    /// # Panics
    /// If `sector_bytes` is zero.
    #[must_use]
    pub fn like_windows(sector_bytes: usize) -> Self {
        Self::from_state(DiskState::new(sector_bytes).like_windows())
    }

    /// Creates the same disk as [`new`](Self::new).
    ///
    /// # Panics
    /// If `sector_bytes` is zero.
    #[must_use]
    pub fn like_ext4(sector_bytes: usize) -> Self {
        Self::new(sector_bytes)
    }

    /// Creates the disk of a machine that starts with this state, after a power loss or a process kill.
    #[must_use]
    pub fn from_state(state: DiskState) -> Self {
        let inner = Inner {
            state,
            faults: Faults::default(),
            handles: Handles::default(),
            steps: 0,
            crash_at: None,
            crashed: false,
            failed: false,
            recorder: None,
        };
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Ends the reader and the virus scanner of Windows, until the next crash.
    pub(crate) fn end_other_programs(&self) {
        let mut inner = self.inner();
        inner.end_reader();
        inner.handles.is_alone = true;
    }

    /// Limits the space to `capacity` bytes. `None` removes the limit.
    pub fn set_capacity(&self, capacity: Option<u64>) {
        let mut inner = self.inner();
        inner.end_reader();
        inner.state.set_capacity(capacity);
    }

    /// Creates the disk of a machine that restarts with this state. The faults that are still planned for
    /// this disk are planned for the new one too, because a failing disk outlives the process.
    #[must_use]
    pub fn restarted(&self, state: DiskState) -> Self {
        let disk = Self::from_state(state);
        disk.inner().faults = self.inner().faults.clone();
        disk
    }

    /// Forgets the first `count` writes that were lost or misdirected. Their damage became visible to reads
    /// in a power loss, and the caller has checked it.
    pub(crate) fn forget_lies(&self, count: u32) {
        self.inner().state.forget_lies(count);
    }

    /// Plans a fault for one kind of call. The first `after` calls of this kind succeed, and the next one
    /// meets the fault. If `repeats` is true, all later calls of this kind meet the fault too.
    pub fn plan_fault(&self, call: Call, after: u64, repeats: bool, fault: Fault) {
        self.inner().faults.plan(call, after, repeats, fault);
    }

    /// Removes all planned faults.
    pub fn clear_faults(&self) {
        self.inner().faults.clear();
    }

    /// Returns whether a call has failed with a planned [`Fault::Error`].
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.inner().failed
    }

    /// Returns whether a call has failed with a planned [`Fault::Error`] since the last call of this method.
    pub fn take_failure(&self) -> bool {
        std::mem::take(&mut self.inner().failed)
    }

    /// Crashes after `steps` further steps.
    pub fn crash_after(&self, steps: u64) {
        let mut inner = self.inner();
        inner.crash_at = Some(inner.steps + steps);
    }

    /// Starts to record a snapshot before each step.
    pub fn record(&self, detail: Detail) {
        self.inner().recorder = Some(Recorder { detail, ..Recorder::default() });
    }

    pub(crate) fn stop_recording(&self) {
        self.inner().recorder = None;
    }

    /// Runs some work without snapshots of its steps.
    pub(crate) fn unrecorded(&self, work: impl FnOnce()) {
        let recorder = self.inner().recorder.take();
        work();
        self.inner().recorder = recorder.map(|recorder| Recorder { is_current: false, ..recorder });
    }

    /// Returns the snapshots since the last call, oldest first.
    ///
    /// Call this method whenever something outside the disk changes what must be true after a crash, such as
    /// an acknowledgement. The next step then records a snapshot even if the disk has not changed.
    #[must_use]
    pub fn take_snapshots(&self) -> Vec<Snapshot> {
        let mut inner = self.inner();
        let Some(recorder) = &mut inner.recorder else { return Vec::new() };
        recorder.is_current = false;
        std::mem::take(&mut recorder.snapshots)
    }

    /// Flips one bit of a file. See [`DiskState::flip_bit`].
    #[must_use]
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) -> bool {
        self.inner().state.flip_bit(name, offset, bit)
    }

    /// Returns whether the disk has reached the crash point.
    #[must_use]
    pub fn is_crashed(&self) -> bool {
        self.inner().crashed
    }

    /// Returns the number of steps taken.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.inner().steps
    }

    /// Returns the current state of the disk.
    #[must_use]
    pub fn state(&self) -> DiskState {
        self.inner().state.clone()
    }

    /// Returns the [running digest](DiskState::running_digest), or `None` if crashes are being recorded.
    pub(crate) fn digest_unless_crashed(&self, unread: fn(&str) -> bool) -> Option<u64> {
        let inner = self.inner();
        inner.recorder.is_none().then(|| inner.state.running_digest(unread))
    }

    /// Returns a number that changes whenever a name or a length of a file does.
    pub(crate) fn listing_version(&self) -> u64 {
        self.inner().state.listing_version()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk for SimDisk {
    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut inner = self.inner();
        inner.call(Call::List)?;
        let mut entries: Vec<_> = inner.state.entries().collect();
        entries.retain(|entry| !is_removed_name(&entry.name));
        Ok(entries)
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        patiently(&Once(self), || Once(self).create(name))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        patiently(&Once(self), || Once(self).open(name, access))
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        let file = file.get::<SimFile>();
        let mut inner = self.inner();
        inner.call(Call::Len)?;
        Ok(inner.state.file_state(file.inode).len())
    }

    /// This call is not a step, because it changes nothing and always accompanies a call that is one.
    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        let file = file.get::<SimFile>();
        let inner = self.inner();
        let is_same = inner.state.inode(name) == Some(file.inode);
        let len = inner.state.file_state(file.inode).len();
        Ok(is_same.then_some(Named { len, is_linked: false }))
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let file = file.get::<SimFile>();
        let mut inner = self.inner();
        let limit = match inner.call(Call::Read)? {
            Some(Fault::Short(len)) => len.max(1).min(buffer.len()),
            _ => buffer.len(),
        };
        let buffer = buffer.get_mut(..limit).unwrap_or_default();
        Ok(inner.state.file_state(file.inode).read(offset, buffer))
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let file = file.get::<SimFile>();
        self.inner().write(file, offset, data)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        let file = file.get::<SimFile>();
        let mut inner = self.inner();
        match inner.sync_call(Call::Sync)? {
            None => inner.change().sync(file.inode),
            Some((error, survivors)) => {
                inner.change().fail_sync(file.inode, survivors);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Only stuck sectors are written, with one [`Call::Write`] for each run of them.
    fn write_through(&self, file: &DiskFile, range: Range<u64>) -> io::Result<()> {
        let mut inner = self.inner();
        if inner.state.is_like_windows() {
            return Ok(());
        }
        let file = file.get::<SimFile>();
        writable(file)?;
        for sectors in inner.state.file_state(file.inode).stuck_in(range) {
            // The real disk continues after an interrupt too.
            while let Err(error) = inner.call(Call::Write) {
                if error.kind() != io::ErrorKind::Interrupted {
                    return Err(error);
                }
            }
            inner.change().write_through(file.inode, sectors);
        }
        Ok(())
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        let file = file.get::<SimFile>();
        let mut inner = self.inner();
        inner.call(Call::SetLen)?;
        writable(file)?;
        inner.change().set_len(file.inode, len);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        patiently(&Once(self), || Once(self).rename_once(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let is_like_windows = self.inner().state.is_like_windows();
        if is_like_windows { remove_aside(&Once(self), name) } else { Once(self).delete_once(name) }
    }

    /// Neither this call nor the next is a step, because no promise depends on a time that is lost.
    fn modified(&self, name: &str) -> Option<SystemTime> {
        let inner = self.inner();
        let nanos = inner.state.file_state(inner.state.inode(name)?).modified();
        Some(SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos))
    }

    fn set_modified(&self, name: &str, time: SystemTime) -> io::Result<()> {
        let mut inner = self.inner();
        if inner.crashed {
            return Err(io::Error::other(Crashed));
        }
        let inode = inner.state.inode(name).ok_or(io::ErrorKind::NotFound)?;
        let nanos = time.duration_since(SystemTime::UNIX_EPOCH).map_err(io::Error::other)?.as_nanos();
        inner.state.set_modified(inode, u64::try_from(nanos).map_err(io::Error::other)?);
        Ok(())
    }

    fn sweep(&self) {
        let files: Vec<_> = self.inner().state.entries().map(|entry| entry.name).collect();
        strandline::tools::sweep(&Once(self), files);
    }

    fn undeleted(&self) -> io::Result<Vec<String>> {
        let inner = self.inner();
        let names = inner.state.entries().map(|entry| entry.name);
        Ok(names.filter(|name| is_removed_name(name)).collect())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut inner = self.inner();
        match inner.sync_call(Call::SyncDirectory)? {
            None => inner.change().sync_directory(),
            Some((error, survivors)) => {
                inner.change().fail_sync_directory(survivors);
                return Err(error);
            }
        }
        Ok(())
    }
}
