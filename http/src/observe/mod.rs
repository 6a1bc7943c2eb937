//! Reports the state of the server: `/v1/journal`, `/readyz` and `/metrics`.

mod bus_metrics;
mod follower_metrics;
mod measured_disk;
mod metrics;
mod recent_shortage;
mod security_metrics;
mod store_metrics;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use serde::Serialize;
use strandline::disk::DiskSpace;

use crate::access::{Caller, Role};
use crate::backend::{Backend, JournalStatus};
use crate::parameters::Parameters;
use crate::problem::Problem;
use crate::server::SharedState;
use crate::store::reads::StoreHandle;
use crate::store::with_identity;
pub use measured_disk::{DiskMeasures, MeasuredDisk};
pub(crate) use metrics::{FAILURE_STATUSES, Metrics};
pub(crate) use recent_shortage::RecentShortage;
pub use security_metrics::SecurityState;
pub(crate) use store_metrics::{MeasuredRequest, StoreOutcome};

/// The answer of `/v1/journal`.
#[derive(Serialize)]
struct JournalDocument {
    #[serde(flatten)]
    status: JournalStatus,
    /// The role of the request's token, so that a page can hide what it cannot use.
    role: &'static str,
    /// Whether the server has no tokens, and a secret gives the role `admin`.
    has_secret: bool,
    /// The reason why the last append was refused, if that was a lack of space or of file descriptors.
    shortage: Option<String>,
    /// Absent if the backend has no store.
    #[serde(flatten)]
    store: Option<StoreDocument>,
}

/// The members of `/v1/journal` that only the bus itself knows.
#[derive(Serialize)]
struct StoreDocument {
    store_id: Option<String>,
    /// The beginning of the generated ids of events. `None` if they are the sequence numbers.
    id_prefix: Option<String>,
    /// The size at which retention begins to drop events. `None` if all events are kept.
    drops_above: Option<u64>,
}

pub(crate) async fn journal<S: Backend>(
    State(shared): SharedState<S>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, Problem> {
    let role = caller.require(Role::Read)?.role.label();
    let has_secret = shared.gate.tokens.have_secret();
    let shortage = shared.shortage.last().map(|error| error.to_string());
    let store = shared.backend.store_reads().map(|StoreHandle(reads)| StoreDocument {
        store_id: reads.served_store().identity.map(|identity| identity.store.to_string()),
        id_prefix: reads.served_store().event_ids.prefix.map(|prefix| prefix.to_string()),
        drops_above: reads.drops_above(),
    });
    Ok(Json(JournalDocument { status: shared.backend.journal(), role, has_secret, shortage, store })
        .into_response())
}

/// Returns whether events can be published.
pub(crate) async fn ready<S: Backend>(State(shared): SharedState<S>) -> Result<Response, Problem> {
    let shutdown =
        || shared.streams.shutdown.initialized().then(|| "the server is shutting down".to_string());
    let shortage = shared.shortage.now(disk_space(&shared.backend)).await;
    let shortage = || shortage.map(|error| error.to_string());
    let node = || match shared.backend.health() {
        Some(health) => health.trouble().map(str::to_string),
        None => shared.store.refusal(),
    };
    // A failed bus also ends its server. Report the failure first, because it is the cause.
    match shared.backend.stopped().or_else(shutdown).or_else(node).or_else(shortage) {
        None => Ok(with_identity(&shared.backend, "ready\n".into_response())),
        Some(why) => Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, why)),
    }
}

pub(crate) async fn metrics<S: Backend>(
    State(shared): SharedState<S>,
    uri: Uri,
) -> Result<Response, Problem> {
    Parameters::parse(uri.query(), &[])?;
    shared.streams.metrics.followers.refresh(&shared.backend).await;
    let space = disk_space(&shared.backend).await;
    let text = shared.streams.metrics.to_text(&shared.backend, space);
    let mut response = text.into_response();
    let text_format = HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, text_format);
    Ok(response)
}

async fn disk_space(backend: &impl Backend) -> Option<DiskSpace> {
    let StoreHandle(reads) = backend.store_reads()?;
    reads.disk_space().await
}
