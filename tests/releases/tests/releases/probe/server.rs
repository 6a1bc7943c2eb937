//! Routes, parameters, SSE messages and metrics.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::commands::note_run;
use super::{Facts, note_json};
use crate::place::{PATIENCE, Place};

pub(super) const EVENT: &str = r#"{"specversion":"1.0","id":"a","source":"/s","type":"t"}"#;
pub(super) const PAGE: &str = "Accept: application/cloudevents-batch+json";

/// The line, the headers and the body of each request.
const REQUESTS: &[(&str, &str, &str)] = &[
    ("GET /", "", ""),
    ("GET /healthz", "", ""),
    ("GET /readyz", "", ""),
    ("GET /v1/journal", "", ""),
    ("GET /v1/subscriptions", "", ""),
    ("HEAD /v1/events?last_sequence=1&source=s&type=t&domain=1&subscription=s&ack=auto", "", ""),
    ("HEAD /v1/events?subscription=s&delivered=1", "", ""),
    ("HEAD /v1/events?last_sequence=1&history=00000000000000ff", "", ""),
    ("HEAD /v1/events?lastEventId=1", "", ""),
    ("POST /v1/events?domain=2", "Content-Type: application/cloudevents+json", EVENT),
    ("POST /v1/events?domain=2", "Content-Type: application/cloudevents+json", EVENT),
    ("POST /v1/events", "Content-Type: application/cloudevents+json", EVENT),
    (
        "POST /v1/events",
        "Content-Type: application/cloudevents-batch+json",
        r#"[{"specversion":"1.0","id":"b","source":"/s","type":"t"}]"#,
    ),
    (
        "POST /v1/events",
        "ce-specversion: 1.0, ce-id: c, ce-source: /s, ce-type: t, Content-Type: text/plain",
        "x",
    ),
    ("POST /v1/events?type=t&source=/s", "Content-Type: application/json", "{}"),
    (
        "POST /v1/events?atomic=true",
        "Content-Type: application/cloudevents-batch+json",
        r#"[{"specversion":"1.0","id":"b","source":"/s","type":"t"}]"#,
    ),
    (
        "POST /v1/events?type=t&source=/t&unchanged_after=24&unchanged_source=/s",
        "Content-Type: application/json",
        "{}",
    ),
    ("GET /v1/events?after=2&before=20&limit=3", PAGE, ""),
    ("GET /v1/events?before=20&last=3", PAGE, ""),
    (
        "GET /v1/events?since=2001-01-01T00:00:00Z&until=2999-01-01T00:00:00Z&source=/shop&type=t0&domain=1",
        PAGE,
        "",
    ),
];

/// Requests that need the role `admin`.
const OF_OWNER: &[(&str, &str, &str)] = &[
    ("DELETE /v1/subscriptions/unknown", "", ""),
    ("POST /v1/subscriptions/even/ack", "", r#"{"sequence":12,"force":true}"#),
    ("POST /v1/compact", "", r#"{"max_size":1048576,"max_age_ms":9000000000000,"dry_run":true}"#),
];

/// Requests that are refused. Clients decide by the status whether to try again.
const REFUSED: &[(&str, &str, &str)] = &[
    ("GET /v1/events?unknown=1", "", ""),
    ("GET /v1/events", "Last-Event-ID: x", ""),
    ("GET /v1/events?subscription=late&type=t0", "", ""),
    ("GET /unknown", "", ""),
    ("PUT /v1/events", "", ""),
    ("POST /v1/events", "Content-Type: text/plain", "x"),
];

/// The query of each stream, and the start of the message that shows that it has begun.
const STREAMS: [(&str, &str); 5] = [
    ("subscription=billing", "event: strandline.awaiting"),
    ("subscription=narrow&last_sequence=2&type=t0&source=/shop&domain=1", "event: strandline.awaiting"),
    ("type=t", "event: strandline.live"),
    ("last_sequence=999", "event: strandline.gap"),
    ("last_sequence=2", "event: strandline.gap"),
];

/// An answer, as far as it was read.
pub(crate) struct Answer {
    stream: BufReader<TcpStream>,
    pub(super) text: String,
}

impl Answer {
    /// Uses HTTP/1.0, whose answers have no chunks.
    pub(crate) fn request(address: &str, (line, headers, body): (&str, &str, &str)) -> Self {
        let mut stream = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let headers: String = headers.split_terminator(", ").flat_map(|header| [header, "\r\n"]).collect();
        let request = format!(
            "{line} HTTP/1.0\r\nHost: localhost\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        Self { stream: BufReader::new(stream), text: String::new() }
    }

    pub(super) fn read_until(mut self, wanted: &str) -> Self {
        while !self.text.contains(wanted) {
            let is_idle = self.text.ends_with(":\n\n:\n\n");
            assert!(
                !is_idle && self.stream.read_line(&mut self.text).unwrap() > 0,
                "no {wanted} in {}",
                self.text
            );
        }
        self
    }

    /// Returns the head and the body.
    pub(crate) fn finish(mut self) -> (String, String) {
        self.stream.read_to_string(&mut self.text).unwrap();
        let (head, body) = self.text.split_once("\r\n\r\n").unwrap();
        (head.into(), body.into())
    }
}

pub(super) fn probe(place: &Place, facts: &mut Facts) {
    let (server, address) = place.serve("bus --max-size 50MiB");
    for request in REQUESTS.iter().chain(REFUSED) {
        note_request(&address, *request, "", facts);
    }
    for request in OF_OWNER {
        note_as_owner(&place.path("bus"), &address, *request, facts);
    }
    for line in ["strandline pub URL --ack", "strandline sub URL --after 20 --limit 1"] {
        note_run(place, line, &address, facts);
    }
    let gap = place.start(&format!("strandline sub {address} --after 2")).line().unwrap();
    note_json("strandline sub", &gap, facts);
    // Dropped events have a count only for a subscription that existed when they were dropped.
    let late = Answer::request(&address, ("GET /v1/events?subscription=late", "", ""));
    let late = late.read_until("event: strandline.awaiting").text;
    let gap = late.split("\n\n").find(|message| message.contains("event: strandline.gap")).unwrap();
    note_json(
        "message strandline.gap",
        gap.lines().find_map(|line| line.strip_prefix("data: ")).unwrap(),
        facts,
    );
    let streams = STREAMS.map(|(query, wanted)| {
        Answer::request(&address, (&format!("GET /v1/events?{query}"), "", "")).read_until(wanted)
    });
    let connection = streams[0].text.split_once("\"connection\":").map_or("0", |(_, rest)| rest);
    let connection: String = connection.chars().take_while(char::is_ascii_digit).collect();
    for body in [
        r#"{"sequence":16}"#,
        r#"{"sequence":99}"#,
        r#"{"sequence":99,"connection":CONNECTION}"#,
        r#"{"sequence":17,"connection":CONNECTION}"#,
    ] {
        note_request(&address, ("POST /v1/subscriptions/billing/ack", "", body), &connection, facts);
    }
    note_request(&address, ("GET /v1/subscriptions", "", ""), "", facts);
    note_metrics(&note_request(&address, ("GET /metrics", "", ""), "", facts), facts);
    note_as_owner(&place.path("bus"), &address, ("DELETE /v1/subscriptions/billing", "", ""), facts);
    let [removed, others @ ..] = streams;
    note_messages(removed, facts);
    server.terminate();
    others.into_iter().for_each(|stream| note_messages(stream, facts));

    fs::write(place.path("token"), "0123456789abcdef").unwrap();
    fs::set_permissions(place.path("token"), PermissionsExt::from_mode(0o600)).unwrap();
    let (_server, address) = place.serve("large --token-file token");
    let token = "Authorization: Bearer 0123456789abcdef";
    for request in [
        ("GET /readyz", "Authorization: Bearer wrong", ""),
        ("GET /readyz", token, ""),
        ("POST /v1/compact", token, r#"{"max_size":1048576}"#),
    ] {
        note_request(&address, request, "", facts);
    }
}

/// Sends a request, with `connection` in the place of the word `CONNECTION`. Returns the body of the answer.
fn note_request(address: &str, request: (&str, &str, &str), connection: &str, facts: &mut Facts) -> String {
    let (line, headers, sent) = request;
    let (head, body) =
        Answer::request(address, (line, headers, &sent.replace("CONNECTION", connection))).finish();
    note_answer(request, &head, &body, facts);
    body
}

/// Follows the upgrade step for a server without tokens: adds the secret to a request, if the directory has one.
pub(super) fn note_as_owner(directory: &Path, address: &str, request: (&str, &str, &str), facts: &mut Facts) {
    let (line, headers, sent) = request;
    let headers = match fs::read_to_string(directory.join("server.secret")) {
        Ok(secret) => format!("Authorization: Bearer {}, {headers}", secret.trim()),
        Err(_) => headers.into(),
    };
    let (head, body) = Answer::request(address, (line, &headers, sent)).finish();
    note_answer(request, &head, &body, facts);
}

pub(super) fn note_answer(
    (line, headers, sent): (&str, &str, &str),
    head: &str,
    body: &str,
    facts: &mut Facts,
) {
    let parts: Vec<_> = [line, headers, sent].into_iter().filter(|part| !part.is_empty()).collect();
    facts.insert(format!("route {}: {}", parts.join(" "), head.split(' ').nth(1).unwrap()));
    let route = line.split('?').next().unwrap();
    let is_pinned = |header: &&str| header.starts_with("content-type:") || header.starts_with("link:");
    facts.extend(head.lines().filter(is_pinned).map(|header| format!("header {route}: {header}")));
    note_json(route, body, facts);
}

fn note_messages(stream: Answer, facts: &mut Facts) {
    for message in stream.finish().1.split("\n\n") {
        let field = |name| message.lines().find_map(|line| line.strip_prefix(name));
        if let Some(kind) = field("event: ") {
            let kind = if kind.starts_with("strandline.") { kind } else { "of an event" };
            facts.insert(format!("message {kind}: {}", if field("id: ").is_some() { "id" } else { "no id" }));
            note_json(&format!("message {kind}"), field("data: ").unwrap(), facts);
        }
    }
}

pub(super) fn note_metrics(text: &str, facts: &mut Facts) {
    for line in text.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            facts.insert(format!("metric {kind}"));
        } else if !line.starts_with('#') {
            // The values of these labels are not a part of the interface.
            let series = line.split(' ').next().unwrap();
            let is_open = series.contains("{status=") || series.contains("{le=");
            facts.insert(format!(
                "series {}",
                if is_open { series.split('"').next().unwrap() } else { series }
            ));
        }
    }
}
