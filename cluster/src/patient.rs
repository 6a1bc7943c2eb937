//! Gives each request to the log a deadline, and repeats the reads of a search.

use std::time::Duration;

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::cluster::{AppendFailure, LogState, LogUnavailable, RecordId, SharedLog};
use tokio::time::{sleep, timeout};

/// The time after which a request counts as failed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The time before the next attempt if the log does not answer.
pub(crate) const RETRY: Duration = Duration::from_millis(200);

/// A log whose requests end.
#[derive(Clone)]
pub(crate) struct Patient<L>(pub(crate) L);

/// The request is boxed, because the future of each caller would grow by its size.
fn in_time<T>(
    request: impl Future<Output = Result<T, LogUnavailable>>,
) -> impl Future<Output = Result<T, LogUnavailable>> {
    let request = Box::pin(request);
    async {
        timeout(TIMEOUT, request).await.unwrap_or_else(|_| Err(LogUnavailable::new(&"it took too long")))
    }
}

impl<L: SharedLog> SharedLog for Patient<L> {
    type Reader = L::Reader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        timeout(TIMEOUT, self.0.append(after, records))
            .await
            .map_err(|late| AppendFailure::Unknown(late.into()))?
    }

    fn read(&self, from: Seq) -> L::Reader {
        self.0.read(from)
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        in_time(self.0.last()).await
    }

    /// Tries three times, because an error starts the whole search again.
    async fn fetch(&self, position: Seq) -> Result<(Seq, Bytes), LogUnavailable> {
        for _ in 0..2 {
            if let Ok(record) = in_time(self.0.fetch(position)).await {
                return Ok(record);
            }
            sleep(RETRY).await;
        }
        in_time(self.0.fetch(position)).await
    }

    async fn state(&self) -> Result<LogState, LogUnavailable> {
        in_time(self.0.state()).await
    }
}
