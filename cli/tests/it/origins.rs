//! The flag `serve --allow-origin`.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use crate::http::serve;
use crate::program::Place;

const APP: &str = "Origin: https://app.example\r\nSec-Fetch-Site: cross-site";
const ALLOWED: &str = "access-control-allow-origin: https://app.example\n";

/// Returns the head of an answer in lower case.
fn head(address: &str, request: &str, headers: &[&str]) -> String {
    let mut stream = TcpStream::connect(address.strip_prefix("http://").unwrap()).unwrap();
    write!(stream, "{request} HTTP/1.1\r\n{}\r\n\r\n", headers.join("\r\n")).unwrap();
    let lines = BufReader::new(stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
    lines.map(|line| line.to_ascii_lowercase() + "\n").collect()
}

#[test]
fn a_named_origin_can_read_every_answer_but_needs_the_token() {
    let place = Place::new();
    let token = place.sibling("token");
    fs::write(&token, "0123456789abcdef").unwrap();
    let flags = [
        "--allow-origin=http://b",
        "--allow-origin=https://app.example/",
        "--token-file",
        token.to_str().unwrap(),
    ];
    let (_server, address) = serve(&place, "127.0.0.1:0", &flags);
    let bearer = "Authorization: Bearer 0123456789abcdef";
    let preflight =
        "Access-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: authorization,ce-x";
    for (request, header, wanted) in [
        ("OPTIONS /v1/events", preflight, [" 204 ", "access-control-allow-headers: authorization,ce-x"]),
        ("GET /v1/events", bearer, [" 200 ", "text/event-stream"]),
        ("GET /v1/events", "X: y", [" 401 ", "strandline-history"]),
        ("GET /v1/events", preflight, [" 401 ", "link"]),
        ("POST /v1/events", bearer, [" 415 ", "retry-after"]),
        ("GET /nothing", bearer, [" 404 ", "strandline-last-seen"]),
    ] {
        let head = head(&address, request, &["Host: bus.example", APP, header]);
        assert!(wanted.iter().chain(&[ALLOWED, "vary: origin\n"]).all(|it| head.contains(it)), "{head}");
    }
}

#[test]
fn other_origins_and_other_hosts_stay_refused() {
    let place = Place::new();
    let (_server, address) = serve(&place, "127.0.0.1:0", &["--allow-origin", "https://app.example"]);
    for other in [
        "Origin: http://app.example",
        "Origin: https://app.example:8443",
        "Origin: https://app.example.org",
        "Origin: null",
        "Origin: https://app.example\r\nOrigin: https://other.example",
        "Sec-Fetch-Site: cross-site",
    ] {
        for request in ["GET /v1/journal", "OPTIONS /v1/events"] {
            let head =
                head(&address, request, &["Host: localhost", other, "Access-Control-Request-Method: GET"]);
            assert!(head.contains(" 403 ") && head.contains("vary: origin"), "{other}: {head}");
            assert!(!head.contains("access-control"), "{other}: {head}");
        }
    }
    assert!(head(&address, "GET /v1/journal", &["Host: app.example", APP]).contains(" 421 "));
}

#[test]
fn a_wildcard_is_refused_before_the_directory_is_made() {
    let place = Place::new();
    let ran = place.run("serve", &["--allow-origin", "*"]);
    assert!(ran.code == 2 && ran.err.contains("without a wildcard; write SCHEME://HOST"), "{ran:?}");
    assert!(!place.journal.exists());
}
