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
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::access::{Access, Caller, Role, Tokens, role_of_route};
use crate::origin::NamedOrigin;
use crate::parameters::header;
use crate::problem::Problem;

/// The rules that decide which requests the server accepts.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The token that clients have to send as `Authorization: Bearer TOKEN`. It has all rights. With a placeholder such
    /// as `${TOKEN}`, which is easy to guess, the server refuses every client.
    /// [`Server::set_access`](crate::Server::set_access) replaces it.
    ///
    /// `None` accepts only requests to `localhost` or a loopback address. The role `admin` then needs
    /// [a secret](crate::Server::set_admin_secret).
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

/// Applies a [`Guard`] with the current tokens.
#[derive(Debug)]
pub(crate) struct Gate {
    any_host: bool,
    directory: Option<Box<str>>,
    pub(crate) tokens: Arc<Tokens>,
}

/// Accepts a request if its `Host` is allowed. The files of the server's own web page need no other check,
/// because they contain no data of the bus.
pub(crate) async fn check_host(State(gate): State<Arc<Gate>>, request: Request, next: Next) -> Response {
    match gate.check_host(request.headers()) {
        Ok(_) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}

/// Passes a request on with its [`Caller`], if the gate admits it.
pub(crate) async fn check_client(
    State(gate): State<Arc<Gate>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let caller = gate.admit(&request)?;
    request.extensions_mut().insert(caller);
    Ok(next.run(request).await)
}

impl Gate {
    pub(crate) fn new(guard: &Guard) -> Self {
        let tokens = Tokens::new(guard.token.as_deref().map(Access::of_token));
        Self { any_host: guard.any_host, directory: guard.directory.clone(), tokens }
    }

    /// Admits a request if its `Host`, its origin and its directory are valid, and its token has the role of its route.
    pub(crate) fn admit(&self, request: &Request) -> Result<Caller, Problem> {
        let is_origin_named = request.extensions().get::<NamedOrigin>().is_some();
        let role = role_of_route(request.method(), request.uri().path());
        let caller = self.check_client(request.headers(), is_origin_named, role)?;
        check_intent(request)?;
        Ok(caller)
    }

    pub(crate) fn check_client(
        &self,
        headers: &HeaderMap,
        is_origin_named: bool,
        role: Role,
    ) -> Result<Caller, Problem> {
        let host = self.check_host(headers)?;
        if !is_origin_named {
            check_origin(headers, host)?;
        }
        self.check_directory(headers)?;

        let (token, role) = if self.tokens.are_needed() {
            (token_in(headers)?, role)
        } else {
            // A header without the secret may be meant for a proxy. Each action that needs `admin` asks for it itself,
            // so a wrong method gets 405 instead of a request for the secret.
            (token_in(headers).unwrap_or_default(), role.min(Role::Write))
        };
        let caller = self.tokens.caller(token);
        caller.require(role)?;
        Ok(caller)
    }

    fn check_host<'a>(&self, headers: &'a HeaderMap) -> Result<&'a str, Problem> {
        let mut hosts = headers.get_all(HOST).iter();
        let (Some(host), None) = (hosts.next(), hosts.next()) else {
            return Err(Problem::bad("the request needs exactly one `Host` header"));
        };
        let host = host.to_str().unwrap_or_default();
        if self.any_host || self.tokens.are_needed() || is_this_machine(host) {
            return Ok(host);
        }
        let detail = "without a token, the bus only answers requests to localhost or a loopback address; use one of these in the URL, or start the server with --access-file or --token-file";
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
}

fn token_in(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let credentials = header(headers, AUTHORIZATION.as_str())?.unwrap_or_default();
    let (scheme, token) = credentials.split_once(' ').unwrap_or_default();
    Ok(scheme.eq_ignore_ascii_case("Bearer").then_some(token.trim_start_matches(' ')))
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
