//! Tests the requests that clients of 249e39d send, and the names that they read.

use serde_json::json;

use crate::following::{event, publish};
use crate::server::{Answer, Running, with_server};

async fn acknowledge(running: &Running, body: serde_json::Value) -> Answer {
    running.send("POST", "/v1/subscriptions/a/ack", &[], body.to_string().as_bytes()).await
}

#[test]
fn an_acknowledgement_without_a_connection_ends_a_replay() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        let mut stream = running.stream("?subscription=a&seen=2", &[]).await;
        assert_eq!(stream.event().await.0, Some(3));
        for name in ["strandline.awaiting_ack", "strandline.awaiting"] {
            assert_eq!(stream.event().await, (None, name.into(), json!({"sequence": 3})));
        }
        publish(&running, 4..=4).await;
        acknowledge(&running, json!({"sequence": 4})).await.refuses(409, "`a` cannot acknowledge event 4");
        acknowledge(&running, json!({"sequence": 3, "connection": u64::MAX})).await.refuses(409, "took over");
        assert_eq!(acknowledge(&running, json!({"sequence": 3})).await.status, 204);
        assert_eq!(stream.event().await.0, Some(4));
        let listed = &running.get("/v1/subscriptions").await.json()["subscriptions"][0];
        assert_eq!([&listed["pointer"], &listed["acknowledged"]], [3, 3]);
        running.get("/v1/events?seen=1&delivered=1").await.refuses(400, "send only `delivered`");
    });
}

#[test]
fn an_old_client_is_asked_to_acknowledge_only_a_gap_that_it_recognises() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        let mut first = running.stream("?subscription=a", &["Last-Event-ID: 9"]).await;
        assert_eq!(first.event().await.0, Some(3));
        assert_eq!(first.event().await.1, "strandline.awaiting_ack");
        let mut second = running.stream("?subscription=a&seen=9", &[]).await;
        assert_eq!(first.event().await.1, "strandline.ended");
        for name in ["strandline.gap", "strandline.awaiting_ack", "strandline.awaiting"] {
            let (id, kind, _) = second.event().await;
            assert_eq!((id, &*kind), (None, name));
        }
        acknowledge(&running, json!({"sequence": 3})).await.refuses(409, "took over and got a gap");
        assert_eq!(running.acknowledge("a", 3, &second).await.status, 204);
    });
}

#[test]
fn seen_reveals_another_journal_although_the_last_processed_event_exists() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        let mut stream = running.stream("?subscription=a&seen=9", &["Last-Event-ID: 2"]).await;
        assert_eq!(stream.event().await.2["reason"], "past_end");
    });
}

#[test]
fn old_metrics_count_and_gaps_start_at_zero() {
    with_server(|running| async move {
        publish(&running, 1..=1).await;
        running.publish(&event(1)).await;
        let metrics = running.get("/metrics").await.body;
        for line in [
            "events_repeated_total 1",
            "gaps_total{reason=\"expired\"} 0",
            "recovery_cuts{journal=\"event-journal\"} 0",
        ] {
            assert!(metrics.contains(&format!("\nstrandline_{line}\n")), "{line} is not in {metrics}");
        }
    });
}
