//! Recognises the address of a server in the place of a directory. Otherwise, `http://host` would become the
//! local directory `http:`, and each machine would silently have its own store.

use std::net::IpAddr;
use std::path::Path;

/// The end of each error about an address.
pub(crate) const NEXT_STEP: &str = "to reach a server, use `strandline pub` and `strandline sub`, or \
    `strandline_http::connect` in Rust; for a directory with this name, put `./` before it";

/// The port on which a server listens by default.
const DEFAULT_PORT: u16 = 7878;

/// Returns the address in a path, without its credentials. Returns `None` for an ordinary path, and for any path
/// that exists, because a directory with such a name may contain events.
///
/// Only the first component counts, so a path that begins with `/` or `./` is never an address.
#[must_use]
pub fn address_in(path: &Path) -> Option<String> {
    let text = path.to_string_lossy();
    let first_component = text.split(['/', '\\']).next()?;
    // Some files of environment variables keep the quotes around a value.
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '"' | '\'');
    let mut items = first_component.split(',').map(|item| item.trim_matches(is_padding));
    if !items.any(is_address) || path.symlink_metadata().is_ok() {
        return None;
    }
    Some(without_credentials(text.trim_matches(is_padding)))
}

fn is_address(item: &str) -> bool {
    let item = item.to_ascii_lowercase();
    item.starts_with("unix:") || is_scheme(&item) || is_host_and_port(&item)
}

/// Whether this is the text before the slashes of a URL. A single letter is a drive of Windows.
fn is_scheme(item: &str) -> bool {
    let Some(name) = item.strip_suffix(':') else { return false };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.' | ':');
    name.len() > 1 && name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.chars().all(is_allowed)
}

/// Whether this can only be a server. Names such as `tenant:42` and `backup-12:30` remain directories.
fn is_host_and_port(item: &str) -> bool {
    let without_user = item.rsplit('@').next().unwrap_or(item);
    let Some((host, port)) = without_user.rsplit_once(':') else { return false };
    let Ok(port) = port.parse::<u16>() else { return false };
    let is_ip = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_ip || host == "localhost" || port == DEFAULT_PORT
}

/// Removes the parameters, and everything before the last `@`. A password can contain any character.
fn without_credentials(address: &str) -> String {
    let end = address.find(['?', '#', ';']).unwrap_or(address.len());
    match address.rfind('@') {
        None => address[..end].to_string(),
        Some(at) if at < end => format!("...{}", &address[at..end]),
        Some(_) => "the path".to_string(),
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
        ] {
            assert!(shown(address).is_some(), "{address}");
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
        ] {
            assert_eq!(shown(path), None, "{path}");
        }
    }

    #[test]
    fn credentials_are_not_shown() {
        for (address, expected) in [
            (" http://a:7878,http://b:7878\n", "http://a:7878,http://b:7878"),
            ("postgres://user:secret@a/events", "...@a/events"),
            ("nats://secret@a,nats://se/c@ret@b", "...@b"),
            ("http://a?token=secret", "http://a"),
            ("http://user:se?cret@a", "the path"),
            ("http://a?token=se@cret", "the path"),
        ] {
            assert_eq!(shown(address).unwrap(), expected);
        }
    }
}
