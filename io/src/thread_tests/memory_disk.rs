//! A disk in memory that knows what survives a power loss. At each of its calls, the model checker can switch
//! to another thread.

use std::collections::BTreeMap;
use std::io;
use std::panic::resume_unwind;
use std::sync::{Arc, PoisonError};

use crate::disk::memory::{Contents, InMemory};
use crate::disk::{Access, Disk, DiskFile, Entry, Named};
use crate::sync::thread::Injected;
use crate::sync::{Mutex, MutexGuard};

/// The fault of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The call fails with this error number.
    Error(i32),
    Panic,
}

#[derive(Clone, Default)]
pub(super) struct MemoryDisk {
    /// The files as reads show them. They change only while `state` is locked.
    now: Arc<InMemory>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    synced: Vec<Synced>,
    /// The names that survive a power loss.
    durable_names: BTreeMap<String, Contents>,
    /// The number of directory syncs that have begun, and the newest one that has set `durable_names`. If two
    /// syncs overlap, the older one may end last. It must not undo the newer one.
    syncs_begun: usize,
    newest_sync: usize,
    faults: Vec<PlannedFault>,
    lists: usize,
}

/// A fault in the disk's method `call`, for a file whose name begins with `files`. The first `passing` calls
/// of this method succeed.
struct PlannedFault {
    files: &'static str,
    call: &'static str,
    passing: usize,
    fault: Fault,
}

/// The durable state of a file.
struct Synced {
    file: Contents,
    bytes: Vec<u8>,
    /// Whether a sync failed. The bytes that it did not make durable are lost, even if later syncs succeed.
    lost: bool,
}

impl MemoryDisk {
    /// Plans a fault in the disk's method `call`, such as "write". The first `passing` calls of this method
    /// succeed.
    pub(super) fn inject(&self, call: &'static str, passing: usize, fault: Fault) {
        self.inject_in("", call, passing, fault);
    }

    /// Works like [`inject`](Self::inject), but only for files with this prefix.
    pub(super) fn inject_in(&self, files: &'static str, call: &'static str, passing: usize, fault: Fault) {
        self.state().faults.push(PlannedFault { files, call, passing, fault });
    }

    /// Removes the planned faults that have not occurred.
    pub(super) fn clear_faults(&self) {
        self.state().faults.clear();
    }

    /// Returns whether these bytes would survive a power loss now.
    pub(super) fn is_durable(&self, bytes: &[u8]) -> bool {
        let files = self.state().durable_files();
        files.values().any(|file| file.windows(bytes.len()).any(|window| window == bytes))
    }

    /// Returns the disk after a power loss that destroys everything that is not durable.
    pub(super) fn after_power_loss(&self) -> Self {
        let (now, mut left) = (InMemory::default(), State::default());
        for (name, bytes) in self.state().durable_files() {
            let file = Contents::default();
            file.bytes().write(0, &bytes);
            left.synced(&file).bytes = bytes;
            left.durable_names.insert(name, file);
        }
        now.names().clone_from(&left.durable_names);
        Self { now: Arc::new(now), state: Arc::new(Mutex::new(left)) }
    }

    /// Returns the names in the directory, in order.
    pub(super) fn names(&self) -> Vec<String> {
        self.locked(|now| now.names().keys().cloned().collect())
    }

    /// Returns the size of all files, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.locked(|now| now.names().values().map(|file| file.bytes().size()).sum())
    }

    /// Returns how often the directory was listed.
    pub(super) fn lists(&self) -> usize {
        self.state().lists
    }

    /// Begins a call on a file. Other threads may run before it, and a planned fault may occur.
    fn call_on(&self, call: &str, file: &DiskFile) -> io::Result<MutexGuard<'_, State>> {
        let named = |(name, other): (&String, &Contents)| other.is(Contents::of(file)).then(|| name.clone());
        let name = self.locked(|now| now.names().iter().find_map(named));
        // A removed file has no name, but a reader may still have it open.
        self.call(call, &name.unwrap_or_default())
    }

    fn call(&self, call: &str, name: &str) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        let mut met = None;
        state.faults.retain_mut(|planned| {
            if planned.call != call || !name.starts_with(planned.files) {
                return true;
            }
            let is_due = planned.passing == 0 && met.is_none();
            if is_due {
                met = Some(planned.fault);
            }
            planned.passing = planned.passing.saturating_sub(1);
            !is_due
        });
        match met {
            Some(Fault::Error(code)) => Err(io::Error::from_raw_os_error(code)),
            Some(Fault::Panic) => {
                drop(state);
                // `resume_unwind` skips the panic hook, which would report a failed test.
                resume_unwind(Box::new(Injected))
            }
            None => Ok(state),
        }
    }

    /// Looks at the files. Other threads may run before it.
    fn locked<T>(&self, look: impl FnOnce(&InMemory) -> T) -> T {
        let _state = self.state();
        look(&self.now)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn synced(&mut self, file: &Contents) -> &mut Synced {
        let index = self.synced.iter().position(|synced| synced.file.is(file)).unwrap_or_else(|| {
            self.synced.push(Synced { file: file.clone(), bytes: Vec::new(), lost: false });
            self.synced.len() - 1
        });
        &mut self.synced[index]
    }

    fn durable_files(&mut self) -> BTreeMap<String, Vec<u8>> {
        let names = self.durable_names.clone();
        names.into_iter().map(|(name, file)| (name, self.synced(&file).bytes.clone())).collect()
    }
}

impl Disk for MemoryDisk {
    fn list(&self) -> io::Result<Vec<Entry>> {
        let mut state = self.call("list", "")?;
        state.lists += 1;
        self.now.list()
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.call("create", name).and_then(|_state| self.now.create(name))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        self.call("open", name).and_then(|_state| self.now.open(name, access))
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        self.call_on("len", file).and_then(|_state| self.now.len(file))
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        self.locked(|now| now.look_up(name, file))
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.call_on("read", file).and_then(|_state| self.now.read_at(file, offset, buffer))
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let _state = self.call_on("write", file)?;
        Ok(self.now.write_at(file, offset, data).expect("the file is open for writing"))
    }

    /// Makes only those bytes durable that were written before the sync began.
    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        let contents = Contents::of(file);
        let covered = self.locked(|_| contents.bytes().copy(0..usize::MAX));
        match self.call_on("sync", file) {
            Ok(mut state) => {
                let synced = state.synced(contents);
                if !synced.lost {
                    synced.bytes = covered;
                }
                Ok(())
            }
            Err(error) => {
                self.state().synced(contents).lost = true;
                Err(error)
            }
        }
    }

    /// A simulated failure leaves no block that ignores writes.
    fn write_through(&self, _: &DiskFile, _: std::ops::Range<u64>) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        self.call_on("set_len", file).and_then(|_state| self.now.set_len(file, len))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.call("rename", from).and_then(|_state| self.now.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.call("remove", name).and_then(|_state| self.now.remove(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        let (covered, sync) = {
            let mut state = self.state();
            state.syncs_begun += 1;
            (self.now.names().clone(), state.syncs_begun)
        };
        let mut state = self.call("sync_directory", "")?;
        if sync > state.newest_sync {
            state.newest_sync = sync;
            state.durable_names = covered;
        }
        Ok(())
    }
}
