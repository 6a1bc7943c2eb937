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
    drop(site.start_waiting("b", "belongs to the cluster `shop`"));
    assert_refused(site.run("record b", "7\n"), "is a copy");
    assert_refused(site.open("b"), "is a copy");
    assert_refused(site.open("salvaged"), "is a copy");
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
    assert_refused(site.open("b"), "is a copy");
    site.take_over("b --force").unwrap();
    let recovered = site.open("b").unwrap().expecting(&site.store_id("a")).unwrap();
    assert_eq!(sell(&recovered, "seat").unwrap(), 3);
}

#[test]
fn a_new_name_neither_abandons_events_nor_frees_the_other_directories() {
    let mut site = Site::new(need!(Nats));
    let a = site.join("a");
    site.publish(&a, "1");
    site.copy("a", "behind");
    site.publish(&a, "2");
    site.copy("a", "b");
    drop(a);
    site.cluster = "new".into();
    for node in ["behind", "behind", "a"] {
        drop(site.start_waiting(node, "belongs to the cluster `bus`"));
    }

    site.take_over("a").unwrap();
    let _renamed = site.join("a");
    assert_refused(site.try_join("b", "bus"), "node `a` has taken over");
    assert_refused(site.serve("b", ""), "is a copy");
    assert_refused(site.open("b"), "is a copy");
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
    site.copy("a", "older-release");
    site.remove_membership("older-release");
    drop(a);

    let second = site.node_at(&port, "early", "bus").unwrap();
    assert_handle_refuses(&store, "another cluster");
    drop(second);
    let copy = alone("older-release");
    assert_handle_refuses(&store, "not a node");
    drop(copy);

    site.take_over("a").unwrap();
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
    site.take_over("earlier --force").unwrap();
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

    for node in ["a2", "b2"] {
        site.run(&format!("restore backup --to {node} --until 1"), "").unwrap();
    }
    assert_refused(site.try_join("a2", "bus"), "restored with `--until` up to event 1");

    let taken = site.take_over("a2 --force").unwrap();
    assert!(taken.contains("given up: the numbers from 2 to 2 in the stream"), "{taken}");
    let a = site.node_at(&port, "a2", "bus-2").unwrap();
    assert_refused(site.try_join("b", "bus-2"), "would bring the later events back");
    assert_refused(site.try_join("b", "bus"), "has taken over");
    let b = site.try_join("b2", "bus-2").unwrap();
    assert_eq!(sell(&store, "faulty").unwrap(), 2);
    assert_eq!(site.publish(&b, "3"), 3);
    assert_eq!(site.store_id("b2"), id);

    drop((a, b));
    assert_refused(site.try_join("a", "bus"), "has taken over");
    let _a = site.node_at(&port, "a2", "bus-2").unwrap();
    assert_eq!(sell(&store, "4").unwrap(), 4);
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
