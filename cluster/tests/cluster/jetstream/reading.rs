//! Reads trust only the leader, and cost the servers little.

use std::sync::atomic::Ordering;

use async_nats::Event;
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use strandline::Seq;
use strandline_cluster::core::{LogReader as _, RecordId, SharedLog as _};
use strandline_cluster::nats::{self, Relay, RelayedEvent, connect_options};
use strandline_testkit::need;

use super::fixture::{Fixture, assert_has, until};

#[tokio::test]
async fn a_server_with_an_empty_disk_does_not_empty_the_log() {
    let mut it = Fixture::start(need!(Nats), 3, &[]).await;
    it.append("one").await.unwrap();
    it.state_when(|state| state.warning.is_none()).await;
    let mut reader = it.log.read(Seq::new(1));
    until(async || reader.next().await.ok()).await;
    it.servers.replace(it.leader().await);
    until(async || {
        let state = it.log.state().await;
        let state = state.inspect_err(|error| assert!(!error.0.contains("deleted"), "{error}")).ok()?;
        assert_eq!(state.last, Seq::new(1));
        state.warning.is_none().then_some(())
    })
    .await;
    it.append("two").await.unwrap();
    assert_eq!(until(async || reader.next().await.ok()).await, (Seq::new(2), "two".into()));
}

/// Real servers give these answers only in races, so a client gives them here.
#[tokio::test]
async fn only_the_answer_of_a_leader_with_a_quorum_counts() {
    let mut it = Fixture::start(need!(Nats), 1, &[]).await;
    let info = it.info().await;
    let answer = |last: u64, leader: Value, active_s: u64, since: &Value| {
        let peer = |name| json!({ "name": name, "current": true, "active": active_s * 1_000_000_000 });
        let mut info = info.clone();
        info["config"]["num_replicas"] = 3.into();
        (info["state"]["last_seq"], info["state"]["messages"]) = (last.into(), last.into());
        info["cluster"] = json!({ "leader": leader, "leader_since": since, "traffic_account": "$SYS" });
        info["cluster"]["replicas"] = if active_s > 0 { json!([peer("n1"), peer("n2")]) } else { json!([]) };
        info
    };
    let since = &info["created"];
    let answers = [
        json!({ "error": { "code": 404, "err_code": 10059 } }),
        answer(1, Value::Null, 1, since),
        answer(2, "n1".into(), 1, since),
        answer(3, "n0".into(), 0, since),
        answer(4, "n0".into(), 9, since),
        answer(5, "n0".into(), 1, &Value::Null),
        answer(6, "n0".into(), 1, since),
    ];
    let client = it.client.clone();
    let mut requests = client.subscribe("$JS.API.STREAM.INFO.orders").await.unwrap();
    it.servers.edit(0, "jetstream {", "# jetstream {");
    it.servers.restart(0);
    until(async || (client.statistics().connects.load(Ordering::Relaxed) > 1).then_some(())).await;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            for answer in &answers {
                client.publish(request.reply.clone().unwrap(), answer.to_string().into()).await.unwrap();
            }
        }
    });
    assert_eq!(until(async || it.log.last().await.ok()).await, Seq::new(6));
}

#[tokio::test]
async fn a_fetch_needs_no_consumer_and_a_dropped_reader_deletes_its_own() {
    let mut it = Fixture::start(need!(Nats), 1, &[]).await;
    for record in ["one", "two", "three", "four"] {
        it.append(record).await.unwrap();
    }
    it.request("STREAM.PURGE.orders", json!({ "seq": 3 })).await;
    assert_eq!(it.log.fetch(Seq::new(1)).await.unwrap(), (Seq::new(3), "three".into()));
    assert_eq!(it.log.fetch(Seq::new(4)).await.unwrap(), (Seq::new(4), "four".into()));
    it.log.fetch(Seq::new(5)).await.unwrap_err();
    assert_eq!(it.info().await["state"]["consumer_count"], 0);
    it.set("max_consumers", 5.into()).await;
    for _ in 0..10 {
        let mut reader = it.log.read(Seq::new(1));
        assert_eq!([reader.next().await.unwrap().1, reader.next().await.unwrap().1], ["three", "four"]);
    }
}

#[tokio::test]
async fn an_idle_reader_gets_few_bytes_and_continues_after_its_consumer_has_expired() {
    let mut it = Fixture::start(need!(Nats), 1, &[]).await;
    for number in 1..=30 {
        it.append(vec![number; 900_000]).await.unwrap();
    }
    let mut reader = it.log.read(Seq::new(1));
    reader.next().await.unwrap();
    until(async || {
        let list = it.request("CONSUMER.LIST.orders", json!({})).await;
        assert!(list["consumers"][0]["delivered"]["stream_seq"].as_u64() <= Some(10), "{list}");
        (list["total"] == 0).then_some(())
    })
    .await;
    for number in 2..=30 {
        assert_eq!(until(async || reader.next().await.ok()).await.1[0], number);
    }
}

#[tokio::test]
async fn a_reader_continues_without_an_error_at_the_end_of_each_pull() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    let (context, mut reader) = (async_nats::jetstream::new(it.client.clone()), it.log.read(Seq::new(1)));
    for number in 1..=1_020 {
        let record = vec![0; if number > 1_000 { 900_000 } else { 1 }];
        context.publish("orders.log.0", record.into()).await.unwrap().await.unwrap();
    }
    for number in 1..=1_020 {
        assert_eq!(reader.next().await.unwrap().0.get(), number);
    }
    tokio::time::timeout(std::time::Duration::from_secs(3), reader.next()).await.unwrap_err();
}

#[tokio::test]
async fn a_purged_stream_is_deleted_and_a_starting_node_creates_it_for_the_others() {
    let mut it = Fixture::start(need!(Nats), 3, &[]).await;
    it.append("old").await.unwrap();
    it.request("STREAM.PURGE.orders", json!({})).await;
    assert_has(it.log.last().await.unwrap_err(), "nats stream rm orders");
    it.request("STREAM.DELETE.orders", json!({})).await;
    let mut reader = it.log.read(Seq::new(1));
    let errors = [
        it.log.last().await.err(),
        it.log.state().await.err(),
        it.log.fetch(Seq::new(1)).await.err(),
        reader.next().await.err(),
    ];
    for error in errors {
        assert_has(
            error.unwrap(),
            "was deleted; leave the running nodes running, and start the stopped ones",
        );
    }
    it.open("orders").await.unwrap();
    assert_eq!(it.log.last().await.unwrap(), Seq::ZERO);
    it.last = RecordId::default();
    it.append("new").await.unwrap();
    assert_eq!(until(async || reader.next().await.ok()).await.1, "new");
}

#[tokio::test]
async fn a_relay_ends_if_its_stream_refuses_an_event_for_good_or_is_deleted() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    it.request("STREAM.CREATE.copy", json!({ "name": "copy", "max_msg_size": 100 })).await;
    let (addresses, number) = (it.servers.addresses(), Seq::new(1));
    let mut relay = Relay::open(&addresses, connect_options(), ("copy", 1), number, None).await.unwrap();
    let events =
        [RelayedEvent { number, headers: async_nats::HeaderMap::new(), payload: vec![0; 200].into() }];
    assert_has(until(async || relay.copy(&events).await.err()).await, "it refuses event 1");
    it.request("STREAM.DELETE.copy", json!({})).await;
    assert_has(until(async || relay.copy(&events).await.err()).await, "start the relay again");
}

#[tokio::test]
async fn a_node_leaves_a_server_that_answers_pings_but_has_lost_its_peers() {
    let mut it = Fixture::start(need!(Nats), 3, &[]).await;
    let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
    let options = connect_options().event_callback(move |event| {
        let _ = events.send(event);
        async {}
    });
    let addresses = it.servers.addresses();
    let (log, _) =
        nats::open(addresses.split(',').next().unwrap(), options, "orders", &it.settings).await.unwrap();
    while received.recv().await.unwrap() != Event::Connected {}
    it.servers.kill(1);
    it.servers.kill(2);
    until(async || {
        log.state().await.err()?;
        received.try_recv().ok().filter(|event| *event == Event::Connected)
    })
    .await;
}
