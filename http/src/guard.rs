//! Decides which requests the server accepts. Any page in a browser can send requests to this machine. The
//! server therefore refuses requests from pages of other origins, unless the operator has named them.
//!
//! Without a token, the server also refuses any `Host` other than `localhost` or a loopback address. This
//! prevents DNS rebinding: a page changes the address of its own host name to that of this machine. For the
//! browser, the page and the server then have the same origin.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use subtle::ConstantTimeEq;

use crate::origin::NamedOrigin;
use crate::parameters::header;
use crate::problem::Problem;

/// The rules that decide which requests the server accepts.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The token that clients have to send as `Authorization: Bearer TOKEN`. `None` accepts only requests to
    /// `localhost` or a loopback address.
    pub token: Option<Box<str>>,
    /// Whether to accept any `Host` without a token. Use this for a Unix socket, where file permissions
    /// control the access.
    pub any_host: bool,
    /// A text that identifies the directory of the bus. Clients can name the directory that they want to
    /// change: see [`Client::with_directory`](crate::client::Client::with_directory). The server refuses
    /// requests that name another directory.
    pub directory: Option<Box<str>>,
}

/// The header that names the directory that a client wants to change: see [`Guard::directory`].
pub(crate) const DIRECTORY: &str = "strandline-directory";

/// Hides the token, so that it cannot appear in a log.
impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let token = self.token.as_ref().map(|_| "(a secret)");
        f.debug_struct("Guard")
            .field("token", &token)
            .field("any_host", &self.any_host)
            .field("directory", &self.directory)
            .finish()
    }
}

/// Accepts a request if its `Host` is allowed. The files of the server's own web page need no other check,
/// because they contain no data of the bus.
pub(crate) async fn check_host(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    match guard.check_host(request.headers()) {
        Ok(_) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

/// Accepts a request if its `Host`, its origin, its directory and its token are all valid.
pub(crate) async fn check_client(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    match guard.refusal(&request) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

impl Guard {
    /// Returns the answer to a request that [`check_client`] does not accept.
    pub(crate) fn refusal(&self, request: &Request) -> Option<Response> {
        let is_origin_named = request.extensions().get::<NamedOrigin>().is_some();
        let checked = self.check_client(request.headers(), is_origin_named);
        let problem = checked.and_then(|()| check_intent(request)).err()?;
        let is_unauthorized = problem.status == StatusCode::UNAUTHORIZED;
        let mut response = problem.into_response();
        if is_unauthorized {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        Some(response)
    }

    pub(crate) fn check_client(&self, headers: &HeaderMap, is_origin_named: bool) -> Result<(), Problem> {
        let host = self.check_host(headers)?;
        if !is_origin_named {
            check_origin(headers, host)?;
        }
        self.check_directory(headers)?;
        self.check_token(headers)
    }

    fn check_host<'a>(&self, headers: &'a HeaderMap) -> Result<&'a str, Problem> {
        let mut hosts = headers.get_all(HOST).iter();
        let (Some(host), None) = (hosts.next(), hosts.next()) else {
            return Err(Problem::bad("the request needs exactly one `Host` header"));
        };
        let host = host.to_str().unwrap_or_default();
        if self.token.is_some() || self.any_host || is_this_machine(host) {
            return Ok(host);
        }
        let detail = "without a token, the bus only answers requests to localhost or a loopback address; use one of these in the URL, or start the server with --token-file";
        Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, detail))
    }

    fn check_directory(&self, headers: &HeaderMap) -> Result<(), Problem> {
        match header(headers, DIRECTORY)? {
            Some(wanted) if self.directory.as_deref() != Some(wanted) => {
                let detail = "this server has another directory open";
                Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, detail))
            }
            _ => Ok(()),
        }
    }

    fn check_token(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(token) = &self.token else { return Ok(()) };
        let shown = header(headers, AUTHORIZATION.as_str())?.unwrap_or_default();
        let (scheme, shown) = shown.split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("Bearer") && bool::from(shown.as_bytes().ct_eq(token.as_bytes())) {
            return Ok(());
        }
        Err(Problem::new(
            StatusCode::UNAUTHORIZED,
            "the token is missing or wrong; send `Authorization: Bearer TOKEN`, or use --token-file on the command line",
        ))
    }
}

/// Refuses requests from web pages of other origins. This includes pages from other ports of this machine,
/// which can belong to other programs. Browsers mark requests from such pages as `same-site`.
fn check_origin(headers: &HeaderMap, host: &str) -> Result<(), Problem> {
    let is_foreign =
        headers.get_all("sec-fetch-site").iter().any(|site| site != "same-origin" && site != "none");
    let is_own =
        |origin: &&str| origin.strip_prefix("http://").or(origin.strip_prefix("https://")) == Some(host);
    let mut origins = headers.get_all(ORIGIN).iter().map(|origin| origin.to_str().unwrap_or_default());
    // `Origin` must match `Host` even if the browser reports `same-origin`, because a proxy that replaces
    // `Host` also hides DNS rebinding.
    let remedy = match origins.find(|origin| !is_own(origin)) {
        None if !is_foreign => return Ok(()),
        Some(origin) if !is_foreign => format!(
            "`Origin: {origin}` differs from `Host: {host}`, so let your proxy pass `Host` on (nginx: `proxy_set_header Host $http_host`), or name the origin with `serve --allow-origin`"
        ),
        _ => "name the origin with `serve --allow-origin`".into(),
    };
    Err(Problem::new(
        StatusCode::FORBIDDEN,
        format!("a page of another origin cannot use this bus; {remedy}"),
    ))
}

/// Refuses a durable subscription unless a program has requested it. A browser also sends `GET` for links, images
/// and prefetches, and `Sec-Fetch-Site` does not always show the page that has caused these.
fn check_intent(request: &Request) -> Result<(), Problem> {
    let Some(query) = request.uri().query() else { return Ok(()) };
    let headers = request.headers();
    let is_unasked = ["sec-purpose", "purpose", "x-moz"].iter().any(|name| headers.contains_key(*name))
        || headers.get_all("sec-fetch-mode").iter().any(|mode| mode != "cors" && mode != "same-origin");
    let mut parameters = form_urlencoded::parse(query.as_bytes());
    if is_unasked && parameters.any(|(name, _)| name == "subscription") {
        let detail = "a link or a prefetch cannot use a durable subscription; use `EventSource` or `fetch`, or remove `subscription`";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail));
    }
    Ok(())
}

/// Returns whether `host`, with or without a port, is `localhost` or a loopback address.
fn is_this_machine(host: &str) -> bool {
    let name = match host.strip_prefix('[').and_then(|host| host.split_once(']')) {
        Some((address, rest)) if rest.is_empty() || rest.starts_with(':') => address,
        Some(_) => return false,
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    let address = name.parse::<IpAddr>();
    name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}
