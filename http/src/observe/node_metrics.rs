//! The metrics of a node of a cluster. A bus on one machine has none of them.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use strandline_core::cluster::{Condition, Health};

/// The health of the node at the last request for the metrics.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeMetrics(Arc<Mutex<Option<Health>>>);

impl NodeMetrics {
    pub(super) fn set(&self, health: Option<Health>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = health;
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(health) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner) else { return Ok(()) };
        let help = "1 for the condition of this node, 0 for the others";
        let mut conditions = encoder.encode_descriptor("cluster_condition", help, None, MetricType::Gauge)?;
        for condition in Condition::ALL {
            conditions
                .encode_family(&[("condition", condition.label())])?
                .encode_gauge(&i64::from(*condition == health.condition))?;
        }
        let gauges = [
            ("cluster_lag_events", "Known events that this node has not recorded", health.behind),
            ("cluster_nodes_missing", "Other nodes that have become silent", health.missing.len() as u64),
            ("cluster_log_warning", "1 if the log needs attention", health.warning.is_some().into()),
        ];
        let covered = health
            .log_covered_ms
            .map(|ms| ("cluster_log_covered_seconds", "The age of the oldest record in the log", ms / 1_000));
        for (name, help, value) in gauges.into_iter().chain(covered) {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX))?;
        }
        Ok(())
    }
}
