//! Nodes that share a stored log and a network, both in memory.

use std::fs;

use bytes::Bytes;
use strandline::Directory;
use strandline::bus::{BusSettings, EventBus};
use strandline_cluster::core::{ClusterAddress, Membership, RecordId};
use strandline_cluster::{Cluster, ClusterOpenError, Network, Receiver, ReplicatedBus, TakenOver};
use strandline_sim::cluster::ModelLog;
use tokio::sync::broadcast;

use crate::place::Place;

/// Returns the records of a stored stream.
pub(crate) fn records(place: &Place, stream: &str) -> Vec<Bytes> {
    let bytes = |line: &str| {
        (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect()
    };
    let text = fs::read_to_string(place.path(stream)).unwrap();
    text.lines().map(bytes).collect()
}

/// Returns the membership of a directory as it is stored, if it has one.
pub(crate) fn stored_membership(place: &Place, directory: &str) -> Option<Membership> {
    let bytes = fs::read(place.path(directory).join(Membership::FILE)).ok()?;
    Some(Membership::decode(&bytes).unwrap())
}

/// Opens the bus of a node. It keeps all events, because a limit would refuse the tags of the log.
pub(crate) fn open_unlimited(place: &Place, directory: &str) -> EventBus {
    let directory = Directory::open(place.path(directory)).unwrap();
    EventBus::open_with(&directory, BusSettings::keep_all()).unwrap().0
}

/// One cluster, for the directories of a place.
pub(crate) struct Nodes<'a> {
    place: &'a Place,
    log: ModelLog,
    reports: broadcast::Sender<Bytes>,
}

impl<'a> Nodes<'a> {
    pub(crate) fn with_empty_log(place: &'a Place) -> Self {
        Self { place, log: ModelLog::default(), reports: broadcast::Sender::new(1_024) }
    }

    pub(crate) fn with_log(place: &'a Place, stream: &str) -> Self {
        let nodes = Self::with_empty_log(place);
        nodes.fill(stream);
        nodes
    }

    /// Appends the records of a stored stream to the empty log.
    pub(crate) fn fill(&self, stream: &str) {
        assert!(self.log.try_append(RecordId::default(), records(self.place, stream)));
    }

    /// Connects a node. It states the address that its directory has stored, because a different one would be a move.
    pub(crate) fn connect(&self, node: &str, directory: &str) -> Cluster<ModelLog, MemoryNetwork> {
        let address = stored_membership(self.place, directory).map(|stored| stored.address);
        let network = MemoryNetwork { reports: self.reports.clone(), address };
        Cluster::new(node, self.log.clone(), network).unwrap()
    }

    /// Starts the bus of a node that has the name of its directory.
    pub(crate) fn start(&self, directory: &str) -> Result<ReplicatedBus, ClusterOpenError> {
        self.connect(directory, directory).bus(open_unlimited(self.place, directory))
    }

    pub(crate) fn take_over(&self, directory: &str, force: bool) -> Result<TakenOver, ClusterOpenError> {
        let opened = Directory::open(self.place.path(directory)).unwrap();
        self.connect(directory, directory).take_over(&opened, force)
    }
}

#[derive(Clone)]
pub(crate) struct MemoryNetwork {
    reports: broadcast::Sender<Bytes>,
    address: Option<ClusterAddress>,
}

impl Network for MemoryNetwork {
    type Receiver = MemoryReceiver;

    async fn send(&self, message: Bytes) {
        // There may be no other node yet.
        _ = self.reports.send(message);
    }

    async fn receive(&self) -> MemoryReceiver {
        MemoryReceiver(self.reports.subscribe())
    }

    fn address(&self) -> Option<ClusterAddress> {
        self.address.clone()
    }
}

pub(crate) struct MemoryReceiver(broadcast::Receiver<Bytes>);

impl Receiver for MemoryReceiver {
    async fn next(&mut self) -> Bytes {
        loop {
            match self.0.recv().await {
                Ok(message) => return message,
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return std::future::pending().await,
            }
        }
    }
}
