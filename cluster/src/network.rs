//! Messages between the nodes.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use strandline_core::HistoryId;
use strandline_core::cluster::{ClusterAddress, Contact, LogLabel, LogUnavailable, OtherLog};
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
    #[doc(hidden)]
    fn contact(&self) -> Contact {
        Contact::Unknown
    }

    /// Returns the address that the directory of a node remembers.
    #[doc(hidden)]
    fn address(&self) -> Option<ClusterAddress> {
        None
    }

    /// Returns the labels of the logs on the same servers. Without them, the nodes state no identity.
    #[doc(hidden)]
    fn labels(&self) -> Option<&dyn Labels> {
        None
    }
}

/// The identities that the servers of a log keep for it and for their other logs.
pub trait Labels: Sync {
    /// Returns the label of this cluster's log.
    fn read(&self) -> BoxFuture<'_, Result<LogLabel, LogUnavailable>>;

    /// Stores the identity of this cluster's log.
    fn write(&self, identity: StoreIdentity) -> BoxFuture<'_, Result<(), LogUnavailable>>;

    /// Returns the other logs that are known to have this store.
    fn others_with(&self, store: HistoryId) -> BoxFuture<'_, Vec<OtherLog>>;
}

/// Receives the messages of a [`Network`].
pub trait Receiver: Send + 'static {
    /// Waits for the next message. Dropping the future loses no message.
    fn next(&mut self) -> impl Future<Output = Bytes> + Send;
}
