//! A node whose sealed segments have their tags and identities in files.

use std::sync::{Arc, Mutex, mpsc};

use strandline::bus::{BusSettings, Retention};
use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::{AppendError, Directory, Disk, OwnedDraft, Query, Verify};
use strandline_http::client::Unchanged;
use strandline_http::{Backend as _, BatchError};

use super::*;

/// A segment has about 12 of these events.
const EVENTS: u64 = 40;

fn open(nodes: &Nodes) -> ReplicatedBus {
    open_in(nodes, &Directory::open(nodes.directories[0].path()).unwrap())
}

fn open_in(nodes: &Nodes, directory: &Directory) -> ReplicatedBus {
    let retention = Retention { age_ms_max: None, compact_above: 60 << 20, bytes_max: 60 << 20 };
    let mut settings = BusSettings::with_retention(retention);
    settings.events.verify = Verify::Quick;
    let (bus, _) = EventBus::open_with(directory, settings).unwrap();
    Cluster::new("node 0", nodes.log.clone(), nodes.network.clone()).unwrap().bus(bus).unwrap()
}

fn files(nodes: &Nodes, suffix: &str) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(&nodes.directories[0]).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == suffix)).collect()
}

async fn place(node: &ReplicatedBus, id: u64) -> Result<Seq, BatchError> {
    let payload = event(&id.to_string()) + &" ".repeat(100_000);
    let draft = OwnedDraft::new("placed", "/shop", payload).tag(&format!("order:{id}"));
    Ok(node.publish_atomic(&[draft], None).await?.start)
}

async fn filled(nodes: &Nodes) -> ReplicatedBus {
    let node = open(nodes);
    for id in 1..=EVENTS {
        place(&node, id).await.unwrap();
    }
    wait_until("the identities are in files", || files(nodes, "ids").len() == 3);
    node
}

async fn assert_all_known(node: ReplicatedBus) {
    for id in 1..=EVENTS {
        assert_eq!(place(&node, id).await, Ok(Seq::new(id)));
    }
}

#[tokio::test]
async fn events_are_recognised_after_a_restart_even_if_their_files_are_corrupt() {
    let nodes = Nodes::new(1);
    assert_all_known(filled(&nodes).await).await;
    assert_all_known(open(&nodes)).await;

    let node = open(&nodes);
    for path in files(&nodes, "ids") {
        std::fs::write(path, [7; 1_000]).unwrap();
    }
    assert_all_known(node).await;
}

#[tokio::test]
async fn a_condition_covers_the_tags_of_sealed_segments() {
    let nodes = Nodes::new(1);
    drop(filled(&nodes).await);
    let node = open(&nodes);
    let claim = |tag: &str| {
        let is_free = strandline::Condition::unmatched(Query::tagged(tag), Seq::ZERO);
        node.publish_atomic(&[OwnedDraft::new("placed", "/shop", "{}").tag(tag)], Some(&is_free))
    };
    let conflict = |seq| Err(AppendError::Conflict { seq: Seq::new(seq) }.into());

    let claims = ["order:2", "order:40", "order:41", "order:41"].map(claim);
    let outcomes = futures_util::future::join_all(claims).await;
    assert_eq!(outcomes, [conflict(2), conflict(40), Ok(Seq::new(41)..Seq::new(42)), conflict(41)]);
}

#[tokio::test]
async fn a_node_that_cannot_read_an_id_stops_instead_of_storing_its_event_twice() {
    let nodes = Nodes::new(1);
    drop(filled(&nodes).await);
    for path in files(&nodes, "ids") {
        std::fs::remove_file(path).unwrap();
    }
    let original = event("2");
    for path in files(&nodes, "seg") {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(original.len()).position(|window| window == original.as_bytes()) {
            bytes[at] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }

    let node = open(&nodes);
    assert_eq!(place(&node, 3).await, Ok(Seq::new(3)));
    assert_eq!(place(&node, 2).await, Err(AppendError::Closed.into()));
    assert!(node.stopped().unwrap().starts_with("event 2 in segment"));
    assert_eq!(node.local().events().durable_end(), Seq::new(EVENTS + 1));
}

/// The next read on a worker takes this receiver, and waits until its sender is gone.
type Gate = Arc<Mutex<Option<mpsc::Receiver<()>>>>;

struct Gated(StdDisk, Gate);

impl DiskLayer for Gated {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> std::io::Result<usize> {
        let is_worker = std::thread::current().name() == Some("strandline-worker");
        let gate = self.1.lock().unwrap().take_if(|_| is_worker);
        if let Some(gate) = gate {
            _ = gate.recv();
        }
        self.0.read_at(file, offset, buffer)
    }
}

#[tokio::test]
async fn publishers_do_not_wait_for_the_search_of_another_client() {
    let nodes = Nodes::new(1);
    drop(filled(&nodes).await);
    let gate = Gate::default();
    let directory =
        Directory::open_through(nodes.directories[0].path(), |disk| Gated(disk, Arc::clone(&gate)));
    let client = serve(&open_in(&nodes, &directory.unwrap())).await;
    let (release, released) = mpsc::channel();
    *gate.lock().unwrap() = Some(released);

    let is_free = Unchanged::matching(Query::tagged("free"), 0, None);
    let slow = async { client.publish_if(&is_free, &[event("slow")]).await.unwrap() };
    let quick = async {
        while gate.lock().unwrap().is_some() {
            tokio::task::yield_now().await;
        }
        let number = client.publish(&event("quick")).await;
        drop(release);
        number.unwrap()
    };
    assert_eq!(tokio::join!(quick, slow), (EVENTS + 1, EVENTS + 2..EVENTS + 3));
}
