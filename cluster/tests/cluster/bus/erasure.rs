//! Nodes never serve different payloads after an erasure.

use strandline::maintenance::restore_directory;
use strandline::tools::ErasePreview;
use strandline::{Config, Directory, Filter, OwnedDraft, Timestamp, random_seed};
use strandline_core::JournalName;
use strandline_core::store::erase::Choice;
use strandline_http::event_identity;

use super::*;

const OTHER_ERASURE: &str = "start the erased node first";

impl Nodes {
    /// Returns four stopped nodes without a log. The first two have the same three events, and the others are empty.
    async fn before_erasure() -> Self {
        let nodes = Self::new(4);
        let a = nodes.open(0);
        for id in ["1", "secret", "3"] {
            publish(&a, id).await.unwrap();
        }
        events(&nodes.open(1), 3);
        drop(a);
        nodes.with_new_log()
    }

    fn with_new_log(self) -> Self {
        Self { directories: self.directories, ..Self::new(0) }
    }

    fn take_over_lost_log(&self, node: usize) {
        let cluster =
            Cluster::new(&format!("node {node}"), ModelLog::default(), MemoryNetwork::default()).unwrap();
        cluster.take_over(&Directory::open(self.directories[node].path()).unwrap(), true).unwrap();
    }

    /// Erases event 2, as the command does. The notice always has the same time.
    fn erase(&self, node: usize) {
        if self.directories[node].path().join("cluster-membership").exists() {
            self.take_over_lost_log(node);
        }
        let directory = Directory::open(self.directories[node].path()).unwrap();
        let journal = JournalName::parse("event-journal").unwrap();
        let choice = Choice::new(Filter::all().into(), [Seq::new(2)]).unwrap();
        let preview = ErasePreview::search(directory.disk(), &journal, choice).unwrap();
        let config = Config::new(random_seed(), Timestamp::from_millis(2_000_000_000_000));
        preview.erase(directory.disk(), &config, event_identity).unwrap();
    }

    fn restore(&self, from: usize, to: usize, end: Option<Seq>) {
        restore_directory(self.directories[from].path(), self.directories[to].path(), end).unwrap();
    }

    fn without_cluster(&self, node: usize) -> EventBus {
        open_bus(self.directories[node].path())
    }

    #[track_caller]
    fn assert_refused(&self, node: usize, part: &str) {
        let end = self.without_cluster(node).events().durable_end();
        let refusal = self.try_open(node).err().expect("the node is refused");
        assert!(refusal.contains(part), "{refusal}");
        assert_eq!(self.without_cluster(node).events().durable_end(), end);
    }
}

fn erased(bus: &ReplicatedBus) -> Vec<u64> {
    let journal = bus.local().events();
    let all = journal.events(journal.first()..journal.durable_end()).map(Result::unwrap);
    all.filter(strandline::OwnedEvent::is_erased).map(|event| event.seq().get()).collect()
}

/// Checks that node 3 joins the running node 0 as its copy, and that both recognise the erased CloudEvent.
async fn assert_copy_joins(nodes: &Nodes, a: &ReplicatedBus) {
    nodes.restore(0, 3, None);
    let copy = nodes.open(3);
    for bus in [a, &copy] {
        assert_eq!(publish(bus, "secret").await, Ok(Seq::new(2)));
        assert_eq!(erased(bus), [2]);
    }
    let count = publish(&copy, "new").await.unwrap().get().try_into().unwrap();
    assert_eq!(events(a, count), events(&copy, count));
}

#[tokio::test]
async fn only_copies_join_an_erased_node() {
    let nodes = Nodes::before_erasure().await;
    nodes.erase(0);
    let a = nodes.open(0);
    nodes.assert_refused(1, OTHER_ERASURE);
    nodes.assert_refused(2, OTHER_ERASURE);
    nodes.erase(1);
    nodes.assert_refused(1, OTHER_ERASURE);
    assert_copy_joins(&nodes, &a).await;
}

#[tokio::test]
async fn a_directory_with_later_events_than_the_erased_one_is_refused_and_keeps_them() {
    let nodes = Nodes::before_erasure().await;
    nodes.erase(0);
    let _a = nodes.open(0);
    nodes.take_over_lost_log(1);
    for last in 4..=5 {
        nodes.without_cluster(1).publish(EventDraft::new("t", "/s", b"later")).unwrap();
        nodes.assert_refused(1, &format!("ends with event {last}"));
    }
}

#[tokio::test]
async fn an_erased_node_does_not_join_an_old_or_empty_one() {
    let mut nodes = Nodes::before_erasure().await;
    nodes.erase(0);
    nodes.take_over(1, true).unwrap();
    for first in [1, 2] {
        nodes = nodes.with_new_log();
        let _first = nodes.open(first);
        nodes.assert_refused(0, OTHER_ERASURE);
    }
}

#[tokio::test]
async fn of_an_erased_node_and_another_that_start_together_only_one_joins() {
    for other in [1, 2] {
        let nodes = Nodes::before_erasure().await;
        nodes.erase(0);
        let started = std::thread::scope(|scope| {
            let erased = scope.spawn(|| nodes.try_open(0));
            [nodes.try_open(other), erased.join().unwrap()]
        });
        let refusals = Vec::from_iter(started.into_iter().filter_map(Result::err));
        assert!(matches!(&refusals[..], [refusal] if refusal.contains(OTHER_ERASURE)), "{refusals:?}");
    }
}

#[tokio::test]
async fn a_restore_without_the_notice_does_not_mix_with_an_old_directory() {
    let mut nodes = Nodes::before_erasure().await;
    nodes.erase(0);
    nodes.restore(0, 2, Some(Seq::new(4)));
    for (first, second) in [(2, 1), (1, 2)] {
        nodes = nodes.with_new_log();
        nodes.take_over_lost_log(first);
        let first = nodes.open(first);
        assert_eq!(first.local().events().durable_end(), Seq::new(4));
        nodes.assert_refused(second, OTHER_ERASURE);
    }
}

#[tokio::test]
async fn the_log_gets_neither_an_erased_event_nor_a_notice() {
    let mut nodes = Nodes::before_erasure().await;
    nodes.erase(0);
    for (node, end) in [(2, 2), (3, 4)] {
        nodes = nodes.with_new_log();
        nodes.restore(0, node, Some(Seq::new(end)));
        nodes.take_over_lost_log(node);
        let _shorter = nodes.open(node);
        nodes.assert_refused(
            0,
            &format!("number {end}, and this node cannot append it: it is an erased event"),
        );
    }
}

#[tokio::test]
async fn an_erased_server_grows_into_a_cluster() {
    let nodes = Nodes::new(4);
    for id in ["1", "secret"] {
        nodes.without_cluster(0).publish(EventDraft::new("placed", "/shop", event(id).as_bytes())).unwrap();
    }
    nodes.erase(0);
    nodes.without_cluster(0).publish(EventDraft::new("t", "/s", b"later")).unwrap();
    assert_copy_joins(&nodes, &nodes.open(0)).await;
}

#[tokio::test]
async fn imported_erased_events_reach_other_nodes_only_in_copies() {
    let nodes = Nodes::new(4);
    let draft = || OwnedDraft::new("placed", "/shop", "");
    let imported = [draft(), draft().erased(event_identity(event("secret").as_bytes())), draft()];
    nodes.without_cluster(0).events().append_tagged(None, &imported).unwrap();
    let a = nodes.open(0);
    nodes.assert_refused(1, OTHER_ERASURE);
    assert_copy_joins(&nodes, &a).await;
}
