//! Lists, acknowledges and deletes subscriptions: `/v1/subscriptions`.

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use strandline::bus::{AckRequest, AcknowledgeError, ConnectionId, EventBusError, SubscriptionStatus};
use strandline_core::Seq;

use super::message::Gap;
use crate::access::{Caller, Role};
use crate::backend::Backend;
use crate::problem::Problem;
use crate::server::SharedState;

/// The status of all subscriptions.
#[derive(Debug, Serialize)]
pub struct SubscriptionDocument {
    /// The subscriptions, in the order of their ids.
    pub subscriptions: Vec<SubscriptionDescription>,
}

/// The status of one subscription.
#[derive(Debug, Serialize)]
pub struct SubscriptionDescription {
    /// The number of the subscription.
    pub id: u64,
    /// The name. `None` for a live subscription, whose position is not stored.
    pub name: Option<String>,
    /// The state: `LIVE`, `SUSPENDED`, `REPLAYING` or `EXPIRED`.
    pub state: &'static str,
    /// The time when the subscription entered this state, as an RFC 3339 timestamp.
    pub since: Option<String>,
    /// The last event that the subscriber acknowledged.
    pub acknowledged: u64,
    /// The last event that was sent to the subscriber.
    pub delivered: u64,
    /// The number of matching events that are not acknowledged.
    pub lag_events: u64,
    /// The bytes of the journal from the first unacknowledged matching event to the end.
    pub lag_bytes: u64,
    /// The first event that cannot be trimmed because this subscription needs it.
    pub pins: Option<u64>,
    /// The filter of the subscription.
    pub filter: FilterDescription,
    /// The gap that the subscriber has not acknowledged yet.
    pub gap: Option<Gap>,
}

/// A filter. An empty list matches everything.
#[derive(Debug, Serialize)]
pub struct FilterDescription {
    /// The domains that match.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<u8>,
    /// The sources that match.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
    /// The event types that match.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
}

impl SubscriptionDocument {
    /// Creates the document from the status of each subscription.
    #[must_use]
    pub fn new(statuses: Vec<SubscriptionStatus>) -> Self {
        Self { subscriptions: statuses.into_iter().map(SubscriptionDescription::from).collect() }
    }
}

impl From<SubscriptionStatus> for SubscriptionDescription {
    fn from(status: SubscriptionStatus) -> Self {
        let since = jiff::Timestamp::from_millisecond(status.since.as_millis()).ok();
        Self {
            id: status.id.get(),
            name: status.name.map(String::from),
            state: status.state.label(),
            since: since.map(|since| since.to_string()),
            acknowledged: status.acknowledged.get(),
            delivered: status.delivered.get(),
            lag_events: status.lag_events,
            lag_bytes: status.lag_bytes,
            pins: status.pins.map(|seq| seq.get()),
            filter: FilterDescription {
                domains: status.filter.domains().collect(),
                sources: status.filter.sources().map(str::to_string).collect(),
                types: status.filter.event_types().map(str::to_string).collect(),
            },
            gap: status.gap.map(Gap::from),
        }
    }
}

pub(crate) async fn list<S: Backend>(State(shared): SharedState<S>) -> Json<SubscriptionDocument> {
    Json(SubscriptionDocument::new(shared.backend.subscriptions()))
}

/// The name of a subscription in a path.
type Name = Result<Path<String>, PathRejection>;

fn parse_name(name: Name) -> Result<String, Problem> {
    let invalid = |_| Problem::bad("the name in the path is not percent-encoded UTF-8");
    name.map(|Path(name)| name).map_err(invalid)
}

/// The body of an acknowledgement.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Acknowledgement {
    sequence: u64,
    /// The connection that received the event. Without it, [`AckRequest::without_connection`] applies.
    connection: Option<u64>,
    /// Whether to acknowledge on behalf of the subscriber, even if it did not receive the event.
    #[serde(default)]
    force: bool,
}

impl Acknowledgement {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Problem> {
        let bad = |why: &str| {
            Problem::bad(format!("the body is not {{\"sequence\": N, \"connection\": C}}: {why}"))
        };
        let parsed: Self = crate::body::short_object(body, bad)?;
        if parsed.force && parsed.connection.is_some() {
            return Err(bad("it has both `connection` and `force`; use one of them"));
        }
        Ok(parsed)
    }
}

pub(crate) async fn acknowledge<S: Backend>(
    State(shared): SharedState<S>,
    Extension(caller): Extension<Caller>,
    name: Name,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    let name = parse_name(name)?;
    let body = shared.bodies.read(&headers, body).await?;
    let Acknowledgement { sequence, connection, force } = Acknowledgement::parse(&body.bytes)?;
    let sequence = Seq::new(sequence);
    caller.require(if force { Role::Admin } else { Role::Write })?;

    if shared.backend.find(&name).is_none() && shared.backend.health().is_some() {
        // Another node may have created it just now.
        shared.backend.confirm(Seq::LAST).await?;
    }
    let Some(subscription) = shared.backend.find(&name) else {
        return Err(EventBusError::UnknownName { name: name.into() }.into());
    };

    let acknowledged = if force {
        let action = format!("acknowledge event {sequence} for the subscription {name:?}");
        caller.administers(&action, || shared.backend.force_acknowledge(&name, sequence)).await
    } else {
        let ack = match connection {
            Some(number) => AckRequest { connection: ConnectionId { subscription, number }, sequence },
            None => AckRequest::without_connection(subscription, sequence),
        };
        let acknowledged = match connection {
            Some(connection) if !ack.names_connection() => {
                Err(AcknowledgeError::TakenOver { subscription, connection, sequence }.into())
            }
            _ => shared.backend.acknowledge(ack).await,
        };
        acknowledged.map_err(Problem::from)
    };
    acknowledged.map_err(|Problem { status, detail }| {
        // The error names the subscription by its number, which clients do not know. Replace the number with
        // the name.
        let by_number = format!("subscription {subscription}");
        let by_name = format!("subscription `{name}`");
        Problem { status, detail: detail.replacen(&by_number, &by_name, 1) }
    })?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn remove<S: Backend>(
    State(shared): SharedState<S>,
    Extension(caller): Extension<Caller>,
    name: Name,
) -> Result<StatusCode, Problem> {
    let name = parse_name(name)?;
    let action = format!("remove the subscription {name:?}");
    caller.administers(&action, || shared.backend.remove(&name)).await?;
    Ok(StatusCode::NO_CONTENT)
}
