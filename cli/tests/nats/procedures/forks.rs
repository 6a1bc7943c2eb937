//! The mistakes of an operator that would give a cluster a second history, and the restore of a whole cluster.

use strandline::tools::{read_membership, write_membership};
use strandline::{AppendError, DraftError, EventJournal, EventStore, Query, StoreError};
use strandline_testkit::ReservedPort;

use super::*;

impl Site {
    /// Starts a node that keeps all events, at an address that outlasts it.
    fn node_at(&self, port: &ReservedPort, node: &str, cluster: &str) -> Result<Serving, String> {
        let flags = self.node_flags(node, cluster) + " --max-size none";
        self.serve_at(&port.address().to_string(), node, &flags)
    }

    fn store_id(&self, directory: &str) -> String {
        let report: Value = self.run(&format!("stat {directory} --json"), "").unwrap().parse().unwrap();
        report["journals"][0]["store_id"].as_str().unwrap().into()
    }

    fn open(&self, directory: &str) -> Result<EventStore, StoreError> {
        EventStore::open(self.root.path().join(directory))
    }

    /// Makes a backup look like one of a release that copied no membership.
    fn remove_membership(&self, directory: &str) {
        fs::remove_file(self.root.path().join(directory).join("cluster-membership")).unwrap();
    }
}

fn connect_to(port: &ReservedPort) -> EventStore {
    strandline_http::connect(&format!("http://{}", port.address())).unwrap()
}

fn sell(store: &EventStore, seat: &str) -> Result<u64, StoreError> {
    let sold = store.append_if(Query::tagged(seat), &[OwnedDraft::new("sold", "/shop", "{}").tag(seat)])?;
    Ok(sold.start.get())
}

/// A read closes the connection to a killed server, on which an append would have an unknown outcome.
#[track_caller]
fn assert_handle_refuses(store: &EventStore, part: &str) {
    assert_refused(store.select(Query::tagged("any")).load(), part);
    assert_refused(sell(store, "any"), part);
}

#[test]
fn no_writer_uses_a_copy_beside_its_cluster_until_it_is_made_separate() {
    let site = Site::new(need!(Nats));
    let a = site.try_join("a", "shop").unwrap();
    site.publish(&a, "1");
    site.copy("a", "b");
    site.run("salvage b --to salvaged", "").unwrap();

    assert_refused(site.serve("b", ""), "--servers");
    assert_refused(site.try_join("b", "bus"), "--cluster shop");
    assert_refused(site.run("record b", "7\n"), "running (a)");
    assert_refused(site.open("b"), "running (a)");
    assert_refused(site.open("salvaged"), "running (a)");
    let raw = EventJournal::open(site.root.path().join("b")).unwrap();
    assert_eq!(raw.append(EventDraft::new("t", "/s", b"")), Err(AppendError::Draft(DraftError::LocalWrite)));
    drop(raw);

    site.run("restore b-copy --to staging --separate", "").unwrap();
    assert_ne!(site.store_id("staging"), site.store_id("a"));
    assert_refused(site.try_join("staging", "shop"), "but the cluster has the store");
    assert_eq!(sell(&site.open("staging").unwrap(), "seat").unwrap(), 2);
    site.publish(&a, "2");
    assert_refused(site.try_join("staging", "shop"), "but the cluster has the store");
    assert_refused(site.run("backup staging --to b-copy", ""), "a different history");
    assert_eq!(site.publish(&site.try_join("staging", "staging").unwrap(), "3"), 3);

    // Once the cluster is gone, the copy replaces it.
    drop(a);
    let without_name = site.node_flags("a", "shop").replace("--cluster shop", "");
    assert_refused(site.serve("a", &without_name), "add `--cluster shop`");
    wait_until("the copy opens", || site.open("b").is_ok());
    let recovered = site.open("b").unwrap().expecting(&site.store_id("a")).unwrap();
    assert_eq!(sell(&recovered, "seat").unwrap(), 2);
}

#[test]
fn a_directory_that_has_left_its_cluster_is_refused_when_the_cluster_returns() {
    let site = Site::new(need!(Nats));
    site.publish(&site.join("a"), "1");
    site.copy("a", "b");
    site.copy("a", "c");
    let alone = site.serve("a", "").unwrap();
    let program = site.open("c").unwrap();
    assert!(alone.get("/readyz").starts_with("200"));
    let _b = site.join("b");
    wait_until("the lone server is not ready", || alone.get("/readyz").starts_with("503"));
    assert!(alone.get("/readyz").contains("--servers"));
    assert_refused(site.run(&format!("pub {}", alone.url), "7\n"), "belongs to a node");
    assert_handle_refuses(&strandline_http::connect(&alone.url).unwrap(), "running (b)");
    wait_until("the program is refused", || program.select(Query::tagged("any")).load().is_err());
    assert_handle_refuses(&program, "running (b)");
    drop(alone);
    assert_refused(site.open("a"), "running (b)");
}

#[test]
fn a_new_name_neither_abandons_events_nor_frees_the_other_directories() {
    let site = Site::new(need!(Nats));
    let a = site.join("a");
    site.publish(&a, "1");
    site.copy("a", "behind");
    site.publish(&a, "2");
    site.copy("a", "b");
    drop(a);
    for _restart in 0..2 {
        assert_refused(site.try_join("behind", "typo"), "the stream `bus` has events up to 2");
    }

    let _renamed = site.try_join("a", "new").unwrap();
    assert_refused(site.try_join("b", "bus"), "--cluster new");
    assert_refused(site.serve("b", ""), "--cluster new");
    assert_refused(site.open("b"), "--cluster new");
    assert_eq!(site.publish(&site.try_join("b", "new").unwrap(), "3"), 3);
}

#[test]
fn a_handle_follows_its_store_into_a_cluster_and_back_but_into_no_second_cluster() {
    let site = Site::new(need!(Nats));
    let port = ReservedPort::take();
    let alone = |directory| site.serve_at(&port.address().to_string(), directory, "--max-size none").unwrap();
    let single = alone("a");
    let store = connect_to(&port).expecting(&site.store_id("a")).unwrap();
    assert_eq!(sell(&store, "1").unwrap(), 1);
    site.copy("a", "early");
    drop(single);

    let a = site.node_at(&port, "a", "shop").unwrap();
    assert_eq!(sell(&store, "2").unwrap(), 2);
    assert_refused(site.try_join("early", "bus"), "--cluster shop");
    site.copy("a", "older-release");
    site.remove_membership("older-release");
    drop(a);

    let second = site.node_at(&port, "early", "bus").unwrap();
    assert_handle_refuses(&store, "another cluster");
    drop(second);
    let copy = alone("older-release");
    wait_until("the copy warns", || site.log("older-release").contains("comes from a node of a cluster"));
    assert_handle_refuses(&store, "not a node");
    drop(copy);
    let third = site.try_join("older-release", "third").unwrap();
    wait_until("the node warns", || site.log("older-release").contains("begins a new cluster"));
    drop(third);

    let single = alone("a");
    assert_eq!(sell(&store, "3").unwrap(), 3);
    drop(single);
    let _a = site.node_at(&port, "a", "shop").unwrap();
    assert_eq!(sell(&store, "4").unwrap(), 4);
}

#[test]
fn a_restore_to_a_point_before_the_stream_gets_the_advice_for_a_restore() {
    let site = Site::new(need!(Nats));
    site.run("record a", "1\n2\n3\n").unwrap();
    drop(site.join("a"));
    site.run("restore a --to earlier --until 1", "").unwrap();
    assert_refused(site.try_join("earlier", "bus"), "with a new name (`--cluster`)");
    site.try_join("earlier", "bus-2").unwrap();
}

#[test]
fn a_whole_cluster_is_restored_to_an_earlier_point_under_a_running_handle() {
    let site = Site::new(need!(Nats));
    let port = ReservedPort::take();
    let nodes = [site.node_at(&port, "a", "bus").unwrap(), site.join("b")];
    let id = site.store_id("a");
    assert_eq!(site.store_id("b"), id);
    let store = connect_to(&port).expecting(&id).unwrap();
    for seat in ["good", "faulty"] {
        sell(&store, seat).unwrap();
    }
    site.run(&format!("sub {} --after 0 --limit 2 --durable mailer", nodes[1].url), "").unwrap();
    site.run("backup b --to backup", "").unwrap();
    drop(nodes);

    for node in ["a2", "b2", "older-release"] {
        site.run(&format!("restore backup --to {node} --until 1"), "").unwrap();
    }
    assert_refused(site.try_join("a2", "bus"), "restored with `--until` up to event 1");
    site.remove_membership("older-release");
    let caught_up = site.join("older-release");
    wait_until("the node warns", || site.log("older-release").contains("gets the later events"));
    drop(caught_up);

    let a = site.node_at(&port, "a2", "bus-2").unwrap();
    assert_refused(site.try_join("b", "bus-2"), "would bring the later events back");
    assert_refused(site.try_join("b", "bus"), "--cluster bus-2");
    let b = site.try_join("b2", "bus-2").unwrap();
    assert_eq!(sell(&store, "faulty").unwrap(), 2);
    assert_eq!(site.publish(&b, "3"), 3);
    assert_eq!(site.store_id("b2"), id);

    drop((a, b));
    assert_refused(site.try_join("a", "bus"), "has moved to the cluster `bus-2`");
    site.delete_stream("bus");
    assert_refused(site.try_join("a", "bus"), "has moved to the cluster `bus-2`");
    let _a = site.node_at(&port, "a2", "bus-2").unwrap();
    assert_eq!(sell(&store, "4").unwrap(), 4);
    assert!(!site.log("a2").contains("has moved"));
}

#[test]
fn the_identity_of_a_cluster_outlasts_its_stream_and_the_first_record() {
    let site = Site::new(need!(Nats));
    let ports = [ReservedPort::take(), ReservedPort::take()];
    let a = site.node_at(&ports[0], "a", "bus").unwrap();
    let b = site.node_at(&ports[1], "b", "bus").unwrap();
    let id = site.store_id("a");
    let store = connect_to(&ports[1]).expecting(&id).unwrap();
    sell(&store, "1").unwrap();

    drop(a);
    site.delete_stream("bus");
    let a = site.node_at(&ports[0], "a", "bus").unwrap();
    // These events push the first record out of the stream.
    for _ in 0..22 {
        store.append(&[OwnedDraft::new("t", "/s", vec![b'x'; 800_000])]).unwrap();
    }
    drop((a, b));

    // A node of an earlier release has a membership without an identity.
    let directory = Directory::open(site.root.path().join("b")).unwrap();
    let mut membership = read_membership(&**directory.disk()).unwrap().unwrap();
    membership.lineage.identity = None;
    write_membership(&**directory.disk(), &membership).unwrap();
    drop(directory);
    let _b = site.node_at(&ports[1], "b", "bus").unwrap();
    assert_eq!(site.store_id("b"), id);
    assert_eq!(sell(&store, "2").unwrap(), 24);
}
