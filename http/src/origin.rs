//! Lets the web pages of named origins use the bus (CORS).

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

/// The headers of answers that a browser would hide from a page of another origin.
const EXPOSED: &str = "Link, Retry-After, WWW-Authenticate, Strandline-First, Strandline-History, Strandline-Known, Strandline-Last-Seen, Strandline-Store";
/// The time for which a browser can reuse the answer to a preflight request, in seconds.
const PREFLIGHT_SECONDS: u16 = 600;

/// The origin of a web page, such as `https://app.example.com` or `http://localhost:3000`. Create it with
/// [`str::parse`], and pass it to [`Server::allow_origins`](crate::Server::allow_origins).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

/// The reason why a text is not an [`Origin`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; write SCHEME://HOST or SCHEME://HOST:PORT, such as https://app.example.com")]
pub struct OriginError(&'static str);

/// Gives the origin the form in which browsers send it: in lower case, and without a default port.
impl FromStr for Origin {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, OriginError> {
        let check = |is_valid: bool, why| if is_valid { Ok(()) } else { Err(OriginError(why)) };
        let consists_of = |text: &str, others: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };

        let text = text.to_ascii_lowercase();
        check(!text.contains(['*', ',']), "each origin has to be named by itself, without a wildcard")?;
        check(text != "null" && !text.starts_with("file:"), "any page can have the origin of a local file")?;
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        check(consists_of(scheme, "+-."), "the scheme is missing")?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        check(!rest.contains(['/', '?', '#', '@']), "an origin has no path, query or user")?;

        let (host, port) = match rest.rsplit_once(':') {
            // A colon inside brackets belongs to an IPv6 address.
            Some((host, port)) if !rest.ends_with(']') => (host, Some(port.parse::<u16>())),
            _ => (rest, None),
        };
        let port = port.transpose().map_err(|_| OriginError("the port is not a number up to 65535"))?;
        let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let address = in_brackets.and_then(|text| text.parse::<Ipv6Addr>().ok());
        check(
            address.is_some() || consists_of(host, "-._"),
            "the host is not an address or a name in ASCII",
        )?;

        let host = address.map_or_else(|| host.to_string(), |address| format!("[{address}]"));
        Ok(Self(match (scheme, port) {
            (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
            (_, Some(port)) => format!("{scheme}://{host}:{port}"),
        }))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Marks a request from a page of a named origin, so that the guard does not refuse it as foreign.
#[derive(Clone, Copy)]
pub(crate) struct NamedOrigin;

/// Returns the origin of a request, if it is one of `allowed`.
pub(crate) fn named<'a>(allowed: &[Origin], headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
    let mut origins = headers.get_all(ORIGIN).iter();
    let (Some(origin), None) = (origins.next(), origins.next()) else { return None };
    allowed.iter().any(|allowed| *origin == allowed.0).then_some(origin)
}

/// Answers the preflight requests of named origins, and lets their pages read all other answers.
pub(crate) async fn share(
    State(allowed): State<Arc<[Origin]>>,
    mut request: Request,
    next: Next,
) -> Response {
    let origin = named(&allowed, request.headers()).cloned();
    let is_preflight =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = match origin {
        // A browser sends no token with this request.
        Some(_) if is_preflight => preflight(request.headers()),
        Some(_) => {
            request.extensions_mut().insert(NamedOrigin);
            next.run(request).await
        }
        None => next.run(request).await,
    };

    let headers = response.headers_mut();
    headers.append(VARY, HeaderValue::from_static("Origin"));
    if let Some(origin) = origin {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
    }
    response
}

fn preflight(request: &HeaderMap) -> Response {
    let mut headers = HeaderMap::new();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD, POST, DELETE"));
    headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS.into());
    // No list could be complete, because each attribute of a CloudEvent can be a header.
    for wanted in request.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
    }
    headers.insert(VARY, HeaderValue::from_static("Access-Control-Request-Headers"));
    (StatusCode::NO_CONTENT, headers).into_response()
}
