//! An event bus on several nodes in one process, with a log in memory.

mod atomic;
mod erasure;
mod fresh;
mod full_stop;
mod large;
mod local_writes;
mod operating;
mod tags;

use strandline::bus::{BusSettings, EventBus, SubscribeRequest};
use strandline::{Directory, EventDraft, ReadStep, ReadUpTo, Seq};
use strandline_cluster::core::{Condition, SharedLog};
use strandline_cluster::{Cluster, EventTicket, ReplicatedBus};
use strandline_http::client::{Client, Received, Subscriber};
use strandline_http::{ConnectionLimits, Server, ServerSettings};
use strandline_sim::cluster::ModelLog;
use strandline_testkit::{PATIENCE, wait_until};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::engine::MemoryNetwork;

/// Opens a bus with about the default limits. A caller has chosen these, so it accepts tags and conditions.
fn open_bus(path: &std::path::Path) -> EventBus {
    let mut settings = BusSettings::default();
    settings.bus.retention.compact_above -= 1;
    EventBus::open_with(&Directory::open(path).unwrap(), settings).unwrap().0
}

/// The nodes of a bus.
struct Nodes {
    log: ModelLog,
    network: MemoryNetwork,
    directories: Vec<TempDir>,
}

impl Nodes {
    fn new(count: usize) -> Self {
        let directories = (0..count).map(|_| TempDir::new().unwrap()).collect();
        Self { log: ModelLog::default(), network: MemoryNetwork::default(), directories }
    }

    /// Returns stopped nodes that have run together, so that each one may start alone.
    fn acquainted(count: usize) -> Self {
        let nodes = Self::new(count);
        drop(Vec::from_iter((0..count).map(|node| nodes.open(node))));
        nodes
    }

    fn membership(&self, node: usize) -> std::path::PathBuf {
        self.directories[node].path().join("cluster-membership")
    }

    /// Opens a node, and waits until it is ready or has stopped. `Cluster::bus` waits only for a limited time.
    fn try_open(&self, node: usize) -> Result<ReplicatedBus, String> {
        self.try_open_on(self.log.clone(), node)
    }

    fn try_open_on(&self, log: impl SharedLog, node: usize) -> Result<ReplicatedBus, String> {
        let cluster = Cluster::new(&format!("node {node}"), log, self.network.clone()).unwrap();
        let bus = open_bus(self.directories[node].path());
        let bus = cluster.bus(bus).map_err(|error| error.to_string())?;
        wait_until("the node has joined", || {
            matches!(bus.health().condition, Condition::Ready | Condition::Stopped)
        });
        Ok(bus)
    }

    fn open(&self, node: usize) -> ReplicatedBus {
        self.try_open(node).unwrap()
    }

    #[cfg(feature = "nats")]
    fn open_with(&self, servers: &strandline_testkit::Servers, node: usize) -> ReplicatedBus {
        use strandline_cluster::nats::{NatsSettings, connect, connect_options};

        let settings = NatsSettings { monitors: servers.monitors(), ..NatsSettings::default() };
        let cluster = connect(&servers.addresses(), connect_options(), ("bus", &node.to_string()), settings);
        cluster.unwrap().bus(open_bus(self.directories[node].path())).unwrap()
    }
}

fn event(id: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/shop","type":"placed"}}"#)
}

fn publish(bus: &ReplicatedBus, id: &str) -> EventTicket {
    bus.publish(EventDraft::new("placed", "/shop", event(id).as_bytes())).unwrap()
}

/// Returns the first `count` events of a node, with their times. Waits until the node has them.
fn events(bus: &ReplicatedBus, count: usize) -> Vec<(u64, i64, String)> {
    let (mut reader, mut events) = (bus.local().events().reader(Seq::new(1), ReadUpTo::Durable), Vec::new());
    while events.len() < count {
        match reader.next_batch(Some(PATIENCE)).unwrap() {
            ReadStep::Records(batch) => events.extend(batch.records().map(|event| {
                let payload = String::from_utf8_lossy(event.payload).into_owned();
                (event.seq.get(), event.timestamp.as_millis(), payload)
            })),
            other => panic!("{other:?} after {} events", events.len()),
        }
    }
    events
}

#[test]
fn all_nodes_publish_and_have_the_same_events() {
    let (nodes, runtime) = (Nodes::new(3), Runtime::new().unwrap());
    let buses = [0, 1, 2].map(|node| nodes.open(node));
    let mut tickets = Vec::new();
    for round in 0..200 {
        tickets.extend(buses.iter().enumerate().map(|(node, bus)| {
            let id = format!("{node}-{round}");
            let ticket = publish(bus, &id);
            (id, ticket)
        }));
    }
    let numbers: Vec<_> =
        tickets.into_iter().map(|(id, ticket)| (id, runtime.block_on(ticket).unwrap())).collect();
    let expected = events(&buses[0], 600);
    for bus in &buses[1..] {
        assert_eq!(events(bus, 600), expected);
    }
    for (id, number) in numbers {
        let (found, _, payload) = &expected[usize::try_from(number.get()).unwrap() - 1];
        assert_eq!((*found, payload), (number.get(), &event(&id)));
    }
}

#[test]
fn an_event_that_is_published_again_through_another_node_keeps_its_number() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let a = nodes.open(0);
    let first = runtime.block_on(publish(&a, "1")).unwrap();
    runtime.block_on(publish(&a, "2")).unwrap();
    // Node b reads event 1 from the log, and after a restart from its own journal.
    for _ in 0..2 {
        let b = nodes.open(1);
        assert_eq!(runtime.block_on(publish(&b, "1")), Ok(first));
    }
    // Of two nodes that publish the same event at the same time, one stores it.
    let b = nodes.open(1);
    for round in 3..50 {
        let tickets = [&a, &b].map(|bus| publish(bus, &round.to_string()));
        let numbers = tickets.map(|ticket| runtime.block_on(ticket).unwrap().get());
        assert_eq!(numbers, [round; 2]);
    }
}

#[tokio::test]
async fn a_node_that_catches_up_shares_its_syncs() {
    let nodes = Nodes::new(2);
    let a = nodes.open(0);
    for id in 0..200 {
        publish(&a, &id.to_string()).await.unwrap();
    }
    let began = std::time::Instant::now();
    let b = nodes.open(1);
    assert_eq!(events(&b, 200), events(&a, 200));
    // A slow machine begins another group every 100 ms.
    let commits = strandline_http::Backend::commits(&b).commits;
    assert!(u128::from(commits) <= 2 + began.elapsed().as_millis() / 100, "{commits}");
}

/// Serves a node over HTTP. Returns its client.
async fn serve(bus: &ReplicatedBus) -> Client {
    Client::new(&format!("http://{}", listen(bus).await)).unwrap()
}

/// Serves a node over HTTP. Returns its address.
async fn listen(bus: &ReplicatedBus) -> std::net::SocketAddr {
    let server = Server::on(bus.clone(), ServerSettings::default()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(
        async move { server.serve(listener, ConnectionLimits::default(), std::future::pending()).await },
    );
    address
}

async fn receive(subscriber: &mut Subscriber) -> u64 {
    match subscriber.recv().await.unwrap() {
        Received::Event { sequence, .. } => sequence,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_subscriber_continues_on_another_node() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    runtime.block_on(async {
        let clients = [serve(&a).await, serve(&b).await];
        for id in 1..=5 {
            assert_eq!(clients[id % 2].publish(&event(&id.to_string())).await.unwrap(), id as u64);
        }
        let mut first = clients[0].subscribe(SubscribeRequest::durable("billing").after(0));
        for expected in 1..=4 {
            assert_eq!(receive(&mut first).await, expected);
        }
        first.acknowledge(3).await.unwrap();
        drop(first);
        let mut second = clients[1].subscribe(SubscribeRequest::durable("billing"));
        assert_eq!(receive(&mut second).await, 4);
        assert_eq!(receive(&mut second).await, 5);
        second.acknowledge(5).await.unwrap();

        // Both nodes keep the events that the subscriber needs, because both know its position.
        for bus in [&a, &b] {
            wait_until("the node has the position", || {
                bus.local().subscriptions()[0].acknowledged.get() == 5
            });
        }
        strandline_http::Backend::remove(&a, "billing").await.unwrap();
        wait_until("node b has the removal", || b.local().find("billing").is_none());
    });
}

#[test]
fn a_node_that_was_away_gets_the_missing_events() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let a = nodes.open(0);
    drop(nodes.open(1));
    // A ticket expires, so it must not wait behind thousands of others.
    for first in (0..5_000).step_by(250) {
        let tickets: Vec<_> = (first..first + 250).map(|id| publish(&a, &id.to_string())).collect();
        tickets.into_iter().for_each(|ticket| _ = runtime.block_on(ticket).unwrap());
    }
    let b = nodes.open(1);
    assert_eq!(events(&b, 5_000), events(&a, 5_000));
}

#[test]
fn events_that_the_log_has_lost_are_appended_again() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    (1..=20).for_each(|id| _ = runtime.block_on(publish(&a, &id.to_string())).unwrap());
    let before = events(&b, 20);
    nodes.log.set_down(true);
    nodes.log.lose_after(Seq::new(5));
    wait_until("both nodes notice the outage", || {
        [&a, &b].iter().all(|bus| bus.health().condition == Condition::LogUnavailable)
    });
    nodes.log.set_down(false);
    assert_eq!(runtime.block_on(publish(&b, "21")), Ok(Seq::new(21)));
    assert_eq!(events(&a, 21)[..20], before);
    drop(a);
    // The log has all events again.
    let nodes = Nodes { directories: vec![TempDir::new().unwrap()], ..nodes };
    assert_eq!(events(&nodes.open(0), 21)[..20], before);
}

#[test]
fn a_bus_with_other_events_is_refused() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let other = open_bus(nodes.directories[1].path());
    other.publish(EventDraft::new("placed", "/shop", b"other")).unwrap();
    drop(other);
    let a = nodes.open(0);
    (1..=3).for_each(|id| _ = runtime.block_on(publish(&a, &id.to_string())).unwrap());
    let why = nodes.try_open(1).err().unwrap();
    assert!(why.starts_with("event 1 in the journal differs"), "{why}");
    assert_eq!(runtime.block_on(publish(&a, "4")), Ok(Seq::new(4)));

    // A longer journal does not extend the log.
    let nodes = Nodes { directories: vec![TempDir::new().unwrap()], ..nodes };
    let other = open_bus(nodes.directories[0].path());
    (0..10).for_each(|_| _ = other.publish(EventDraft::new("placed", "/shop", b"other")).unwrap());
    drop(other);
    let refused = nodes.try_open(0).err().unwrap();
    assert!(refused.starts_with("event 1 in the journal differs"), "{refused}");
    assert_eq!(runtime.block_on(publish(&a, "5")), Ok(Seq::new(5)));
}

#[test]
fn a_node_whose_events_were_replaced_is_refused() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let a = nodes.open(0);
    (1..=3).for_each(|id| _ = runtime.block_on(publish(&a, &id.to_string())).unwrap());
    let b = nodes.open(1);
    assert_eq!(events(&b, 3).len(), 3);
    drop(b);
    let end = nodes.log.end();
    (4..=8).for_each(|id| _ = runtime.block_on(publish(&a, &id.to_string())).unwrap());
    drop(a);
    // The log loses the newest events while the only node that has them is away, and gets others.
    nodes.log.lose_after(end);
    let b = nodes.open(1);
    (10..=11).for_each(|id| _ = runtime.block_on(publish(&b, &id.to_string())).unwrap());
    let refused = match nodes.try_open(0) {
        Err(refused) => refused,
        Ok(a) => {
            assert!(runtime.block_on(publish(&a, "12")).is_err());
            a.stopped().unwrap().to_string()
        }
    };
    assert!(refused.contains("in the journal differs from the one in the log"), "{refused}");
    assert_eq!(runtime.block_on(publish(&b, "12")), Ok(Seq::new(6)));
}

#[test]
fn a_subscriber_gets_a_gap_for_events_that_the_next_node_has_dropped() {
    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    (1..=6).for_each(|id| _ = runtime.block_on(publish(&a, &id.to_string())).unwrap());
    assert_eq!(events(&b, 6).len(), 6);
    a.local().trim_to(Seq::new(5)).unwrap();
    runtime.block_on(async {
        let clients = [serve(&a).await, serve(&b).await];
        let mut subscriber = clients[1].subscribe(SubscribeRequest::durable("billing").after(0));
        assert_eq!([receive(&mut subscriber).await, receive(&mut subscriber).await], [1, 2]);
        subscriber.acknowledge(2).await.unwrap();
        drop(subscriber);
        let mut subscriber = clients[0].subscribe(SubscribeRequest::durable("billing"));
        let Received::Gap(gap) = subscriber.recv().await.unwrap() else { panic!("expected a gap") };
        assert!(gap.from <= 3 && gap.to >= 4, "{gap:?}");
    });
}

#[test]
fn a_node_that_ran_alone_shares_its_events_and_subscriptions() {
    let (nodes, runtime) = (Nodes::new(3), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    (1..=3).for_each(|id| _ = runtime.block_on(publish(&a, &id.to_string())).unwrap());
    assert_eq!(events(&b, 3).len(), 3);
    drop((a, b));
    nodes.take_over(0, false).unwrap();
    let alone = open_bus(nodes.directories[0].path());
    alone.publish(EventDraft::new("placed", "/shop", event("4").as_bytes())).unwrap();
    drop(alone.subscribe(SubscribeRequest::durable("new").after(0)).unwrap());
    alone.force_acknowledge("new", Seq::new(2)).unwrap();
    drop(alone);
    let a = nodes.open(0);
    let b = nodes.open(1);
    assert_eq!(events(&b, 4), events(&a, 4));
    let position = |bus: &ReplicatedBus| {
        let id = bus.local().find("new")?;
        bus.local().subscription(id).map(|subscription| subscription.acknowledged)
    };
    wait_until("node b has the subscription", || position(&b) == Some(Seq::new(2)));

    // Two buses that never shared a log have different events, even if both have the same number of them.
    let nodes = Nodes::new(2);
    for (directory, payload) in nodes.directories.iter().zip(["one", "other"]) {
        let alone = open_bus(directory.path());
        alone.publish(EventDraft::new("placed", "/shop", payload.as_bytes())).unwrap();
    }
    let _a = nodes.open(0);
    let refused = nodes.try_open(1).err().unwrap();
    assert!(refused.starts_with("event 1 in the journal differs"), "{refused}");
}

#[test]
fn an_acknowledgement_without_a_connection_respects_a_takeover_on_another_node() {
    use strandline::bus::{AckRequest, Received};
    use strandline_http::{Backend, Subscriber as _};

    let (nodes, runtime) = (Nodes::new(2), Runtime::new().unwrap());
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    let acknowledge = async |bus: &ReplicatedBus, sequence| {
        let ack = AckRequest::without_connection(bus.find("billing").unwrap(), Seq::new(sequence));
        bus.acknowledge(ack).await.map_err(|error| error.to_string())
    };
    runtime.block_on(async {
        let request = || SubscribeRequest::durable("billing");
        let mut first = a.subscribe(request()).await.unwrap();
        for id in ["1", "2"] {
            publish(&a, id).await.unwrap();
            assert!(matches!(first.recv().await, Ok(Received::Events(_))));
        }
        acknowledge(&a, 1).await.unwrap();
        drop(first);
        let mut second = b.subscribe(request().after(9)).await.unwrap();
        assert!(matches!(second.recv().await, Ok(Received::Gap(_))));
        // After a change of its own, node a knows all earlier ones.
        a.subscribe(SubscribeRequest::durable("other")).await.unwrap();
        assert!(acknowledge(&a, 2).await.unwrap_err().contains("was not given"));
        assert!(acknowledge(&b, 2).await.unwrap_err().contains("took over"));
        drop(second);
        let mut third = b.subscribe(request()).await.unwrap();
        assert!(matches!(third.recv().await, Ok(Received::Gap(_))));
        acknowledge(&b, 2).await.unwrap();
    });
    drop(b);
    assert!(runtime.block_on(acknowledge(&nodes.open(1), 2)).unwrap_err().contains("was not given"));
}
