//! Messages between the nodes.

use bytes::Bytes;
use strandline_core::cluster::{ClusterAddress, Label, LogConnection, LogUnavailable};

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

    /// Returns the label of the log, if its servers can keep one. Without it, the nodes state no identity.
    fn label(&self) -> impl Future<Output = Result<Option<Label>, LogUnavailable>> + Send {
        async { Ok(None) }
    }

    /// Stores the label, together with what another node has added meanwhile.
    fn write_label(&self, _: Label) -> impl Future<Output = Result<(), LogUnavailable>> + Send {
        async { Ok(()) }
    }

    /// Whether the servers say that this cluster has no log.
    fn is_log_deleted(&self) -> impl Future<Output = bool> + Send {
        async { false }
    }
}

/// Receives the messages of a [`Network`].
pub trait Receiver: Send + 'static {
    /// Waits for the next message. Dropping the future loses no message.
    fn next(&mut self) -> impl Future<Output = Bytes> + Send;
}
