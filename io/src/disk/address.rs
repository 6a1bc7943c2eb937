//! Recognises the address of a server in the place of a directory. Otherwise, `http://host` would become the
//! local directory `http:`, and each machine would silently have its own store.

use std::net::IpAddr;
use std::path::Path;

use strandline_core::remote::hide_secrets;

/// The end of each error about an address.
pub(crate) const NEXT_STEP: &str = "pass the directory of that server; to reach a server by its address, use \
    `strandline pub` and `strandline sub`, or `strandline_http::connect` in Rust; for a directory with this name, put \
    `./` before it";

/// The default port of a server, and the usual ones of a proxy. They make an address of any name.
const KNOWN_PORTS: [u16; 3] = [7878, 8080, 8443];

/// Returns the address in a path, without its credentials. Returns `None` for an ordinary path, and for any path
/// that exists, because a directory with such a name may contain events.
///
/// Only the first component counts, so a path that begins with `/` or `./` is never an address.
#[must_use]
pub fn address_in(path: &Path) -> Option<String> {
    let text = path.to_string_lossy();
    if !begins_with_address(&text) || path.symlink_metadata().is_ok() {
        return None;
    }
    // Some files of environment variables keep the quotes around a value.
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '"' | '\'');
    Some(hide_secrets(text.trim_matches(is_padding)))
}

/// Whether a word of the first component is an address, whatever quotes, brackets or other words surround it.
fn begins_with_address(path: &str) -> bool {
    // The backslash of an escaped quote does not end a component.
    let path = path.to_ascii_lowercase().replace("\\\"", "\"");
    let component = path.split(['/', '\\']).next().unwrap_or_default();
    let words = words_of(component);

    let has_slash = component.len() < path.len();
    let is_url = words.last().is_some_and(|word| is_scheme(word)) && (has_slash || words.len() == 1);
    let is_socket = words.iter().any(|word| word.starts_with("unix:"));
    let endpoints: Vec<_> = words.iter().copied().filter_map(Endpoint::parse).collect();
    let is_list = endpoints.iter().filter(|endpoint| endpoint.is_plausible()).count() > 1;
    is_url || is_socket || is_list || endpoints.iter().any(Endpoint::is_server)
}

/// Splits at each character that cannot be in a scheme, a host or a port. Only IPv6 keeps its closing bracket.
fn words_of(component: &str) -> Vec<&str> {
    let is_separator = |c: char| !c.is_alphanumeric() && !"+-._:]".contains(c);
    let words = component.split(is_separator).map(|word| word.trim_end_matches([']', '.']));
    words.filter(|word| !word.is_empty()).collect()
}

/// Whether this is the text before the slashes of a URL. A single letter is a drive of Windows.
fn is_scheme(item: &str) -> bool {
    let Some(name) = item.strip_suffix(':') else { return false };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.' | ':');
    name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(is_allowed)
}

/// A word of the form `HOST:PORT`.
struct Endpoint<'a> {
    host: &'a str,
    port: u16,
}

impl<'a> Endpoint<'a> {
    fn parse(word: &'a str) -> Option<Self> {
        let (host, port) = word.rsplit_once(':')?;
        Some(Self { host: host.trim_end_matches([']', '.']), port: port.parse().ok()? })
    }

    const fn is_plausible(&self) -> bool {
        matches!(self.port, 80 | 443 | 1024..)
    }

    /// Whether this is a server even outside a list. Names such as `tenant:4711` and `backup-12:30` are not.
    fn is_server(&self) -> bool {
        let is_machine = self.host == "localhost" || self.host.parse::<IpAddr>().is_ok();
        let last_label = self.host.rsplit_once('.').map(|(_, label)| label);
        let is_domain = last_label.is_some_and(|label| label.chars().all(|c| c.is_alphabetic() || c == '-'));
        is_machine || KNOWN_PORTS.contains(&self.port) || (is_domain && self.is_plausible())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(path: &str) -> Option<String> {
        address_in(Path::new(path))
    }

    #[test]
    fn every_spelling_of_an_address_is_recognised() {
        for address in [
            "http://a:7878",
            "https://example.com/store",
            "HTTP://A",
            "http:/a",
            r"http:\a",
            "http:",
            "nats://a:4222",
            "postgresql+psycopg://a/events",
            "jdbc:postgresql://a/events",
            "http://a:1,http://b:2",
            "a:1, http://b:2",
            " \thttp://a",
            "\"http://a\"",
            "unix:/run/bus.sock",
            "UNIX:bus.sock",
            "localhost:80",
            "127.0.0.1:9000",
            "127.0.0.1:9000/v1/events",
            "[::1]:9000",
            "a:7878,b:7878",
            "user:secret@localhost:9000",
            "events.example.com:443",
            "events.my-shop:9000/store",
            "events:8080",
            "node1:7001 node2:7002",
            "localhost:9000?token=a",
        ] {
            assert!(shown(address).is_some(), "{address}");
        }
    }

    #[test]
    fn an_address_is_recognised_whatever_surrounds_it() {
        for pattern in [
            "[%]",
            "[%,%]",
            r#"["%", "%"]"#,
            r#""[\"%\"]""#,
            "[\n  '%'\n]",
            "('%',)",
            "{%}",
            "<%>",
            "`%`",
            "“%”",
            "b'%'",
            "- %",
            "%;%",
            "STORE=%",
            "url: %",
            r#"{"url":"%"}"#,
            "\u{feff}%",
            "listening on %",
        ] {
            for address in ["https://a", "unix:a", "a:7878", "[::1]:9000", "a.example:9000"] {
                let path = pattern.replace('%', address);
                assert!(shown(&path).is_some(), "{path}");
            }
        }
    }

    #[test]
    fn other_paths_remain_directories() {
        for path in [
            "",
            "http",
            "./http:",
            "./http://a",
            "/data/http://a",
            "data/localhost:7878",
            "C:",
            r"C:\data",
            "c://data",
            r"\\?\C:\data",
            "tenant:42",
            "room:a/events",
            "2026-12-31T12:00:00",
            "a,b",
            "tenant:4711",
            "orders.v2:2026",
            "orders.db:1",
            "example.com",
            "[old] events (copy)",
            "notes: march/events",
            "day=2026-12-31 12:30,13:30",
        ] {
            assert_eq!(shown(path), None, "{path}");
        }
    }

    #[test]
    fn credentials_are_not_shown() {
        for (address, expected) in [
            (" http://a:7878,http://b:7878\n", "http://a:7878,http://b:7878"),
            ("postgres://user:secret@a/events", "***@a/events"),
            ("nats://secret@a,nats://se/c@ret@b", "***@b"),
            ("http://a?token=secret", "http://a?***"),
            ("http://user:se?cret@a", "http://***"),
            ("url=http://a token=secret", "url=***"),
            ("http://a?token=se@cret", "http://***"),
        ] {
            assert_eq!(shown(address).unwrap(), expected);
        }
    }
}
