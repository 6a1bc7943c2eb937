//! The addresses of a client, and the knowledge about them that its clones share.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use axum::http::Uri;
use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::connect::{Address, Connect};
use super::error::ClientError;
use super::pool::Pool;
use super::retry_after::RetryAfter;
use crate::parameters::unescaped;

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
    pub(super) pool: Pool,
    pub(super) retry_after: RetryAfter,
    /// The value of the `Authorization` header for the credentials in the address.
    pub(super) login: Option<String>,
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
        split(addresses).into_iter().map(Node::parse).collect::<Result<_, _>>().map(Self::new)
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
        let holder =
            holders.find(|holder| holder.connection == connection && *holder.subscription == *subscription);
        holder.map(|holder| holder.node)
    }
}

impl Node {
    pub(super) fn new(connect: impl Connect, host: &str) -> Self {
        let name = hide_credentials(host);
        Self {
            connect: Box::new(connect),
            pool: Pool::default(),
            retry_after: RetryAfter::default(),
            login: None,
            host: host.to_string(),
            base: String::new(),
            name,
        }
    }

    fn parse(address: &str) -> Result<Self, ClientError> {
        let name = hide_credentials(address);
        let bad = || ClientError::Address { address: name.clone() };
        let uri: Uri = address.parse().map_err(|_| bad())?;
        let authority = uri.authority().ok_or_else(bad)?.as_str();
        // Proxies log the `Host` header, so it must not contain credentials.
        let (credentials, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let login = (!credentials.is_empty()).then(|| encode_login(credentials));
        let host = uri.host().filter(|host| !host.is_empty() && !host.contains(',')).ok_or_else(bad)?;
        // An invalid port is an error, not the default port.
        let has_bad_port = uri.port_u16().is_none() && authority.len() > host.len();
        if has_bad_port || uri.query().is_some() || address.contains('#') {
            return Err(bad());
        }

        let host = host.trim_matches(['[', ']']);
        let port = uri.port_u16();
        let node = match uri.scheme_str() {
            Some("http") => Self::new(Address::Tcp(host.into(), port.unwrap_or(80)), authority),
            #[cfg(feature = "tls")]
            Some("https") => {
                let tls = super::tls::Tls::new(host, port.unwrap_or(443)).ok_or_else(bad)?;
                Self::new(tls, authority)
            }
            #[cfg(not(feature = "tls"))]
            Some("https") => {
                return Err(ClientError::Tls(format!(
                    "`{name}` needs the feature `tls`; build the command line with `--features tls`, or enable this feature of strandline-http"
                )));
            }
            _ => return Err(bad()),
        };
        Ok(Self { base: uri.path().trim_end_matches('/').to_string(), name, login, ..node })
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
    let mut list = Vec::new();
    let mut start = 0;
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

/// Encodes `USER:PASSWORD` or `USER` for Basic authentication. A part that is not percent-encoded stays as it is.
fn encode_login(credentials: &str) -> String {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let parts = [user, password].map(|part| unescaped(part.as_bytes()).unwrap_or_else(|| part.into()));
    format!("Basic {}", BASE64_STANDARD.encode(parts.join(":")))
}

/// Hides everything between the scheme and the last `@`, so that it also works for an invalid address.
fn hide_credentials(address: &str) -> String {
    let Some((before, host)) = address.rsplit_once('@') else { return address.to_string() };
    let scheme = ["http://", "https://"].into_iter().find(|scheme| before.starts_with(scheme));
    format!("{}***@{host}", scheme.unwrap_or_default())
}
