//! A node whose sealed segments have their tags and identities in files.

use strandline::bus::{BusSettings, Retention};
use strandline::{AppendError, Directory, OwnedDraft, Query, Verify};

use super::*;

/// A segment has about 12 of these events.
const EVENTS: u64 = 40;

fn open(nodes: &Nodes) -> ReplicatedBus {
    let retention = Retention { age_ms_max: None, compact_above: 60 << 20, bytes_max: 60 << 20 };
    let mut settings = BusSettings::with_retention(retention);
    settings.events.verify = Verify::Quick;
    let directory = Directory::open(nodes.directories[0].path()).unwrap();
    let (bus, _) = EventBus::open_with(&directory, settings).unwrap();
    Cluster::new("node 0", nodes.log.clone(), nodes.network.clone()).unwrap().bus(bus).unwrap()
}

fn files(nodes: &Nodes, suffix: &str) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(&nodes.directories[0]).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == suffix)).collect()
}

async fn filled(nodes: &Nodes) -> ReplicatedBus {
    let node = open(nodes);
    for id in 1..=EVENTS {
        let payload = event(&id.to_string()) + &" ".repeat(100_000);
        let draft = OwnedDraft::new("placed", "/shop", payload).tag(&format!("order:{id}"));
        node.publish_tagged(None, &[draft]).await.unwrap();
    }
    wait_until("the identities are in files", || files(nodes, "ids").len() == 3);
    node
}

async fn assert_all_known(node: ReplicatedBus) {
    for id in 1..=EVENTS {
        assert_eq!(publish(&node, &id.to_string()).await, Ok(Seq::new(id)));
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
        node.publish_tagged(Some(&is_free), &[OwnedDraft::new("placed", "/shop", "{}").tag(tag)])
    };
    let conflict = |seq| Err(AppendError::Conflict { seq: Seq::new(seq) }.into());

    let claims = ["order:2", "order:40", "order:41", "order:41"].map(claim);
    let outcomes = futures_util::future::join_all(claims).await;
    assert_eq!(outcomes, [conflict(2), conflict(40), Ok(Seq::new(41)..Seq::new(42)), conflict(41)]);
}
