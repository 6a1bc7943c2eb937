//! Serves a page that shows the journal live. All its files are part of the program, and the policy in the
//! headers forbids the browser to load any others. The policy also lets scripts insert data only as text, so
//! that markup in an event cannot run a script.

use axum::Router;
use axum::extract::OriginalUri;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;

use crate::problem::Problem;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const INDEX: &str = include_str!("index.html");

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, the media type and the text of each file.
const FILES: [(&str, &str, &str); 21] = [
    // A program that merges these routes may have its own `/index.html`.
    ("/strandline.html", HTML, INDEX),
    ("/page/icon.svg", "image/svg+xml", include_str!("icon.svg")),
    ("/page/page.css", CSS, include_str!("page.css")),
    ("/page/parts.css", CSS, include_str!("parts.css")),
    ("/page/api.js", SCRIPT, include_str!("api.js")),
    ("/page/dom.js", SCRIPT, include_str!("dom.js")),
    ("/page/events.js", SCRIPT, include_str!("events.js")),
    ("/page/followers.js", SCRIPT, include_str!("followers.js")),
    ("/page/history.js", SCRIPT, include_str!("history.js")),
    ("/page/journal.js", SCRIPT, include_str!("journal.js")),
    ("/page/json.js", SCRIPT, include_str!("json.js")),
    ("/page/link.js", SCRIPT, include_str!("link.js")),
    ("/page/listing.js", SCRIPT, include_str!("listing.js")),
    ("/page/metrics.js", SCRIPT, include_str!("metrics.js")),
    ("/page/page.js", SCRIPT, include_str!("page.js")),
    ("/page/payload.js", SCRIPT, include_str!("payload.js")),
    ("/page/publish.js", SCRIPT, include_str!("publish.js")),
    ("/page/rates.js", SCRIPT, include_str!("rates.js")),
    ("/page/subscriptions.js", SCRIPT, include_str!("subscriptions.js")),
    ("/page/times.js", SCRIPT, include_str!("times.js")),
    ("/page/verdict.js", SCRIPT, include_str!("verdict.js")),
];

/// Whether a request comes from the page.
pub(crate) fn has_sent(headers: &HeaderMap) -> bool {
    headers.contains_key(const { HeaderName::from_static("strandline-page") })
}

/// Returns the routes of the page. They need no token: the page asks the user for one, and sends it with its
/// requests.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let mut router = Router::new().route("/", get(start));
    for (path, media_type, text) in FILES {
        router = router.route(path, get(move || async move { file(media_type, text) }));
    }
    router.method_not_allowed_fallback(Problem::not_allowed)
}

/// Serves the page. Under a path such as `/bus`, its relative links would lead outside of that path. The
/// redirect names a file, because `Router::nest` does not pass `/bus/` on.
async fn start(OriginalUri(uri): OriginalUri) -> Response {
    match uri.path().rsplit('/').next().unwrap_or_default() {
        "" => file(HTML, INDEX).into_response(),
        folder => Redirect::temporary(&format!("./{folder}/strandline.html")).into_response(),
    }
}

fn file(media_type: &'static str, text: &'static str) -> impl IntoResponse {
    let headers = [
        (CONTENT_TYPE, media_type),
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (headers, text)
}
