//! Messages between the nodes.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use strandline_core::cluster::{ClusterAddress, Label, LogConnection, LogLabel, LogUnavailable};
use strandline_core::remote::StoreIdentity;

/// Sends messages to all other nodes. Messages may get lost, or arrive late or twice.
pub trait Network: Clone + Send + Sync + 'static {
    /// The result of [`receive`](Self::receive).
    type Receiver: Receiver;

    /// Sends a message to all nodes. This one may get it too.
    fn send(&self, message: Bytes) -> impl Future<Output = ()> + Send;

    /// Begins to receive messages.
    fn receive(&self) -> impl Future<Output = Self::Receiver> + Send;

    /// Returns the state of the connection to the servers of the log.
    fn connection(&self) -> LogConnection {
        LogConnection::Unknown
    }

    /// Returns the address that the directory of a node remembers.
    fn address(&self) -> Option<ClusterAddress> {
        None
    }

    /// Returns the labels of the log. Without them, the nodes state no identity.
    fn labels(&self) -> Option<&dyn Labels> {
        None
    }
}

/// What the servers of a log keep beside it.
pub trait Labels: Sync {
    /// Returns the label of this cluster's log.
    fn read(&self) -> BoxFuture<'_, Result<LogLabel, LogUnavailable>>;

    /// Stores the identity of this cluster's log.
    fn write(&self, identity: StoreIdentity) -> BoxFuture<'_, Result<(), LogUnavailable>>;

    /// Returns the register of this cluster's log.
    fn read_register(&self) -> BoxFuture<'_, Result<Label, LogUnavailable>>;

    /// Stores it, together with what another node has added meanwhile.
    fn write_register(&self, label: Label) -> BoxFuture<'_, Result<(), LogUnavailable>>;

    /// Whether the servers say that this cluster has no log.
    fn is_deleted(&self) -> BoxFuture<'_, bool>;
}

/// Returns the label of the log, if its servers can keep one.
pub(crate) async fn read_label(network: &impl Network) -> Result<Option<Label>, LogUnavailable> {
    let Some(labels) = network.labels() else { return Ok(None) };
    labels.read_register().await.map(Some)
}

/// Writes the label of the log. The nodes work without it, so a failure is only logged.
pub(crate) async fn write_label(network: &impl Network, label: Label) -> bool {
    let Some(labels) = network.labels() else { return true };
    let written = labels.write_register(label).await;
    if let Err(error) = &written {
        tracing::warn!("the roster cannot be kept with the stream: {}; check the permissions", error.0);
    }
    written.is_ok()
}

/// Receives the messages of a [`Network`].
pub trait Receiver: Send + 'static {
    /// Waits for the next message. Dropping the future loses no message.
    fn next(&mut self) -> impl Future<Output = Bytes> + Send;
}
