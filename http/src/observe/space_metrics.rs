//! The metrics of the journal's file system. They are absent where it cannot be measured.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use strandline::disk::DiskSpace;

/// The space at the last request for the metrics.
#[derive(Clone, Debug, Default)]
pub(super) struct SpaceMetrics(Arc<Mutex<Option<DiskSpace>>>);

impl SpaceMetrics {
    pub(super) fn set(&self, space: Option<DiskSpace>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = space;
    }
}

impl Collector for SpaceMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(space) = *self.0.lock().unwrap_or_else(PoisonError::into_inner) else { return Ok(()) };
        for (name, help, bytes) in [
            ("disk_free_bytes", "Available bytes on the file system of the journal", space.free_bytes),
            ("disk_size_bytes", "Used and available bytes on that file system", space.size_bytes),
        ] {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&i64::try_from(bytes).unwrap_or(i64::MAX))?;
        }
        Ok(())
    }
}
