//! A shared log in a stream of JetStream.

use std::sync::Arc;
use std::time::Duration;

use async_nats::header::{NATS_EXPECTED_LAST_SEQUENCE, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE};
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::{Context, ErrorCode, stream};
use async_nats::{HeaderMap, HeaderValue};
use bytes::Bytes;
use futures_util::StreamExt as _;
use strandline_core::Seq;
use strandline_core::cluster::{AppendFailure, LogReader, LogUnavailable, RecordId, SharedLog, checksum};
use tokio::time::timeout;

use super::TIMEOUT;

/// The subject to which [`NATS_EXPECTED_LAST_SUBJECT_SEQUENCE`] refers.
const EXPECTED_SUBJECT: &str = "Nats-Expected-Last-Subject-Sequence-Subject";
/// The name of an atomic batch.
const BATCH_ID: &str = "Nats-Batch-Id";
/// The position of a message in its batch, from 1 on.
const BATCH_SEQUENCE: &str = "Nats-Batch-Sequence";
/// Marks the last message of a batch.
const BATCH_COMMIT: &str = "Nats-Batch-Commit";
/// The time after which the server drops a consumer that nobody uses.
const CONSUMER_EXPIRES: Duration = Duration::from_secs(30);

/// A shared log in a stream. The number of a record is its sequence number in the stream.
///
/// The subject of a message contains 12 bits of its checksum. An append names the number and the subject of
/// the last message, so the server refuses it if there is another message with this number. JetStream also
/// compares message IDs, but a server 2.15.1 stops the stream at the first different one.
#[derive(Clone)]
pub struct JetStreamLog {
    context: Context,
    stream: Arc<stream::Stream>,
    prefix: Arc<str>,
}

impl JetStreamLog {
    pub(super) fn new(context: Context, stream: stream::Stream, name: &str) -> Self {
        Self { context, stream: Arc::new(stream), prefix: format!("{name}.log.").into() }
    }

    fn subject(&self, checksum: u32) -> String {
        format!("{}{:03x}", self.prefix, checksum & 0xfff)
    }

    /// Returns the headers for which the server compares the last record with `after`.
    fn expect(&self, after: RecordId, checks_subject: bool) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(NATS_EXPECTED_LAST_SEQUENCE, HeaderValue::from(after.number.get()));
        if checks_subject {
            headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, HeaderValue::from(after.number.get()));
            headers.insert(EXPECTED_SUBJECT, self.subject(after.checksum));
        }
        headers
    }

    /// Publishes records, the first one with these headers. Several records are an atomic batch: the server
    /// stores all of them or none, and no others between them.
    async fn publish(&self, mut headers: HeaderMap, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        let (client, count) = (self.context.client(), records.len());
        // A server may still have a part of an earlier attempt, so each attempt needs its own name. The
        // last part of a new inbox is unique, and short enough for the server.
        let inbox = client.new_inbox();
        let batch = inbox.rsplit('.').next().unwrap_or(&inbox);
        for (record, number) in records.into_iter().zip(1..) {
            let subject = self.subject(checksum(&record));
            let mut headers = std::mem::take(&mut headers);
            if count > 1 {
                headers.insert(BATCH_ID, batch);
                headers.insert(BATCH_SEQUENCE, HeaderValue::from(number));
            }
            if number < count {
                // Without a connection, the client accepts only a limited number of messages.
                let sent = timeout(TIMEOUT, client.publish_with_headers(subject, headers, record)).await;
                let sent = sent.map_err(|error| AppendFailure::Unknown(Box::new(error)))?;
                sent.map_err(|error| AppendFailure::Unknown(Box::new(error)))?;
                continue;
            }
            if count > 1 {
                headers.insert(BATCH_COMMIT, "1");
            }
            let message = PublishMessage::build().payload(record).headers(headers);
            let outcome = self.context.send_publish(subject, message).await.map_err(failure)?;
            outcome.await.map_err(failure)?;
        }
        Ok(())
    }
}

impl SharedLog for JetStreamLog {
    type Reader = JetStreamReader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        let headers = self.expect(after, after.number > Seq::ZERO);
        let outcome = self.publish(headers, records.clone()).await;
        if matches!(outcome, Err(AppendFailure::NotNext)) && after.number > Seq::ZERO {
            // If somebody purged the whole stream, it has no last message with a subject.
            let state = self.stream.get_info().await.map(|info| info.state);
            if state.is_ok_and(|state| state.messages == 0 && state.last_sequence == after.number.get()) {
                return self.publish(self.expect(after, false), records).await;
            }
        }
        outcome
    }

    fn read(&self, from: Seq) -> JetStreamReader {
        JetStreamReader { log: self.clone(), next: from, messages: None }
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        let state = self.stream.get_info().await.map_err(|error| LogUnavailable::new(&error))?.state;
        if state.messages == 0 && state.last_sequence > 0 {
            let why = "its stream was purged completely; if a node still runs, submit a command there, otherwise delete the stream";
            return Err(LogUnavailable::new(&why));
        }
        Ok(Seq::new(state.last_sequence))
    }
}

/// Finds out whether the server has refused a record for good.
fn failure(error: async_nats::jetstream::context::PublishError) -> AppendFailure {
    if error.kind() == PublishErrorKind::WrongLastSequence {
        return AppendFailure::NotNext;
    }
    let source = std::error::Error::source(&error);
    let code = source.and_then(|source| source.downcast_ref::<async_nats::jetstream::Error>());
    match code.map(async_nats::jetstream::Error::error_code) {
        // The stream is full, the record is too long, or another append is in progress. None of them is
        // recorded.
        Some(ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT) => AppendFailure::NotNext,
        Some(ErrorCode::STREAM_STORE_FAILED | ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM) => {
            AppendFailure::Refused(Box::new(error))
        }
        _ => AppendFailure::Unknown(Box::new(error)),
    }
}

/// Reads a [`JetStreamLog`].
pub struct JetStreamReader {
    log: JetStreamLog,
    next: Seq,
    messages: Option<pull::Stream>,
}

impl JetStreamReader {
    async fn connect(&self) -> Result<pull::Stream, LogUnavailable> {
        let config = pull::Config {
            deliver_policy: DeliverPolicy::ByStartSequence { start_sequence: self.next.get().max(1) },
            ack_policy: AckPolicy::None,
            inactive_threshold: CONSUMER_EXPIRES,
            num_replicas: 1,
            memory_storage: true,
            ..pull::Config::default()
        };
        let connected = async {
            let consumer =
                self.log.stream.create_consumer(config).await.map_err(|error| LogUnavailable::new(&error))?;
            // A missing heartbeat reveals that the server of the consumer has failed.
            let messages = consumer.stream().heartbeat(Duration::from_millis(500)).expires(CONSUMER_EXPIRES);
            messages.messages().await.map_err(|error| LogUnavailable::new(&error))
        };
        timeout(TIMEOUT, connected).await.map_err(|_| LogUnavailable::new(&"it took too long"))?
    }
}

impl LogReader for JetStreamReader {
    async fn next(&mut self) -> Result<(Seq, Bytes), LogUnavailable> {
        loop {
            let Some(messages) = &mut self.messages else {
                match self.connect().await {
                    Ok(messages) => self.messages = Some(messages),
                    Err(error) => {
                        tokio::time::sleep(Duration::from_millis(200)).await;
                        return Err(error);
                    }
                }
                continue;
            };
            let received = messages.next().await;
            let numbers = match &received {
                Some(Ok(message)) => {
                    message.info().map(|info| (Seq::new(info.stream_sequence), info.consumer_sequence)).ok()
                }
                _ => None,
            };
            let (Some(Ok(message)), Some((position, sent))) = (received, numbers) else {
                // The next call continues with another consumer after the last record.
                self.messages = None;
                return Err(LogUnavailable::new(&"the connection was lost"));
            };
            // Only the first message that the consumer sent can prove that the stream has no earlier record.
            if position > self.next && sent > 1 {
                // Records were lost on the way, for example because a server failed. Ask for them again.
                self.messages = None;
                continue;
            }
            if position >= self.next {
                self.next = position.next();
                return Ok((position, message.message.payload));
            }
        }
    }
}

#[cfg(test)]
#[path = "../../tests/cluster/servers.rs"]
mod servers;

#[cfg(test)]
mod tests {
    use strandline_testkit::need;

    use super::servers::Servers;
    use super::*;
    use crate::nats::{NatsSettings, connect_options, open};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reader_asks_again_if_its_first_record_is_lost_on_the_way() {
        let servers = Servers::start(need!(Nats), "always");
        let settings = NatsSettings { monitors: servers.monitors(), ..NatsSettings::default() };
        let (log, _) = open(&servers.addresses(), connect_options(), "orders", &settings).await.unwrap();
        log.append(RecordId::default(), vec!["one".into(), "two".into()]).await.unwrap();

        let mut reader = log.read(Seq::new(1));
        let mut messages = reader.connect().await.unwrap();
        assert_eq!(messages.next().await.unwrap().unwrap().payload, "one");
        reader.messages = Some(messages);
        assert_eq!(reader.next().await.unwrap(), (Seq::new(1), "one".into()));
    }
}
