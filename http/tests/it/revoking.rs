//! Tokens that change while the server runs. `cluster/tests` has the table of all routes and roles.

use serde_json::json;
use strandline::bus::{BusSettings, SubscribeRequest};
use strandline::{Filter, OwnedDraft, StoreError};
use strandline_http::client::ClientError;
use strandline_http::{Guard, ServerSettings};
use strandline_testkit::PATIENCE;
use tokio::io::{AsyncWriteExt as _, BufReader};

use crate::server::{Answer, Running, pause, with_stopped_clock};
use crate::wrapping::Wrapper;

const JSON: &str = "Content-Type: application/json";
const OLD: &str = "Authorization: Bearer old-0123456789abcdef";
const NEW: &str = "Authorization: Bearer new-0123456789abcdef";

/// Gives each header's token a role.
fn grant(running: &Running, grants: &[(&str, &str)]) {
    let line = |(header, role): &(&str, &str)| format!("app {role} {}\n", token_in(header));
    running.server.set_access(grants.iter().map(line).collect::<String>().parse().unwrap());
}

fn token_in(header: &str) -> &str {
    header.rsplit(' ').next().unwrap()
}

async fn with_two_tokens() -> Running {
    let running = Running::with_bus(BusSettings::keep_all(), ServerSettings::default()).await;
    grant(&running, &[(OLD, "write"), (NEW, "write")]);
    running
}

async fn publish(running: &Running, token: &str) -> Answer {
    running.send("POST", "/v1/events?type=t&source=s", &[JSON, token], b"1").await
}

/// Lets the server handle what it has received.
async fn settle() {
    for _ in 0..20 {
        pause().await;
    }
}

#[test]
fn a_removed_token_loses_its_streams_and_waits_while_no_time_passes() {
    with_stopped_clock(async {
        let running = with_two_tokens().await;
        let mut live = running.stream("", &[OLD]).await;
        let mut durable = running.stream("?subscription=a", &[OLD]).await;
        let mut other = running.stream("", &[NEW]).await;
        let follow = json!({"reads": [{"query": [{}], "after": 0}], "wait_ms": 20_000}).to_string();
        let remove = async {
            settle().await;
            grant(&running, &[(NEW, "write")]);
        };
        let (waited, ()) =
            tokio::join!(running.send("POST", "/v1/store", &[JSON, OLD], follow.as_bytes()), remove);
        waited.refuses(401, "the token is missing or wrong");

        assert_eq!(publish(&running, NEW).await.status, 201);
        assert_eq!((live.next().await, durable.next().await), (None, None));
        assert_eq!(other.event().await.0, Some(1));
        assert_eq!(publish(&running, OLD).await.status, 401);

        let metrics = running.send("GET", "/metrics", &[NEW], b"").await.body;
        assert!(metrics.contains("store_requests_total{outcome=\"refused\"} 1\n"), "{metrics}");
        assert!(metrics.contains("store_request_seconds_count{outcome=\"followed\"} 1\n"), "{metrics}");
    });
}

#[test]
fn a_wait_for_the_cluster_ends_too_but_is_no_certain_refusal_once_it_can_change_a_subscription() {
    let page = "Accept: application/cloudevents-batch+json";
    for (query, accept, status, words) in [
        ("after=999", page, 401, "missing or wrong"),
        ("last_sequence=999&subscription=a", "Accept: */*", 401, "missing or wrong"),
        ("subscription=stalled", "Accept: */*", 503, "may still take effect"),
    ] {
        with_stopped_clock(async {
            let running = Running::on(Wrapper).await;
            grant(&running, &[(OLD, "write")]);
            let remove = async {
                settle().await;
                grant(&running, &[(NEW, "write")]);
            };
            let target = format!("/v1/events?{query}");
            let headers = [OLD, accept];
            let (waited, ()) = tokio::join!(running.send("GET", &target, &headers, b""), remove);
            waited.refuses(status, words);
            assert!(running.bus.subscriptions().is_empty());
        });
    }
}

#[test]
fn a_lowered_token_loses_only_the_streams_that_need_its_old_role() {
    with_stopped_clock(async {
        let running = with_two_tokens().await;
        let mut live = running.stream("", &[OLD]).await;
        let mut durable = running.stream("?subscription=a", &[OLD]).await;
        let mut raised = running.stream("?subscription=b", &[NEW]).await;
        grant(&running, &[(OLD, "read"), (NEW, "admin")]);

        assert_eq!(publish(&running, NEW).await.status, 201);
        assert_eq!(durable.next().await, None);
        assert_eq!((live.event().await.0, raised.event().await.0), (Some(1), Some(1)));
        assert_eq!(running.send("GET", "/v1/journal", &[OLD], b"").await.json()["role"], "read");
    });
}

#[test]
fn a_body_that_outlasts_its_token_changes_nothing() {
    let append = json!({"append": {"id": format!("{:032}", 1), "events": [{"type": "t", "source": "/s"}]}});
    for (path, body) in [
        ("/v1/events?type=t&source=s", "1".to_string()),
        ("/v1/store", append.to_string()),
        ("/v1/subscriptions/a/ack", r#"{"sequence":1}"#.into()),
        ("/v1/compact", r#"{"max_age_ms":0}"#.into()),
    ] {
        with_stopped_clock(async {
            let running = with_two_tokens().await;
            grant(&running, &[(OLD, "admin")]);
            let mut connection = running.connect().await;
            let head = format!("POST {path} HTTP/1.0\r\nHost: a\r\n{JSON}\r\n{OLD}\r\n");
            let head = format!("{head}Content-Length: {}\r\n\r\n", body.len());
            connection.write_all(head.as_bytes()).await.unwrap();
            settle().await;

            grant(&running, &[(NEW, "admin")]);
            connection.write_all(body.as_bytes()).await.unwrap();
            assert_eq!(Answer::read(BufReader::new(connection)).await.status, 401, "{path}");
            assert_eq!(running.bus.events().durable_end().get(), 1, "{path}");
        });
    }
}

#[test]
fn named_tokens_replace_the_token_of_the_guard() {
    with_stopped_clock(async {
        let guard = Guard { token: Some(token_in(OLD).into()), ..Guard::default() };
        let settings = ServerSettings { guard, ..ServerSettings::default() };
        let running = Running::with_bus(BusSettings::keep_all(), settings).await;
        assert_eq!(running.send("GET", "/v1/journal", &[OLD], b"").await.json()["role"], "admin");
        grant(&running, &[(NEW, "read")]);
        assert_eq!(publish(&running, OLD).await.status, 401);
    });
}

#[test]
fn clients_report_a_missing_role_at_once_and_with_certainty() {
    with_stopped_clock(async {
        let running = with_two_tokens().await;
        assert_eq!(publish(&running, NEW).await.status, 201);
        grant(&running, &[(OLD, "read")]);
        let client = running.client().with_token(token_in(OLD));

        // An address that has worked gets more patience for the 403 of a proxy, but not for that of the server.
        let store = client.clone().store_on_this_runtime(PATIENCE, 1);
        assert_eq!(store.select(Filter::all()).load_async().await.unwrap().len(), 1);
        let refused = store.append_async(&[OwnedDraft::new("t", "/s", "")]).await.unwrap_err();
        assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
        assert!(refused.to_string().contains("needs the role `write`"), "{refused}");

        client.subscribe(SubscribeRequest::default().after(0)).recv().await.unwrap();
        let published = client.publish(r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#).await;
        let subscribed = client.subscribe(SubscribeRequest::durable("a")).recv().await;
        for error in [published.unwrap_err(), subscribed.unwrap_err()] {
            assert!(matches!(error, ClientError::Refused { status, .. } if status == 403), "{error:?}");
        }
    });
}
