//! The metrics of the store.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;

use super::*;

async fn count(server: &Running, outcome: &str) -> String {
    let count = metric(server, &format!("strandline_store_requests_total{{outcome=\"{outcome}\"}}")).await;
    let timed =
        metric(server, &format!("strandline_store_request_seconds_count{{outcome=\"{outcome}\"}}")).await;
    assert_eq!(count, timed, "{outcome}");
    count
}

#[test]
fn each_request_counts_once_under_its_outcome() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        for (request, outcome) in [
            (json!({"reads": room(&json!(0)), "append": booking(1)}), "stored"),
            (json!({"reads": room(&json!(0)), "append": booking(1)}), "repeated"),
            (json!({"reads": room(&json!(0)), "append": booking(2)}), "conflict"),
            (json!({"reads": room(&json!(0))}), "read"),
            (json!({"reads": room(&json!(0)), "wait_ms": 1_000}), "followed"),
            (json!({"turn": "7"}), "refused"),
        ] {
            assert_eq!(count(&server, outcome).await, "0", "{outcome}");
            post(&server, &request).await;
            assert_eq!(count(&server, outcome).await, "1", "{outcome}");
        }

        server.bus.clone().close().unwrap();
        assert_eq!(post(&server, &json!({"append": booking(3)})).await.status, 503);
        assert_eq!(count(&server, "failed").await, "1");
        assert_eq!(count(&server, "abandoned").await, "0");
    });
}

#[test]
fn a_wait_for_a_turn_is_measured_and_so_is_a_client_that_leaves() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        answer(&server, &json!({"append": booking(1)})).await;
        let outdated = json!({"reads": room(&json!(0)), "append": booking(2), "turn": id(9)});
        assert_eq!(answer(&server, &outdated).await["turn"], true);
        assert_eq!(metric(&server, "strandline_store_turn_wait_seconds_sum").await, "0.0");

        let body = json!({"append": booking(3)}).to_string();
        let head =
            format!("POST /v1/store HTTP/1.1\r\nHost: localhost\r\n{JSON}\r\nContent-Length: {}", body.len());
        let mut impatient = server.connect().await;
        impatient.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        // The server handles connections in their order, so the append now waits.
        count(&server, "abandoned").await;
        drop(impatient);
        while count(&server, "abandoned").await == "0" {
            pause().await;
        }

        let passes = async {
            count(&server, "stored").await;
            tokio::time::advance(Duration::from_secs(2)).await;
        };
        let patient = json!({"append": booking(4)});
        tokio::join!(answer(&server, &patient), passes);
        assert_eq!(metric(&server, "strandline_store_turn_wait_seconds_sum").await, "2.0");
        assert_eq!(metric(&server, "strandline_store_request_seconds_sum{outcome=\"stored\"}").await, "2.0");
    });
}
