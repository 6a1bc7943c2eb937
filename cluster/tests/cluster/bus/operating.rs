//! Restarts, runs without the cluster, and a log that fails.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline::bus::{Filter, GapReason};
use strandline_cluster::core::{EventBlock, LogRecord, RecordId, SubscriptionChange, checksum};
use strandline_http::Backend;

use super::*;
use crate::engine::{Counting, Delaying};

/// Returns the subscriptions of a node, after it has read the whole log.
async fn positions(bus: &ReplicatedBus) -> String {
    bus.confirm(Seq::LAST).await.unwrap();
    let mut all: Vec<_> = bus
        .subscriptions()
        .iter()
        .map(|it| format!("{}={}", it.name.as_deref().unwrap(), it.acknowledged))
        .collect();
    all.sort();
    all.join(" ")
}

async fn publish_all(bus: &ReplicatedBus, ids: std::ops::RangeInclusive<u64>) {
    for id in ids {
        assert_eq!(publish(bus, &id.to_string()).await, Ok(Seq::new(id)));
    }
}

async fn create(bus: &ReplicatedBus, name: &str, after: u64) {
    bus.subscribe(SubscribeRequest::durable(name).after(after)).await.unwrap();
}

impl Nodes {
    fn alone(&self, node: usize) -> EventBus {
        open_bus(self.directories[node].path())
    }

    /// Gives a node the files that another one would leave if it were killed now.
    fn copy(&self, from: usize, to: usize) {
        for file in std::fs::read_dir(self.directories[from].path()).unwrap().map(Result::unwrap) {
            if file.path().extension().is_some_and(|it| it == "seg" || it == "manifest") {
                std::fs::copy(file.path(), self.directories[to].path().join(file.file_name())).unwrap();
            }
        }
    }

    /// Appends unchecked changes, as a node of an earlier release does.
    fn append(&self, changes: &[SubscriptionChange]) {
        let (number, last) = self.log.get(self.log.end()).unwrap();
        let (previous, first) = (checksum(&last), LogRecord::decode(&last).unwrap().next_number());
        let block = EventBlock {
            previous,
            instance: 1,
            first,
            events: vec![],
            changes: changes.iter().map(SubscriptionChange::encode).collect(),
        };
        assert!(
            self.log
                .try_append(RecordId { number, checksum: previous }, vec![LogRecord::Events(block).encode()])
        );
    }
}

#[tokio::test]
async fn a_position_past_the_end_stays_refused_when_the_log_is_read_again() {
    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    create(&a, "billing", 0).await;
    publish_all(&a, 1..=1).await;
    let sequence = Seq::new(8);
    assert!(a.force_acknowledge("billing", sequence).await.is_err());
    nodes.append(&[
        SubscriptionChange::Acknowledged { name: "billing".into(), sequence },
        SubscriptionChange::Subscribed {
            name: "page".into(),
            filter: Filter::all(),
            after: Some(sequence),
            connects: true,
        },
    ]);
    publish_all(&a, 2..=10).await;
    // Node b has all events, but no subscriptions.
    copy_events(&a, nodes.directories[1].path());
    drop(a);
    std::fs::copy(nodes.membership(0), nodes.membership(1)).unwrap();
    for node in [1, 0] {
        let bus = &nodes.open(node);
        assert_eq!(positions(bus).await, "billing=0 page=1");
        assert_eq!(bus.subscriptions()[1].gap.unwrap().reason, GapReason::PastEnd);
    }
}

#[tokio::test]
async fn each_change_without_the_cluster_is_shared_once() {
    let nodes = Nodes::new(3);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    publish_all(&a, 1..=9).await;
    for name in ["acked", "kept", "removed", "reset"] {
        create(&a, name, 5).await;
    }
    // A filter can change only while no event waits.
    create(&a, "filtered", 9).await;
    drop(a);
    std::fs::remove_file(nodes.membership(0)).unwrap();
    let alone = nodes.alone(0);
    alone.force_acknowledge("acked", Seq::new(7)).unwrap();
    alone.subscribe(SubscribeRequest::durable("kept")).unwrap();
    alone.remove("reset").unwrap();
    alone.subscribe(SubscribeRequest::durable("reset").after(2)).unwrap();
    alone.subscribe(SubscribeRequest::durable("filtered").filter(Filter::all().source("/x"))).unwrap();
    // The notes of these changes have to survive a snapshot of the subscriptions.
    wait_until("a snapshot replaces the first segment", || {
        alone
            .subscribe(SubscribeRequest::durable("brief").filter(Filter::all().source(&"x".repeat(8_000))))
            .unwrap();
        alone.remove("brief").unwrap();
        !nodes.directories[0].path().join("subscriptions-00000000000000000000.seg").exists()
    });
    let alone = Cluster::alone().unwrap().bus(alone).unwrap();
    alone.remove("removed").await.unwrap();
    create(&alone, "new", 3).await;
    drop(alone);
    nodes.copy(0, 2);
    for name in ["kept", "reset"] {
        b.force_acknowledge(name, Seq::new(8)).await.unwrap();
    }
    let a = nodes.open(0);
    for bus in [&a, &b] {
        assert_eq!(positions(bus).await, "acked=7 filtered=9 kept=8 new=3 reset=2");
        assert_eq!(
            *bus.local().subscription(bus.find("filtered").unwrap()).unwrap().filter,
            Filter::all().source("/x")
        );
    }
    drop(a);
    create(&b, "removed", 1).await;
    b.force_acknowledge("new", Seq::new(9)).await.unwrap();
    for bus in [&nodes.open(0), &nodes.open(2), &b] {
        assert_eq!(positions(bus).await, "acked=7 filtered=9 kept=8 new=9 removed=1 reset=2");
    }
}

#[tokio::test]
async fn a_waiting_acknowledgement_does_not_reach_a_new_subscription_of_the_same_name() {
    let nodes = Nodes::new(1);
    let a = nodes.open(0);
    publish_all(&a, 1..=3).await;
    create(&a, "billing", 0).await;
    nodes.log.set_down(true);
    let (refused, ()) = tokio::join!(a.force_acknowledge("billing", Seq::new(3)), async {
        tokio::task::yield_now().await;
        wait_until("the node notices the outage", || a.health().condition == Condition::LogUnavailable);
        nodes.append(&[SubscriptionChange::Removed { name: "billing".into() }]);
        nodes.append(&[SubscriptionChange::Subscribed {
            name: "billing".into(),
            filter: Filter::all(),
            after: Some(Seq::ZERO),
            connects: true,
        }]);
        nodes.log.set_down(false);
    });
    assert!(refused.unwrap_err().to_string().contains("`billing`"));
    assert_eq!(positions(&a).await, "billing=0");
}

#[tokio::test]
async fn a_node_that_missed_changes_before_the_log_was_deleted_takes_those_of_the_others() {
    let mut nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    publish_all(&a, 1..=5).await;
    create(&b, "billing", 5).await;
    drop(b);
    a.remove("billing").await.unwrap();
    create(&a, "billing", 1).await;
    publish_all(&a, 6..=7).await;
    drop(a);
    // Node a listens only briefly for nodes that are behind, and node b needs the events from 6 on.
    let omits_events = Delaying::new(
        &nodes.log,
        |_, record| matches!(record, LogRecord::Start { next_command, .. } if next_command.get() > 6),
    );
    let a = nodes.try_open_on(omits_events, 0).unwrap();
    nodes.log.delete();
    nodes.network = nodes.network.with_report(&a.status().unwrap(), &a.health());
    // Node b waits only briefly for a silent node. Node a appends its subscription after its events.
    let overtakes = Delaying::new(&nodes.log, |log, record| {
        let mut records = (1..=log.end().get()).filter_map(|position| log.get(Seq::new(position)));
        matches!(record, LogRecord::Events(_))
            && !records.any(|(_, record)| String::from_utf8_lossy(&record).contains("billing"))
    });
    let b = nodes.try_open_on(overtakes, 1).unwrap();
    publish_all(&b, 8..=8).await;
    assert_eq!([positions(&b).await, positions(&a).await], ["billing=1"; 2]);
}

#[tokio::test]
async fn a_node_that_cannot_continue_the_log_is_refused_before_it_serves() {
    for (payload, first, why) in [(1, 3, "was dropped"), (1 << 20, 1, "the log accepts")] {
        let nodes = Nodes::new(1);
        publish_all(&nodes.open(0), 1..=1).await;
        nodes.take_over(0, false).unwrap();
        let alone = nodes.alone(0);
        for len in [1, payload] {
            alone.publish(EventDraft::new("t", "s", &vec![1; len])).unwrap();
        }
        alone.trim_to(Seq::new(first)).unwrap();
        drop(alone);
        let refused = nodes.try_open(0).err().unwrap();
        assert!(refused.contains(why) && refused.contains("delete the stream"), "{refused}");
        nodes.log.delete();
        publish_all(&nodes.open(0), 4..=4).await;
    }
}

#[tokio::test]
async fn a_node_is_refused_if_the_log_has_dropped_changes_that_it_missed() {
    let nodes = Nodes::acquainted(2);
    publish_all(&nodes.open(1), 1..=1).await;
    let a = nodes.open(0);
    for name in ["one", "two"] {
        create(&a, name, 0).await;
    }
    nodes.log.trim(nodes.log.end());
    assert!(nodes.try_open(1).err().unwrap().contains("changes of subscriptions"));
}

#[tokio::test]
async fn a_killed_node_that_missed_nothing_reads_few_records() {
    for acknowledged in [0, 300] {
        let nodes = Nodes::new(2);
        let a = nodes.open(0);
        create(&a, "billing", 0).await;
        publish_all(&a, 1..=300).await;
        for sequence in 1..=acknowledged {
            a.force_acknowledge("billing", Seq::new(sequence)).await.unwrap();
        }
        nodes.copy(0, 1);
        std::fs::copy(nodes.membership(0), nodes.membership(1)).unwrap();
        let log = Counting(nodes.log.clone(), Arc::default());
        let b = Cluster::new("b", log.clone(), nodes.network.clone()).unwrap().bus(nodes.alone(1)).unwrap();
        assert_eq!(positions(&b).await, format!("billing={acknowledged}"));
        assert!(log.1.load(Ordering::SeqCst) < 50, "{:?}", log.1);
    }
}

#[tokio::test]
async fn a_node_that_lost_its_subscriptions_gets_them_from_the_others() {
    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    create(&a, "billing", 0).await;
    publish_all(&a, 1..=3).await;
    nodes.log.trim(nodes.log.end());
    copy_events(&a, nodes.directories[1].path());
    let b = nodes.open(1);
    wait_until("node b has the subscription", || b.find("billing").is_some());
    assert_eq!(positions(&b).await, "billing=0");
}

#[tokio::test]
async fn the_retention_of_one_node_acknowledges_nothing_on_the_others() {
    let nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    b.subscribe(SubscribeRequest::durable("billing").filter(Filter::all().source("/x"))).await.unwrap();
    publish_all(&a, 1..=5).await;
    a.local().trim_to(Seq::new(4)).unwrap();
    b.subscribe(SubscribeRequest::durable("billing")).await.unwrap();
    drop(a);
    assert_eq!([positions(&nodes.open(0)).await, positions(&b).await], ["billing=0"; 2]);
}

#[tokio::test]
async fn a_subscriber_that_starts_over_does_so_on_all_nodes() {
    let nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    publish_all(&a, 1..=3).await;
    for after in [99, 0] {
        create(&a, "billing", after).await;
    }
    assert_eq!((&*positions(&b).await, b.subscriptions()[0].gap), ("billing=0", None));
}

#[tokio::test]
async fn a_node_that_has_dropped_its_other_events_is_refused() {
    let nodes = Nodes::acquainted(2);
    publish_all(&nodes.open(0), 1..=1).await;
    nodes.take_over(0, false).unwrap();
    let alone = Cluster::alone().unwrap().bus(nodes.alone(0)).unwrap();
    publish(&alone, "other").await.unwrap();
    alone.local().trim_to(Seq::new(3)).unwrap();
    drop(alone);
    nodes.take_over(1, true).unwrap();
    publish_all(&nodes.open(1), 2..=3).await;
    assert!(nodes.try_open(0).err().unwrap().starts_with("event 2 in the journal differs"));
}

#[tokio::test]
async fn a_reused_number_gets_a_gap_if_the_cluster_begins_with_a_restored_directory() {
    for (is_new_cluster, expected) in
        [(true, ("page=0", Some(GapReason::PastEnd))), (false, ("page=4", None))]
    {
        let nodes = Nodes::new(3);
        let request = SubscribeRequest {
            ack_mode: strandline::bus::AckMode::OnReconnect,
            ..SubscribeRequest::durable("page")
        };
        let a = nodes.open(0);
        a.subscribe(request.clone()).await.unwrap();
        publish_all(&a, 1..=5).await;
        drop(a);
        for copy in &nodes.directories[1..] {
            strandline::maintenance::restore_directory(
                nodes.directories[0].path(),
                copy.path(),
                Some(Seq::new(3)),
            )
            .unwrap();
        }
        if is_new_cluster {
            nodes.log.delete();
        }
        nodes.take_over(1, true).unwrap();
        let [b, c] = [1, 2].map(|node| nodes.open(node));
        publish_all(&b, 3..=6).await;
        // Neither a restart nor another log changes the verdict.
        positions(&c).await;
        drop(c);
        nodes.log.delete();
        let c = nodes.open(2);
        c.subscribe(request.after(4)).await.unwrap();
        assert_eq!((&*positions(&b).await, b.subscriptions()[0].gap.map(|gap| gap.reason)), expected);
    }
}

#[tokio::test]
async fn a_copy_that_was_a_node_gives_no_false_gap_alone() {
    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    publish_all(&a, 1..=1).await;
    create(&a, "billing", 1).await;
    strandline::maintenance::restore_directory(
        nodes.directories[0].path(),
        nodes.directories[1].path(),
        None,
    )
    .unwrap();
    publish_all(&nodes.open(1), 2..=4).await;
    let alone = nodes.alone(1);
    alone.subscribe(SubscribeRequest::durable("billing").after(3)).unwrap();
    assert_eq!(alone.subscriptions()[0].gap, None);
}

#[tokio::test]
async fn lost_events_are_a_gap_unless_the_log_returns_them() {
    for is_deleted in [false, true] {
        let nodes = Nodes::new(1);
        let a = nodes.open(0);
        create(&a, "billing", 0).await;
        publish_all(&a, 1..=1).await;
        let segment = nodes.directories[0].path().join("event-journal-00000000000000000001.seg");
        let shorter = std::fs::read(&segment).unwrap();
        publish_all(&a, 2..=3).await;
        drop(a);
        std::fs::write(segment, shorter).unwrap();
        if is_deleted {
            nodes.log.delete();
        }
        assert_eq!(nodes.open(0).subscriptions()[0].gap.is_some(), is_deleted);
    }
}

#[tokio::test]
async fn old_changes_do_not_reach_a_subscription_whose_creation_the_log_has_lost() {
    for lost in [1, 2] {
        let nodes = Nodes::new(1);
        let a = nodes.open(0);
        create(&a, "billing", 0).await;
        publish_all(&a, 1..=3).await;
        a.force_acknowledge("billing", Seq::new(3)).await.unwrap();
        a.remove("billing").await.unwrap();
        create(&a, "billing", 1).await;
        drop(a);
        nodes.log.lose_after(Seq::new(nodes.log.end().get() - lost));
        assert_eq!(positions(&nodes.open(0)).await, "billing=1");
    }
}

#[tokio::test]
async fn the_gap_of_a_node_that_was_behind_alone_does_not_reach_the_others() {
    let nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    publish_all(&b, 1..=3).await;
    create(&b, "billing", 2).await;
    drop(b);
    publish_all(&a, 4..=9).await;
    a.force_acknowledge("billing", Seq::new(7)).await.unwrap();
    let alone = nodes.alone(1);
    alone.subscribe(SubscribeRequest::durable("billing").after(7)).unwrap();
    assert!(alone.subscriptions()[0].gap.is_some());
    drop(alone);
    let b = nodes.open(1);
    positions(&b).await;
    assert_eq!((&*positions(&a).await, a.subscriptions()[0].gap), ("billing=7", None));
}

#[tokio::test]
async fn a_refusal_names_the_first_event_that_differs() {
    let nodes = Nodes::acquainted(2);
    publish_all(&nodes.open(0), 1..=6).await;
    std::fs::remove_file(nodes.membership(0)).unwrap();
    nodes.alone(0).publish_all([EventDraft::new("t", "s", b"alone"); 9]).unwrap();
    publish_all(&nodes.open(1), 7..=20).await;
    let refused = nodes.try_open(0).err().unwrap();
    assert!(refused.starts_with("event 7 in the journal differs"), "{refused}");
    // Nothing shows anymore that the earlier events are equal.
    nodes.log.trim(Seq::new(nodes.log.end().get() - 9));
    let refused = nodes.try_open(0).err().unwrap();
    assert!(refused.starts_with("event 1 in the journal differs"), "{refused}");
}

#[tokio::test]
async fn a_node_is_refused_with_a_placeholder_for_an_event_of_the_log() {
    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    publish_all(&a, 1..=5).await;
    let salvaged = nodes.alone(1);
    for event in a.local().events().events(..).map(Result::unwrap) {
        let draft = if event.seq().get() == 3 { EventDraft::lost() } else { event.as_event().into() };
        salvaged.publish(draft.at(event.timestamp())).unwrap();
    }
    drop(salvaged);
    let refused = nodes.try_open(1).err().unwrap();
    assert!(refused.starts_with("a salvage has lost event 3"), "{refused}");
}

#[tokio::test]
async fn a_node_with_a_placeholder_stores_no_new_cloud_event_until_the_loss_is_accepted() {
    let nodes = Nodes::new(1);
    nodes.alone(0).publish(EventDraft::lost()).unwrap();
    let node = nodes.open(0);
    assert_eq!(publish(&node, "lost").await, Err(strandline::AppendError::Closed));
    assert!(node.stopped().unwrap().starts_with("event 1 is lost here"));
    drop(node);

    let directory = Directory::open(nodes.directories[0].path()).unwrap();
    let name = strandline::JournalName::parse("event-journal").unwrap();
    strandline::tools::accept_lost_events(directory.disk(), &name, &strandline::Config::default()).unwrap();
    drop(directory);
    assert_eq!(publish(&nodes.open(0), "lost").await, Ok(Seq::new(2)));
}

#[tokio::test]
async fn a_node_that_is_too_small_for_an_event_names_its_limit() {
    use strandline::bus::{BusSettings, Retention};

    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    a.publish(EventDraft::new("t", "s", &vec![1; 880_000])).unwrap().await.unwrap();
    let retention = Retention { compact_above: 1 << 20, bytes_max: 1 << 20, ..Retention::default() };
    let directory = Directory::open(nodes.directories[1].path()).unwrap();
    let (small, _) = EventBus::open_with(&directory, BusSettings::with_retention(retention)).unwrap();
    let b = Cluster::new("b", nodes.log.clone(), nodes.network.clone()).unwrap().bus(small).unwrap();
    wait_until("node b stops", || b.stopped().is_some());
    assert!(b.stopped().unwrap().contains("--max-size"));
}

#[tokio::test]
async fn a_position_from_a_lone_node_skips_no_event_of_the_cluster() {
    use strandline::bus::Received;
    use strandline_http::Subscriber as _;

    let nodes = Nodes::new(1);
    let a = nodes.open(0);
    create(&a, "known", 0).await;
    publish_all(&a, 1..=5).await;
    for (name, expected) in [("known", Ok(1)), ("new", Err(GapReason::PastEnd))] {
        let (history, request) =
            ("00000000000000ff".parse().unwrap(), SubscribeRequest::durable(name).after(4));
        let first = match a.subscribe_in(history, request).await.unwrap().recv().await.unwrap() {
            Received::Events(batch) => Ok(batch.events().next().unwrap().seq.get()),
            Received::Gap(gap) => Err(gap.reason),
            other => panic!("{other:?}"),
        };
        assert_eq!(first, expected);
    }
}

#[tokio::test]
async fn a_subscription_with_a_gap_stays_removed_when_a_node_returns() {
    let nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    create(&b, "billing", 99).await;
    drop(b);
    a.remove("billing").await.unwrap();
    publish_all(&a, 1..=1).await;
    assert_eq!([positions(&nodes.open(1)).await, positions(&a).await], [""; 2]);
}

/// Fills a directory with the events of a node, without its subscriptions.
fn copy_events(node: &ReplicatedBus, to: &std::path::Path) {
    let backup = TempDir::new().unwrap();
    node.local().events().backup(backup.path()).unwrap();
    strandline::maintenance::restore_directory(backup.path(), to, None).unwrap();
}

#[test]
fn a_backup_does_not_become_a_node() {
    let nodes = Nodes::new(2);
    nodes.open(0).local().backup(nodes.directories[1].path()).unwrap();
    assert!(nodes.try_open(1).err().unwrap().contains("is a backup"));
}
