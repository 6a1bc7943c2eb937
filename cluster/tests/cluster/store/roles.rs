//! Every route and method with every role, on a server and on a node.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use strandline::bus::SubscribeRequest;
use strandline_testkit::{PATIENCE, wait_until};

use super::places::{Kind, Place};
use super::posting;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Nobody,
    Read,
    Write,
    Admin,
}

use Role::{Admin, Nobody, Read, Write};

const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "QUERY"];
const JSON: &str = "Content-Type: application/json\r\n";
const PAGE: &str = "Accept: application/cloudevents-batch+json\r\n";
const APPEND: &str =
    r#"{"append":{"id":"00000000000000000000000000000001","events":[{"type":"t","source":"/s"}]}}"#;
const TURN: &str = r#"{"turn":"00000000000000000000000000000002"}"#;

/// The role that a request needs, its method, its route and query, its headers, and its body. `GET` stands for `HEAD`
/// too. The requests change the subscriptions that [`prepare`] creates, in this order.
const TABLE: &[(Role, &str, &str, &str, &str)] = &[
    (Nobody, "GET", "/healthz", "", ""),
    (Nobody, "GET", "/", "", ""),
    (Nobody, "GET", "/strandline.html", "", ""),
    (Nobody, "GET", "/page/page.js", "", ""),
    (Read, "GET", "/readyz", "", ""),
    (Read, "GET", "/metrics", "", ""),
    (Read, "GET", "/v1/journal", "", ""),
    (Read, "GET", "/v1/subscriptions", "", ""),
    (Read, "GET", "/v1/events", "", ""),
    (Read, "GET", "/v1/events?last_sequence=0", "Last-Event-ID: 1\r\n", ""),
    (Read, "GET", "/v1/events?after=0&tag=a", PAGE, ""),
    (Read, "POST", "/v1/store", JSON, r#"{"reads":[{"query":[{"tags":["a"]}],"after":0}]}"#),
    (Read, "POST", "/v1/store", JSON, r#"{"reads":[{"query":[{"tags":["a"]}],"after":0}],"wait_ms":1}"#),
    (Write, "POST", "/v1/store", JSON, APPEND),
    (Write, "POST", "/v1/store", JSON, TURN),
    (Write, "POST", "/v1/events?type=t&source=s", JSON, "{}"),
    (Write, "GET", "/v1/events?subscription=new", "", ""),
    (Write, "GET", "/v1/events?%73ubscription=encoded", "", ""),
    (Write, "GET", "/v1/events?subscription=ack&ack=auto", "Last-Event-ID: 1\r\n", ""),
    (Write, "POST", "/v1/subscriptions/{name}/ack", "", r#"{"sequence":1}"#),
    (Admin, "POST", "/v1/subscriptions/{name}/ack", "", r#"{"sequence":2,"force":true}"#),
    (Admin, "DELETE", "/v1/subscriptions/{name}", "", ""),
    (Admin, "POST", "/v1/compact", "", r#"{"max_age_ms":86400000,"dry_run":true}"#),
    (Admin, "POST", "/v1/compact", "", r#"{"max_age_ms":86400000}"#),
];

fn token_of(role: Role) -> String {
    format!("secret-of-the-role-{role:?}")
}

/// Stores two events, and subscribes to them. The name `ack` makes one path end like another.
fn prepare(kind: Kind) -> Place {
    let place = Place::new(kind);
    place.handle().append(&[posting("a", 1), posting("a", 2)]).unwrap();
    let client = strandline_http::client::Client::new(place.address(0)).unwrap();
    place.runtime().block_on(async {
        client.subscribe(SubscribeRequest::durable("ack").after(0)).recv().await.unwrap();
    });
    let lines = [Read, Write, Admin].map(|role| {
        let label = format!("{role:?}").to_lowercase();
        format!("someone {label} {}\n", token_of(role))
    });
    place.server(0).set_access(lines.concat().parse().unwrap());
    place
}

/// Returns the status, and the body of a refusal.
fn send(place: &Place, role: Role, method: &str, target: &str, headers: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(place.address(0).trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let target = target.replace("{name}", "ack");
    let token = match role {
        Nobody => String::new(),
        role => format!("Authorization: Bearer {}\r\n", token_of(role)),
    };
    let head = format!("{method} {target} HTTP/1.0\r\nHost: localhost\r\n{token}{headers}");
    write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();

    let mut answer = BufReader::new(stream);
    let mut text = String::new();
    answer.read_line(&mut text).unwrap();
    let status = text.split(' ').nth(1).unwrap().parse().unwrap();
    if status >= 400 {
        answer.read_to_string(&mut text).unwrap();
    }
    (status, text)
}

fn check(place: &Place, role: Role, needed: Role, request: [&str; 4], allowed: &[u16]) {
    let [method, target, headers, body] = request;
    let (status, text) = send(place, role, method, target, headers, body);
    let case = format!("{role:?}: {request:?}: {text}");
    assert!(!text.contains("secret"), "{case}");
    if role >= needed {
        assert!(allowed.contains(&status), "{case}");
    } else if role == Nobody {
        assert_eq!(status, 401, "{case}");
    } else {
        assert_eq!(status, 403, "{case}");
        // A forced acknowledgement lacks two roles, and the server names the first one before it reads the body.
        let named = if role == Read && target.ends_with("/ack") && method == "POST" { Write } else { needed };
        let words = format!("needs the role `{named:?}`").to_lowercase();
        assert!(
            method == "HEAD" || (text.contains(&words) && text.contains(r#""kind":"refused""#)),
            "{case}"
        );
    }
}

/// Returns the routes of the server. axum lists them only in its `Debug`.
fn routes(place: &Place) -> BTreeSet<String> {
    let described = format!("{:?}", place.server(0).router());
    let paths =
        described.split('"').filter(|text| text.starts_with('/') && !text.contains("__private__axum"));
    paths.map(String::from).collect()
}

/// Returns the route of a line in the table. One file of the page stands for all.
fn route_of(target: &str) -> &str {
    if target.starts_with("/page/") { "/page/" } else { target.split('?').next().unwrap() }
}

fn try_everything(place: &Place, role: Role) {
    for &(needed, method, target, headers, body) in TABLE {
        let methods = if method == "GET" { &["HEAD", "GET"][..] } else { &[method] };
        for method in methods {
            check(place, role, needed, [method, target, headers, body], &[200, 201, 204]);
        }
    }

    let routes = routes(place);
    let listed: BTreeSet<_> = TABLE.iter().map(|line| route_of(line.2)).collect();
    assert_eq!(routes.iter().map(|route| route_of(route)).collect::<BTreeSet<_>>(), listed);
    for route in &routes {
        let lines: Vec<_> = TABLE.iter().filter(|line| route_of(line.2) == route_of(route)).collect();
        let is_public = lines.iter().all(|line| line.0 == Nobody);
        for method in METHODS {
            let is_listed = lines.iter().any(|line| line.1 == method.replace("HEAD", "GET"));
            // A new method of a route would have another status than 405.
            match (is_listed, is_public) {
                (true, true) => check(place, role, Nobody, [method, route, "", ""], &[200]),
                (true, false) => {}
                (false, true) => check(place, role, Nobody, [method, route, JSON, "{}"], &[405]),
                (false, false) => check(place, role, Admin, [method, route, JSON, "{}"], &[405]),
            }
        }
    }
}

/// Returns the ends of the events, and the subscriptions, once no stream is open.
fn contents(place: &Place) -> String {
    let bus = place.bus(0);
    let is_closed = |status: &strandline::bus::SubscriptionStatus| status.state.label() == "SUSPENDED";
    wait_until("the streams have closed", || bus.subscriptions().iter().all(is_closed));
    let mut subscriptions = bus.subscriptions();
    // An idle journal writes a mark, which these bytes include.
    subscriptions.iter_mut().for_each(|status| status.lag_bytes = 0);
    format!("{:?} {:?} {subscriptions:?}", bus.events().first(), bus.events().durable_end())
}

fn each_request_needs_its_role(kind: Kind) {
    let place = prepare(kind);
    let before = contents(&place);
    try_everything(&place, Nobody);
    try_everything(&place, Read);
    assert_eq!(contents(&place), before);

    try_everything(&place, Write);
    assert_ne!(contents(&place), before);
    try_everything(&place, Admin);
}

#[test]
fn each_request_to_a_server_needs_its_role() {
    each_request_needs_its_role(Kind::Server);
}

#[test]
fn each_request_to_a_node_needs_its_role() {
    each_request_needs_its_role(Kind::Cluster);
}
