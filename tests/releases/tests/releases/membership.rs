//! The directories of nodes keep their cluster and their store, and continue on the log of an erased cluster.

use std::fs;

use strandline::{EventStore, OwnedDraft, Seq, StoreError};
use strandline_cluster::ClusterOpenError;
use strandline_cluster::core::{Membership, PositionError};
use strandline_http::Backend as _;
use tokio::runtime::Runtime;

use crate::followers::catch_up;
use crate::nodes::{Nodes, stored_membership};
use crate::place::{Place, json_lines};
use crate::stored::FOLLOWER_RELEASES;

pub(crate) fn membership(place: &Place, directory: &str) -> Membership {
    stored_membership(place, directory).unwrap()
}

pub(crate) fn store_id(place: &Place, directory: &str) -> String {
    let stat = json_lines(&place.run(&format!("strandline stat {directory} --journal event-journal --json")));
    stat[0]["journals"][0]["store_id"].as_str().unwrap().to_string()
}

#[test]
fn only_its_membership_keeps_a_program_out_of_the_directory_of_a_node() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let write = || EventStore::open(place.path("node-0"))?.append(&[OwnedDraft::new("t", "/s", "")]);
        let refusal: StoreError = write().unwrap_err();
        assert!(refusal.to_string().contains("a node of the cluster `test-0`"), "{refusal}");

        fs::remove_file(place.path("node-0/cluster-membership")).unwrap();
        assert_eq!(write().unwrap().start.get(), 6);
    }
}

#[test]
fn only_the_lineage_gives_all_nodes_and_copies_the_id_of_their_store() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let nodes = ["node-0", "node-1", "node-2"];
        let id = store_id(&place, "node-0");
        for directory in nodes.into_iter().chain(["cluster-copy", "rewound-node"]) {
            assert_eq!(store_id(&place, directory), id, "{directory}");
        }

        for node in nodes {
            fs::remove_file(place.path(node).join(Membership::FILE)).unwrap();
        }
        // The store has the first history of the node that began the log.
        assert_eq!(nodes.iter().filter(|node| store_id(&place, node) == id).count(), 1);
    }
}

#[test]
fn the_lineage_of_an_erased_node_has_the_identity_of_its_stream() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let stream = json_lines(&fs::read_to_string(place.path("erased.stream")).unwrap()).remove(0);
        for node in ["erased-node", "replaced-node"] {
            let identity = membership(&place, node).lineage.identity.unwrap();
            assert_eq!(stream["config"]["metadata"]["strandline.store"], identity.to_string(), "{node}");
        }
    }
}

#[test]
fn a_membership_knows_where_a_copy_and_a_restore_end() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        for (directory, left_at, restored_end) in
            [("node-0", None, None), ("cluster-copy", Some(5), None), ("rewound-node", Some(2), Some(2))]
        {
            let stored = membership(&place, directory);
            assert_eq!(stored.left_at.map(Seq::get), left_at, "{directory}");
            assert_eq!(stored.lineage.restored_end.map(Seq::get), restored_end, "{directory}");
            assert_eq!((stored.address.servers.len(), stored.address.monitors.len()), (3, 3));
        }
    }
}

#[test]
fn nodes_and_their_follower_continue_on_the_log_of_an_erased_cluster() {
    for node in ["erased-node", "replaced-node", "restored"] {
        for place in FOLLOWER_RELEASES.map(Place::with_data) {
            let expected = place.run("strandline export erased-node");
            let released = json_lines(&expected);
            assert_eq!(released[0]["erased"], true);
            // This backup ends with the notice, so its node needs all events of the log.
            place.run("strandline restore erased-copy --to restored");

            let nodes = Nodes::with_log(&place, "erased.log");
            let _member = (node == "restored").then(|| nodes.start("erased-node").unwrap());
            let bus = nodes.start(node).unwrap();
            Runtime::new().unwrap().block_on(bus.confirm(Seq::LAST)).unwrap();
            assert_eq!(place.run(&format!("strandline export {node}")), expected);

            let store = bus.store().unwrap();
            let pending = u64::try_from(released.len()).unwrap();
            store.append(&[OwnedDraft::new("invoice.issued", "/billing", "")]).unwrap();
            assert_eq!(catch_up(&store, "mailer"), [pending, pending + 1], "{node}");
        }
    }
}

#[test]
fn the_log_of_an_erased_cluster_refuses_a_node_without_that_erasure() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let refusal = Nodes::with_log(&place, "erased.log").start("unerased-node").err();
        let has_other_erasure =
            matches!(refusal, Some(ClusterOpenError::Position(PositionError::OtherErasure { .. })));
        assert!(has_other_erasure, "{refusal:?}");
    }
}
