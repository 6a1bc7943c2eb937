//! The metrics that each request for `/metrics` reads from the bus.

use std::collections::HashMap;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::exemplar::Exemplar;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use strandline::bus::TrimReason;
use strandline::disk::DiskSpace;
use strandline::tools::CommitCounts;
use strandline_core::Seq;
use strandline_core::bus::lifecycle::SubscriptionState;
use strandline_core::cluster::{Condition, Health};

use super::metrics::{Labels, encode_gauge, to_gauge};
use crate::backend::Backend;

/// All states of a subscription. The metrics report 0 for a state without subscriptions.
const STATES: [SubscriptionState; 4] = [
    SubscriptionState::Live,
    SubscriptionState::Suspended,
    SubscriptionState::Replaying,
    SubscriptionState::Expired,
];

/// All reasons to drop events.
const TRIM_REASONS: [TrimReason; 4] =
    [TrimReason::Unneeded, TrimReason::Age, TrimReason::Size, TrimReason::Requested];

/// Registers the current values of a bus.
pub(super) fn register(registry: &mut Registry, backend: &impl Backend, space: Option<DiskSpace>) {
    let corrupt = backend.store_reads().and_then(|store| store.0.corrupt_event());
    let journal = backend.journal();
    for (name, help, value) in [
        ("journal_first_sequence", "The oldest retained event", journal.first),
        ("journal_durable_sequence", "The last durable event", journal.next.saturating_sub(1)),
        ("journal_next_sequence", "The number of the next event", journal.next),
        ("journal_bytes", "Bytes in all segments", journal.bytes),
        ("journal_segments", "Segments", journal.segments.len() as u64),
        (
            "journal_corrupt_sequence",
            "An event that is known to be corrupt, or 0",
            corrupt.map_or(0, Seq::get),
        ),
    ] {
        registry.register(name, help, ConstGauge::new(to_gauge(value)));
    }

    let dropped = Family::<Labels, Counter>::default();
    for reason in TRIM_REASONS {
        dropped.get_or_create(&[("reason", reason.label().into())]).inc_by(backend.dropped_events(reason));
    }
    let help = "Events that retention dropped since the bus was opened, by reason";
    registry.register("events_dropped", help, dropped);

    let subscribers = Family::<Labels, Gauge>::default();
    let lag = Family::<Labels, Gauge>::default();
    for state in STATES {
        subscribers.get_or_create(&[("state", state.label().to_string())]).set(0);
    }
    for status in backend.subscriptions() {
        subscribers.get_or_create(&[("state", status.state.label().to_string())]).inc();
        if let Some(name) = &status.name {
            lag.get_or_create(&[("subscription", escaped(name))]).set(to_gauge(status.lag_events));
        }
    }
    registry.register("subscriptions", "Subscriptions, by state", subscribers);
    registry.register("subscription_lag_events", "Events not yet acknowledged", lag);
    registry.register_collector(Box::new(Readings {
        health: backend.health(),
        space,
        commits: backend.commits(),
    }));
}

/// Escapes the value of a label. The registry does not do this.
fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

#[derive(Debug)]
struct Readings {
    /// `None` for a bus on one machine.
    health: Option<Health>,
    /// `None` if the file system cannot be measured.
    space: Option<DiskSpace>,
    commits: CommitCounts,
}

impl Collector for Readings {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if let Some(health) = &self.health {
            encode_node(&mut encoder, health)?;
        }
        if let Some(space) = self.space {
            let help = "Available bytes on the file system of the journal";
            encode_gauge(&mut encoder, "disk_free_bytes", help, space.free_bytes)?;
            let help = "Used and available bytes on that file system";
            encode_gauge(&mut encoder, "disk_size_bytes", help, space.size_bytes)?;
        }
        encode_commits(&mut encoder, &self.commits)
    }
}

fn encode_node(encoder: &mut DescriptorEncoder<'_>, health: &Health) -> fmt::Result {
    let help = "1 for the condition of this node, 0 for the others";
    let mut conditions = encoder.encode_descriptor("cluster_condition", help, None, MetricType::Gauge)?;
    for condition in Condition::ALL {
        conditions
            .encode_family(&[("condition", condition.label())])?
            .encode_gauge(&i64::from(*condition == health.condition))?;
    }
    for (name, help, value) in [
        ("cluster_lag_events", "Known events that this node has not recorded", health.behind),
        ("cluster_nodes_missing", "Other nodes that have become silent", health.missing.len() as u64),
        ("cluster_log_warning", "1 if the log needs attention", health.warning.is_some().into()),
    ] {
        encode_gauge(encoder, name, help, value)?;
    }
    let Some(ms) = health.log_covered_ms else { return Ok(()) };
    encode_gauge(
        encoder,
        "cluster_log_covered_seconds",
        "The age of the oldest record in the log",
        ms / 1_000,
    )
}

fn encode_commits(encoder: &mut DescriptorEncoder<'_>, counts: &CommitCounts) -> fmt::Result {
    for (name, help, value) in [
        ("journal_appends", "Events appended since the bus was opened", counts.records),
        ("journal_commits", "Commits of events, each with one write and one sync", counts.commits),
    ] {
        ConstCounter::new(value).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Counter,
        )?)?;
    }
    let help = "Events in each commit";
    let mut described = encoder.encode_descriptor("commit_events", help, None, MetricType::Histogram)?;
    let exemplars: Option<&HashMap<usize, Exemplar<NoLabelSet, f64>>> = None;
    described.encode_histogram(to_float(counts.records), counts.commits, &buckets(counts), exemplars)
}

/// Returns the buckets of the histogram. Each has the maximum number of events in a commit, and the number of
/// commits that belong to this bucket.
fn buckets(counts: &CommitCounts) -> Vec<(f64, u64)> {
    let last = CommitCounts::PLACES - 1;
    let bound = |place| if place == last { f64::INFINITY } else { to_float(1_u64 << place) };
    counts.by_records.iter().enumerate().map(|(place, count)| (bound(place), *count)).collect()
}

#[allow(clippy::cast_precision_loss, reason = "the format needs a float, which is rounded above 2^53")]
fn to_float(value: u64) -> f64 {
    value as f64
}
