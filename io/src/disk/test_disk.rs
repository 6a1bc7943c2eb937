//! A disk for tests: a real directory that logs its operations. Tests can make them fail, wait or panic.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use tempfile::TempDir;

#[cfg(unix)]
pub(crate) use std::os::unix::fs::symlink;
#[cfg(windows)]
pub(crate) use std::os::windows::fs::symlink_file as symlink;

use crate::disk::{Access, Disk, DiskFile, Entry, Named, StdDisk};
pub(crate) use crate::platform::codes::{BROKEN_DISK as EIO, NO_SPACE as ENOSPC, TOO_MANY_FILES as EMFILE};

/// A fault for operations whose log line starts with a given text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The operation fails with this error number.
    Error(i32),
    /// The operation writes only this many bytes.
    Short(usize),
    Interrupted,
    Panic,
}

/// A function to call before an operation.
type Hook = Box<dyn FnOnce() + Send>;

#[derive(Clone)]
pub(crate) struct TestDisk {
    shared: Arc<Shared>,
}

struct Shared {
    inner: StdDisk,
    root: TempDir,
    log: Mutex<Vec<String>>,
    /// The start of a log line, the fault for operations with such a line, and how many faults remain.
    faults: Mutex<Vec<(String, Fault, usize)>>,
    syncs: AtomicUsize,
    gate: Mutex<Gate>,
    /// Signals changes of the gate.
    opened: Condvar,
    /// The start of a log line, and the function to call before the next operation with such a line.
    hook: Mutex<Option<(String, Hook)>>,
}

/// Blocks syncs, so that a test can check the state during a commit.
#[derive(Default)]
struct Gate {
    shut: bool,
    /// The number of syncs that have reached the gate and not passed it.
    waiting: usize,
}

pub(crate) struct TestFile {
    name: Mutex<String>,
    file: DiskFile,
}

impl TestDisk {
    pub(crate) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let inner = StdDisk::create(root.path()).unwrap();
        let shared = Shared {
            inner,
            root,
            log: Mutex::default(),
            faults: Mutex::default(),
            syncs: AtomicUsize::new(0),
            gate: Mutex::default(),
            opened: Condvar::new(),
            hook: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn path(&self) -> &std::path::Path {
        self.shared.root.path()
    }

    pub(crate) fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.path().join(name)).unwrap()
    }

    pub(crate) fn put(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path().join(name), bytes).unwrap();
    }

    /// Returns the sorted names of all entries.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names: Vec<_> =
            self.shared.inner.list().unwrap().into_iter().map(|entry| entry.name).collect();
        names.sort();
        names
    }

    /// Returns the operations since the last call. Reads and opens are not logged. Writes of zeros are logged
    /// as `zeros`.
    pub(crate) fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut *self.shared.log.lock().unwrap())
    }

    /// Injects a fault into the next `count` operations whose log line starts with `call`, such as "write
    /// a-0" or "sync".
    pub(crate) fn inject(&self, call: &str, fault: Fault, count: usize) {
        self.shared.faults.lock().unwrap().push((call.to_string(), fault, count));
    }

    pub(crate) fn syncs(&self) -> usize {
        self.shared.syncs.load(Ordering::SeqCst)
    }

    pub(crate) fn hold_syncs(&self) {
        self.shared.gate.lock().unwrap().shut = true;
    }

    pub(crate) fn release_syncs(&self) {
        self.shared.gate.lock().unwrap().shut = false;
        self.shared.opened.notify_all();
    }

    /// Waits until a sync is blocked.
    pub(crate) fn wait_for_held_sync(&self) {
        let gate = self.shared.gate.lock().unwrap();
        drop(self.shared.opened.wait_while(gate, |gate| gate.waiting == 0).unwrap());
    }

    /// Calls a function before the next operation whose log line starts with `call`. This also works for
    /// "open", although opens are not logged.
    pub(crate) fn before_next(&self, call: &str, action: impl FnOnce() + Send + 'static) {
        *self.shared.hook.lock().unwrap() = Some((call.to_string(), Box::new(action)));
    }

    fn run_hook(&self, line: &str) {
        let hook = self.shared.hook.lock().unwrap().take_if(|(call, _)| line.starts_with(&**call));
        if let Some((_, action)) = hook {
            action();
        }
    }

    fn pass_gate(&self) {
        let mut gate = self.shared.gate.lock().unwrap();
        gate.waiting += 1;
        self.shared.opened.notify_all();
        gate = self.shared.opened.wait_while(gate, |gate| gate.shut).unwrap();
        gate.waiting -= 1;
    }

    fn call(&self, line: String) -> io::Result<Option<usize>> {
        self.run_hook(&line);
        let fault = self.next_fault(&line);
        self.shared.log.lock().unwrap().push(line);
        match fault {
            Some(Fault::Error(code)) => Err(io::Error::from_raw_os_error(code)),
            Some(Fault::Interrupted) => Err(crate::platform::codes::interrupted()),
            Some(Fault::Panic) => panic!("injected"),
            Some(Fault::Short(len)) => Ok(Some(len)),
            None => Ok(None),
        }
    }

    fn next_fault(&self, line: &str) -> Option<Fault> {
        let mut faults = self.shared.faults.lock().unwrap();
        let index = faults.iter().position(|(call, _, count)| *count > 0 && line.starts_with(call))?;
        let (_, fault, count) = &mut faults[index];
        *count -= 1;
        Some(*fault)
    }
}

impl TestFile {
    fn name(&self) -> String {
        self.name.lock().unwrap().clone()
    }
}

impl Disk for TestDisk {
    fn list(&self) -> io::Result<Vec<Entry>> {
        self.shared.inner.list()
    }

    fn create(&self, name: &str) -> io::Result<DiskFile> {
        self.call(format!("create {name}"))?;
        let file = self.shared.inner.create(name)?;
        Ok(DiskFile::new(TestFile { name: Mutex::new(name.to_string()), file }))
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let line = format!("open {name}");
        self.run_hook(&line);
        if let Some(Fault::Error(code)) = self.next_fault(&line) {
            return Err(io::Error::from_raw_os_error(code));
        }
        let file = self.shared.inner.open(name, access)?;
        Ok(DiskFile::new(TestFile { name: Mutex::new(name.to_string()), file }))
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        self.shared.inner.len(&file.get::<TestFile>().file)
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        self.shared.inner.look_up(name, &file.get::<TestFile>().file)
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.shared.inner.read_at(&file.get::<TestFile>().file, offset, buffer)
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let verb = if data.iter().all(|byte| *byte == 0) { "zeros" } else { "write" };
        let short = self.call(format!("{verb} {} {offset}+{}", file.get::<TestFile>().name(), data.len()))?;
        let data = &data[..short.unwrap_or(data.len())];
        self.shared.inner.write_at(&file.get::<TestFile>().file, offset, data)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        self.shared.syncs.fetch_add(1, Ordering::SeqCst);
        self.pass_gate();
        self.call(format!("sync {}", file.get::<TestFile>().name()))?;
        self.shared.inner.sync(&file.get::<TestFile>().file)
    }

    /// A simulated failure leaves no block that ignores writes.
    fn write_through(&self, _: &DiskFile, _: std::ops::Range<u64>) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, file: &DiskFile, len: u64) -> io::Result<()> {
        self.call(format!("set_len {} {len}", file.get::<TestFile>().name()))?;
        self.shared.inner.set_len(&file.get::<TestFile>().file, len)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.call(format!("rename {from} {to}"))?;
        self.shared.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.call(format!("remove {name}"))?;
        self.shared.inner.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.call("sync_directory".to_string())?;
        self.shared.inner.sync_directory()
    }

    fn modified(&self, name: &str) -> Option<std::time::SystemTime> {
        self.shared.inner.modified(name)
    }

    fn set_modified(&self, name: &str, time: std::time::SystemTime) -> io::Result<()> {
        self.shared.inner.set_modified(name, time)
    }

    fn sweep(&self) {
        self.shared.inner.sweep();
    }
}
