//! The metrics of named followers. A store without followers has none of them.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use strandline_core::Seq;
use strandline_core::store::Failure;
use strandline_core::store::named::{self, Names, Status};
use tokio::time::{Instant, timeout};

use super::metrics::encode_gauge;
use crate::backend::Backend;
use crate::followers::lag_seconds;
use crate::followers::own_store::OwnStore;

/// A scrape waits this long for the names. Then it shows the previous values, and the reading continues for the next one.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Any `write` token can add names, so only this many get series.
const NAMES_MAX: usize = 1000;

#[derive(Clone, Debug, Default)]
pub(crate) struct FollowerMetrics {
    /// Locked during a reading, so that only one runs.
    reader: Arc<tokio::sync::Mutex<Reader>>,
    /// `None` until the store has a follower.
    shown: Arc<Mutex<Option<Shown>>>,
}

/// The results that a reading reuses from the previous ones.
#[derive(Debug, Default)]
struct Reader {
    /// No follower has an event up to this number.
    unused_through: Option<Seq>,
    names: Names,
    is_failing: bool,
}

#[derive(Debug)]
struct Shown {
    followers: Vec<Status>,
    read_at: Instant,
}

impl FollowerMetrics {
    /// Reads the names again. Waits at most [`WAIT_MAX`], and keeps the old values after a failure.
    pub(crate) async fn refresh(&self, backend: &impl Backend) {
        let refreshed = async {
            let mut reader = Arc::clone(&self.reader).lock_owned().await;
            let metrics = self.clone();
            let backend = backend.clone();
            let reading = tokio::spawn(async move {
                let result = metrics.read(&mut reader, &backend).await;
                reader.note(result);
            });
            _ = reading.await;
        };
        _ = timeout(WAIT_MAX, refreshed).await;
    }

    async fn read<S: Backend>(&self, reader: &mut Reader, backend: &S) -> Result<(), Failure> {
        let mut store = match OwnStore::of(backend) {
            Some(store) if self.shown().is_some() => store,
            Some(store) if reader.finds_followers(&store, backend).await? => store,
            _ => return Ok(()),
        };
        // From now on, the age shows a reading that fails or takes long.
        self.shown().get_or_insert_with(|| Shown::new(Vec::new()));

        let statuses =
            named::list(&mut store, &mut reader.names, backend.first(), strandline::timestamp()).await?;
        *self.shown() = Some(Shown::new(statuses));
        Ok(())
    }

    fn shown(&self) -> MutexGuard<'_, Option<Shown>> {
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reader {
    async fn finds_followers<S: Backend>(
        &mut self,
        store: &OwnStore<S>,
        backend: &S,
    ) -> Result<bool, Failure> {
        let last = Some(backend.last());
        if self.unused_through == last {
            return Ok(false);
        }
        let is_found = store.has_followers(self.unused_through).await?;
        self.unused_through = last;
        Ok(is_found)
    }

    /// Logs only the first of several failures.
    fn note(&mut self, result: Result<(), Failure>) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        if let Err(Failure { message, .. }) = result
            && !was_failing
        {
            tracing::warn!(
                "the metrics of followers keep their old values, because the names cannot be read: {message}"
            );
        }
    }
}

impl Shown {
    /// Keeps the names that need the most attention.
    fn new(mut followers: Vec<Status>) -> Self {
        followers.sort_by_key(|one| {
            let since = one.pending.map(|pending| pending.since);
            (one.problem.is_none(), !is_failing(one), pending_count(one) == 0, since)
        });
        followers.truncate(NAMES_MAX);
        followers.sort_by(|a, b| a.name.cmp(&b.name));
        Self { followers, read_at: Instant::now() }
    }
}

fn is_failing(follower: &Status) -> bool {
    follower.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.failed.is_some())
}

fn pending_count(follower: &Status) -> usize {
    follower.pending.map_or(0, |pending| pending.count)
}

/// Returns the value of a gauge, or `None` if it is unknown.
type Gauge = fn(&Status) -> Option<i64>;

const GAUGES: [(&str, &str, Gauge); 4] = [
    ("follower_lag_seconds", "The age of the oldest event that a follower has not handled", |one| {
        let lag = one.pending.map_or(0, |pending| lag_seconds(pending.since, strandline::timestamp()));
        one.problem.is_none().then_some(lag)
    }),
    ("follower_lag_events", "Events that a follower has not handled, up to 1000 or about 2 MiB", |one| {
        if one.problem.is_some() { None } else { i64::try_from(pending_count(one)).ok() }
    }),
    ("follower_handler_failing", "1 if the handler of a follower fails on an event", |one| {
        Some(is_failing(one).into())
    }),
    ("follower_needs_operator", "1 if a follower cannot continue without an operator", |one| {
        Some(one.problem.is_some().into())
    }),
];

impl Collector for FollowerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(Shown { followers, read_at }) = &*self.shown() else { return Ok(()) };
        for (name, help, gauge) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for follower in followers {
                if let Some(value) = gauge(follower) {
                    family.encode_family(&[("follower", follower.name.to_string())])?.encode_gauge(&value)?;
                }
            }
        }
        let help = "The age of the other metrics of followers";
        encode_gauge(&mut encoder, "followers_read_age_seconds", help, read_at.elapsed().as_secs())
    }
}
