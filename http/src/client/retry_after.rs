//! The pause that a server, or a proxy in front of it, requests with `Retry-After`.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::{CONTENT_TYPE, DATE, RETRY_AFTER};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use tokio::time::Instant;

use super::route::REPEAT_FOR;

/// The bus requests this pause with every temporary refusal.
const USUAL: Duration = Duration::from_secs(1);

/// The time before which a client and its clones send no request to one node.
#[derive(Default)]
pub(super) struct RetryAfter(Mutex<Option<Instant>>);

impl RetryAfter {
    /// Notes the headers of a temporary answer.
    pub(super) fn note(&self, headers: &HeaderMap, has_other_nodes: bool) {
        let Some(pause) = requested(headers) else { return };
        // During an election, all nodes refuse. Their usual pause would only delay the failover.
        let is_from_bus = headers.get(CONTENT_TYPE).is_some_and(|it| it == "application/problem+json");
        if has_other_nodes && is_from_bus && pause == USUAL {
            return;
        }
        if pause > self.remaining() + USUAL {
            tracing::warn!("the server asks for a pause; sending it no request for {} s", pause.as_secs());
        }
        let mut end = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *end = (*end).max(Some(Instant::now() + pause));
    }

    pub(super) fn remaining(&self) -> Duration {
        let end = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        end.map_or(Duration::ZERO, |end| end.saturating_duration_since(Instant::now()))
    }
}

/// Reads seconds or a date, and limits the pause. A date counts from that of the answer, because clocks differ.
fn requested(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| DateTimeParser::new().parse_timestamp(text(name)?).ok();
    let seconds = match text(RETRY_AFTER)?.parse::<f64>() {
        Ok(seconds) => seconds,
        Err(_) => {
            let retry_at = date(RETRY_AFTER)?;
            let answered_at = date(DATE).unwrap_or_else(Timestamp::now);
            retry_at.duration_since(answered_at).as_secs_f64()
        }
    };
    Duration::try_from_secs_f64(seconds.clamp(0.0, REPEAT_FOR.as_secs_f64())).ok()
}
