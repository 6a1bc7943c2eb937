//! The three places of a store.

use std::path::Path;
use std::thread;

use happenstance_testkit::Capability;
use strandline::bus::{BusSettings, EventBus};
use strandline::{Config, Directory, EventStore};
use strandline_cluster::Cluster;
use strandline_cluster::core::Condition;
use strandline_sim::cluster::ModelLog;
use strandline_testkit::wait_until;

use crate::disk::Faults;
use crate::network::{MemoryNetwork, Served};

pub(crate) trait Place: Send {
    const MID_BATCH_FAULT: Capability = Capability::SUPPORTED;
    /// The most tags of an event that is appended alone. A server adds the tag of the request.
    const TAGS_MAX: usize = strandline::core::storage::TAGS_MAX - 1;

    /// Creates an empty store below `root`.
    fn start(root: &Path, faults: &Faults) -> Self;

    /// Returns a handle. `handle` counts the earlier ones.
    fn connect(&self, handle: usize) -> EventStore;

    /// Closes all directories, and opens them again.
    fn restart(&mut self);
}

/// Queries read every event from its file. They cross the small segments, except in a bus, which chooses its own size.
fn config() -> Config {
    Config {
        segment_bytes: 1024,
        preallocate_bytes: 0,
        tail_bytes_max: 0,
        index_events: true,
        ..Config::default()
    }
}

fn open_bus(directory: &Directory) -> EventBus {
    let settings = BusSettings { events: config(), ..BusSettings::keep_all() };
    let (bus, _report) = EventBus::open_with(directory, settings).unwrap();
    bus
}

pub(crate) struct OneDirectory {
    store: EventStore,
    directory: Directory,
}

impl Place for OneDirectory {
    const TAGS_MAX: usize = strandline::core::storage::TAGS_MAX;

    fn start(root: &Path, faults: &Faults) -> Self {
        let directory = faults.directory(root);
        let store = EventStore::open_with(&directory, config()).unwrap();
        Self { store, directory }
    }

    fn connect(&self, _handle: usize) -> EventStore {
        self.store.clone()
    }

    fn restart(&mut self) {
        self.store.close().unwrap();
        self.store = EventStore::open_with(&self.directory, config()).unwrap();
    }
}

pub(crate) struct OneServer {
    served: Served,
    bus: EventBus,
    directory: Directory,
}

impl OneServer {
    fn on(directory: Directory) -> Self {
        let bus = open_bus(&directory);
        Self { served: Served::start(bus.clone()), bus, directory }
    }
}

impl Place for OneServer {
    fn start(root: &Path, faults: &Faults) -> Self {
        Self::on(faults.directory(root))
    }

    fn connect(&self, _handle: usize) -> EventStore {
        strandline_http::connect(&self.served.address).unwrap()
    }

    fn restart(&mut self) {
        self.served.end();
        self.bus.close().unwrap();
        *self = Self::on(self.directory.clone());
    }
}

/// Nodes that share a log in memory.
pub(crate) struct ThreeNodes {
    nodes: Vec<Served>,
    directories: [Directory; 3],
    log: ModelLog,
}

impl ThreeNodes {
    /// Starts all nodes at once, because each one first listens to the others for a while.
    fn start_nodes(&mut self) {
        let network = MemoryNetwork::new();
        let start = |node: usize| {
            let cluster = Cluster::new(&format!("node {node}"), self.log.clone(), network.clone()).unwrap();
            let bus = cluster.bus(open_bus(&self.directories[node])).unwrap();
            wait_until("the node has joined", || bus.health().condition == Condition::Ready);
            Served::start(bus)
        };
        self.nodes = thread::scope(|scope| {
            let starting = [0, 1, 2].map(|node| scope.spawn(move || start(node)));
            starting.map(|thread| thread.join().unwrap()).into()
        });
    }
}

impl Place for ThreeNodes {
    const MID_BATCH_FAULT: Capability = Capability::declined(
        "the shared log has the whole batch before a node writes it, so the append succeeds",
    );

    fn start(root: &Path, faults: &Faults) -> Self {
        let directories = ["a", "b", "c"].map(|node| faults.directory(&root.join(node)));
        let mut cluster = Self { nodes: Vec::new(), directories, log: ModelLog::default() };
        cluster.start_nodes();
        cluster
    }

    /// Each handle begins with another node than the one before it.
    fn connect(&self, handle: usize) -> EventStore {
        let mut addresses: Vec<_> = self.nodes.iter().map(|node| node.address.as_str()).collect();
        addresses.rotate_left(handle % self.nodes.len());
        strandline_http::connect(&addresses.join(",")).unwrap()
    }

    fn restart(&mut self) {
        self.nodes.clear();
        self.start_nodes();
    }
}

/// A cluster that accepts a full disk as a fault, although the append succeeds.
pub(crate) struct FullNode(ThreeNodes);

impl Place for FullNode {
    fn start(root: &Path, faults: &Faults) -> Self {
        Self(ThreeNodes::start(root, faults))
    }

    fn connect(&self, handle: usize) -> EventStore {
        self.0.connect(handle)
    }

    fn restart(&mut self) {
        self.0.restart();
    }
}
