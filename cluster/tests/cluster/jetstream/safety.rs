//! Servers and settings that could lose records are refused, also while nodes run.

use serde_json::json;
use strandline_cluster::core::{AppendFailure, SharedLog as _};
use strandline_testkit::need;

use super::fixture::{Fixture, assert_has};

#[tokio::test]
async fn a_server_that_restarts_with_unsafe_settings_is_refused_until_it_stops() {
    let mut it = Fixture::start(need!(Nats), 3, &[]).await;
    let server = (it.leader().await + 1) % 3;
    for (old, new, remedy) in
        [("", "max_payload: 64KB\n", "max_payload"), ("always", "\"2m\"", "sync_interval")]
    {
        it.servers.edit(server, old, new);
        it.servers.restart(server);
        let names = |text: &str| text.contains(remedy) && text.contains(&format!("server n{server}"));
        it.state_when(|state| state.refusal.as_deref().is_some_and(names)).await;
        assert!(matches!(it.append("one").await, Err(AppendFailure::Refused(_))));
        assert_has(it.open("orders").await.unwrap_err(), remedy);
    }
    it.servers.kill(server);
    it.open("orders").await.unwrap();
    let state = it.state_when(|state| state.refusal.is_none()).await;
    assert_has(state.warning.unwrap(), &format!("server n{server}: it is missing"));
    it.append("one").await.unwrap();
}

#[tokio::test]
async fn a_running_server_without_a_monitor_prevents_a_start_and_is_named() {
    let mut it = Fixture::start(need!(Nats), 3, &[]).await;
    let server = (it.leader().await + 1) % 3;
    it.servers.edit(server, "http:", "# http:");
    it.servers.restart(server);
    let text = format!("server n{server}: the server does not report");
    let state =
        it.state_when(|state| state.warning.as_ref().is_some_and(|warning| warning.contains(&text))).await;
    assert_eq!(state.refusal, None);
    let refused = it.open("orders").await.unwrap_err();
    assert_has(&refused, &text);
    assert_has(&refused, "--monitors");
}

#[tokio::test]
async fn unsafe_settings_of_the_stream_are_refused_until_they_are_corrected() {
    let mut it = Fixture::start(need!(Nats), 1, &[]).await;
    for (name, value, flag) in [
        ("subject_transform", json!({ "src": "orders.log.*", "dest": "other" }), "--no-transform"),
        ("discard", "old".into(), "--discard new"),
        ("max_msgs", 100.into(), "--max-msgs"),
        ("no_ack", true.into(), "--ack"),
    ] {
        let earlier = it.set(name, value).await;
        assert_has(it.log.state().await.unwrap().refusal.unwrap(), flag);
        assert_has(it.append(name).await.unwrap_err(), flag);
        assert_has(it.open("orders").await.unwrap_err(), flag);
        it.set(name, earlier).await;
        assert_eq!(it.log.state().await.unwrap().refusal, None);
        it.append(name).await.unwrap();
    }
    it.settings.drops_old = true;
    assert_has(it.open("orders").await.unwrap_err(), "--discard old");
    let config = json!({ "name": "fast", "subjects": ["fast.log.*"], "persist_mode": "async" });
    it.request("STREAM.CREATE.fast", config).await;
    assert_has(it.open("fast").await.unwrap_err(), "persist_mode");
}
