//! Nodes on a custom log remember each other while all of them are stopped.

use strandline::Directory;
use strandline_cluster::{ClusterOpenError, TakenOver};

use super::*;

impl Nodes {
    fn cluster(&self, node: usize) -> Cluster<ModelLog, MemoryNetwork> {
        Cluster::new(&format!("node {node}"), self.log.clone(), self.network.clone()).unwrap()
    }

    pub(super) fn take_over(&self, node: usize, force: bool) -> Result<TakenOver, ClusterOpenError> {
        self.cluster(node).take_over(&Directory::open(self.directories[node].path()).unwrap(), force)
    }

    /// Returns two stopped nodes, which have the events up to 1 and 2.
    async fn with_first_behind() -> Self {
        let nodes = Self::new(2);
        let [a, b] = [0, 1].map(|node| nodes.open(node));
        publish(&a, "1").await.unwrap();
        drop(a);
        publish(&b, "2").await.unwrap();
        nodes
    }
}

#[tokio::test]
async fn a_new_log_waits_for_all_nodes() {
    let nodes = Nodes::with_first_behind().await;
    nodes.log.delete();
    let cluster = nodes.cluster(0);
    let asked = cluster.clone();
    let local = open_bus(nodes.directories[0].path());
    let waiting = std::thread::spawn(move || cluster.bus(local).unwrap());
    wait_until("the node names the missing one", || {
        asked.waiting_reason().is_some_and(|reason| reason.contains("the missing node `node 1`"))
    });
    assert_eq!(nodes.log.end(), Seq::ZERO);

    let b = nodes.open(1);
    let a = waiting.join().unwrap();
    assert_eq!(publish(&a, "3").await, Ok(Seq::new(3)));
    assert_eq!(events(&a, 3), events(&b, 3));
}

#[tokio::test]
async fn a_node_runs_alone_only_after_a_takeover_and_then_begins_a_new_log_without_the_others() {
    let nodes = Nodes::with_first_behind().await;
    let alone = || Cluster::alone().unwrap().bus(open_bus(nodes.directories[1].path()));
    let refusal = alone().err().unwrap().to_string();
    assert!(refusal.contains("`Cluster::take_over`"), "{refusal}");

    nodes.take_over(1, false).unwrap();
    assert_eq!(publish(&alone().unwrap(), "3").await, Ok(Seq::new(3)));
    nodes.log.delete();
    assert_eq!(publish(&nodes.open(1), "4").await, Ok(Seq::new(4)));
    assert!(alone().is_err());
}

#[tokio::test]
async fn an_open_bus_loses_the_permission_when_it_joins() {
    let nodes = Nodes::with_first_behind().await;
    nodes.take_over(0, false).unwrap();
    let local = open_bus(nodes.directories[0].path());
    let draft = EventDraft::new("t", "/s", b"local");
    assert_eq!(local.publish(draft), Ok(Seq::new(3)));
    drop(nodes.cluster(0).bus(local.clone()).unwrap());
    assert_eq!(local.publish(draft), Err(strandline::DraftError::LocalWrite.into()));
}

#[tokio::test]
async fn a_takeover_catches_up_and_needs_force_only_for_a_lost_log() {
    let nodes = Nodes::with_first_behind().await;
    let taken = nodes.take_over(0, false).unwrap();
    assert_eq!((taken.end, taken.has_closed_log, taken.given_up), (Seq::new(3), true, None));
    let refusal = nodes.try_open(1).err().unwrap();
    assert!(refusal.contains("node `node 0` has taken over"), "{refusal}");

    let [a, b] = [0, 1].map(|node| nodes.open(node));
    assert_eq!(publish(&b, "3").await, Ok(Seq::new(3)));
    assert_eq!(events(&a, 3), events(&b, 3));
    drop((a, b));
    nodes.log.delete();

    let refusal = nodes.take_over(0, false).unwrap_err().to_string();
    assert!(refusal.contains("start all nodes"), "{refusal}");
    let taken = nodes.take_over(0, true).unwrap();
    assert_eq!((taken.end, taken.has_closed_log), (Seq::new(4), false));
    assert_eq!(taken.given_up.unwrap().nodes, ["node 1".into()]);
    assert_eq!(publish(&nodes.open(0), "4").await, Ok(Seq::new(4)));
}
