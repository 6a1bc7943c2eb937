//! Limits and kinds of retention that operators choose.

use serde_json::json;
use strandline::Seq;
use strandline_cluster::core::{LogReader as _, SharedLog as _};
use strandline_cluster::nats::{Relay, RelayedEvent, connect_options};
use strandline_testkit::need;

use super::fixture::{Fixture, assert_has, until};

fn event(number: u64, bytes: usize) -> RelayedEvent {
    RelayedEvent {
        number: Seq::new(number),
        headers: async_nats::HeaderMap::new(),
        payload: vec![0; bytes].into(),
    }
}

async fn relay(it: &Fixture, name: &str) -> Relay {
    Relay::open(&it.servers.addresses(), connect_options(), (name, 1), Seq::new(1), None).await.unwrap()
}

#[tokio::test]
async fn a_reader_stays_within_the_limits_of_the_server_and_the_stream() {
    let limits = "always, limits { max_request_batch: 2, max_ack_pending: 1 }";
    let mut it = Fixture::start(need!(Nats), 1, &[("always", limits)]).await;
    it.set("consumer_limits", json!({ "inactive_threshold": 1_000_000_000, "max_ack_pending": 1 })).await;
    for number in 1..=5 {
        it.append(vec![number]).await.unwrap();
    }
    let mut reader = it.log.read(Seq::new(1));
    for number in 1..=5 {
        assert_eq!(until(async || reader.next().await.ok()).await.1[0], number);
    }
}

#[tokio::test]
async fn a_refused_pull_has_the_words_of_the_server() {
    for (limit, words) in [("max_bytes", "MaxRequestMaxBytes"), ("max_expires", "MaxRequestExpires")] {
        let mut it = Fixture::start(need!(Nats), 1, &[]).await;
        it.append("one").await.unwrap();
        let mut reader = it.log.read(Seq::new(1));
        reader.next().await.unwrap();
        let mut config = it.request("CONSUMER.LIST.orders", json!({})).await["consumers"][0]["config"].take();
        config[limit] = 1_000_000.into();
        let subject = format!("CONSUMER.CREATE.orders.{}", config["name"].as_str().unwrap());
        it.request(&subject, json!({ "stream_name": "orders", "config": config })).await;
        assert_has(until(async || reader.next().await.err()).await, words);
        it.append("two").await.unwrap();
        assert_eq!(until(async || reader.next().await.ok()).await.1, "two");
    }
}

#[tokio::test]
async fn a_log_is_unavailable_while_it_refuses_its_reader() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    it.set("max_consumers", 1.into()).await;
    let other = json!({ "stream_name": "orders", "config": { "durable_name": "other" } });
    it.request("CONSUMER.CREATE.orders.other", other).await;
    let mut reader = it.log.read(Seq::new(1));
    let error = until(async || reader.next().await.err().and(it.log.state().await.err())).await;
    assert_has(error, "maximum consumers limit reached");
    it.state_when(|_| true).await;
}

#[tokio::test]
async fn a_relay_continues_after_a_removed_last_message_with_each_retention() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    for name in ["limits", "workqueue", "interest"] {
        it.request(&format!("STREAM.CREATE.{name}"), json!({ "name": name, "retention": name })).await;
        let config = json!({ "durable_name": "worker", "ack_policy": "explicit" });
        let worker = json!({ "stream_name": name, "config": config });
        it.request(&format!("CONSUMER.CREATE.{name}.worker"), worker).await;
        let (mut overtaken, events) = (relay(&it, name).await, [event(1, 1), event(2, 1)]);
        relay(&it, name).await.copy(&events).await.unwrap();
        it.request(&format!("STREAM.MSG.DELETE.{name}"), json!({ "seq": 2 })).await;
        assert_has(
            until(async || overtaken.copy(&events).await.err()).await,
            "message 2, which is already removed",
        );
        let mut restarted = relay(&it, name).await;
        assert_eq!(restarted.next().get(), 3);
        assert!(restarted.event(Seq::new(2)).await.unwrap().is_none());
        restarted.copy(&[event(3, 1)]).await.unwrap();
    }
}

#[tokio::test]
async fn a_relay_refuses_a_stream_that_would_drop_each_event() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    it.request("STREAM.CREATE.copy", json!({ "name": "copy", "retention": "interest" })).await;
    let opened =
        Relay::open(&it.servers.addresses(), connect_options(), ("copy", 1), Seq::new(1), None).await;
    assert!(opened.err().unwrap().to_string().contains("add a consumer"));
}

#[tokio::test]
async fn a_relay_continues_if_an_unanswered_event_is_already_removed() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    it.request("STREAM.CREATE.copy", json!({ "name": "copy", "no_ack": true, "max_msgs": 1 })).await;
    relay(&it, "copy").await.copy(&[event(1, 1), event(2, 1)]).await.unwrap();
    assert_eq!(relay(&it, "copy").await.next().get(), 3);
}

#[tokio::test]
async fn a_relay_copies_the_longest_message_and_refuses_one_more_byte() {
    let it = Fixture::start(need!(Nats), 1, &[]).await;
    let (mut relay, longest) = (relay(&it, "copy").await, (1 << 20) - 44);
    let events = [event(1, longest), event(2, longest + 1)];
    assert_has(
        until(async || relay.copy(&events).await.err()).await,
        "event 2 has 1048577 bytes with its headers",
    );
    assert_eq!(relay.next().get(), 2);
}
