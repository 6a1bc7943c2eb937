//! The addresses of a client, and the knowledge about them that its clones share.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use strandline::tools::Timer as _;
use strandline_core::base::Monotonic;
use strandline_core::remote::{Endpoint, Routing, ServerAddress, hide_secrets};

use super::connect::{Connect, Host, SocketPath};
use super::error::ClientError;
use super::pool::Pool;
use crate::store::service::RuntimeClock;

/// One server, or the nodes of one bus. Other types name a node by its index in this list.
#[derive(Debug)]
pub(super) struct Nodes {
    /// At least one node.
    pub(super) list: Vec<Node>,
    routing: Mutex<Routing>,
    clock: RuntimeClock,
    holders: Mutex<Vec<Weak<Holder>>>,
}

/// The way to one server.
pub(super) struct Node {
    pub(super) connect: Box<dyn Connect>,
    pub(super) pool: Pool,
    /// The [`Host::rotation`] of `connect`.
    pub(super) rotation: Arc<AtomicUsize>,
    /// The value of the `Authorization` header for the credentials in the address.
    pub(super) login: Option<String>,
    /// The value of the `Host` header.
    pub(super) host: String,
    /// The path under which the bus is mounted in another server, or an empty string.
    pub(super) base: String,
    /// The address for messages, without credentials.
    pub(super) name: String,
    /// `None` if the node has no address as text.
    pub(super) address: Option<ServerAddress>,
}

/// The node that holds a connection of a durable subscription.
#[derive(Debug)]
pub(super) struct Holder {
    pub(super) subscription: Box<str>,
    pub(super) connection: u64,
    pub(super) node: usize,
}

impl Nodes {
    pub(super) fn new(list: Vec<Node>) -> Self {
        let routing = Mutex::new(Routing::new(list.len()));
        Self { list, routing, clock: RuntimeClock::new(), holders: Mutex::default() }
    }

    /// Parses addresses that are separated by commas.
    pub(super) fn parse(addresses: &str) -> Result<Self, ClientError> {
        let list = ServerAddress::parse_list(addresses);
        let list = list.map_err(|invalid| ClientError::Address { address: invalid.name })?;
        list.into_iter().map(|address| Node::at(address, None)).collect::<Result<_, _>>().map(Self::new)
    }

    /// Returns the same addresses with other authorities, and without the connections that were verified by these.
    pub(super) fn trusting(&self, ca_file: &Path) -> Result<Self, ClientError> {
        let trusting = |node: &Node| match &node.address {
            Some(address) if matches!(address.endpoint, Endpoint::Tcp { has_tls: true, .. }) => {
                Node::at(address.clone(), Some(ca_file))
            }
            // The caller expects that its token travels encrypted.
            _ => Err(ClientError::Tls(format!(
                "`{}` does not begin with https://; correct it, or name no certificate authority",
                node.name
            ))),
        };
        self.list.iter().map(trusting).collect::<Result<_, _>>().map(Self::new)
    }

    pub(super) fn are_several(&self) -> bool {
        self.list.len() > 1
    }

    /// Runs a step under the lock of the routing.
    pub(super) fn with_routing<R>(&self, step: impl FnOnce(&mut Routing, Monotonic) -> R) -> R {
        let mut routing = self.routing.lock().unwrap_or_else(PoisonError::into_inner);
        step(&mut routing, self.clock.now())
    }

    /// Returns the node at which new requests start.
    pub(super) fn preferred(&self) -> usize {
        self.with_routing(|routing, now| routing.preferred(now))
    }

    /// Returns the rest of the pause that a node has asked for.
    pub(super) fn pause(&self, node: usize) -> Duration {
        Duration::from_millis(self.with_routing(|routing, now| routing.pause_ms(node, now)))
    }

    /// Returns the other nodes, in the order in which a client tries them after this one.
    pub(super) fn after(&self, node: usize) -> impl Iterator<Item = usize> + use<> {
        (node + 1..self.list.len()).chain(0..node)
    }

    /// Remembers the node of a connection until the result is dropped.
    pub(super) fn register(&self, holder: Holder) -> Arc<Holder> {
        let holder = Arc::new(holder);
        if self.are_several() {
            let mut holders = self.holders.lock().unwrap_or_else(PoisonError::into_inner);
            holders.retain(|holder| holder.strong_count() > 0);
            holders.push(Arc::downgrade(&holder));
        }
        holder
    }

    /// Returns the node of a registered connection.
    pub(super) fn holder_of(&self, subscription: &str, connection: u64) -> Option<usize> {
        let holders = self.holders.lock().unwrap_or_else(PoisonError::into_inner);
        let mut holders = holders.iter().rev().filter_map(Weak::upgrade);
        let holder =
            holders.find(|holder| holder.connection == connection && *holder.subscription == *subscription);
        holder.map(|holder| holder.node)
    }
}

impl Node {
    pub(super) fn new(connect: Box<dyn Connect>, host: &str) -> Self {
        Self {
            connect,
            pool: Pool::default(),
            rotation: Arc::default(),
            login: None,
            host: host.to_string(),
            base: String::new(),
            name: hide_secrets(host),
            address: None,
        }
    }

    fn at(address: ServerAddress, ca_file: Option<&Path>) -> Result<Self, ClientError> {
        let ServerAddress { name, endpoint, authority, base, login } = address.clone();
        let rotation = Arc::default();
        let connect: Box<dyn Connect> = match endpoint {
            Endpoint::Unix(path) => Box::new(SocketPath(path.into())),
            Endpoint::Tcp { host, port, has_tls } => {
                let host = Host { name: host, port, rotation: Arc::clone(&rotation) };
                if has_tls { secured(host, &name, ca_file)? } else { Box::new(host) }
            }
        };
        let login = login.map(|login| format!("Basic {}", BASE64_STANDARD.encode(login)));
        Ok(Self { rotation, login, base, name, address: Some(address), ..Self::new(connect, &authority) })
    }

    /// Runs a [`BackgroundTask::Reconnect`](strandline_core::remote::BackgroundTask::Reconnect).
    pub(super) fn reconnect(&self) {
        self.rotation.fetch_add(1, Ordering::Relaxed);
        self.pool.clear();
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

#[cfg(feature = "tls")]
fn secured(host: Host, name: &str, ca_file: Option<&Path>) -> Result<Box<dyn Connect>, ClientError> {
    Ok(Box::new(super::tls::Tls::new(host, name, ca_file)?))
}

#[cfg(not(feature = "tls"))]
fn secured(_host: Host, name: &str, _: Option<&Path>) -> Result<Box<dyn Connect>, ClientError> {
    Err(ClientError::Tls(format!(
        "`{name}` needs the feature `tls`; build the command line with `--features tls`, or enable this feature of strandline-http"
    )))
}
