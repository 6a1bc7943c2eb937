//! Tests the requests of operators, who skip and drop events for others.

use serde_json::json;
use strandline::EventDraft;
use strandline::bus::SubscribeRequest;
use strandline_http::client::ClientError;
use strandline_http::{CompactRequest, ConnectionLimits, Guard, ServerSettings};

use crate::server::{ADMIN, until, with, with_server};

#[test]
fn an_operator_acknowledges_for_a_subscriber_that_is_not_connected() {
    with_server(|running| async move {
        running.bus.publish_all([EventDraft::new("t", "s", b"1"); 9]).unwrap();
        drop(running.bus.subscribe(SubscribeRequest::durable("a b").after(0)).unwrap());
        let acknowledge = |body: &'static str| {
            running.send("POST", "/v1/subscriptions/a%20b/ack", &[ADMIN], body.as_bytes())
        };
        acknowledge(r#"{"sequence":5,"force":false}"#).await.refuses(409, "was not given this event");
        acknowledge(r#"{"sequence":5,"force":true,"connection":1}"#).await.refuses(400, "use one of them");
        acknowledge(r#"{"sequence":10,"force":true}"#).await.refuses(404, "subscription `a b`");
        assert_eq!(acknowledge(r#"{"sequence":5,"force":true}"#).await.status, 204);
        let status = &running.bus.subscriptions()[0];
        assert_eq!((status.acknowledged.get(), status.lag_events), (5, 4));
        let client = running.admin();
        client.remove_subscription("a b").await.unwrap();
        assert!(running.bus.subscriptions().is_empty());
        assert!(matches!(client.force_acknowledge("a b", 1).await, Err(ClientError::Refused { .. })));
    });
}

#[test]
fn compact_reports_who_loses_events_before_and_after_it_drops_them() {
    with_server(|running| async move {
        let payload = vec![b'7'; 100_000];
        drop(running.bus.subscribe(SubscribeRequest::durable("billing").after(0)).unwrap());
        running.bus.publish_all([EventDraft::new("t", "s", &payload); 60]).unwrap();
        let published = strandline::timestamp();
        let compact = |body: &'static str| running.send("POST", "/v1/compact", &[ADMIN], body.as_bytes());
        compact("{}").await.refuses(400, "neither a size nor an age");
        compact(r#"{"max_size":5}"#).await.refuses(400, "less than 1048576");
        compact(r#"{"max_size":4194304,"dryrun":true}"#).await.refuses(400, "unknown field `dryrun`");
        let mut planned = compact(r#"{"max_size":4194304,"dry_run":true}"#).await.json();
        let dropped = planned["dropped"].as_u64().unwrap();
        assert!((20..60).contains(&dropped), "{planned}");
        assert_eq!(planned["losses"], json!([{"name": "billing", "events": dropped}]));
        assert_eq!(running.bus.events().first().get(), 1, "a dry run drops nothing");
        let done = compact(r#"{"max_size":4194304}"#).await.json();
        planned["dry_run"] = json!(false);
        assert_eq!(done, planned);
        assert_eq!(running.bus.events().first().get(), dropped + 1);
        until("the events have an age", || strandline::timestamp() > published).await;
        let all = CompactRequest { max_age_ms: Some(0), ..CompactRequest::default() };
        let all = running.admin().compact(&all).await.unwrap();
        assert!(all.retained <= 1 && all.dropped >= 59 - dropped, "{all:?}");
    });
}

#[test]
fn a_request_for_another_directory_is_refused() {
    let guard = Guard { directory: Some("1:2".into()), ..Guard::default() };
    let settings = ServerSettings { guard, ..ServerSettings::default() };
    with(settings, ConnectionLimits::default(), |running| async move {
        let remove = async |directory| {
            let removed = running.admin().with_directory(directory).remove_subscription("nobody").await;
            let Err(ClientError::Refused { status, .. }) = removed else { panic!("{removed:?}") };
            status.as_u16()
        };
        assert_eq!((remove("1:2").await, remove("1:3").await), (404, 421));
    });
}

#[test]
fn without_tokens_each_action_of_an_operator_needs_the_secret() {
    with_server(|running| async move {
        running.bus.publish_all([EventDraft::new("t", "s", b"1"); 9]).unwrap();
        drop(running.bus.subscribe(SubscribeRequest::durable("a").after(0)).unwrap());
        let published = strandline::timestamp();
        until("the events have an age", || strandline::timestamp() > published).await;
        let twice = ["Authorization: Basic YQ==", "Authorization: Basic Yg=="];
        for headers in
            [&[][..], &["Authorization: Bearer"], &["Authorization: Bearer 0123456789-wrong"], &twice]
        {
            for (method, path, body) in [
                ("POST", "/v1/compact", r#"{"max_age_ms":0}"#),
                ("POST", "/v1/subscriptions/a/ack", r#"{"sequence":5,"force":true}"#),
                ("DELETE", "/v1/subscriptions/a", ""),
            ] {
                running.send(method, path, headers, body.as_bytes()).await.refuses(401, "server.secret");
            }
            let journal = running.send("GET", "/v1/journal", headers, b"").await.json();
            assert_eq!((&journal["role"], &journal["has_secret"]), (&json!("write"), &json!(true)));
        }
        assert_eq!(running.bus.events().first().get(), 1);
        assert_eq!(running.bus.subscriptions()[0].acknowledged.get(), 0);
        assert_eq!(running.send("GET", "/v1/journal", &[ADMIN], b"").await.json()["role"], "admin");
    });
}

#[test]
fn a_secret_must_be_hard_to_guess_and_ends_when_the_server_gets_tokens() {
    with_server(|running| async move {
        for weak in ["", "short", "${SECRET_OF_THE_SERVER}"] {
            assert!(running.server.set_admin_secret(weak).is_err(), "{weak}");
        }
        running.server.set_access("support read 0123456789-token".parse().unwrap());
        running.send("DELETE", "/v1/subscriptions/a", &[ADMIN], b"").await.refuses(401, "does not know");
    });
}
