//! The forms of an address, and the secrets in it.

use strandline_core::remote::{Endpoint, ServerAddress, hide_secrets, percent_decode};

fn parse(text: &str) -> ServerAddress {
    let [address] = ServerAddress::parse_list(text).unwrap().try_into().unwrap();
    address
}

#[test]
fn a_url_names_a_host_and_a_port() {
    for (url, host, port, has_tls) in [
        ("http://a", "a", 80, false),
        ("HTTPS://A-b_c.example.:/", "a-b_c.example.", 443, true),
        ("https://[::1]:7", "::1", 7, true),
        ("http://[::1%lo]", "::1%lo", 80, false),
    ] {
        assert_eq!(parse(url).endpoint, Endpoint::Tcp { host: host.into(), port, has_tls });
    }
    assert_eq!(parse("unix:/a,b").endpoint, Endpoint::Unix("/a,b".into()));
}

#[test]
fn only_the_login_has_the_credentials() {
    for (credentials, login) in [("me", "me:"), ("m%65:p%2Fw", "me:p/w"), ("me:5%@,x", "me:5%@,x")] {
        let address = parse(&format!("http://{credentials}@a:7/base/"));
        assert_eq!(address.login, Some(login.into()));
        assert_eq!(address.name, "http://***@a:7/base/");
        assert_eq!(address.authority, "a:7");
        assert_eq!(address.base, "/base");
    }
    assert_eq!(parse("http://a").login, None);
    assert_eq!([b"%4".as_slice(), b"%4x", b"%ff"].map(percent_decode), [None, None, Some(vec![255])]);
}

#[test]
fn a_comma_separates_addresses_only_before_a_scheme() {
    let list = ServerAddress::parse_list("http://a/x,y, https://b,http://c").unwrap();
    assert!(list.iter().map(|address| &address.name).eq(["http://a/x,y", "https://b", "http://c"]));
}

#[test]
fn other_forms_are_refused() {
    let long = "a".repeat(64);
    let hosts = ["", "a..b", "a!", &long, "a:65536", "[a]", "[::1", "[::1]7", "[::1%]"];
    let paths = ["a/x y", "a/\u{1}", "a/?x", "a/#x", "a/<x>"];
    for rest in hosts.into_iter().chain(paths) {
        assert!(ServerAddress::parse_list(&format!("http://{rest}")).is_err(), "{rest}");
    }
    for text in ["", "a:7", "unix:", "unix:a\0", "unix:a,http://b", "http://b,unix:a"] {
        assert!(ServerAddress::parse_list(text).is_err(), "{text}");
    }
}

#[test]
fn a_message_shows_neither_credentials_nor_parameters() {
    for (address, shown) in [
        ("http://a?token=x", "http://a?***"),
        ("http://a?token=x@y", "http://***"),
        ("https://me:eA==@a;x", "https://***@a;***"),
        ("me:x@a", "***@a"),
    ] {
        assert_eq!(hide_secrets(address), shown);
        assert_eq!(ServerAddress::parse_list(address).unwrap_err().name, shown);
    }
}
