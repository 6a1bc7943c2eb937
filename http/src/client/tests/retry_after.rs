//! A client behind a rate limiter.

use super::mock::Reply::Page;
use super::*;
use crate::client::batcher::Batcher;

const LIMITED: Reply = Page(429, "retry-after: 20", "");

/// Returns the whole seconds that a successful request takes.
async fn seconds<T>(request: impl Future<Output = Result<T, ClientError>>) -> u64 {
    let start = Instant::now();
    request.await.unwrap();
    start.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn every_request_waits_as_asked_up_to_a_minute() {
    for (status, header, wanted) in [
        (429, "retry-after: 20", 20),
        (503, "retry-after: 1", 1),
        (503, "retry-after: Tue, 05 Mar 2024 12:30:45 GMT\r\ndate: Tue, 05 Mar 2024 12:30:00 GMT", 45),
        (429, "retry-after: 99999999999999999999999", 60),
        (429, "retry-after: -5", 0),
        (429, "retry-after: NaN", 0),
        (429, "retry-after: soon", 0),
    ] {
        let client = |reply| nodes([&[Page(status, header, ""), reply]]).0;
        let waited = [
            seconds(client(Json(SEVEN)).publish("")).await,
            seconds(Batcher::new(client(Json(SEVEN))).publish(&["1", "2"])).await,
            seconds(client(Status(204)).acknowledge("d", 1, 1)).await,
            seconds(client(Status(204)).remove_subscription("d")).await,
            seconds(durable(&client(subscribed(1, &event(1)))).recv()).await,
        ];
        assert_eq!(waited, [wanted; 5], "{header}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_fails_after_a_minute_of_pauses() {
    let (client, [a]) = nodes([&[LIMITED; 8]]);
    client.publish("").await.unwrap_err();
    assert_eq!(a.count("POST"), 4);
}

#[tokio::test(start_paused = true)]
async fn a_client_of_several_nodes_waits_only_if_all_are_limited() {
    let client = nodes([&[LIMITED], &[Status(502), Json(SEVEN)]]).0;
    assert_eq!(seconds(client.publish("")).await, 0);
    let client = nodes([&[LIMITED, Json(SEVEN)], &[LIMITED]]).0;
    assert_eq!(seconds(client.publish("")).await, 20);
}

#[tokio::test(start_paused = true)]
async fn the_usual_pause_of_nodes_does_not_delay_a_failover() {
    const BUSY: Reply =
        Page(503, "retry-after: 1\r\ncontent-type: application/problem+json", r#"{"detail":""}"#);
    assert_eq!(seconds(nodes([&[BUSY, Json(SEVEN)], &[BUSY]]).0.publish("")).await, 0);
    assert_eq!(seconds(nodes([&[BUSY, Json(SEVEN)]]).0.publish("")).await, 1);
}

#[tokio::test(start_paused = true)]
async fn one_acknowledgement_covers_the_events_of_a_pause() {
    let (client, [a]) = nodes([&[subscribed(4, &[1, 2, 3].map(event).concat()), LIMITED, Status(204)]]);
    let mut subscriber = durable(&client);
    for sequence in 1..=3 {
        assert_eq!(next(&mut subscriber).await, Some(sequence));
        assert_eq!(seconds(subscriber.acknowledge(sequence)).await, 0);
    }
    assert_eq!(seconds(subscriber.close()).await, 20);
    assert_eq!((a.count("/ack"), a.count(r#""sequence":3"#)), (2, 1));
}
