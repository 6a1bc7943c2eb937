//! Drops old events on request, and reports which subscriptions and followers lose some: `POST /v1/compact`.

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use strandline::bus::TrimLimits;

use crate::access::Caller;
use crate::backend::Backend;
use crate::followers::{FollowerEffect, served_trim};
use crate::problem::Problem;
use crate::server::SharedState;

/// The smallest `max_size` that is accepted, in bytes. Every bus needs this space.
const SIZE_MIN: u64 = 1 << 20;

/// A request to drop old events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompactRequest {
    /// The maximum size of all files in bytes. The bus drops the oldest segments until all files fit into
    /// this size, with space left for a new segment. It always keeps the newest segment that has events.
    /// `None` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<u64>,
    /// The maximum age of events in milliseconds. `None` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<u64>,
    /// Whether to only report what would be dropped.
    #[serde(default)]
    pub dry_run: bool,
}

/// The effect of a [`CompactRequest`]. For a dry run, this is the effect that the request would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactDocument {
    /// Whether only a report was requested. If so, nothing was dropped.
    pub dry_run: bool,
    /// The oldest retained event.
    pub first: u64,
    /// The number of dropped events.
    pub dropped: u64,
    /// The number of retained events.
    pub retained: u64,
    /// The durable subscriptions that lose events.
    pub losses: Vec<LossDescription>,
    /// [`TAGS_WARNING`](Self::TAGS_WARNING), if the journal has tags and loses events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The effect on named followers. `None` if the store has none, or no event is dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub followers: Option<FollowerEffect>,
}

/// The events that one subscription loses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossDescription {
    /// The name of the subscription.
    pub name: String,
    /// The number of dropped events that match the subscription's filter and were not acknowledged.
    pub events: u64,
}

impl CompactRequest {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Problem> {
        let bad = |why: &str| {
            let wanted = r#"{"max_size": BYTES, "max_age_ms": MILLISECONDS, "dry_run": true}"#;
            Problem::bad(format!("the body is not {wanted}: {why}"))
        };
        let request: Self = crate::body::short_object(body, bad)?;
        match request {
            Self { max_size: None, max_age_ms: None, .. } => Err(bad("it has neither a size nor an age")),
            Self { max_size: Some(..SIZE_MIN), .. } => {
                Err(bad(&format!("`max_size` is less than {SIZE_MIN}")))
            }
            _ => Ok(request),
        }
    }
}

impl CompactDocument {
    /// The cost of dropping events from a journal with tags.
    pub const TAGS_WARNING: &str = "the journal has tags: queries and decisions that cover the dropped events will fail, even for a new entity; to archive safely, first make a backup, save every state and decide with `start_from`, as in docs/recipes.md#archive-old-events";
}

pub(crate) async fn compact<S: Backend>(
    State(shared): SharedState<S>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<CompactDocument>, Problem> {
    let body = shared.bodies.read(&headers, body).await?;
    let request = CompactRequest::parse(&body.bytes)?;
    let CompactRequest { max_size, max_age_ms, dry_run } = request;
    let limits = TrimLimits { bytes_max: max_size, age_ms_max: max_age_ms };
    let subscriptions = shared.backend.subscriptions();
    let has_tags = shared.backend.store_reads().is_some_and(|store| store.0.has_tags());
    let action = format!("compact with {}", serde_json::to_string(&request).unwrap_or_default());
    let trim = || Box::pin(served_trim::trim(&shared.backend, limits, dry_run));
    let (plan, followers) = caller.administers(&action, trim).await?;
    let losses = plan.losses.iter().filter_map(|loss| {
        let status = subscriptions.iter().find(|status| status.id == loss.subscription)?;
        Some(LossDescription { name: status.name.as_deref()?.to_string(), events: loss.events })
    });
    Ok(Json(CompactDocument {
        dry_run,
        first: plan.to.get(),
        dropped: plan.events,
        retained: plan.to.until(shared.backend.last().next()),
        losses: losses.collect(),
        warning: (has_tags && plan.events > 0).then(|| CompactDocument::TAGS_WARNING.to_string()),
        followers,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_is_not_a_request() {
        assert!(CompactRequest::parse(b"[null,0]").unwrap_err().detail.ends_with("it is not an object"));
    }
}
