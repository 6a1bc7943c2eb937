//! The memory that requests take.

use strandline_http::{ConnectionLimits, ServerSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::server::{with, with_server};

const ONE: &str = "Content-Type: application/cloudevents+json";
const BATCH: &str = "Content-Type: application/cloudevents-batch+json";

fn event(id: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"s","type":"t"}}"#)
}

#[test]
fn tiny_events_count_with_their_memory_and_fit_if_they_are_alone() {
    let settings =
        ServerSettings { body_bytes_max: 64 << 10, bodies_bytes_max: 64 << 10, ..Default::default() };
    with(settings, ConnectionLimits::default(), |running| async move {
        let batch = format!("[{}]", Vec::from_iter((0..200).map(|id| event(&id.to_string()))).join(","));
        let mut other = running.connect().await;
        let head = "POST /v1/events HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nConnection: close";
        other.write_all(format!("{head}\r\nContent-Length: 2\r\n\r\n{{").as_bytes()).await.unwrap();
        other.read_exact(&mut [0; 12]).await.unwrap();

        assert_eq!(running.publish(&(event("long") + &" ".repeat(batch.len()))).await.status, 201);
        for path in ["/v1/events", "/v1/events?atomic=true"] {
            running.send("POST", path, &[BATCH], batch.as_bytes()).await.refuses(429, "in a moment");
        }
        assert_eq!(running.bus.events().next_seq().get(), 2);

        other.write_all(b"}").await.unwrap();
        other.read_to_end(&mut Vec::new()).await.unwrap();
        for status in [201, 200] {
            assert_eq!(running.send("POST", "/v1/events", &[BATCH], batch.as_bytes()).await.status, status);
        }
    });
}

#[test]
fn a_text_is_measured_with_its_escapes_before_it_is_copied() {
    with_server(|running| async move {
        let headers =
            ["ce-specversion: 1.0", "ce-id: 1", "ce-source: s", "ce-type: t", "Content-Type: text/plain"];
        let all = String::from_iter('\0'..='ÿ');
        let escaped = serde_json::to_string(&all).unwrap().len() - 2 + 6 * (3 << 20);
        let text = all.clone() + &"\0".repeat(3 << 20);
        let answer = running.send("POST", "/v1/events", &headers, text.as_bytes()).await;
        answer.refuses(413, &format!("has {escaped} bytes with the escapes"));
        assert_eq!(running.send("POST", "/v1/events", &headers, all.as_bytes()).await.status, 201);
    });
}

#[test]
fn no_refusal_quotes_a_long_body() {
    with_server(|running| async move {
        let long = "€".repeat(100_000);
        let (string, named) =
            (format!(" \"{long}\""), event("1").replacen('{', &format!("{{\"{long}\":1,"), 1));
        for (path, kind, body, status, words) in [
            ("/v1/events", ONE, &named, 400, "use lower-case letters and digits"),
            ("/v1/events", BATCH, &format!("[{named}]"), 400, "no event was published"),
            ("/v1/events", ONE, &string, 400, "string, expected a JSON object"),
            ("/v1/events", BATCH, &string, 400, "string, expected an array"),
            ("/v1/compact", ONE, &named, 413, "longer than 65536 bytes"),
            ("/v1/subscriptions/a/ack", ONE, &named, 413, "longer than 65536 bytes"),
        ] {
            let answer = running.send("POST", path, &[kind], body.as_bytes()).await;
            answer.refuses(status, words);
            assert!(answer.body.len() < 8 << 10, "{path}: {} bytes", answer.body.len());
        }
    });
}
