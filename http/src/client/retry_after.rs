//! The pause that a server, or a proxy in front of it, requests with `Retry-After`.

use std::time::Duration;

use axum::http::header::{CONTENT_TYPE, DATE, RETRY_AFTER};
use axum::http::{HeaderMap, Response};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use strandline_core::remote::AskedPause;

/// Returns the pause that a response asks for.
pub(super) fn asked_in<B>(response: &Response<B>) -> Option<AskedPause> {
    let seconds = seconds_in(response.headers())?;
    let pause = Duration::try_from_secs_f64(seconds.clamp(0.0, f64::from(u32::MAX))).ok()?;
    let content_type = response.headers().get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
    AskedPause::of_response(response.status().as_u16(), content_type.unwrap_or_default(), pause)
}

/// Reads seconds or a date. A date counts from that of the answer, because clocks differ.
fn seconds_in(headers: &HeaderMap) -> Option<f64> {
    let text = |name| headers.get(name)?.to_str().ok();
    if let Ok(seconds) = text(RETRY_AFTER)?.parse() {
        return Some(seconds);
    }
    let date = |name| DateTimeParser::new().parse_timestamp(text(name)?).ok();
    let answered_at = date(DATE).unwrap_or_else(Timestamp::now);
    Some(date(RETRY_AFTER)?.duration_since(answered_at).as_secs_f64())
}
