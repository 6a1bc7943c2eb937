//! A stream stays below the storage of its servers, and `trim` frees it.

use std::time::Duration;

use serde_json::json;
use strandline::Seq;
use strandline_cluster::core::{
    Checked, Condition, Health, LogRecord, Membership, Registrar, Role, SharedLog as _, Status,
};
use strandline_cluster::nats::{self, connect_options};
use strandline_core::base::Monotonic;
use strandline_testkit::{need, wait_until};
use tempfile::TempDir;

use super::fixture::{Fixture, assert_has};
use crate::nodes::open;

const SMALL: (&str, &str) = ("always", "always, max_file_store: 16MB");

#[tokio::test]
async fn a_full_stream_is_trimmed_only_as_far_as_the_nodes_have_recorded_it() {
    let mut it = Fixture::start(need!(Nats), 3, &[SMALL]).await;
    let setup = vec![0; 500_000];
    let refused = loop {
        let record = LogRecord::Start { next_command: it.last.number.next(), setup: &setup };
        if let Err(refused) = it.append(record.encode()).await {
            break refused;
        }
    };
    assert_has(refused, "strandline cluster trim orders");
    assert_has(it.log.state().await.unwrap().warning.unwrap(), "over 80% full");
    for (role, first) in [(Role::Peer, 4), (Role::Follower, 5)] {
        let (position, journal_end, checked) = (it.last.number, Seq::new(5), Checked::default());
        let status = Status { node: "a".into(), instance: 1, epoch: 1, role, position, journal_end, checked };
        let membership = Membership::outside();
        let registrar = Registrar::new("a", &membership, &membership.address, 1, 1);
        let report = registrar.report(Monotonic::default(), &status, &mut Health::new(Condition::Ready, ""));
        let client = it.client.clone();
        let node = tokio::spawn(async move {
            while client.publish("orders.nodes", report.clone()).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        nats::trim(&it.servers.addresses(), connect_options(), "orders", 0).await.unwrap();
        node.abort();
        assert_eq!(it.log.fetch(Seq::new(1)).await.unwrap().0.get(), first);
    }
    it.append(setup).await.unwrap();
}

#[tokio::test]
async fn a_new_stream_leaves_a_reserve_also_if_the_storage_is_unknown() {
    let mut it = Fixture::start(need!(Nats), 1, &[SMALL]).await;
    it.settings.max_bytes = Some(8 << 20);
    assert_has(it.open("other").await.unwrap_err(), "--stream-size");
    (it.settings.max_bytes, it.settings.skip_sync_check) = (None, true);
    it.open("other").await.unwrap();
    assert_eq!(it.request("STREAM.INFO.other", json!({})).await["config"]["max_bytes"], 4 << 20);
}

#[tokio::test]
async fn a_stream_without_a_limit_works_and_warns_before_it_fills_a_server() {
    let mut it = Fixture::start(need!(Nats), 1, &[SMALL]).await;
    it.set("max_bytes", (-1).into()).await;
    it.open("orders").await.unwrap();
    for _ in 0..14 {
        it.append(vec![0; 1_000_000]).await.unwrap();
    }
    assert_has(it.log.state().await.unwrap().warning.unwrap(), "server n0: its storage is over 80% full");
}

#[test]
fn all_nodes_of_a_session_report_a_full_stream_and_continue_when_it_is_larger() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let it = runtime.block_on(Fixture::start(need!(Nats), 3, &[]));
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let nodes = ["a", "b"].map(|node| super::connect(&it.servers, node).unwrap());
    let sessions = [0, 1].map(|node| open(&nodes[node], &directories[node]));
    runtime.block_on(it.set("max_bytes", 1_200_000.into()));
    sessions[1].submit(&vec![1; 800_000]).unwrap().wait().unwrap();
    let waiting = sessions[1].submit(&vec![2; 800_000]).unwrap();
    wait_until("the log refuses", || {
        sessions.iter().all(|session| session.health().condition == Condition::LogRefuses)
    });
    for health in sessions.iter().map(|session| session.health()) {
        assert_has(health.reason, "strandline cluster trim orders");
    }
    runtime.block_on(it.set("max_bytes", 8_000_000.into()));
    assert_eq!(waiting.wait().unwrap().command.get(), 2);
    wait_until("the nodes are ready", || {
        sessions.iter().all(|session| session.health().condition == Condition::Ready)
    });
}
