//! Reads the addresses of servers for all clients, and keeps their secrets out of messages.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::net::Ipv6Addr;

/// The header `User-Agent` of all clients. Some firewalls refuse a request without one.
pub const USER_AGENT: &str = concat!("strandline/", env!("CARGO_PKG_VERSION"));

const HTTP: &str = "http://";
const HTTPS: &str = "https://";
const UNIX: &str = "unix:";
/// The longest part of a name between two dots.
const LABEL_BYTES_MAX: usize = 63;

/// The way to one server.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerAddress {
    /// The address for messages, without secrets.
    pub name: String,
    /// What to connect to.
    pub endpoint: Endpoint,
    /// The header `Host`. Proxies log it, so it has no credentials.
    pub authority: String,
    /// The path under which the server is mounted, or an empty string.
    pub base: String,
    /// `USER:PASSWORD` for Basic authentication.
    pub login: Option<Vec<u8>>,
}

/// The other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// A port of a host.
    Tcp {
        /// A name, or an IP address without brackets.
        host: String,
        /// The port.
        port: u16,
        /// Whether the connection needs TLS.
        has_tls: bool,
    },
    /// The path of a Unix socket.
    Unix(String),
}

/// A text that is not the address of a server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{name}` is not the address of a server; use http://HOST:PORT, https://HOST:PORT, or a single unix:PATH"
)]
pub struct InvalidAddress {
    /// The text, without secrets.
    pub name: String,
}

impl ServerAddress {
    /// Parses one `unix:PATH`, or URLs that are separated by commas. Returns at least one address.
    ///
    /// # Errors
    /// Returns the first address that has another form.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, InvalidAddress> {
        let invalid = |text| InvalidAddress { name: hide_secrets(text) };
        let list = split(text);
        // The path of a socket can contain commas, but a URL after one is a mistake.
        let has_url = list.iter().any(|address| scheme_of(address) != Some(UNIX));
        if !has_url && let Some(path) = text.strip_prefix(UNIX) {
            let socket = Self::of_socket(path).ok_or_else(|| invalid(text))?;
            return Ok(vec![socket]);
        }
        list.into_iter().map(|url| Self::of_url(url).ok_or_else(|| invalid(url))).collect()
    }

    fn of_socket(path: &str) -> Option<Self> {
        if path.is_empty() || path.contains('\0') {
            return None;
        }
        Some(Self {
            name: format!("{UNIX}{}", hide_after(path, |c| c == '?')),
            endpoint: Endpoint::Unix(path.into()),
            authority: "localhost".into(),
            base: String::new(),
            login: None,
        })
    }

    fn of_url(url: &str) -> Option<Self> {
        if url.contains(|c: char| c.is_control() || c.is_whitespace() || "?#".contains(c)) {
            return None;
        }
        let scheme = scheme_of(url).filter(|scheme| *scheme != UNIX)?;
        let has_tls = scheme == HTTPS;
        let rest = &url[scheme.len()..];
        let (place, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if path.contains(['<', '>', '`']) {
            return None;
        }

        let (credentials, authority) = place.rsplit_once('@').unwrap_or(("", place));
        let (host, port) = split_host(authority)?;
        let port = match port {
            "" if has_tls => 443,
            "" => 80,
            _ => port.strip_prefix(':')?.parse().ok()?,
        };
        Some(Self {
            name: hide_secrets(url),
            endpoint: Endpoint::Tcp { host: host.to_ascii_lowercase(), port, has_tls },
            authority: authority.into(),
            base: path.trim_end_matches('/').into(),
            login: (!credentials.is_empty()).then(|| decode_login(credentials)),
        })
    }
}

impl fmt::Debug for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

fn scheme_of(text: &str) -> Option<&'static str> {
    let begins_with =
        |scheme: &&str| text.get(..scheme.len()).is_some_and(|it| it.eq_ignore_ascii_case(scheme));
    [HTTP, HTTPS, UNIX].into_iter().find(begins_with)
}

/// Splits a list at each comma that precedes a scheme. Other commas belong to a path or a password.
fn split(addresses: &str) -> Vec<&str> {
    let mut list = Vec::new();
    let mut start = 0;
    for (comma, _) in addresses.match_indices(',') {
        let rest = addresses[comma + 1..].trim_start();
        if scheme_of(rest).is_some() {
            list.push(&addresses[start..comma]);
            start = addresses.len() - rest.len();
        }
    }
    list.push(&addresses[start..]);
    list
}

/// Returns a valid host, and the text after it.
fn split_host(authority: &str) -> Option<(&str, &str)> {
    if let Some(bracketed) = authority.strip_prefix('[') {
        let (host, rest) = bracketed.split_once(']')?;
        let (ip, zone) = host.split_once('%').unwrap_or((host, "0"));
        let is_valid = ip.parse::<Ipv6Addr>().is_ok() && is_name(zone);
        return is_valid.then_some((host, rest));
    }
    let (host, rest) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
    is_name(host).then_some((host, rest))
}

fn is_name(host: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let is_label =
        |label: &str| (1..=LABEL_BYTES_MAX).contains(&label.len()) && label.chars().all(is_allowed);
    host.strip_suffix('.').unwrap_or(host).split('.').all(is_label)
}

/// Decodes `USER:PASSWORD` or `USER`. A part that is not percent-encoded stays as it is.
fn decode_login(credentials: &str) -> Vec<u8> {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let decode = |part: &str| percent_decode(part.as_bytes()).unwrap_or_else(|| part.into());
    [decode(user), decode(password)].join(&b':')
}

/// Replaces each `%XX` by its byte. Returns `None` if a `%` lacks its two digits.
#[must_use]
pub fn percent_decode(text: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.iter();
    while let Some(byte) = rest.next() {
        if *byte == b'%' {
            let high = digit(rest.next()?)?;
            let low = digit(rest.next()?)?;
            bytes.push(u8::try_from(high * 16 + low).ok()?);
        } else {
            bytes.push(*byte);
        }
    }
    Some(bytes)
}

/// Hides the credentials and the parameters of an address. It can be invalid, and a password can have any character.
#[must_use]
pub fn hide_secrets(address: &str) -> String {
    let Some((before, place)) = address.rsplit_once('@') else {
        return hide_after(address, may_precede_secret);
    };
    let scheme = scheme_of(address).unwrap_or_default();
    // The `@` may belong to a token. A password in Base64 ends with `=`.
    if before.trim_end_matches('=').contains(may_precede_secret) {
        return format!("{scheme}***");
    }
    format!("{scheme}***@{}", hide_after(place, may_precede_secret))
}

/// A secret can follow each of these, also if several settings were pasted together.
fn may_precede_secret(c: char) -> bool {
    c.is_ascii_whitespace() || "?#;={".contains(c)
}

/// Hides the text after its first mark, which must be ASCII.
fn hide_after(text: &str, is_mark: fn(char) -> bool) -> String {
    // Spaces around an address are a usual mistake, which the message has to show.
    let start = text.len() - text.trim_start().len();
    match text.trim().find(is_mark) {
        Some(mark) => format!("{}***", &text[..=start + mark]),
        None => text.into(),
    }
}
