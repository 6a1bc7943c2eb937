//! Subscribers of a bus that was restored from a backup, so that its numbers are used twice.

use strandline::EventDraft;
use strandline_http::client::{Client, Received, SubscribeRequest, Subscriber};
use strandline_testkit::PATIENCE;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::reconnecting::SwitchableConnection;
use crate::server::{Running, while_time_passes, with_server, with_stopped_clock};

const PAGE: &str = "Accept: application/cloudevents-batch+json";

fn publish(server: &Running, count: usize) {
    server.bus.publish_all(vec![EventDraft::new("t", "/s", b"1"); count]).unwrap();
}

/// Receives and acknowledges. Returns the number of the event, or the reason of the gap.
async fn next(subscriber: &mut Subscriber) -> String {
    loop {
        let (sequence, text) = match subscriber.recv().await.unwrap() {
            Received::Event { sequence, .. } => (sequence, sequence.to_string()),
            Received::Gap(gap) => (gap.resume_after, gap.reason.into()),
            Received::AwaitingAck { .. } => continue,
        };
        subscriber.acknowledge(sequence).await.unwrap();
        return text;
    }
}

#[test]
fn subscribers_get_a_gap_after_a_restore_although_new_events_have_passed_them() {
    with_server(|server| async move {
        let (backup, connection) = (tempfile::tempdir().unwrap(), SwitchableConnection::to(&server));
        for name in ["rust", "plain", "auto"] {
            server.bus.subscribe(SubscribeRequest::durable(name)).unwrap();
        }
        publish(&server, 5);
        server.bus.backup(backup.path()).unwrap();
        publish(&server, 5);
        let (client, old) = (Client::on(connection.clone(), "localhost"), server.bus.history().unwrap());
        let requests =
            [SubscribeRequest::durable("rust"), SubscribeRequest::durable("late"), Default::default()];
        let mut subscribers = requests.map(|request| client.subscribe(request.after(0)));
        for subscriber in &mut subscribers {
            while connection.while_pauses_pass(next(subscriber)).await != "10" {}
        }

        let restore = |path: &std::path::Path| {
            std::fs::remove_dir_all(path).unwrap();
            strandline::maintenance::restore_directory(backup.path(), path, None).unwrap();
        };
        let server = server.restart_after(restore).await;
        connection.redirect_to(&server);
        publish(&server, 7);
        for subscriber in &mut subscribers {
            assert_eq!(connection.while_pauses_pass(next(subscriber)).await, "past_end");
        }
        for query in ["?subscription=plain", "?subscription=auto&ack=auto", &format!("?history={old}")] {
            let (id, _, gap) = server.stream(query, &["Last-Event-ID: 10"]).await.event().await;
            assert_eq!((id, gap["reason"].as_str()), (Some(12), Some("past_end")), "{query}");
        }
        let page = server.send("GET", &format!("/v1/events?after=6&history={old}"), &[PAGE], b"").await;
        assert_eq!(page.json()[0]["data"]["reason"], "past_end");
        let page =
            server.send("GET", &format!("/v1/events?after=5&limit=1&history={old}"), &[PAGE], b"").await;
        assert_eq!(page.json()[0]["strandlineseq"], "6");
        assert!(page.head.contains(&format!("&history={}>", server.bus.history().unwrap())), "{page:?}");

        let server = server.restart().await;
        connection.redirect_to(&server);
        publish(&server, 1);
        for subscriber in &mut subscribers {
            assert_eq!(
                connection.while_pauses_pass(next(subscriber)).await,
                "13",
                "an ordinary restart causes no gap"
            );
        }
        server.end().await;
    });
}

#[test]
fn an_invalid_history_is_refused() {
    with_server(|server| async move {
        server.get("/v1/events?history=7").await.refuses(400, "16 hexadecimal digits");
        server.send("GET", "/v1/events", &[PAGE, "Strandline-History: x"], b"").await.refuses(400, "history");
        server.end().await;
    });
}

/// Answers one request with a stream that ends after these messages. Returns the head of the request.
async fn answer(listener: &TcpListener, history: u8, messages: &str) -> String {
    // The client pauses before it reconnects.
    let (stream, _) = while_time_passes(listener.accept()).await.unwrap();
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let answer = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nstrandline-history: {history:016x}\r\n\r\nretry: 1\n\n{messages}"
    );
    stream.write_all(answer.as_bytes()).await.unwrap();
    head
}

#[test]
fn the_client_keeps_its_history_until_the_gap_arrives_and_then_drops_old_acknowledgements() {
    with_stopped_clock(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let served = tokio::spawn(async move {
            let gap = r#"{"from":1,"to":7,"count":null,"reason":"past_end","resume_after":7}"#;
            answer(&listener, 1, "id: 10\nevent: t\ndata: {}\n\n").await;
            answer(&listener, 2, "event: strandline.subscribed\ndata: {\"connection\":1}\n\n").await;
            let before =
                answer(&listener, 2, &format!("id: 7\nevent: strandline.gap\ndata: {gap}\n\n")).await;
            (before, answer(&listener, 2, "id: 8\nevent: t\ndata: {}\n\n").await)
        });
        let mut subscriber = client.subscribe(SubscribeRequest::durable("billing"));
        subscriber.recv().await.unwrap();
        assert!(matches!(subscriber.recv().await.unwrap(), Received::Gap(_)));
        subscriber.acknowledge(10).await.unwrap();
        assert_eq!(timeout(PATIENCE, next(&mut subscriber)).await.unwrap(), "8");
        let (before, after) = served.await.unwrap();
        assert!(before.contains("history: 0000000000000001"), "{before}");
        assert!(after.contains("history: 0000000000000002") && !after.contains("=10"), "{after}");
    });
}
