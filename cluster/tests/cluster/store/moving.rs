//! A store that grows from a directory to a server, and then to a cluster.

use strandline::bus::EventBus;
use strandline::maintenance::restore_directory;
use strandline::{Directory, EventStore, Filter, Position, Query, StoreError};
use strandline_cluster::Cluster;
use strandline_sim::cluster::ModelLog;
use tempfile::TempDir;

use super::places::{Kind, Place};
use super::{Balances, posting};
use crate::engine::MemoryNetwork;

/// Checks that each saved balance continues to `expected`, makes a deposit, and saves the new balance.
fn continue_with(store: &EventStore, saved: &mut Vec<(i64, Position)>) {
    let balances = Balances::new();
    let (expected, _) = store.read_state(balances.of("a")).unwrap();
    for (value, position) in &*saved {
        assert_eq!(store.read_state(balances.of("a").start_from(*value, *position)).unwrap().0, expected);
        let later = store.select(Query::tagged("a").after(*position)).count();
        assert_eq!(i64::try_from(later).unwrap(), expected - value);
    }
    store.decide_on(balances.of("a"), |_| Ok::<_, StoreError>(vec![posting("a", 1)])).unwrap();
    saved.push(store.read_state(balances.of("a")).unwrap());
}

#[test]
fn numbers_tags_and_positions_survive_each_move() {
    let root = TempDir::new().unwrap();
    let path = |name: &str| root.path().join(name);
    let mut saved = Vec::new();
    continue_with(&EventStore::open(path("a")).unwrap(), &mut saved);

    let mut server = Place::empty(Kind::Server);
    server.add_server(EventBus::open(path("a")).unwrap());
    continue_with(&server.handle(), &mut saved);
    let served = server.handle().select(Filter::all()).load().unwrap();
    server.bus(0).close().unwrap();

    let local = EventStore::open(path("a")).unwrap();
    assert_eq!(local.select(Filter::all()).load().unwrap()[..], served[..]);
    continue_with(&local, &mut saved);
    local.close().unwrap();
    drop((server, local));

    let mut cluster = Place::empty(Kind::Cluster);
    cluster.add_nodes(root.path(), &["a"]);
    cluster.bus(0).backup(path("copy")).unwrap();
    for name in ["b", "c"] {
        restore_directory(path("copy"), path(name), None).unwrap();
    }
    cluster.add_nodes(root.path(), &["b", "c"]);
    // Each node gets the positions of the directory, of the server and of the other nodes.
    for _ in 0..4 {
        continue_with(&cluster.handle(), &mut saved);
    }
    assert_eq!(cluster.handle().select(Filter::all()).limit(2).load().unwrap()[..], served[..]);
    drop(cluster);
    let lost = Cluster::new("a", ModelLog::default(), MemoryNetwork::default()).unwrap();
    lost.take_over(&Directory::open(path("a")).unwrap(), true).unwrap();

    let mut server = Place::empty(Kind::Server);
    server.add_server(EventBus::open(path("a")).unwrap());
    continue_with(&server.handle(), &mut saved);
    // A client that still has the addresses of the other nodes must not take this server for one of them.
    let among_others = strandline_http::connect(&[server.address(0); 2].join(",")).unwrap();
    let refused = among_others.append(&[posting("a", 1)]).unwrap_err();
    assert!(refused.to_string().contains("not a node of the cluster"), "{refused}");
}
