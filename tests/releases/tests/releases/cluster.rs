//! The records that nodes of releases appended to their streams serve an old node and a new one.

use std::collections::BTreeMap;
use std::convert::Infallible;

use serde_json::{Value, json};
use strandline::bus::{EventBus, Filter};
use strandline::session::SessionSettings;
use strandline::{Directory, Engine, EventDraft, Events, OwnedDraft, Query};
use strandline_cluster::ReplicatedBus;
use strandline_http::Backend;

use crate::nodes::{Nodes, open_unlimited};
use crate::place::{PATIENCE, Place, json_lines};

/// The engine of the example `votes` in 25d379c.
struct Votes(BTreeMap<String, u64>);

impl Engine for Votes {
    const ID: &'static str = "votes/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(BTreeMap::new()))
    }

    fn apply(&mut self, _: strandline::Seq, command: &[u8], events: &mut Events) {
        let choice = String::from_utf8_lossy(command);
        let votes = self.0.entry(choice.to_string()).and_modify(|votes| *votes += 1).or_insert(1);
        events.push(format!("{choice} has {votes}").as_bytes());
    }
}

/// Opens the bus of a node. A new one keeps all events, because the default limit would refuse the tags of the log.
fn open_bus(place: &Place, name: &str) -> EventBus {
    let path = place.path(name);
    if path.exists() {
        return EventBus::open(path).unwrap();
    }
    open_unlimited(place, name)
}

/// Starts a node alone on the stored log of the bus.
fn start_bus(place: &Place, node: &str, directory: &str) -> ReplicatedBus {
    let cluster = Nodes::with_log(place, "node-bus.log").connect(node, directory);
    cluster.bus(open_bus(place, directory)).unwrap()
}

#[test]
fn a_replicated_session_continues_and_knows_its_clients() {
    for (release, node, directory) in [
        ("25d379c", "a", "node-votes"),
        ("25d379c", "b", "new"),
        ("6e8fa46", "a", "node-votes"),
        ("6e8fa46", "b", "new"),
        ("648618e7", "a", "node-votes"),
        ("648618e7", "b", "new"),
        ("fcdb7779", "a", "node-votes"),
        ("fcdb7779", "b", "new"),
    ] {
        let place = Place::with_data(release);
        let cluster = Nodes::with_log(&place, "node-votes.log").connect(node, directory);
        let directory = Directory::open(place.path(directory)).unwrap();
        let session = cluster.session::<Votes>(&directory, b"", SessionSettings::default()).unwrap();
        for (client, number, choice, command, event) in
            [("b", 2, "tea", 4, "tea has 3"), ("a", 2, "milk", 3, "milk has 1")]
        {
            let answer = session.submit_as(client, number, choice.as_bytes()).unwrap().wait().unwrap();
            assert_eq!((answer.command.get(), answer.events.get(0)), (command, Some(event.as_bytes())));
        }
    }
}

#[tokio::test]
async fn a_replicated_bus_continues_with_its_events_and_subscriptions() {
    for (release, node, directory) in [
        ("25d379c", "a", "node-bus"),
        ("25d379c", "b", "new"),
        ("6e8fa46", "a", "node-bus"),
        ("6e8fa46", "b", "new"),
        ("648618e7", "a", "node-bus"),
        ("648618e7", "b", "new"),
        ("fcdb7779", "a", "node-bus"),
        ("fcdb7779", "b", "new"),
    ] {
        let place = Place::with_data(release);
        let expected = place.run("strandline cat node-bus");
        let bus = start_bus(&place, node, directory);
        let published = bus.publish(EventDraft::new("t0", "/shop", b"7")).unwrap();
        let sequence = tokio::time::timeout(PATIENCE, published).await.unwrap().unwrap();
        assert_eq!(sequence.get(), 7);
        // A node answers a change only after it has applied all earlier ones.
        Backend::force_acknowledge(&bus, "even", 1.into()).await.unwrap();
        assert_eq!(place.run(&format!("strandline cat {directory} --limit 6")), expected);
        let [even] = &bus.local().subscriptions()[..] else { panic!("one subscription was removed") };
        assert_eq!((even.acknowledged.get(), &*even.filter), (4, &Filter::all().event_type("t0")));
    }
}

#[tokio::test]
async fn a_new_node_stores_the_batch_of_the_log_as_a_batch_and_recognises_it() {
    for release in ["648618e7", "fcdb7779"] {
        let place = Place::with_data(release);
        let bus = start_bus(&place, "b", "new");
        let original = open_bus(&place, "node-bus");
        let stored = original.events().select(Filter::all()).skip(3).map(Result::unwrap);
        let batch = Vec::from_iter(stored.map(|event| {
            OwnedDraft::new(event.event_type(), "/shop", event.payload().to_vec()).tagged(event.tags().iter())
        }));
        assert_eq!(Backend::publish_atomic(&bus, &batch, None).await.unwrap(), 4.into()..7.into());
        let exported = json_lines(&place.run("strandline export new"));
        assert_eq!(
            Value::from_iter(exported.iter().map(|it| it["batch"].clone())),
            json!([null, null, null, [1, 3], [2, 3], [3, 3]])
        );
    }
}

#[tokio::test]
async fn an_old_node_and_a_new_one_select_by_the_tags_of_the_log() {
    for (node, directory) in [("a", "node-bus"), ("b", "new")] {
        let place = Place::with_data("fcdb7779");
        let bus = start_bus(&place, node, directory);
        let published = bus.publish_atomic(&[OwnedDraft::new("t1", "/shop", "7").tag("odd")], None);
        tokio::time::timeout(PATIENCE, published).await.unwrap().unwrap();
        for (tag, expected) in [("odd", &[1, 3, 5, 7][..]), ("room:Main Hall", &[1, 3, 5])] {
            let found = bus.local().events().matching(Query::tagged(tag));
            assert_eq!(Vec::from_iter(found.map(|event| event.unwrap().seq().get())), expected);
        }
    }
}

#[tokio::test]
async fn a_node_that_ran_alone_knows_where_it_left_and_shares_its_removal() {
    for release in ["6e8fa46", "648618e7", "fcdb7779"] {
        let place = Place::with_data(release);
        let alone = EventBus::open(place.path("alone-bus")).unwrap();
        let stored = strandline::tools::read_membership(&**alone.disk()).unwrap().unwrap();
        assert_eq!((&*stored.address.name, stored.left_at), ("bus", Some(7.into())));

        // That directory has no seat and looks like a copy, so a running node must admit it.
        let nodes = Nodes::with_log(&place, "node-bus.log");
        let _member = nodes.start("new").unwrap();
        for (directory, bus) in [("alone-bus", alone), ("node-bus", open_bus(&place, "node-bus"))] {
            let bus = nodes.connect(directory, directory).bus(bus).unwrap();
            bus.confirm(strandline::Seq::LAST).await.unwrap();
            assert_eq!(bus.subscriptions(), []);
        }
    }
}

#[tokio::test]
async fn a_restored_directory_reuses_numbers_only_in_a_new_log() {
    for is_new in [false, true] {
        let place = Place::with_data("25d379c");
        place.run("strandline restore node-bus --to copy");
        let nodes = Nodes::with_empty_log(&place);
        if !is_new {
            nodes.fill("node-bus.log");
        }
        let bus = nodes.connect("b", "copy").bus(EventBus::open(place.path("copy")).unwrap()).unwrap();
        bus.publish(EventDraft::new("t0", "/shop", b"7")).unwrap().await.unwrap();
        bus.subscribe(strandline::bus::SubscribeRequest::durable("even").after(7)).await.unwrap();
        assert_eq!(bus.subscriptions()[0].gap.is_some(), is_new);
    }
}
