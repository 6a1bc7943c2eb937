//! A disk that measures its writes and syncs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use std::{fmt, io};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use strandline::Disk;
use strandline::disk::{DiskFile, DiskLayer};

/// Histograms of the time of each sync, and of the bytes of each write. A commit is one write and one sync.
#[derive(Clone, Debug)]
pub struct DiskMeasures {
    sync_seconds: Histogram,
    write_bytes: Histogram,
    running_syncs: RunningSyncs,
}

/// The start of each sync that has not returned yet. The histogram never shows a sync that hangs.
#[derive(Clone, Debug, Default)]
struct RunningSyncs(Arc<Mutex<Vec<Instant>>>);

/// A [`Disk`] that records its writes and syncs in [`DiskMeasures`].
pub struct MeasuredDisk {
    disk: Box<dyn Disk>,
    measures: DiskMeasures,
}

impl Default for DiskMeasures {
    fn default() -> Self {
        Self {
            // From 16 microseconds to 17 seconds.
            sync_seconds: Histogram::new(exponential_buckets(16e-6, 2.0, 21)),
            // From 64 bytes to 16 MiB.
            write_bytes: Histogram::new(exponential_buckets(64.0, 4.0, 10)),
            running_syncs: RunningSyncs::default(),
        }
    }
}

impl DiskMeasures {
    /// Wraps a disk, and measures its writes and syncs from now on.
    #[must_use]
    pub fn of(&self, disk: impl Disk) -> MeasuredDisk {
        MeasuredDisk { disk: Box::new(disk), measures: self.clone() }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("sync_seconds", "Seconds per sync of a file", self.sync_seconds.clone());
        registry.register("write_bytes", "Bytes per write", self.write_bytes.clone());
        registry.register_collector(Box::new(self.running_syncs.clone()));
    }
}

impl RunningSyncs {
    fn starts(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, begun: Instant) {
        let mut starts = self.starts();
        if let Some(at) = starts.iter().position(|start| *start == begun) {
            starts.swap_remove(at);
        }
    }
}

impl Collector for RunningSyncs {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let longest = self.starts().iter().map(Instant::elapsed).max().unwrap_or_default();
        let help = "The age of the oldest sync that has not returned, or 0";
        encoder
            .encode_descriptor("sync_running_seconds", help, None, MetricType::Gauge)?
            .encode_gauge(&longest.as_secs_f64())
    }
}

impl DiskLayer for MeasuredDisk {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let written = self.below().write_at(file, offset, data)?;
        #[allow(clippy::cast_precision_loss, reason = "a length is far below 2^52")]
        self.measures.write_bytes.observe(written as f64);
        Ok(written)
    }

    fn sync(&self, file: &DiskFile) -> io::Result<()> {
        let begun = Instant::now();
        self.measures.running_syncs.starts().push(begun);
        let synced = self.below().sync(file);
        self.measures.running_syncs.end(begun);
        self.measures.sync_seconds.observe(begun.elapsed().as_secs_f64());
        synced
    }
}
