//! Progress bars on standard error. They appear only on a terminal, and only if the work takes long.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use strandline::Disk;
use strandline::disk::{DiskFile, DiskLayer, StdDisk};

/// The time after which a progress bar appears.
const LONG: Duration = Duration::from_millis(700);

/// A progress bar that appears once the work has taken [`LONG`].
#[derive(Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    started: Instant,
    is_enabled: bool,
}

impl Progress {
    /// Creates a progress bar for work of known length.
    pub(crate) fn new(template: &str, things: &'static str) -> Self {
        let bar = ProgressBar::hidden();
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_message(things);
        Self { bar, started: Instant::now(), is_enabled: io::stderr().is_terminal() }
    }

    /// Creates the progress of reading `total` bytes, or a counter of bytes if their number is unknown.
    pub(crate) fn of_reading(total: Option<u64>, is_enabled: bool) -> Self {
        let progress = match total {
            Some(_) => Self::new("{msg} {bar:30} {bytes} of {total_bytes} ({eta} left)", "reading"),
            None => Self::new("{spinner} {bytes} {msg}, {elapsed}", "read"),
        };
        progress.bar.set_length(total.unwrap_or_default());
        Self { is_enabled: is_enabled && progress.is_enabled, ..progress }
    }

    /// Reports that `done` of `total` steps are done.
    pub(crate) fn set(&self, done: u64, total: u64) {
        self.bar.set_length(total);
        self.add(done.saturating_sub(self.bar.position()));
    }

    /// Reports that `n` more steps are done.
    pub(crate) fn add(&self, n: u64) {
        if !self.is_enabled {
            return;
        }
        if self.bar.is_hidden() && self.started.elapsed() >= LONG {
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
        }
        self.bar.inc(n);
    }

    /// Removes the progress bar.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

/// A directory whose reads advance a progress bar during a scan.
#[derive(Debug)]
pub(crate) struct WatchedDisk {
    disk: Arc<dyn Disk>,
    progress: Arc<Progress>,
    scanning: AtomicBool,
}

impl WatchedDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        let template = "{msg} {bar:30} {bytes} of {total_bytes} ({bytes_per_sec}, {eta} left)";
        let progress = Arc::new(Progress::new(template, "verifying"));
        Self { disk, progress, scanning: AtomicBool::new(false) }
    }

    /// Starts the progress bar for a scan of this many bytes.
    pub(crate) fn begin(&self, bytes: u64) {
        self.progress.bar.reset();
        self.progress.bar.set_length(bytes);
        self.scanning.store(true, Ordering::Relaxed);
    }

    /// Removes the progress bar after a scan.
    pub(crate) fn end(&self) {
        self.scanning.store(false, Ordering::Relaxed);
        self.progress.finish();
    }
}

impl DiskLayer for WatchedDisk {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.disk.read_at(file, offset, buffer)?;
        if self.scanning.load(Ordering::Relaxed) {
            self.progress.add(read as u64);
        }
        Ok(read)
    }
}

/// The progress of a copy, measured by the bytes that it reads. Dropping it removes the bar.
pub(crate) struct CopyProgress(Arc<Progress>);

impl CopyProgress {
    /// Starts the progress of a task that reads about `passes` times the bytes of a directory.
    pub(crate) fn new(task: &'static str, directory: &Path, passes: u64) -> Self {
        let entries = StdDisk::open(directory).and_then(|disk| disk.list()).unwrap_or_default();
        let bytes: u64 = entries.iter().map(|entry| entry.len).sum();
        Self::of_bytes(task, bytes.saturating_mul(passes))
    }

    /// Starts the progress of a task that reads this many bytes.
    pub(crate) fn of_bytes(task: &'static str, bytes: u64) -> Self {
        let progress = Progress::new("{msg} {bar:30} {percent}% ({elapsed})", task);
        progress.set(0, bytes);
        Self(Arc::new(progress))
    }

    /// Returns a disk whose reads advance the bar.
    pub(crate) fn watch(&self, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(WatchedDisk { disk, progress: Arc::clone(&self.0), scanning: AtomicBool::new(true) })
    }
}

impl Drop for CopyProgress {
    fn drop(&mut self) {
        self.0.finish();
    }
}
