//! A client of several nodes, with a paused clock.

mod batcher;
mod mock;
mod proxy;
mod retry_after;
mod reuse;

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{Client, ClientError, Received, SubscribeRequest, Subscriber, Unchanged};
use mock::Reply::{self, Events, Json, Problem, Silence, Slow, Status};
use mock::nodes;

const LONG: Duration = Duration::from_secs(300);
const SEVEN: &str = r#"{"sequence":7}"#;
const ENDED: &str = "event: strandline.ended\ndata: {}\n\n";
const UNKNOWN: Reply = Problem(404, r#"{"detail":"there is no such subscription"}"#);
const EXISTS: Reply = Json(r#"{"subscriptions":[{"name":null},{"name":"d"}]}"#);

fn event(sequence: u64) -> String {
    format!("id: {sequence}\nevent: t\ndata: {{}}\n\n")
}

fn subscribed(connection: u64, messages: &str) -> Reply {
    Events(format!("event: strandline.subscribed\ndata: {{\"connection\":{connection}}}\n\n{messages}"))
}

fn durable(client: &Client) -> Subscriber {
    client.subscribe(SubscribeRequest::durable("d"))
}

/// Returns the number of the next event, or `None` if the subscription has ended.
async fn next(subscriber: &mut Subscriber) -> Option<u64> {
    match timeout(LONG, subscriber.recv()).await.unwrap() {
        Ok(Received::Event { sequence, .. }) => Some(sequence),
        Err(ClientError::Ended) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_a_comma_before_a_scheme_separates_nodes() {
    let count = |address| Client::new(address).ok().map(|client| client.nodes.list.len());
    assert_eq!(count("http://a:1/x,y"), Some(1));
    assert_eq!(count("http://a:1/x,y,http://[::1]:2, http://c"), Some(3));
    for bad in ["http://a:1,", ",http://a:1", "http://a:1,b:2", "http://a,b", "http://a/,unix:b"] {
        assert_eq!(count(bad), None, "{bad}");
    }
}

#[test]
fn errors_and_debug_output_contain_no_secret() {
    for user in
        ["http://u:hunter2", "http://hunter2", "https://u:hunter2", "u:hunter2", "http://u:hunter2,/@#"]
    {
        for address in
            ["http://a/?token=hunter2".into(), format!("{user}@a:1"), format!("http://b:1,{user}@a")]
        {
            let shown = match Client::new(&address) {
                Ok(client) => format!("{} {:?}", client.address(), durable(&client.with_token("hunter2"))),
                Err(error) => format!("{error} {error:?}"),
            };
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_publisher_leaves_failed_nodes_and_stays_at_the_next() {
    for failure in [Silence, Status(502), Status(503), Status(504), Status(507)] {
        let (client, [a, b, c]) = nodes([&[], &[failure], &[Json(SEVEN), Json(SEVEN)]]);
        a.is_down.store(true, SeqCst);
        let start = Instant::now();
        assert_eq!(client.publish("first").await.unwrap(), 7);
        client.publish("second").await.unwrap();
        assert_eq!((b.count("POST"), c.count("first")), (1, 1));
        assert!(start.elapsed() < Duration::from_secs(6));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_nodes_get_more_time_in_the_next_round() {
    let slow = [Slow(8, SEVEN), Slow(8, SEVEN)];
    assert_eq!(nodes([&slow, &slow]).0.publish("").await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_after_a_lost_answer_is_reported_as_uncertain() {
    let full = vec![Status(507); 100];
    let error = nodes([&vec![Silence; 100], &full]).0.publish("").await.unwrap_err();
    assert!(matches!(error, ClientError::Connection(_)), "{error}");
    // Nodes of different releases can disagree on whether an event is valid.
    for status in [401, 400, 413] {
        let error =
            nodes([&[Silence], &[Problem(status, r#"{"detail":""}"#)]]).0.publish("").await.unwrap_err();
        assert!(matches!(error, ClientError::Connection(_)), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_keeps_its_condition_at_the_next_node_and_a_conflict_is_final() {
    let conflict = Problem(409, r#"{"detail":"","conflict":9}"#);
    let (client, [_, b]) = nodes([&[Silence], &[Json(r#"{"sequences":[7,8]}"#)]]);
    let unchanged = Unchanged::new(&["/a"], 6, "00000000000000ab".parse().ok());
    assert_eq!(client.publish_if(&unchanged, &["1", "2"]).await.unwrap(), 7..9);
    assert_eq!(b.count("strandline-history: 00000000000000ab"), 1);
    assert_eq!((b.count(&format!("?atomic=true&{} ", unchanged.parameters())), b.count("[1,2]")), (1, 1));
    assert_eq!((b.count("&unchanged_query="), b.count("%2Fa"), b.count("&unchanged_after=6 ")), (1, 1, 1));
    let error = nodes([&[Silence], &[conflict]]).0.publish_if(&unchanged, &["1"]).await.unwrap_err();
    assert!(matches!(error, ClientError::Conflict { sequence: 9 }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn any_other_refusal_of_a_batch_after_a_lost_answer_is_uncertain() {
    for status in [400, 409, 410, 413, 501] {
        let several = nodes([&[Silence], &[Status(status)]]).0;
        for client in [several, nodes([&[Silence, Status(status)]]).0] {
            let error = client.publish_atomic(&["1"]).await.unwrap_err();
            assert!(matches!(error, ClientError::Connection(_)), "{error}");
        }
    }
    let error = nodes([&[Status(507)]]).0.publish_atomic(&["1"]).await.unwrap_err();
    assert_eq!(error.status().unwrap(), 507);
}

#[tokio::test(start_paused = true)]
async fn a_batch_without_adjacent_numbers_is_not_believed_to_be_atomic() {
    for reply in [Json(r#"{"sequences":[7,9]}"#), Json(r#"{"sequences":[]}"#)] {
        let error = nodes([&[reply]]).0.publish_atomic(&["1", "2"]).await.unwrap_err();
        assert!(error.to_string().contains("not adjacent"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_rules_for_several_nodes_do_not_apply_to_one_server() {
    let (client, [a]) =
        nodes([&[Slow(20, SEVEN), Status(507), Silence, subscribed(1, ENDED), subscribed(2, "")]]);
    assert_eq!(client.publish("").await.unwrap(), 7);
    assert_eq!(client.publish("").await.unwrap_err().status().unwrap(), 507);
    let mut subscriber = durable(&client);
    let start = Instant::now();
    assert_eq!(next(&mut subscriber).await, None);
    assert!(start.elapsed() >= Duration::from_secs(30));
    timeout(LONG, subscriber.recv()).await.unwrap_err();
    assert_eq!(a.count("readyz"), 0);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_goes_to_the_node_of_its_connection() {
    let script = [subscribed(4, &event(1)), Status(503), Status(204), Status(204), Status(204)];
    let (client, [a, b]) = nodes([&script, &[Json(SEVEN), Status(409)]]);
    let mut subscriber = durable(&client);
    next(&mut subscriber).await;
    client.publish("").await.unwrap();
    subscriber.acknowledge(1).await.unwrap();
    client.clone().acknowledge("d", 4, 1).await.unwrap();
    assert_eq!((a.count("/ack"), b.count("/ack")), (2, 0));
    drop(subscriber);
    client.acknowledge("d", 4, 1).await.unwrap();
    assert_eq!(a.count("/ack"), 3, "the client searches for an unknown connection");
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_acknowledgement_survives_a_move() {
    for (failure, closes) in [(Silence, false), (Status(507), true)] {
        let (client, [_, b]) =
            nodes([&[subscribed(4, &event(1)), failure], &[subscribed(9, ""), Status(204)]]);
        let mut subscriber = durable(&client);
        next(&mut subscriber).await;
        subscriber.acknowledge(1).await.unwrap();
        if closes {
            subscriber.close().await.unwrap();
        } else {
            timeout(LONG, subscriber.recv()).await.unwrap_err();
        }
        assert_eq!((b.count("last_sequence=1"), b.count(r#"{"sequence":1,"connection":9}"#)), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_subscriber_moves_only_from_an_unready_to_a_ready_node() {
    let (client, [a, b, c]) = nodes([&[Events(event(1))], &[], &[Events(event(2))]]);
    let mut subscriber = client.subscribe(SubscribeRequest::default());
    next(&mut subscriber).await;
    timeout(LONG, subscriber.recv()).await.unwrap_err();
    for node in [&a, &b, &c] {
        node.is_cut_off.store(true, SeqCst);
    }
    timeout(LONG, subscriber.recv()).await.unwrap_err();
    c.is_cut_off.store(false, SeqCst);
    assert_eq!(next(&mut subscriber).await, Some(2));
    assert_eq!(c.count("last-event-id: 1"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_is_often_interrupted_leaves_a_silent_node() {
    let (client, [_, b]) = nodes([&vec![Silence; 9], &[subscribed(1, "")]]);
    let mut subscriber = durable(&client);
    for _ in 0..5 {
        timeout(Duration::from_secs(2), subscriber.recv()).await.unwrap_err();
    }
    assert_eq!(b.count("/v1/events"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_attempt_explains_one_ended_connection() {
    let (client, _) =
        nodes([&[Silence], &[subscribed(1, ENDED), EXISTS, subscribed(2, &(event(1) + ENDED))]]);
    let mut subscriber = durable(&client);
    assert_eq!(next(&mut subscriber).await, Some(1));
    assert_eq!(next(&mut subscriber).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_refused_connection_explains_no_ended_connection() {
    let (client, [a, _]) = nodes([&[], &[subscribed(1, ENDED)]]);
    a.is_down.store(true, SeqCst);
    assert_eq!(next(&mut durable(&client)).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_attempt_counts_until_its_node_has_recovered() {
    for is_cut_off in [false, true] {
        let script = [subscribed(1, &(event(1) + ENDED)), EXISTS, subscribed(2, &event(2))];
        let (client, [a, _]) = nodes([&[Status(503)], &script]);
        a.is_cut_off.store(is_cut_off, SeqCst);
        let mut subscriber = durable(&client);
        next(&mut subscriber).await;
        sleep(LONG).await;
        assert_eq!(next(&mut subscriber).await, is_cut_off.then_some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_subscription_is_not_created_again() {
    let (client, _) =
        nodes([&[Silence], &[Silence], &[subscribed(1, ENDED), Json(r#"{"subscriptions":[]}"#)]]);
    assert_eq!(next(&mut durable(&client)).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_move_within_a_gap_subscribes_after_the_last_fetched_event() {
    let gap = r#"{"from":1,"to":9,"count":9,"reason":"too_many","resume_after":9,"events":"/"}"#;
    let gap = subscribed(1, &format!("id: 9\nevent: strandline.gap\ndata: {gap}\n\n"));
    let page = Json(r#"[{"specversion":"1.0","id":"1","source":"s","type":"t","strandlineseq":"1"}]"#);
    let (client, [_, b]) = nodes([&[gap, page, Silence], &[subscribed(2, &event(2))]]);
    let mut subscriber = durable(&client).fetch_missed();
    assert_eq!((next(&mut subscriber).await, next(&mut subscriber).await), (Some(1), Some(2)));
    assert_eq!(b.count("last_sequence=1"), 1);
}

#[tokio::test(start_paused = true)]
async fn operator_requests_move_except_compact() {
    let (client, [a, _]) = nodes([&[Silence, Status(503), Status(204)], &[UNKNOWN, UNKNOWN, Silence]]);
    client.remove_subscription("d").await.unwrap();
    client.remove_subscription("d").await.unwrap_err();
    client.compact(&serde_json::from_str(r#"{"max_size":1}"#).unwrap()).await.unwrap_err();
    client.force_acknowledge("d", 1).await.unwrap();
    assert_eq!((a.count("compact"), a.count("force")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_publisher_leaves_a_silent_node_early_if_it_is_not_ready() {
    let (client, [a, _]) = nodes([&[Silence], &[Json(SEVEN)]]);
    a.is_cut_off.store(true, SeqCst);
    let start = Instant::now();
    client.publish("").await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(1));
}
