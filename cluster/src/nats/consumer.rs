//! A consumer on a server, from its creation to its deletion.

use std::time::Duration;

use async_nats::header::NATS_LAST_CONSUMER;
use async_nats::{Message, StatusCode, Subscriber, jetstream};
use bytes::Bytes;
use futures_util::StreamExt as _;
use serde_json::json;
use strandline_core::Seq;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

use super::api::{ApiError, StreamApi};

/// The most bytes on their way to a reader. A server drops a client for which 64 MiB are waiting.
const PULL_BYTES_MAX: usize = 8 << 20;
/// The most records on their way to a reader.
const PULL_RECORDS_MAX: usize = 1_000;
/// The time after which the server ends a pull.
const PULL_EXPIRES: Duration = Duration::from_secs(2);
/// The time after which the server drops an unused consumer. It is longer, so that this does not happen
/// between two pulls.
const CONSUMER_EXPIRES: Duration = Duration::from_secs(4);
/// The interval of the server's messages while it has no records.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// The silence after which the server of the consumer counts as failed.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The number of attempts to delete a consumer. Together, they outlast an election.
const DELETE_ATTEMPTS: usize = 10;

/// A consumer with at most one open pull, so a reader that is not polled gets only the bytes of that pull.
pub(super) struct Consumer {
    api: StreamApi,
    runtime: Handle,
    name: String,
    inbox: String,
    messages: Subscriber,
    /// The number of pulls so far. It ends the subject of the server's reports about the open one.
    pulls: u64,
    /// The most records of one pull. The servers can have a limit, `max_request_batch`.
    records_max: usize,
    remaining: PullBudget,
    /// The number of records that have arrived.
    pub(super) received: u64,
    deadline: Instant,
}

/// The records and the bytes that the open pull can still bring.
struct PullBudget {
    records: usize,
    bytes: usize,
}

impl PullBudget {
    const SPENT: Self = Self { records: 0, bytes: 0 };
}

impl Consumer {
    pub(super) async fn create(api: &StreamApi, from: Seq) -> Result<Self, ApiError> {
        // Without a leader, each attempt could leave a consumer behind.
        let limit = api.info().await?.config.consumer_limits.unwrap_or_default().inactive_threshold;
        let expires = if limit.is_zero() { CONSUMER_EXPIRES } else { limit.min(CONSUMER_EXPIRES) };

        let client = api.client();
        let inbox = client.new_inbox();
        let subscribed =
            async { client.subscribe(format!("{inbox}.*")).await.map_err(|_| ApiError::Disconnected) };
        // The value exists before the request, so the consumer is also deleted if the answer gets lost.
        let mut consumer = Self {
            api: api.clone(),
            runtime: Handle::current(),
            name: inbox.rsplit('.').next().unwrap_or(&inbox).to_owned(),
            messages: api.in_time(subscribed).await?,
            inbox,
            pulls: 0,
            records_max: PULL_RECORDS_MAX,
            remaining: PullBudget::SPENT,
            received: 0,
            deadline: Instant::now(),
        };

        let config = json!({
            "name": consumer.name,
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": from.get(),
            "ack_policy": "none",
            "inactive_threshold": expires.as_nanos(),
            "num_replicas": 1,
            "mem_storage": true,
        });
        let body = json!({ "stream_name": &*api.name, "config": config });
        match api.request(consumer.subject("CREATE"), &body).await {
            Ok(created) => {
                let max_batch = created["config"]["max_batch"].as_u64().map(usize::try_from);
                if let Some(Ok(limit @ 1..PULL_RECORDS_MAX)) = max_batch {
                    consumer.records_max = limit;
                }
                Ok(consumer)
            }
            // The server that was chosen for the consumer is down, or lacks the stream.
            Err(ApiError::Deleted | ApiError::NoLeader) => Err(ApiError::ConsumerLost),
            Err(error) => Err(error),
        }
    }

    /// Waits for the next record. Dropping the future loses none. After an error, the consumer is useless.
    pub(super) async fn next(&mut self) -> Result<(Seq, Bytes), ApiError> {
        loop {
            if self.remaining.records == 0 || self.remaining.bytes == 0 {
                self.pull().await?;
            }
            let message = timeout_at(self.deadline, self.messages.next()).await;
            let message = message.ok().flatten().ok_or(ApiError::ConsumerLost)?;
            self.deadline = Instant::now() + HEARTBEAT_TIMEOUT;
            if let Some(status) = message.status {
                self.handle_status(status, &message)?;
                continue;
            }

            self.received += 1;
            self.remaining.records -= 1;
            self.remaining.bytes = self.remaining.bytes.saturating_sub(message.length);
            let message = jetstream::Message { message, context: self.api.context.clone() };
            let position = message.info().map_err(|_| ApiError::Invalid)?.stream_sequence;
            return Ok((Seq::new(position), message.message.payload));
        }
    }

    async fn pull(&mut self) -> Result<(), ApiError> {
        let body = json!({
            "batch": self.records_max,
            "max_bytes": PULL_BYTES_MAX,
            "expires": PULL_EXPIRES.as_nanos(),
            "idle_heartbeat": HEARTBEAT.as_nanos(),
        });
        let client = self.api.client();
        let reply = format!("{}.{}", self.inbox, self.pulls + 1);
        let subject = format!("$JS.API.{}", self.subject("MSG.NEXT"));
        let sent = client.publish_with_reply(subject, reply, body.to_string().into());
        self.api.in_time(async { sent.await.map_err(|_| ApiError::Disconnected) }).await?;

        self.pulls += 1;
        self.remaining = PullBudget { records: self.records_max, bytes: PULL_BYTES_MAX };
        self.deadline = Instant::now() + HEARTBEAT_TIMEOUT;
        Ok(())
    }

    fn handle_status(&mut self, status: StatusCode, message: &Message) -> Result<(), ApiError> {
        if !message.subject.ends_with(&format!(".{}", self.pulls)) {
            return Ok(());
        }

        let sent = message
            .headers
            .as_ref()
            .and_then(|headers| headers.get(NATS_LAST_CONSUMER)?.as_str().parse::<u64>().ok());
        let words = message.description.as_deref().unwrap_or_default();
        let is_exhausted = words.contains("Exceeds MaxBytes");
        match status {
            // If the newest record was lost on the way, only this number reveals it.
            StatusCode::IDLE_HEARTBEAT if sent.is_none_or(|sent| sent <= self.received) => {}
            StatusCode::TIMEOUT => self.remaining = PullBudget::SPENT,
            StatusCode::REQUEST_TERMINATED if is_exhausted && self.remaining.bytes < PULL_BYTES_MAX => {
                self.remaining = PullBudget::SPENT;
            }
            _ if ["Server Shutdown", "Leadership Change", "Consumer Deleted"].contains(&words) => {
                return Err(ApiError::ConsumerLost);
            }
            StatusCode::IDLE_HEARTBEAT | StatusCode::NO_RESPONDERS => return Err(ApiError::ConsumerLost),
            _ => return Err(ApiError::PullRefused(format!("{status} {words}"))),
        }
        Ok(())
    }

    fn subject(&self, verb: &str) -> String {
        format!("CONSUMER.{verb}.{}.{}", self.api.name, self.name)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let api = self.api.clone();
        let subject = self.subject("DELETE");
        // If the runtime ends first, the consumer expires. It does not expire while its server is down.
        self.runtime.spawn(async move {
            for _ in 0..DELETE_ATTEMPTS {
                match api.request(subject.clone(), &json!({})).await {
                    Err(ApiError::NoLeader | ApiError::Disconnected) => sleep(Duration::from_secs(1)).await,
                    _ => break,
                }
            }
        });
    }
}
