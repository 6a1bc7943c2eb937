//! Reads that cover the acknowledged events of all nodes.

use futures_util::future::join_all;
use strandline_cluster::core::LogRecord;
use strandline_http::Backend;
use strandline_http::client::Unchanged;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

#[tokio::test]
async fn a_barrier_covers_the_events_that_another_node_has_acknowledged() {
    let nodes = Nodes::new(3);
    let buses = [0, 1, 2].map(|node| nodes.open(node));
    for round in 0..60 {
        let [writer, repeater, reader] = [0, 1, 2].map(|offset| &buses[(round + offset) % 3]);
        let _racing = publish(writer, &round.to_string());
        let number = publish(repeater, &round.to_string()).await.unwrap();
        reader.confirm(Seq::LAST).await.unwrap();
        assert_eq!(reader.last(), number);
    }
}

#[tokio::test]
async fn reads_that_wait_together_share_a_change_and_leave_room_for_subscribers() {
    let nodes = Nodes::new(1);
    let a = nodes.open(0);
    let before = nodes.log.end();
    nodes.log.set_down(true);
    let mut reads: Vec<_> = (0..3_000).map(|_| Box::pin(a.confirm(Seq::LAST))).collect();
    for read in &mut reads {
        assert!(futures_util::FutureExt::now_or_never(read).is_none());
    }
    nodes.log.set_down(false);
    // Readers that give up do not cancel the change of the others.
    reads.drain(..1_000);
    // No read is polled meanwhile, so none could return a permit.
    a.subscribe(SubscribeRequest::durable("billing")).await.unwrap();
    assert!(join_all(reads).await.iter().all(Result::is_ok));
    let changes = (before.get() + 1..=nodes.log.end().get()).map(|position| {
        let (_, record) = nodes.log.get(Seq::new(position)).unwrap();
        let Ok(LogRecord::Events(block)) = LogRecord::decode(&record) else { panic!() };
        block.changes.len()
    });
    // The first read can get a record before the others arrive. The subscriber has the third change.
    assert!(changes.sum::<usize>() <= 3);
}

/// Returns the whole answer to a request for a page.
async fn page(server: std::net::SocketAddr, query: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(server).await.unwrap();
    let request = format!(
        "GET /v1/events?{query} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAccept: application/cloudevents-batch+json\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn loads_and_pages_without_an_end_ask_the_log_first() {
    let nodes = Nodes::new(2);
    let [a, b] = [0, 1].map(|node| nodes.open(node));
    let client = serve(&b).await;
    let server = listen(&b).await;
    publish(&a, "loaded").await.unwrap();
    let before = nodes.log.end();
    let (events, _) = client.load(&Unchanged::new(&["/shop"], 0, None)).await.unwrap();
    assert_eq!(events.len(), 1);
    assert!(nodes.log.end() > before);

    for query in ["source=/shop&last=9", "source=/shop&last=9&after=0", "tag=a", "limit=1", "before=99"] {
        let number = publish(&a, &nodes.log.end().to_string()).await.unwrap();
        let before = nodes.log.end();
        let answer = page(server, query).await;
        assert!(answer.contains(&format!("strandline-last-seen: {number}\r\n")), "{query}: {answer}");
        assert!(nodes.log.end() > before, "{query}");
    }
}

#[tokio::test]
async fn without_the_log_a_page_has_the_stored_events_but_no_last_seen_number() {
    let nodes = Nodes::new(1);
    let a = nodes.open(0);
    let server = listen(&a).await;
    publish(&a, "1").await.unwrap();
    nodes.log.set_down(true);
    // The first request can arrive before the node has noticed the outage.
    for query in ["last=50", "source=/shop&last=1000", "after=0"] {
        let answer = page(server, query).await;
        assert!(answer.contains(r#""strandlineseq":"1""#), "{query}: {answer}");
        assert!(!answer.contains("strandline-last-seen:"), "{query}: {answer}");
    }
    assert!(page(server, "last=50&before=2").await.contains("strandline-last-seen: 1\r\n"));
}

#[tokio::test]
async fn a_load_that_cannot_be_confirmed_fails() {
    let nodes = Nodes::new(1);
    let server = listen(&nodes.open(0)).await;
    nodes.log.set_down(true);
    let answer = page(server, "last=1000&after=0&tag=a").await;
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
}

/// Waits for a tag that no event has, and returns the whole answer.
async fn wait_in_vain(server: std::net::SocketAddr, wait_ms: u64) -> String {
    let mut stream = tokio::net::TcpStream::connect(server).await.unwrap();
    let body = format!(r#"{{"reads":[{{"query":[{{"tags":["quiet"]}}]}}],"wait_ms":{wait_ms}}}"#);
    let request = format!(
        "POST /v1/store HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn followers_whose_waits_end_at_different_times_share_a_barrier() {
    let nodes = Nodes::new(1);
    let a = nodes.open(0);
    let server = listen(&a).await;
    let before = nodes.log.end();
    for answer in join_all((0..50).map(|follower| wait_in_vain(server, 500 + 10 * follower))).await {
        assert!(answer.contains(r#""fresh":true"#), "{answer}");
    }
    // One is enough, unless the machine stalls for so long that its proof expires.
    let records = before.until(nodes.log.end());
    assert!((1..=10).contains(&records), "{records}");
}
