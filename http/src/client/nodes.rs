//! The addresses of a client, and the knowledge about them that its clones share.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use axum::http::Uri;

use super::connect::{Address, Connect};
use super::error::ClientError;

/// One server, or the nodes of one bus. Other types name a node by its index in this list.
#[derive(Debug)]
pub(super) struct Nodes {
    /// At least one node.
    pub(super) list: Vec<Node>,
    /// The node at which new requests start.
    preferred: AtomicUsize,
    holders: Mutex<Vec<Weak<Holder>>>,
}

/// The way to one server.
pub(super) struct Node {
    pub(super) connect: Box<dyn Connect>,
    /// The value of the `Host` header.
    pub(super) host: String,
    /// The path under which the bus is mounted in another server, or an empty string.
    pub(super) base: String,
    /// The address for messages, without credentials.
    pub(super) name: String,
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
        Self { list, preferred: AtomicUsize::new(0), holders: Mutex::default() }
    }

    /// Parses addresses that are separated by commas.
    pub(super) fn parse(addresses: &str) -> Result<Self, ClientError> {
        let bad = |address| ClientError::Address { address: hide_credentials(address) };
        let nodes = split(addresses).into_iter().map(|one| Node::parse(one).ok_or_else(|| bad(one)));
        nodes.collect::<Result<_, _>>().map(Self::new)
    }

    pub(super) fn are_several(&self) -> bool {
        self.list.len() > 1
    }

    pub(super) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub(super) fn prefer(&self, node: usize) {
        self.preferred.store(node, Ordering::Relaxed);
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
        let holder = holders.find(|it| it.connection == connection && *it.subscription == *subscription);
        holder.map(|holder| holder.node)
    }
}

impl Node {
    pub(super) fn new(connect: impl Connect, host: &str) -> Self {
        let name = hide_credentials(host);
        Self { connect: Box::new(connect), host: host.to_string(), base: String::new(), name }
    }

    fn parse(address: &str) -> Option<Self> {
        let uri: Uri = address.parse().ok()?;
        let (authority, host) = (uri.authority()?.as_str(), uri.host()?);
        let has_more = uri.query().is_some() || address.contains('#') || host.contains(',');
        if uri.scheme_str() != Some("http") || has_more {
            return None;
        }
        let port = match uri.port_u16() {
            Some(port) => port,
            // An invalid port is an error, not port 80.
            None if authority.len() > host.len() => return None,
            None => 80,
        };
        let connect = Address::Tcp(host.trim_matches(['[', ']']).to_string(), port);
        Some(Self {
            base: uri.path().trim_end_matches('/').to_string(),
            name: hide_credentials(address),
            // Proxies log the `Host` header, so it must not contain credentials.
            ..Self::new(connect, authority.rsplit('@').next()?)
        })
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

/// Splits a list at each comma that precedes a scheme. Other commas belong to a path or a password.
fn split(addresses: &str) -> Vec<&str> {
    let has_scheme = |text: &str| ["http://", "https://", "unix:"].iter().any(|it| text.starts_with(it));
    let (mut list, mut start) = (Vec::new(), 0);
    for (comma, _) in addresses.match_indices(',') {
        let rest = addresses[comma + 1..].trim_start();
        if has_scheme(rest) {
            list.push(&addresses[start..comma]);
            start = addresses.len() - rest.len();
        }
    }
    list.push(&addresses[start..]);
    list
}

/// Hides everything between the scheme and the last `@`, so that it also works for an invalid address.
fn hide_credentials(address: &str) -> String {
    let Some((before, host)) = address.rsplit_once('@') else { return address.to_string() };
    let scheme = ["http://", "https://"].into_iter().find(|scheme| before.starts_with(scheme));
    format!("{}***@{host}", scheme.unwrap_or_default())
}
