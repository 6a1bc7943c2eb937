//! A server with a disk of its own, and an address that can lead to any such server. A cluster is one such server, with
//! the identity that the core gives its log.

use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};

use strandline_core::cluster::Lineage;
use strandline_http::client::{Connect, Connecting};
use strandline_http::{ConnectionLimits, Listener, Server, ServerSettings};
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{AbortHandle, spawn_local};

use crate::bus::machine::Machine;
use crate::bus::scenario::Limits;
use crate::disk::{DiskState, SimDisk};
use crate::journal::driven::Stopped;
use crate::network::backend::{SimBackend, Witness, now_ms};
use crate::network::process::lock;

const BUFFER_BYTES: usize = 1 << 16;

/// How a directory is served.
#[derive(Clone, Copy)]
pub(super) enum Role {
    Single,
    /// It begins a log, which replaces this one of its cluster.
    Founder(Option<Lineage>),
    /// It joins this log.
    Node(Lineage),
}

#[derive(Clone)]
pub(super) struct Site {
    backend: SimBackend,
    log: Option<Lineage>,
    port: UnboundedSender<DuplexStream>,
}

impl Site {
    pub(super) async fn start(disk: SimDisk, role: Role, limits: Limits, salt: u64) -> Result<Self, String> {
        let machine = Machine::open(disk.clone(), Limits { salt, ..limits }, now_ms(), 0)
            .map_err(|Stopped(why)| why)?;
        let log = match role {
            Role::Single => None,
            Role::Founder(own) => {
                Some(own.unwrap_or_default().of_new_log(&machine.events.history, now_ms(), salt))
            }
            Role::Node(lineage) => Some(lineage),
        };
        let backend = SimBackend::new(machine, disk, Arc::new(Unwatched), salt);
        if let Some(log) = log {
            backend.inner.lock().identity = log.identity;
        }

        let (port, accepted) = unbounded_channel();
        let server = Server::on(backend.clone(), ServerSettings::default())
            .await
            .map_err(|error| error.to_string())?;
        spawn_local(backend.clone().drive());
        spawn_local(
            async move { server.serve(Accepted(accepted), ConnectionLimits::default(), pending()).await },
        );
        Ok(Self { backend, log, port })
    }

    pub(super) const fn is_node(&self) -> bool {
        self.log.is_some()
    }

    /// Returns the role after a restart.
    pub(super) fn role(&self) -> Role {
        self.log.map_or(Role::Single, Role::Node)
    }

    pub(super) fn store_id(&self) -> String {
        let first = self.backend.inner.lock().machine.events.history.first();
        first.expect("an open journal has a history").to_string()
    }

    pub(super) fn files(&self) -> DiskState {
        self.backend.inner.disk.state()
    }

    /// Returns the number of the next event.
    pub(super) fn end(&self) -> u64 {
        self.backend.inner.lock().machine.events.journal.next_seq().get()
    }
}

struct Unwatched;

impl Witness for Unwatched {
    fn note(&self, _: &str) {}

    fn starts(&self, _: &Machine, _: &SimDisk) {}

    fn advances(&self, _: &Machine) {}
}

struct Accepted(UnboundedReceiver<DuplexStream>);

impl Listener for Accepted {
    type Connection = DuplexStream;

    async fn accept(&mut self) -> io::Result<DuplexStream> {
        match self.0.recv().await {
            Some(connection) => Ok(connection),
            None => pending().await,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Address(Arc<Mutex<Target>>);

#[derive(Debug)]
struct Target {
    port: UnboundedSender<DuplexStream>,
    connections: Vec<AbortHandle>,
}

impl Address {
    pub(super) fn of(site: &Site) -> Self {
        Self(Arc::new(Mutex::new(Target { port: site.port.clone(), connections: Vec::new() })))
    }

    /// Closes all connections, and leads new ones to another server.
    pub(super) fn lead_to(&self, site: &Site) {
        let mut target = lock(&self.0);
        target.port = site.port.clone();
        for connection in target.connections.drain(..) {
            connection.abort();
        }
    }
}

impl Connect for Address {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async {
            let (client, mut near) = duplex(BUFFER_BYTES);
            let (mut far, server) = duplex(BUFFER_BYTES);
            let mut target = lock(&self.0);
            target.port.send(server).map_err(|_| io::ErrorKind::ConnectionRefused)?;
            let forwarding = tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
            target.connections.push(forwarding.abort_handle());
            Ok(Box::new(client) as _)
        })
    }
}
