//! Tests streams of events, and the client that reads them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use serde_json::json;
use strandline::bus::{BusSettings, EventBus};
use strandline::{Directory, EventDraft};
use strandline_http::client::{Client, ClientError, Received, SubscribeRequest, Subscriber};
use strandline_http::{ConnectionLimits, Server, ServerSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::guarding::One;
use crate::reconnecting::SwitchableConnection;
use crate::server::{ADMIN, Frames, Running, STREAM_HEADERS, until, with_server};

pub(crate) fn event(n: u64) -> String {
    format!(r#"{{"specversion":"1.0","id":"{n}","source":"/s{}","type":"t{}","data":{n}}}"#, n % 2, n % 3)
}

/// Publishes one event for each number, and checks that it gets this number.
pub(crate) async fn publish(running: &Running, numbers: std::ops::RangeInclusive<u64>) {
    for n in numbers {
        assert_eq!(running.publish(&event(n)).await.json(), json!({"sequence": n}));
    }
}

/// Returns the ids of the next events.
async fn ids(frames: &mut Frames, count: usize) -> Vec<u64> {
    let mut ids = Vec::new();
    while ids.len() < count {
        ids.extend(frames.event().await.0);
    }
    ids
}

#[test]
fn a_stream_starts_at_the_position_that_the_client_sends() {
    with_server(|running| async move {
        publish(&running, 1..=5).await;
        let mut live = running.stream("", &[]).await;
        assert_eq!(ids(&mut running.stream("?last_sequence=0", &[]).await, 5).await, [1, 2, 3, 4, 5]);
        assert_eq!(ids(&mut running.stream("", &["Last-Event-ID: 3"]).await, 2).await, [4, 5]);
        let both = &mut running.stream("?last_sequence=1", &["Last-Event-ID: 4"]).await;
        assert_eq!(ids(both, 1).await, [5], "the header takes precedence over the query");
        publish(&running, 6..=6).await;
        let (id, kind, data) = live.event().await;
        assert_eq!((id, &*kind, data), (Some(6), "t0", serde_json::from_str(&event(6)).unwrap()));
    });
}

#[test]
fn a_client_misses_nothing_if_it_disconnects_before_the_first_event() {
    with_server(|running| async move {
        publish(&running, 1..=2).await;
        drop(running.stream("", &[]).await);
        publish(&running, 3..=3).await;
        // Reconnect like an EventSource, which sends the id of the last message. Here, that was
        // `strandline.live`.
        assert_eq!(ids(&mut running.stream("", &["Last-Event-ID: 2"]).await, 1).await, [3]);
        until("the streams have ended", || running.bus.subscriptions().is_empty()).await;
        let mut events = running.client().subscribe(SubscribeRequest::default());
        let publishes = async {
            until("the client has subscribed", || !running.bus.subscriptions().is_empty()).await;
            publish(&running, 4..=4).await;
        };
        let (received, ()) = tokio::join!(events.recv(), publishes);
        assert!(matches!(received.unwrap(), Received::Event { sequence: 4, .. }), "only event 4 is new");
    });
}

#[test]
fn an_invalid_sequence_number_is_refused() {
    with_server(|running| async move {
        for value in [
            "-1",
            "18446744073709551616",
            "18446744073709551615",
            "text",
            "1.5",
            "+1",
            "1 2",
            "0x1",
            "\u{7f}",
        ] {
            let header = format!("Last-Event-ID: {value}");
            let answer = running.send("GET", "/v1/events", &[&header], b"").await;
            assert_eq!(answer.status, 400, "{value}: {answer:?}");
        }
        let twice = running.send("GET", "/v1/events", &["Last-Event-ID: 1", "Last-Event-ID: 1"], b"").await;
        twice.refuses(400, "twice");
        let raw = [
            &b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nLast-Event-ID: \xff"[..],
            b"\r\n\r\n",
        ];
        running.raw(raw.concat()).await.refuses(400, "ASCII");
        let long = "9".repeat(10_000);
        let answer = running.get(&format!("/v1/events?last_sequence={long}")).await;
        answer.refuses(400, "not a sequence number");
        assert!(answer.body.len() < 500, "{answer:?}");
        for (query, words) in [
            ("?last_sequence=", "not a sequence number"),
            ("?subscription=", "is not a valid subscription name"),
            ("?ack=yes", "ack=auto"),
            ("?last-sequence=1", "`last-sequence`"),
            ("?domain=x", "domain"),
            ("?type=", "`type` is empty"),
            ("?type=t&source=", "`source` is empty"),
        ] {
            running.get(&format!("/v1/events{query}")).await.refuses(400, words);
        }
    });
}

#[test]
fn a_stream_delivers_only_events_that_match_its_filter() {
    with_server(|running| async move {
        publish(&running, 1..=9).await;
        let of_types = &mut running.stream("?last_sequence=0&type=t1&type=t2&source=%2Fs0", &[]).await;
        assert_eq!(ids(of_types, 3).await, [2, 4, 8]);
    });
}

#[test]
fn a_long_event_is_delivered_completely() {
    with_server(|running| async move {
        let data = "0123456789".repeat(100_000);
        let long = format!(r#"{{"specversion":"1.0","id":"1","source":"/s","type":"t","data":"{data}"}}"#);
        assert_eq!(running.publish(&long).await.status, 201);
        publish(&running, 2..=2).await;
        let mut stream = running.stream("?last_sequence=0", &[]).await;
        let (id, _, event) = stream.event().await;
        assert_eq!((id, event["data"].as_str()), (Some(1), Some(&*data)));
        assert_eq!(ids(&mut stream, 1).await, [2]);
    });
}

#[test]
fn a_durable_subscription_continues_after_the_last_acknowledgement() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        let mut first = running.stream("?subscription=a%20b&last_sequence=0", &[]).await;
        assert_eq!(ids(&mut first, 3).await, [1, 2, 3]);
        let (id, kind, data) = first.event().await;
        assert_eq!((id, &*kind, data), (None, "strandline.awaiting_ack", json!({"sequence": 3})));
        let acknowledge =
            |body: &'static str| running.send("POST", "/v1/subscriptions/a%20b/ack", &[], body.as_bytes());
        acknowledge("{}").await.refuses(400, "sequence");
        acknowledge("[2]").await.refuses(400, "not an object");
        acknowledge("{\"sequence\":4}").await.refuses(409, "was not given this event");
        running
            .acknowledge("a%20b", 4, &first)
            .await
            .refuses(409, "subscription `a b` cannot acknowledge event 4");
        assert_eq!(running.acknowledge("a%20b", 2, &first).await.status, 204);
        let mut second = running.stream("?subscription=a%20b", &[]).await;
        assert_eq!(ids(&mut second, 1).await, [3], "it continues after the acknowledged event");
        running.acknowledge("a%20b", 3, &first).await.refuses(409, "another connection took over");

        let listed = running.get("/v1/subscriptions").await.json();
        let found =
            listed["subscriptions"].as_array().unwrap().iter().find(|one| one["name"] == "a b").unwrap();
        assert_eq!(
            (&found["acknowledged"], &found["pins"], &found["lag_events"]),
            (&json!(2), &json!(3), &json!(1))
        );
        // Another connection takes over the subscription, which ends the first stream.
        assert_eq!(second.event().await.1, "strandline.awaiting_ack");
        let _third = running.stream("?subscription=a%20b", &[]).await;
        assert_eq!(second.event().await.1, "strandline.ended");
        assert_eq!(second.next().await, None);
        assert_eq!(running.send("DELETE", "/v1/subscriptions/a%20b", &[ADMIN], b"").await.status, 204);
        running.send("DELETE", "/v1/subscriptions/a%20b", &[ADMIN], b"").await.refuses(404, "a b");
        running.acknowledge("a%20b", 3, &second).await.refuses(404, "a b");
    });
}

#[test]
fn last_event_id_acknowledges_nothing_without_ack_auto() {
    with_server(|running| async move {
        let acknowledged =
            || running.bus.subscriptions().iter().map(|status| status.acknowledged.get()).max();
        publish(&running, 1..=3).await;
        let mut first = running.stream("?subscription=d&last_sequence=0", &[]).await;
        assert_eq!(ids(&mut first, 3).await, [1, 2, 3]);
        let mut second = running.stream("?subscription=d", &["Last-Event-ID: 2"]).await;
        assert_eq!(ids(&mut second, 1).await, [3], "the client has received the others");
        assert_eq!(second.event().await.2, json!({"sequence": 3}));
        assert_eq!(acknowledged(), Some(0));
        let draft = EventDraft::new("t", "s", b"{}");
        running.bus.publish_all((0..1_000).map(|_| draft)).unwrap();
        for header in [&[][..], &["Last-Event-ID: 1003"]] {
            let mut late = running.stream("?subscription=d", header).await;
            assert_eq!(
                late.event().await.2["resume_after"],
                1_003,
                "the gap is repeated until it is acknowledged"
            );
            assert_eq!(acknowledged(), Some(0));
        }
        let mut other = running.stream("?subscription=d", &["Last-Event-ID: 5000"]).await;
        assert_eq!(other.event().await.2["reason"], "past_end");
        assert_eq!(running.acknowledge("d", 1_003, &other).await.status, 204);
        publish(&running, 1_004..=1_004).await;
        assert_eq!(ids(&mut other, 1).await, [1_004], "event 1004 is new, although 1004 is below 5000");
    });
}

#[test]
fn events_that_a_client_has_not_reported_are_replayed() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        let acknowledged =
            || running.bus.subscriptions().iter().map(|status| status.acknowledged.get()).max();
        let auto = "?subscription=auto&ack=auto";
        let mut stream = running.stream(&format!("{auto}&last_sequence=0"), &[]).await;
        assert_eq!(ids(&mut stream, 3).await, [1, 2, 3]);
        publish(&running, 4..=4).await;
        assert_eq!(ids(&mut stream, 1).await, [4], "new events need no acknowledgement in between");
        // The client has received these events, but has not reported that it processed any of them.
        drop(stream);
        let mut again = running.stream(auto, &[]).await;
        assert_eq!(ids(&mut again, 4).await, [1, 2, 3, 4]);
        assert_eq!(acknowledged(), Some(0));
        let mut reported = running.stream(auto, &["Last-Event-ID: 3"]).await;
        assert_eq!(ids(&mut reported, 1).await, [4]);
        assert_eq!(acknowledged(), Some(3));
        let draft = EventDraft::new("t", "s", b"{}");
        drop(reported);
        running.bus.publish_all((0..1_001).map(|_| draft)).unwrap();
        for _ in 0..2 {
            let mut late = running.stream(auto, &[]).await;
            let (id, kind, _) = late.event().await;
            assert_eq!(
                (id, &*kind),
                (Some(1_005), "strandline.gap"),
                "the gap is repeated until it is reported"
            );
        }
        let _ = running.stream(auto, &["Last-Event-ID: 1005"]).await;
        assert_eq!(acknowledged(), Some(1_005));
    });
}

#[test]
fn a_live_stream_gets_a_gap_if_it_missed_too_many_events() {
    with_server(|running| async move {
        let draft = |payload| EventDraft::new("t", "s", payload);
        running.bus.publish_all((0..1_001).map(|_| draft(&b"{}"[..]))).unwrap();
        let mut stream = running.stream("?last_sequence=0", &[]).await;
        let (id, kind, data) = stream.event().await;
        assert_eq!((id, &*kind), (Some(1_001), "strandline.gap"), "its id is the end of the gap");
        let gap = json!({
            "from": 1, "to": 1_001, "count": 1_001, "reason": "too_many", "resume_after": 1_001,
            "events": "/v1/events?after=0&before=1002",
        });
        assert_eq!(data, gap);
        let states: Vec<_> = running.bus.subscriptions().iter().map(|status| status.state.label()).collect();
        assert_eq!(states, ["LIVE"], "a live stream does not have to acknowledge the gap");
        running.bus.publish(draft(b"\"next\"")).unwrap();
        assert_eq!(ids(&mut stream, 1).await, [1_002]);
        let mut exact = running.stream("?last_sequence=2", &[]).await;
        assert_eq!(
            ids(&mut exact, 1_000).await,
            (3..=1_002).collect::<Vec<_>>(),
            "a replay delivers up to 1,000 events"
        );
        let mut beyond = running.stream("?last_sequence=5000", &[]).await;
        assert_eq!(beyond.event().await.2["reason"], "past_end");
    });
}

/// The server cannot know whether a client received a gap before its connection broke. It reports the gap
/// again, and only accepts an acknowledgement from the new connection.
#[test]
fn a_gap_is_acknowledged_on_the_connection_that_reported_it() {
    with_server(|running| async move {
        let draft = |payload| EventDraft::new("t", "s", payload);
        drop(running.stream("?subscription=d", &[]).await);
        let state = || running.bus.subscriptions().first().map(|status| status.state.label());
        let until_suspended = || until("the subscription is suspended", || state() == Some("SUSPENDED"));
        until_suspended().await;
        running.bus.publish_all((0..1_001).map(|_| draft(&b"{}"[..]))).unwrap();
        let mut first = running.stream("?subscription=d", &[]).await;
        assert_eq!(first.event().await.2["resume_after"], 1_001);
        first.close().await;
        until_suspended().await;
        running.acknowledge("d", 1_001, &first).await.refuses(409, "Subscribe again");
        let mut second = running.stream("?subscription=d", &[]).await;
        assert_eq!(second.event().await.2["resume_after"], 1_001);
        assert_eq!(running.acknowledge("d", 1_001, &second).await.status, 204);
        running.bus.publish(draft(b"\"next\"")).unwrap();
        assert_eq!(ids(&mut second, 1).await, [1_002]);
    });
}

#[test]
fn payloads_with_line_breaks_cannot_break_a_message() {
    with_server(|running| async move {
        for payload in [&b"plain"[..], b"\xff\0", b"{\"a\":\n1,\r\n\"b\":\r2}\n\n", b"data: x\n\nid: 99\n\n"]
        {
            let draft = EventDraft::new("t", "s", payload);
            running.bus.publish(draft).unwrap();
        }
        let mut stream = running.stream("?last_sequence=0", &[]).await;
        let mut data = Vec::new();
        for id in 1..=4 {
            let (found, kind, wrapped) = stream.event().await;
            assert_eq!((found, &*kind), (Some(id), "t"));
            assert_eq!(wrapped["id"].as_str().unwrap().split(':').nth(1), Some(&*id.to_string()));
            assert_eq!(wrapped["source"], "s");
            data.push((wrapped["data"].clone(), wrapped["data_base64"].clone()));
        }
        let null = serde_json::Value::Null;
        assert_eq!(data[0], (null.clone(), json!("cGxhaW4=")));
        assert_eq!(data[1], (null.clone(), json!("/wA=")));
        assert_eq!(data[2], (json!({"a": 1, "b": 2}), null.clone()));
        assert_eq!(data[3], (null, json!("ZGF0YTogeAoKaWQ6IDk5Cgo=")));
    });
}

#[test]
fn a_stream_ends_with_a_notice_when_the_server_ends() {
    with_server(|running| async move {
        publish(&running, 1..=2).await;
        let mut stream = running.stream("?last_sequence=1", &[]).await;
        assert_eq!(ids(&mut stream, 1).await, [2]);
        running.end().await;
        assert_eq!(stream.event().await.1, "strandline.shutdown");
        assert_eq!(stream.next().await, None);
    });
}

#[test]
fn a_client_reconnects_and_returns_no_event_twice() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        let client = running.client();
        let mut events = client.subscribe(SubscribeRequest::durable("c").after(0));
        for sequence in 1..=3 {
            let delivered = events.recv().await.unwrap();
            let data = event(sequence);
            let event_type = format!("t{}", sequence % 3);
            assert_eq!(delivered, Received::Event { sequence, event_type, data });
        }
        assert_eq!(events.recv().await.unwrap(), Received::AwaitingAck { sequence: 3 });
        events.acknowledge(1).await.unwrap();
        // Another connection takes over the subscription.
        let mut other = client.subscribe(SubscribeRequest::durable("c"));
        assert!(matches!(other.recv().await.unwrap(), Received::Event { sequence: 2, .. }));
        assert!(matches!(events.recv().await, Err(ClientError::Ended)));
        // The client reconnects, and skips the events that it has already returned.
        assert_eq!(events.recv().await.unwrap(), Received::AwaitingAck { sequence: 3 });
        events.acknowledge(3).await.unwrap();
        publish(&running, 4..=4).await;
        assert!(matches!(events.recv().await.unwrap(), Received::Event { sequence: 4, .. }));
        assert!(matches!(client.acknowledge("nobody", 1, 1).await, Err(ClientError::Refused { .. })));
    });
}

#[test]
fn a_failed_acknowledgement_is_repeated_while_the_stream_is_open() {
    with_server(|running| async move {
        publish(&running, 1..=2).await;
        let connection = SwitchableConnection::to(&running);
        let (is_closed, tried) = (Arc::clone(&connection.is_closed), Arc::clone(&connection.tried));
        let mut events =
            Client::on(connection.clone(), "localhost").subscribe(SubscribeRequest::durable("d").after(0));
        for sequence in 1..=2 {
            assert!(
                matches!(events.recv().await.unwrap(), Received::Event { sequence: found, .. } if found == sequence)
            );
        }
        assert_eq!(events.recv().await.unwrap(), Received::AwaitingAck { sequence: 2 });
        is_closed.store(true, Ordering::SeqCst);
        events.acknowledge(2).await.unwrap();
        publish(&running, 3..=3).await;
        // The server waits for the acknowledgement of event 2. Let it succeed after a few attempts, while the
        // stream stays open.
        let opens = async {
            until("the client has tried again", || tried.load(Ordering::SeqCst) >= 4).await;
            is_closed.store(false, Ordering::SeqCst);
            std::future::pending::<()>().await;
        };
        let delivered = tokio::select! { delivered = connection.while_pauses_pass(events.recv()) => delivered, () = opens => unreachable!() };
        assert!(matches!(delivered.unwrap(), Received::Event { sequence: 3, .. }));
    });
}

/// Returns the next event or gap, and acknowledges it.
async fn next_acknowledged(events: &mut Subscriber) -> Received {
    loop {
        let delivered = events.recv().await.unwrap();
        let processed = match &delivered {
            Received::Event { sequence, .. } | Received::AwaitingAck { sequence } => *sequence,
            Received::Gap(gap) => gap.resume_after,
        };
        events.acknowledge(processed).await.unwrap();
        if !matches!(delivered, Received::AwaitingAck { .. }) {
            return delivered;
        }
    }
}

#[test]
fn a_client_gets_a_gap_if_its_journal_was_deleted() {
    with_server(|running| async move {
        publish(&running, 1..=4).await;
        let connection = SwitchableConnection::to(&running);
        let mut events =
            Client::on(connection.clone(), "localhost").subscribe(SubscribeRequest::durable("w").after(0));
        for _ in 1..=4 {
            next_acknowledged(&mut events).await;
        }
        let wiped = running.restart_after(|directory| std::fs::remove_dir_all(directory).unwrap()).await;
        publish(&wiped, 1..=2).await;
        connection.redirect_to(&wiped);
        let Received::Gap(gap) = connection.while_pauses_pass(next_acknowledged(&mut events)).await else {
            panic!("expected a gap, because the numbers now mean other events")
        };
        assert_eq!((&*gap.reason, gap.resume_after), ("past_end", 2));
        publish(&wiped, 3..=3).await;
        assert!(matches!(next_acknowledged(&mut events).await, Received::Event { sequence: 3, .. }));
    });
}

#[test]
fn a_client_continues_after_the_last_received_event_if_its_subscription_was_removed() {
    with_server(|running| async move {
        publish(&running, 1..=2).await;
        let connection = SwitchableConnection::to(&running);
        let mut events =
            Client::on(connection.clone(), "localhost").subscribe(SubscribeRequest::durable("r").after(0));
        for _ in 1..=2 {
            next_acknowledged(&mut events).await;
        }
        let again = running.restart().await;
        assert_eq!(again.send("DELETE", "/v1/subscriptions/r", &[ADMIN], b"").await.status, 204);
        publish(&again, 3..=4).await;
        connection.redirect_to(&again);
        for expected in 3..=4 {
            let next = connection.while_pauses_pass(next_acknowledged(&mut events)).await;
            assert!(matches!(next, Received::Event { sequence, .. } if sequence == expected));
        }
    });
}

#[test]
fn a_client_reaches_a_bus_that_is_mounted_under_a_path() {
    with_server(|running| async move {
        let server = Server::new(running.bus.clone(), ServerSettings::default()).await.unwrap();
        let router = Router::new().nest("/bus", server.router());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}/bus/", listener.local_addr().unwrap());
        let client = Client::new(&address).unwrap();
        let serves =
            server.serve_router(router, listener, ConnectionLimits::default(), std::future::pending());
        let uses = async {
            assert_eq!(client.publish(&event(1)).await.unwrap(), 1);
            let mut events = client.subscribe(SubscribeRequest::durable("n").after(0));
            assert!(matches!(events.recv().await.unwrap(), Received::Event { sequence: 1, .. }));
            client.acknowledge("n", events.connection().unwrap(), 1).await.unwrap();
        };
        tokio::select! { served = serves => panic!("{served:?}"), () = uses => {} }
        // Drop this last, because it deletes the directory of the bus.
        drop(running);
    });
}

#[test]
fn an_invalid_address_is_refused() {
    for bad in [
        "http://localhost:99999",
        "http://localhost:",
        "http://a@localhost:x",
        "https://localhost:99999",
        "ftp://localhost",
        "localhost",
    ] {
        assert!(matches!(Client::new(bad), Err(ClientError::Address { .. })), "{bad}");
    }
    assert!(Client::new("http://localhost:1/?q").is_err() && Client::new("http://[::1]:1/").is_ok());
}

/// With `ack=auto`, a client acknowledges events only when it reconnects, so the server has to end the
/// stream.
#[test]
fn a_stream_with_ack_auto_ends_so_that_the_client_reports_its_position() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let (bus, _) =
            EventBus::open_with(&Directory::open(root.path()).unwrap(), BusSettings::default()).unwrap();
        bus.publish(EventDraft::new("t", "s", b"{}")).unwrap();
        let server = Server::new(bus.clone(), ServerSettings::default()).await.unwrap();
        let (near, mut far) = duplex(1 << 16);
        let follows = async {
            let query = "subscription=auto&ack=auto&last_sequence=0";
            let request =
                format!("GET /v1/events?{query} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
            // A blocking task stops the paused clock, which would run ahead while the bus waits for its disk.
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            far.write_all(request.as_bytes()).await.unwrap();
            let began = Instant::now();
            let mut start = Vec::new();
            while !start.ends_with(b"id: 1\n") {
                start.push(far.read_u8().await.unwrap());
            }
            drop(release);
            let mut text = String::new();
            far.read_to_string(&mut text).await.unwrap();
            assert!(text.contains("retry: 50\n\n"), "{text}");
            assert_eq!(began.elapsed().as_secs(), 30);
        };
        server.serve(One(Some(near)), ConnectionLimits::default(), follows).await.unwrap();
        bus.close().unwrap();
    });
}

#[test]
fn a_stream_states_its_charset_and_forbids_compression() {
    with_server(|running| async move {
        running.stream("", &["Accept-Encoding: gzip"]).await;
        let answer = running.send("HEAD", "/v1/events", &[], b"").await;
        assert!(STREAM_HEADERS.iter().all(|header| answer.head.contains(header)), "{answer:?}");
    });
}
