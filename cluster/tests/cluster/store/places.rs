//! The places in which a store can be.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use strandline::bus::{BusSettings, EventBus};
use strandline::{Directory, EventStore, Seq};
use strandline_cluster::core::Condition;
use strandline_cluster::{Cluster, ReplicatedBus};
use strandline_http::client::Client;
use strandline_http::{Backend, ConnectionLimits, Server, ServerSettings};
use strandline_sim::cluster::ModelLog;
use strandline_testkit::{PATIENCE, wait_until};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::engine::MemoryNetwork;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    Server,
    /// Three nodes behind HTTP.
    Cluster,
    /// Three nodes in the process of their client.
    Node,
}

pub(super) struct Place {
    pub(super) kind: Kind,
    /// Declared first, so that the servers end before their buses.
    runtime: Runtime,
    servers: Vec<Arc<Server>>,
    local: Option<EventStore>,
    buses: Vec<EventBus>,
    nodes: Vec<ReplicatedBus>,
    addresses: Vec<String>,
    handles: AtomicUsize,
    log: ModelLog,
    network: MemoryNetwork,
    root: TempDir,
}

fn open_bus(path: &Path) -> EventBus {
    EventBus::open_with(&Directory::open(path).unwrap(), BusSettings::keep_all()).unwrap().0
}

impl Place {
    pub(super) fn new(kind: Kind) -> Self {
        let mut place = Self::empty(kind);
        let root = place.root.path().to_owned();
        match kind {
            Kind::Directory => place.local = Some(EventStore::open(root).unwrap()),
            Kind::Server => place.add_server(open_bus(&root)),
            Kind::Cluster | Kind::Node => place.add_nodes(&root, &["a", "b", "c"]),
        }
        place
    }

    /// Returns a place to which the caller adds the server or the nodes.
    pub(super) fn empty(kind: Kind) -> Self {
        Self {
            kind,
            runtime: Runtime::new().unwrap(),
            servers: Vec::new(),
            local: None,
            buses: Vec::new(),
            nodes: Vec::new(),
            addresses: Vec::new(),
            handles: AtomicUsize::new(0),
            log: ModelLog::default(),
            network: MemoryNetwork::default(),
            root: TempDir::new().unwrap(),
        }
    }

    pub(super) fn add_server(&mut self, bus: EventBus) {
        self.buses.push(bus.clone());
        self.serve(bus);
    }

    /// Starts a node on each of these directories in `root`. They start together, because each waits for a while.
    pub(super) fn add_nodes(&mut self, root: &Path, names: &[&str]) {
        let start = |name: &str| {
            let cluster = Cluster::new(name, self.log.clone(), self.network.clone()).unwrap();
            let node = cluster.bus(open_bus(&root.join(name))).unwrap();
            wait_until("the node has joined", || node.health().condition == Condition::Ready);
            node
        };
        let nodes: Vec<_> = thread::scope(|scope| {
            let starts: Vec<_> = names.iter().map(|name| scope.spawn(|| start(name))).collect();
            starts.into_iter().map(|start| start.join().unwrap()).collect()
        });
        for node in nodes {
            self.buses.push(node.local().clone());
            self.nodes.push(node.clone());
            self.serve(node);
        }
    }

    fn serve(&mut self, backend: impl Backend) {
        let server = self.runtime.block_on(Server::on(backend, ServerSettings::default())).unwrap();
        let server = Arc::new(server);
        self.servers.push(Arc::clone(&server));
        let listener = self.runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        self.addresses.push(format!("http://{}", listener.local_addr().unwrap()));
        let never = std::future::pending();
        self.runtime.spawn(async move { server.serve(listener, ConnectionLimits::default(), never).await });
    }

    /// Returns the store as another process would have it. On a cluster, each handle prefers another node.
    pub(super) fn handle(&self) -> EventStore {
        let count = self.handles.fetch_add(1, Ordering::Relaxed);
        match self.kind {
            Kind::Directory => self.local.clone().unwrap(),
            Kind::Node => self.nodes[count % self.nodes.len()].store().unwrap(),
            Kind::Server | Kind::Cluster => {
                let mut addresses = self.addresses.clone();
                addresses.rotate_left(count % self.addresses.len());
                strandline_http::connect_with(Client::new(&addresses.join(",")).unwrap(), PATIENCE).unwrap()
            }
        }
    }

    /// Returns a handle of which the place keeps no clone.
    pub(super) fn last_handle(&mut self) -> EventStore {
        self.local.take().unwrap_or_else(|| self.handle())
    }

    /// Drops the events before `first` in every copy.
    pub(super) fn trim_to(&self, first: Seq) {
        if let Some(local) = &self.local {
            local.journal().unwrap().trim_to(first).unwrap();
        }
        for bus in &self.buses {
            wait_until("the node has the events", || bus.events().durable_end() >= first);
            bus.trim_to(first).unwrap();
        }
    }

    pub(super) fn address(&self, index: usize) -> &str {
        &self.addresses[index]
    }

    pub(super) fn server(&self, index: usize) -> &Server {
        &self.servers[index]
    }

    pub(super) fn bus(&self, index: usize) -> &EventBus {
        &self.buses[index]
    }

    pub(super) const fn runtime(&self) -> &Runtime {
        &self.runtime
    }
}
