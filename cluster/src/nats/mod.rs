//! A cluster on NATS JetStream.
//!
//! The stream of a cluster has the name of the cluster. The messages between the nodes have the subject
//! `NAME.nodes`, and the server does not store them.

mod address;
mod api;
mod checks;
mod consumer;
mod copies;
mod create;
mod error;
mod guard;
mod label;
mod log;
mod monitor;
mod presence;
mod reader;
mod relay;
mod takeover;
mod watch;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::ConnectOptions;
use async_nats::connection::State;
use async_nats::jetstream::stream;
use bytes::Bytes;
use futures_util::StreamExt as _;
use strandline_core::cluster::{ClusterAddress, Label, LogConnection, LogUnavailable};
use tokio::time::timeout;

use self::address::Addresses;
use self::api::{ApiError, StreamApi};
use self::guard::Guard;
use self::monitor::Monitors;
use crate::network::{Network, Receiver};
use crate::{Background, Cluster};

pub use error::NatsError;
pub use log::JetStreamLog;
pub use reader::JetStreamReader;
pub use relay::{Relay, RelayedEvent};
pub use takeover::{Force, take_over};
pub use watch::{ClusterReport, ClusterView, inspect, trim, watch};

/// The time after which a request to the server counts as failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// The length of messages that the servers must accept, in bytes. It is the default of NATS.
const MESSAGE_MAX: usize = 1 << 20;
/// The time after which a message to the other nodes is dropped.
const SEND_TIMEOUT: Duration = Duration::from_millis(20);

/// The settings of a cluster on JetStream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NatsSettings {
    /// The number of servers that store each record. Default 3.
    pub replicas: usize,
    /// The addresses at which the servers report their settings, such as `10.0.0.1:8222`. They are the
    /// settings `http_port` of all servers. Default: the hosts of the servers, with port 8222.
    pub monitors: Vec<String>,
    /// Whether to skip the check that the servers sync each record before they confirm it. Default no. If
    /// they do not, a power loss of several servers can remove answered commands from the log.
    pub skip_sync_check: bool,
    /// The largest size of a new stream in bytes, or -1 for no limit. A full stream refuses commands.
    /// Default: up to half of the servers' free storage, because a stream that has filled them cannot be
    /// trimmed.
    pub max_bytes: Option<i64>,
    /// Whether a full stream drops its oldest records instead. A node that was away for too long then needs a
    /// copy of another node's directory. Meant for event buses. Default no.
    pub drops_old: bool,
}

impl Default for NatsSettings {
    fn default() -> Self {
        Self { replicas: 3, monitors: Vec::new(), skip_sync_check: false, max_bytes: None, drops_old: false }
    }
}

/// Returns the options of a connection that notices a failed server within seconds. Add credentials and TLS
/// to them.
#[must_use]
pub fn connect_options() -> ConnectOptions {
    connect_options_from(ConnectOptions::new())
}

/// Adds the settings of [`connect_options`] to other options. Pass [`ConnectOptions::with_auth_callback`] for
/// credentials that change while the program runs.
#[must_use]
pub fn connect_options_from(options: ConnectOptions) -> ConnectOptions {
    options
        .connection_timeout(TIMEOUT)
        // The client reconnects when a ping has had no answer for two intervals.
        .ping_interval(TIMEOUT / 2)
        .request_timeout(Some(TIMEOUT))
        .reconnect_delay_callback(|_| Duration::from_millis(200))
}

/// Joins the cluster `name` as the node `node`. `servers` has the addresses of all servers, separated by
/// commas. They can have `USER:PASSWORD@` or `TOKEN@` before the host. Creates the stream if it
/// does not exist.
///
/// # Errors
/// Returns a [`NatsError`] if no server answers, or if the servers could lose commands.
pub fn connect(
    servers: &str,
    options: ConnectOptions,
    (name, node): (&str, &str),
    settings: NatsSettings,
) -> Result<Cluster<JetStreamLog, NatsNetwork>, NatsError> {
    let runtime = Background::new().map_err(NatsError::Thread)?;
    let servers = servers.to_owned();
    let name = name.to_owned();
    let opened = runtime.run(async move { open(&servers, options, &name, &settings).await });
    let (log, network) = opened.ok_or(NatsError::Closed)??;
    Ok(Cluster::on(node, log, network, runtime))
}

/// Connects to the servers, and opens or creates the stream.
///
/// # Errors
/// Returns a [`NatsError`] if no server answers, or if the servers could lose records.
pub async fn open(
    servers: &str,
    options: ConnectOptions,
    name: &str,
    settings: &NatsSettings,
) -> Result<(JetStreamLog, NatsNetwork), NatsError> {
    let addresses = Addresses::parse(servers)?;
    let monitors = Monitors::new(&settings.monitors, &addresses.servers)?;
    let api = StreamApi::connect(&addresses, options, name).await?;
    let config = stream_config(name, settings);
    let network = NatsNetwork::new(api.clone(), addresses, monitors.addresses(&api.client()));

    let monitors = if settings.skip_sync_check { None } else { Some(monitors) };
    let guard = Guard::new(api.clone(), config.clone(), monitors);
    let info = match create::find(&api).await? {
        Some(info) => info,
        None => {
            let free_bytes = guard.free_bytes().await?;
            create::create_log(&api, config.clone(), settings.max_bytes, free_bytes).await?
        }
    };

    checks::check_stream(&info.config, &stream::Config { allow_atomic_publish: false, ..config.clone() })?;
    checks::check_resilience(&info.config, &config)?;
    guard.check_start(info.clone()).await?;
    guard.warn_without_login();
    create::allow_batches(&api, info.config).await?;
    Ok((JetStreamLog::new(api, guard), network))
}

fn stream_config(name: &str, settings: &NatsSettings) -> stream::Config {
    stream::Config {
        name: name.to_owned(),
        subjects: vec![format!("{name}.log.*")],
        num_replicas: settings.replicas,
        discard: match settings.drops_old {
            true => stream::DiscardPolicy::Old,
            false => stream::DiscardPolicy::New,
        },
        max_bytes: settings.max_bytes.unwrap_or(-1),
        deny_delete: true,
        allow_atomic_publish: true,
        ..stream::Config::default()
    }
}

/// Returns the subject of the messages between the nodes.
fn nodes_subject(name: &str) -> String {
    format!("{name}.nodes")
}

/// Sends messages between the nodes through the servers.
#[derive(Clone, Debug)]
pub struct NatsNetwork {
    client: async_nats::Client,
    api: StreamApi,
    subject: String,
    address: Arc<ClusterAddress>,
}

impl NatsNetwork {
    fn new(api: StreamApi, addresses: Addresses, monitors: Vec<String>) -> Self {
        let mut address = ClusterAddress::default();
        address.name = api.name.to_string();
        address.servers = addresses.servers;
        address.monitors = monitors;
        Self { client: api.client(), subject: nodes_subject(&api.name), api, address: Arc::new(address) }
    }
}

impl Network for NatsNetwork {
    type Receiver = NatsReceiver;

    async fn send(&self, message: Bytes) {
        // Messages may get lost, and the nodes send them again.
        // Without a connection, the client accepts only a limited number of them.
        let _ = timeout(SEND_TIMEOUT, self.client.publish(self.subject.clone(), message)).await;
    }

    async fn receive(&self) -> NatsReceiver {
        let messages = self.client.subscribe(self.subject.clone()).await.ok();
        NatsReceiver { network: self.clone(), messages }
    }

    fn connection(&self) -> LogConnection {
        if self.client.connection_state() != State::Connected {
            return LogConnection::Closed;
        }
        let received_bytes = self.client.statistics().in_bytes.load(Ordering::Relaxed);
        LogConnection::Open { received_bytes }
    }

    fn address(&self) -> Option<ClusterAddress> {
        Some(ClusterAddress::clone(&self.address))
    }

    async fn label(&self) -> Result<Option<Label>, LogUnavailable> {
        let info = self.api.info().await.map_err(|error| self.api.unavailable(&error))?;
        Ok(Some(label::label_of(&info)))
    }

    async fn write_label(&self, label: Label) -> Result<(), LogUnavailable> {
        let written = self.api.set_metadata(|info| label::entries_for(&label, info)).await;
        written.map_err(|error| self.api.unavailable(&error))
    }

    async fn is_log_deleted(&self) -> bool {
        matches!(self.api.info().await, Err(ApiError::Deleted))
    }
}

/// Receives the messages of a [`NatsNetwork`].
pub struct NatsReceiver {
    network: NatsNetwork,
    messages: Option<async_nats::Subscriber>,
}

impl Receiver for NatsReceiver {
    async fn next(&mut self) -> Bytes {
        loop {
            if let Some(messages) = &mut self.messages
                && let Some(message) = messages.next().await
            {
                return message.payload;
            }
            // The subscription has ended, or could not begin.
            tokio::time::sleep(Duration::from_millis(200)).await;
            self.messages = self.network.client.subscribe(self.network.subject.clone()).await.ok();
        }
    }
}
