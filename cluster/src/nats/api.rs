//! Requests about one stream. Each has a deadline, and only the answer of the leader counts.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use async_nats::connection::State;
use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{Info, PeerInfo, RawMessage};
use async_nats::jetstream::{self, Context, ErrorCode};
use async_nats::{Client, ConnectOptions};
use bytes::Bytes;
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use strandline_core::Seq;
use strandline_core::cluster::LogUnavailable;
use tokio::time::{Instant, timeout, timeout_at};

use super::address::Addresses;
use super::{NatsError, TIMEOUT};

/// The remedy for a deleted stream.
pub(super) const RECREATE: &str = "leave the running nodes running, and start the stopped ones; if there is none to start, restart one node, which creates the stream again";
/// The silence after which a server counts as missing. Servers begin an election no earlier.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(4);
/// The time after which a question is repeated, because servers drop it during an election.
const REPEAT: Duration = Duration::from_millis(400);

/// The reason why a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error(
        "the stream was deleted; {RECREATE} (in a new cluster, wait until the first node has created it)"
    )]
    Deleted,
    #[error("no NATS server is connected; start the servers, and check the network and the credentials")]
    Disconnected,
    #[error(
        "no leader with a quorum answers; check that most NATS servers run and have free storage (`max_file_store`), and that the user may use the stream"
    )]
    NoLeader,
    #[error("the connection to its consumer was lost")]
    ConsumerLost,
    #[error("the server sends no records: {0}; if this lasts, check its limits for consumers")]
    PullRefused(String),
    #[error("it allows no further consumer: {0}; raise `max_consumers` above the number of nodes")]
    ConsumerLimit(jetstream::Error),
    #[error("the answer of the server is invalid; check its version")]
    Invalid,
    #[error("{0}")]
    Server(jetstream::Error),
}

impl From<jetstream::Error> for ApiError {
    fn from(error: jetstream::Error) -> Self {
        match error.error_code() {
            ErrorCode::STREAM_NOT_FOUND => Self::Deleted,
            ErrorCode::CLUSTER_NOT_AVAILABLE | ErrorCode::STREAM_OFFLINE => Self::NoLeader,
            ErrorCode::MAXIMUM_CONSUMERS_LIMIT => Self::ConsumerLimit(error),
            _ => Self::Server(error),
        }
    }
}

/// The stream with a name. It keeps no state, so it also works after the stream was created again.
#[derive(Clone, Debug)]
pub(super) struct StreamApi {
    pub(super) context: Context,
    pub(super) name: Arc<str>,
}

impl StreamApi {
    pub(super) async fn connect(
        addresses: &Addresses,
        options: ConnectOptions,
        name: &str,
    ) -> Result<Self, NatsError> {
        let is_forbidden = |c: char| c.is_ascii_whitespace() || c.is_ascii_control() || ".*>/\\".contains(c);
        if !(1..=255).contains(&name.len()) || name.contains(is_forbidden) {
            // The name is not quoted, because it can be a misplaced address with a secret.
            return Err(NatsError::Invalid(
                "the name of the stream or cluster is invalid; use 1 to 255 bytes without spaces, dots, slashes, `*` and `>`",
            ));
        }

        let client = addresses.connect(options).await?;
        let server = client.server_info();
        let mut context = jetstream::new(client);
        context.set_timeout(TIMEOUT);
        let api = Self { context, name: name.into() };

        // A server without JetStream can still forward requests to others.
        if !server.jetstream
            && server.cluster.is_none()
            && matches!(api.info().await, Err(ApiError::NoLeader))
        {
            return Err(api.failed(&"the server has no JetStream; add `jetstream {}` to its configuration"));
        }
        Ok(api)
    }

    pub(super) fn client(&self) -> Client {
        self.context.client()
    }

    /// Returns the state that the leader of the stream reports.
    pub(super) async fn info(&self) -> Result<Info, ApiError> {
        self.in_time(self.ask_leader()).await
    }

    /// Returns a message, or the first later one. Only a leader answers this request.
    pub(super) async fn message(&self, from: Seq) -> Result<StreamMessage, ApiError> {
        let body = json!({ "seq": from.get().max(1), "next_by_subj": ">" });
        let mut answer = self.request(format!("STREAM.MSG.GET.{}", self.name), &body).await?;
        let message = answer.get_mut("message").map(Value::take).unwrap_or_default();
        let message: RawMessage = serde_json::from_value(message).map_err(|_| ApiError::Invalid)?;
        message.try_into().map_err(|_| ApiError::Invalid)
    }

    /// Returns the number and the payload of [a message](Self::message).
    pub(super) async fn record(&self, from: Seq) -> Result<(Seq, Bytes), ApiError> {
        self.message(from).await.map(|message| (Seq::new(message.sequence), message.payload))
    }

    /// Returns the first answer to a request.
    pub(super) async fn request(&self, subject: String, body: &Value) -> Result<Value, ApiError> {
        self.in_time(async {
            match self.context.request(subject, body).await.map_err(|_| self.silence())? {
                Response::Ok(answer) => Ok(answer),
                Response::Err { error } => Err(error.into()),
            }
        })
        .await
    }

    /// Sets the entries of the stream's metadata that `entries` returns for the present state, if there are any.
    pub(super) async fn set_metadata(
        &self,
        entries: impl FnOnce(&Info) -> Vec<(&'static str, String)>,
    ) -> Result<(), ApiError> {
        // As JSON, the settings keep the members that this client does not know.
        let mut info = self.request(format!("STREAM.INFO.{}", self.name), &json!({})).await?;
        let found = serde_json::from_value(info.clone()).map_err(|_| ApiError::Invalid)?;
        let entries = entries(&found);
        if entries.is_empty() {
            return Ok(());
        }
        let config = info.get_mut("config").and_then(|config| config.as_object_mut());
        let config = config.ok_or(ApiError::Invalid)?;
        let metadata = config.entry("metadata").or_insert(json!({})).as_object_mut();
        metadata
            .ok_or(ApiError::Invalid)?
            .extend(entries.into_iter().map(|(key, value)| (key.into(), value.into())));
        self.request(format!("STREAM.UPDATE.{}", self.name), &json!(config)).await.map(drop)
    }

    pub(super) fn failed(&self, why: &dyn Display) -> NatsError {
        NatsError::Stream { name: Box::from(&*self.name), why: why.to_string().into() }
    }

    pub(super) fn unavailable(&self, error: &ApiError) -> LogUnavailable {
        LogUnavailable::new(&self.failed(error))
    }

    /// Limits the time of a request. Without a connection, even sending can wait forever.
    pub(super) async fn in_time<T>(
        &self,
        request: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        // Requests would pile up in the client, and reach the servers much later.
        let request = async {
            while self.client().connection_state() != State::Connected {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            request.await
        };
        timeout(TIMEOUT, request).await.unwrap_or_else(|_| Err(self.silence()))
    }

    /// Reads answers until one is from the leader. Another server can answer first, with its own state.
    async fn ask_leader(&self) -> Result<Info, ApiError> {
        let client = self.client();
        let inbox = client.new_inbox();
        let subject = format!("$JS.API.STREAM.INFO.{}", self.name);
        let mut answers = client.subscribe(inbox.clone()).await.map_err(|_| ApiError::Disconnected)?;
        loop {
            let sent = client.publish_with_reply(subject.clone(), inbox.clone(), Bytes::new()).await;
            sent.map_err(|_| ApiError::Disconnected)?;

            let deadline = Instant::now() + REPEAT;
            while let Ok(answer) = timeout_at(deadline, answers.next()).await {
                let answer = answer.ok_or(ApiError::Disconnected)?;
                let error = match serde_json::from_slice(&answer.payload) {
                    Ok(Response::Ok(info)) if is_from_leader(&info) => return Ok(info),
                    Ok(Response::Err { error }) => error,
                    _ => continue,
                };
                match (error.error_code(), error.into()) {
                    // An emptied server also reports this, until it has created its copy.
                    (_, ApiError::Deleted) if self.is_deleted().await => return Err(ApiError::Deleted),
                    (ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT, error) => return Err(error),
                    _ => {}
                }
            }
        }
    }

    async fn is_deleted(&self) -> bool {
        matches!(self.message(Seq::new(1)).await, Err(ApiError::Deleted))
    }

    fn silence(&self) -> ApiError {
        match self.client().connection_state() {
            State::Connected => ApiError::NoLeader,
            _ => ApiError::Disconnected,
        }
    }
}

/// Returns the servers of the stream, except the one that has answered.
pub(super) fn followers(info: &Info) -> &[PeerInfo] {
    info.cluster.as_ref().map_or(&[], |cluster| &cluster.replicas)
}

/// Returns whether the leader has recently heard a server. A time of 0 means never.
pub(super) fn is_running(peer: &PeerInfo) -> bool {
    !peer.offline && !peer.active.is_zero() && peer.active < SILENCE_MAX
}

fn is_from_leader(info: &Info) -> bool {
    let others = followers(info);
    let cluster = match &info.cluster {
        Some(cluster) if !others.is_empty() => cluster,
        // A server that has not joined the others yet calls itself the leader.
        _ => return info.config.num_replicas <= 1,
    };

    let leads = cluster.leader.as_ref().is_some_and(|leader| others.iter().all(|peer| peer.name != *leader));
    // Older servers, which a relay accepts, report neither of these members.
    let has_begun = cluster.leader_since.is_some() || cluster.traffic_account.is_none();
    // A leader that is cut off answers for some more seconds, while the others elect a new one.
    let running = 1 + others.iter().filter(|peer| is_running(peer)).count();
    let has_quorum = 2 * running > 1 + others.len();
    leads && has_begun && has_quorum
}
