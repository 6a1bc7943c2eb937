//! A shared log in a stream of JetStream.

use std::sync::Arc;

use async_nats::header::{NATS_EXPECTED_LAST_SEQUENCE, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE};
use async_nats::jetstream::ErrorCode;
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::message::PublishMessage;
use async_nats::{HeaderMap, HeaderValue};
use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::cluster::{AppendFailure, LogState, LogUnavailable, RecordId, SharedLog, checksum};
use tokio::time::timeout;

use super::api::StreamApi;
use super::guard::Guard;
use super::{JetStreamReader, TIMEOUT, checks};

/// The subject to which [`NATS_EXPECTED_LAST_SUBJECT_SEQUENCE`] refers.
const EXPECTED_SUBJECT: &str = "Nats-Expected-Last-Subject-Sequence-Subject";
/// The name of an atomic batch.
const BATCH_ID: &str = "Nats-Batch-Id";
/// The position of a message in its batch, from 1 on.
const BATCH_SEQUENCE: &str = "Nats-Batch-Sequence";
/// Marks the last message of a batch.
const BATCH_COMMIT: &str = "Nats-Batch-Commit";

/// A shared log in a stream. The number of a record is its sequence number in the stream.
///
/// The subject of a message contains 12 bits of its checksum. An append names the number and the subject of
/// the last message, so the server refuses it if there is another message with this number. JetStream also
/// compares message IDs, but a server 2.15.1 stops the stream at the first different one.
#[derive(Clone)]
pub struct JetStreamLog {
    api: StreamApi,
    guard: Arc<Guard>,
    prefix: Arc<str>,
}

impl JetStreamLog {
    pub(super) fn new(api: StreamApi, guard: Guard) -> Self {
        Self { prefix: format!("{}.log.", api.name).into(), api, guard: Arc::new(guard) }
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
        let client = self.api.client();
        let count = records.len();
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
            let failure = |error| failure(error, &self.api.name);
            let outcome = self.api.context.send_publish(subject, message).await.map_err(failure)?;
            outcome.await.map_err(failure)?;
        }
        Ok(())
    }
}

impl SharedLog for JetStreamLog {
    type Reader = JetStreamReader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        if let Some(refusal) = self.guard.refusal() {
            return Err(AppendFailure::Refused(refusal.into()));
        }

        let has_predecessor = after.number > Seq::ZERO;
        let headers = self.expect(after, has_predecessor);
        let outcome = self.publish(headers, records.clone()).await;
        if matches!(outcome, Err(AppendFailure::NotNext)) && has_predecessor {
            // A server can still count an append as in progress after it has confirmed it. And a purged
            // stream has no last message with a subject.
            let state = self.api.info().await.ok().map(|info| info.state);
            if let Some(state) = state.filter(|state| state.last_sequence == after.number.get()) {
                let checks_subject = state.messages > 0;
                return self.publish(self.expect(after, checks_subject), records).await;
            }
        }
        outcome
    }

    fn read(&self, from: Seq) -> JetStreamReader {
        JetStreamReader::new(self.api.clone(), Arc::clone(&self.guard), from)
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        let info = self.api.info().await.map_err(|error| self.api.unavailable(&error))?;
        match checks::purged(&info) {
            Some(why) => Err(LogUnavailable::new(&why)),
            None => Ok(Seq::new(info.state.last_sequence)),
        }
    }

    async fn fetch(&self, position: Seq) -> Result<(Seq, Bytes), LogUnavailable> {
        self.api.record(position).await.map_err(|error| self.api.unavailable(&error))
    }

    async fn state(&self) -> Result<LogState, LogUnavailable> {
        self.guard.state().await.map_err(|error| self.api.unavailable(&error))
    }
}

/// Finds out whether the server has refused a record for good.
fn failure(error: async_nats::jetstream::context::PublishError, name: &str) -> AppendFailure {
    if error.kind() == PublishErrorKind::WrongLastSequence {
        return AppendFailure::NotNext;
    }
    let source = std::error::Error::source(&error);
    let code = source.and_then(|source| source.downcast_ref::<async_nats::jetstream::Error>());
    match code.map(async_nats::jetstream::Error::error_code) {
        // The stream is full, the record is too long, or another append is in progress. None of them is
        // recorded.
        Some(ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT) => AppendFailure::NotNext,
        Some(ErrorCode::STREAM_STORE_FAILED)
            if code.is_some_and(|error| error.to_string().contains("maximum bytes")) =>
        {
            AppendFailure::Refused(format!("stream {name}: it is full; {}", checks::make_room(name)).into())
        }
        Some(ErrorCode::STREAM_STORE_FAILED | ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM) => {
            AppendFailure::Refused(Box::new(error))
        }
        _ => AppendFailure::Unknown(Box::new(error)),
    }
}
