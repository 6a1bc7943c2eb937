//! Programs that decide on accounts, on a cluster of three nodes. `.ci/release accounts` runs these tests.

mod busy;
mod kills;

use std::path::PathBuf;

use strandline::{Filter, OwnedEvent};
use strandline_testkit::{ReservedPort, Servers, wait_until};
use tempfile::TempDir;

use crate::{Process, serve_with};

const NODES: usize = 3;

/// Three processes of `strandline serve` that keep their addresses, and their NATS servers.
struct Cluster {
    nodes: [Option<Process>; NODES],
    ports: [ReservedPort; NODES],
    servers: Servers,
    root: TempDir,
}

impl Cluster {
    fn start(nats: PathBuf) -> Self {
        let mut cluster = Self {
            nodes: Default::default(),
            ports: std::array::from_fn(|_| ReservedPort::take()),
            servers: Servers::start(nats, "always"),
            root: TempDir::new().unwrap(),
        };
        for node in 0..NODES {
            cluster.start_node(node);
        }
        cluster
    }

    fn start_node(&mut self, node: usize) {
        let name = format!("node-{node}");
        let directory = self.root.path().join(&name);
        let flags = ["--listen", &self.ports[node].to_string(), "--max-size", "none"];
        let (process, _client) = serve_with(&directory, &self.servers, &name, &flags);
        self.nodes[node] = Some(process);
    }

    fn kill_node(&mut self, node: usize) {
        let mut process = self.nodes[node].take().unwrap();
        assert_eq!(process.0.try_wait().unwrap(), None, "node {node} has ended by itself");
        process.kill();
    }

    fn address(&self, node: usize) -> String {
        format!("http://{}", self.ports[node])
    }

    /// Returns the addresses of all nodes. Six successive clients get the six possible orders.
    fn addresses_for(&self, client: usize) -> String {
        let mut addresses: Vec<_> = (0..NODES).map(|node| self.address(node)).collect();
        addresses.rotate_left(client % NODES);
        if client % (2 * NODES) >= NODES {
            addresses[1..].reverse();
        }
        addresses.join(",")
    }

    /// Reads all events from one node.
    fn events_of(&self, node: usize) -> Vec<OwnedEvent> {
        let store = strandline_http::connect(&self.address(node)).unwrap();
        store.select(Filter::all()).load().unwrap().to_vec()
    }

    /// Returns the stored events, after a check that each node has exactly these.
    fn agreed_events(&self) -> Vec<OwnedEvent> {
        let mut copies = Vec::new();
        // The cancelled request of an interrupted client can be stored between two of these reads.
        wait_until("all nodes have equally many events", || {
            copies = (0..NODES).map(|node| self.events_of(node)).collect();
            copies.iter().all(|events| events.len() == copies[0].len())
        });
        for (node, events) in copies.iter().enumerate() {
            for (event, expected) in events.iter().zip(&copies[0]) {
                assert_eq!(event, expected, "node {node} differs from node 0");
            }
        }
        copies.swap_remove(0)
    }
}
