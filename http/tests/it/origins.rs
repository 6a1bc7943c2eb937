//! Tests the pages of named origins, and the headers that a proxy changes.

use strandline_http::Origin;

use crate::server::with_server;

#[test]
fn an_origin_gets_the_form_that_browsers_send() {
    for (given, sent) in [
        ("HTTPS://App.Example:443/", "https://app.example"),
        ("http://a:80", "http://a"),
        ("https://a:80", "https://a:80"),
        ("http://[0:0::1]:3000", "http://[::1]:3000"),
        ("http://[::1]", "http://[::1]"),
        ("tauri://localhost", "tauri://localhost"),
    ] {
        assert_eq!(given.parse::<Origin>().unwrap().to_string(), sent);
    }
    for (given, words) in [
        ("*", "wildcard"),
        ("https://*.example", "wildcard"),
        ("http://a,http://b", "by itself"),
        ("null", "any page"),
        ("file:///a.html", "any page"),
        ("", "scheme"),
        ("localhost:3000", "scheme"),
        ("https://a/app", "path"),
        ("https://u@a", "user"),
        ("https://a:99999", "port"),
        ("https://", "host"),
        ("https://ä.example", "ASCII"),
    ] {
        assert!(given.parse::<Origin>().unwrap_err().to_string().contains(words), "{given}");
    }
}

#[test]
fn a_page_behind_a_proxy_that_replaces_the_host_learns_the_remedy() {
    with_server(|running| async move {
        let headers = ["Origin: https://example.com:8443", "Sec-Fetch-Site: same-origin"];
        let answer = running.send("POST", "/v1/events", &headers, b"").await;
        answer.refuses(403, "`Origin: https://example.com:8443` differs from `Host: localhost`");
        answer.refuses(403, "Host $http_host");
        assert!(!answer.head.contains("access-control"), "{answer:?}");
        running.get("/bus/v1/events").await.refuses(404, "a proxy has to remove the path");
    });
}

#[test]
fn a_prefix_that_is_not_a_path_is_refused() {
    with_server(|running| async move {
        for prefix in ["bus", "//example.com", "/\\example.com", "/a?b", "https://example.com/bus"] {
            let header = format!("Strandline-Prefix: {prefix}");
            running.send("GET", "/v1/events", &[&header], b"").await.refuses(400, "is not a path");
        }
    });
}
