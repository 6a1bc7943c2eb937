//! Reads a stream in order, although consumers fail and messages get lost.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::cluster::{LogReader, LogUnavailable};

use super::api::{ApiError, StreamApi};
use super::consumer::Consumer;
use super::guard::Guard;

/// The time for which a failure is delayed, because callers try again at once.
const RETRY: Duration = Duration::from_millis(200);

/// Reads a [`JetStreamLog`](super::JetStreamLog).
pub struct JetStreamReader {
    api: StreamApi,
    guard: Arc<Guard>,
    next: Seq,
    consumer: Option<Consumer>,
}

impl JetStreamReader {
    pub(super) fn new(api: StreamApi, guard: Arc<Guard>, from: Seq) -> Self {
        Self { api, guard, next: from.max(Seq::new(1)), consumer: None }
    }

    async fn receive(&mut self) -> Result<(Seq, Bytes), ApiError> {
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            none => none.insert(Consumer::create(&self.api, self.next).await?),
        };
        loop {
            let (position, record) = consumer.next().await?;
            if position == self.next {
                return Ok((position, record));
            }
            if position > self.next {
                // Only the leader knows whether records were trimmed. They may have been lost on the way, or
                // the server of the consumer may lack them.
                self.consumer = None;
                return self.api.record(self.next).await;
            }
        }
    }
}

impl LogReader for JetStreamReader {
    async fn next(&mut self) -> Result<(Seq, Bytes), LogUnavailable> {
        match self.receive().await {
            Ok((position, record)) => {
                self.next = position.next();
                Ok((position, record))
            }
            Err(error) => {
                let is_refusal = matches!(
                    error,
                    ApiError::PullRefused(_) | ApiError::ConsumerLimit(_) | ApiError::Server(_)
                );
                if is_refusal {
                    self.guard.note_refused_read(error.clone());
                }
                let had_consumer = self.consumer.take().is_some();
                if !had_consumer || is_refusal {
                    tokio::time::sleep(RETRY).await;
                }
                Err(self.api.unavailable(&error))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use strandline_core::cluster::{RecordId, SharedLog as _};
    use strandline_testkit::{PATIENCE, Servers, need};

    use super::*;
    use crate::nats::{NatsSettings, connect_options, open};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reader_asks_again_if_a_record_is_lost_on_the_way() {
        // In a cluster, the first pull can overtake the news of its consumer, and then fails.
        let servers = Servers::start_with(need!(Nats), 1, &[]);
        let settings = NatsSettings { replicas: 1, monitors: servers.monitors(), ..NatsSettings::default() };
        let (log, _) = open(&servers.addresses(), connect_options(), "orders", &settings).await.unwrap();
        log.append(RecordId::default(), vec!["one".into(), "two".into()]).await.unwrap();

        let mut reader = log.read(Seq::new(1));
        // The last record has no successor that reveals its loss.
        for (number, record) in [(1, "one"), (2, "two")] {
            let mut consumer = Consumer::create(&reader.api, reader.next).await.unwrap();
            assert_eq!(consumer.next().await.unwrap().1, record);
            consumer.received -= 1;
            reader.consumer = Some(consumer);
            let read = loop {
                if let Ok(read) = tokio::time::timeout(PATIENCE, reader.next()).await.unwrap() {
                    break read;
                }
            };
            assert_eq!(read, (Seq::new(number), record.into()));
        }
    }
}
