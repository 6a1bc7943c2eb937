//! The addresses of servers, as all clients read them.

use strandline_core::remote::{Endpoint, ServerAddress};

#[test]
fn an_address_names_its_endpoint_and_its_path() {
    let tcp = |host: &str, port, has_tls| Endpoint::Tcp { host: host.into(), port, has_tls };
    for (text, endpoint, authority, base) in [
        ("http://a", tcp("a", 80, false), "a", ""),
        ("HTTPS://A.b./bus/", tcp("a.b.", 443, true), "A.b.", "/bus"),
        ("http://u:p@w@my_host:1/x,y", tcp("my_host", 1, false), "my_host:1", "/x,y"),
        ("http://[fe80::1%eth0]:2", tcp("fe80::1%eth0", 2, false), "[fe80::1%eth0]:2", ""),
        ("https://[::1]:7", tcp("::1", 7, true), "[::1]:7", ""),
        ("unix:a, b,unix:c", Endpoint::Unix("a, b,unix:c".into()), "localhost", ""),
    ] {
        let [address] = ServerAddress::parse_list(text).unwrap().try_into().unwrap();
        assert_eq!((address.endpoint, &*address.authority, &*address.base), (endpoint, authority, base));
    }
}

#[test]
fn each_address_of_a_list_has_its_own_login() {
    let list = ServerAddress::parse_list("http://%61:b%2C,@a, http://b,https://100%@c").unwrap();
    let logins = Vec::from_iter(list.iter().map(|address| address.login.as_deref()));
    assert_eq!(logins, [Some(&b"a:b,,"[..]), None, Some(b"100%:")]);
    assert_eq!(format!("{list:?}"), r#"["http://***@a", "http://b", "https://***@c"]"#);
}

#[test]
fn an_invalid_address_is_shown_without_its_secrets() {
    for (text, shown) in [
        ("http://a/?token=secret", "http://a/?***"),
        ("http://a/x secret", "http://a/x ***"),
        (" http://a\n", " http://a\n"),
        ("  http://a?secret", "  http://a?***"),
        ("http://a#secret", "http://a#***"),
        ("http://a?token=se@cret", "http://***"),
        ("http://a;secret", "http://a;***"),
        ("http://a token=secret", "http://a ***"),
        ("http://a token=@secret", "http://***"),
        ("http://u:secret==@a:99999", "http://***@a:99999"),
        ("http://u:se/cret@a", "http://***@a"),
        ("http://b,unix:a", "unix:a"),
        ("ftp://u:secret@a", "***@a"),
        ("unix:a,http://u:secret@b", "unix:a"),
    ] {
        assert_eq!(ServerAddress::parse_list(text).unwrap_err().name, shown);
    }
    for text in [
        "",
        "unix:",
        "unix:\0",
        "http://",
        "http://a..b",
        "http://a,b",
        "http://[a]",
        "http://a/\0",
        "http://a/<",
        "http://a:",
        "http://a/\u{1}",
        "http://[::1",
        "http://[::1]7",
        "http://[::1%]",
        &format!("http://{}", "a".repeat(64)),
    ] {
        assert_eq!(ServerAddress::parse_list(text).unwrap_err().name, text);
    }
}
