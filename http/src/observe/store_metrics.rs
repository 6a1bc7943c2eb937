//! The metrics of `POST /v1/store`.

use std::time::Duration;

use axum::http::StatusCode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tokio::time::Instant;

type Labels = [(&'static str, &'static str); 1];

/// The upper bounds of the histograms, in seconds.
const BUCKETS: [f64; 16] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreOutcome {
    /// It has neither appended nor asked to wait.
    Read,
    /// It has asked to wait for events, so its time is no latency.
    Followed,
    Stored,
    /// An earlier attempt has stored its events.
    Repeated,
    Conflict,
    /// The cause is in the request or its token.
    Refused,
    /// The cause is in the server.
    Failed,
    /// The client has left before the answer. Otherwise, a server that hangs would show no slow requests.
    Abandoned,
}

impl StoreOutcome {
    /// All outcomes with their labels, in the order of the variants.
    const ALL: [(Self, &str); 8] = [
        (Self::Read, "read"),
        (Self::Followed, "followed"),
        (Self::Stored, "stored"),
        (Self::Repeated, "repeated"),
        (Self::Conflict, "conflict"),
        (Self::Refused, "refused"),
        (Self::Failed, "failed"),
        (Self::Abandoned, "abandoned"),
    ];

    pub(crate) fn of_refusal(status: StatusCode) -> Self {
        let is_failure = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        if is_failure { Self::Failed } else { Self::Refused }
    }
}

#[derive(Debug)]
pub(crate) struct StoreMetrics {
    counts: Family<Labels, Counter>,
    seconds: Family<Labels, Histogram>,
    /// In the order of [`StoreOutcome::ALL`]. Looking them up in their families would take a lock for each request.
    by_outcome: [Requests; StoreOutcome::ALL.len()],
    turn_waits: Histogram,
}

/// The requests with one outcome.
#[derive(Debug)]
struct Requests {
    count: Counter,
    seconds: Histogram,
}

/// A request in progress. It is counted when it is dropped.
pub(crate) struct MeasuredRequest<'a> {
    metrics: &'a StoreMetrics,
    began: Instant,
    /// The outcome if the request ends now.
    pub(crate) outcome: StoreOutcome,
    /// Whether it has asked to wait for events.
    pub(crate) is_follower: bool,
    /// Whether the server's own page has sent it. It is then not counted.
    pub(crate) is_of_page: bool,
}

impl Default for StoreMetrics {
    fn default() -> Self {
        let counts = Family::<Labels, Counter>::default();
        let seconds = Family::<Labels, Histogram>::new_with_constructor(|| Histogram::new(BUCKETS));
        let by_outcome = StoreOutcome::ALL.map(|(_, label)| {
            let labels = [("outcome", label)];
            let count = counts.get_or_create(&labels).clone();
            let seconds = seconds.get_or_create(&labels).clone();
            Requests { count, seconds }
        });
        Self { counts, seconds, by_outcome, turn_waits: Histogram::new(BUCKETS) }
    }
}

impl StoreMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("store_requests", "Requests of the store, by outcome", self.counts.clone());
        let help = "Seconds per request of the store, by outcome";
        registry.register("store_request_seconds", help, self.seconds.clone());
        let help = "Seconds for which each append of the store has waited for its turn";
        registry.register("store_turn_wait_seconds", help, self.turn_waits.clone());
    }

    pub(crate) fn begin(&self) -> MeasuredRequest<'_> {
        let outcome = StoreOutcome::Abandoned;
        MeasuredRequest {
            metrics: self,
            began: Instant::now(),
            outcome,
            is_follower: false,
            is_of_page: false,
        }
    }

    pub(crate) fn note_turn_wait(&self, wait: Duration) {
        self.turn_waits.observe(wait.as_secs_f64());
    }
}

impl Drop for MeasuredRequest<'_> {
    fn drop(&mut self) {
        use StoreOutcome::{Abandoned, Followed, Read};
        if self.is_of_page {
            return;
        }
        // Followers often leave a wait. Even if one fails, its time is no sign of a slow server.
        let (counted, timed) = match self.outcome {
            outcome if !self.is_follower => (outcome, outcome),
            Read | Abandoned => (Followed, Followed),
            outcome => (outcome, Followed),
        };
        let by_outcome = &self.metrics.by_outcome;
        by_outcome[counted as usize].count.inc();
        by_outcome[timed as usize].seconds.observe(self.began.elapsed().as_secs_f64());
    }
}
