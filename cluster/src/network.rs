//! Messages between the nodes.

use bytes::Bytes;
use strandline_core::cluster::ClusterAddress;

/// Sends messages to all other nodes. Messages may get lost, or arrive late or twice.
pub trait Network: Clone + Send + Sync + 'static {
    /// The result of [`receive`](Self::receive).
    type Receiver: Receiver;

    /// Sends a message to all nodes. This one may get it too.
    fn send(&self, message: Bytes) -> impl Future<Output = ()> + Send;

    /// Begins to receive messages.
    fn receive(&self) -> impl Future<Output = Self::Receiver> + Send;

    /// Returns the address that the directory of a node remembers.
    #[doc(hidden)]
    fn address(&self) -> Option<ClusterAddress> {
        None
    }
}

/// Receives the messages of a [`Network`].
pub trait Receiver: Send + 'static {
    /// Waits for the next message. Dropping the future loses no message.
    fn next(&mut self) -> impl Future<Output = Bytes> + Send;
}
