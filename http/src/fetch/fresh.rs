//! Decides whether a page covers all events that any node of a cluster had acknowledged before the request.

use std::time::Duration;

use strandline_core::Seq;
use strandline_core::cluster::Condition;
use tokio::time::timeout;

use super::request::PageRequest;
use crate::backend::Backend;
use crate::problem::Problem;

/// The longest time for which a client that only browses waits for the cluster.
const BROWSING_PATIENCE: Duration = Duration::from_secs(2);

/// Whether a page may be the basis of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    Confirmed,
    /// Other nodes may have newer events in the range of the request.
    Unknown,
}

/// Waits until the node has all events in the range of a request.
///
/// If the cluster does not answer, a load fails, so that its client tries another node. Other clients get the
/// events that this node has, unless they name a newer one.
pub(super) async fn confirm(backend: &impl Backend, request: &PageRequest) -> Result<Freshness, Problem> {
    let mut freshness = Freshness::Confirmed;
    if request.is_open_ended()
        && let Some(health) = backend.health()
    {
        if request.is_load {
            backend.confirm(Seq::LAST).await?;
            return Ok(Freshness::Confirmed);
        }
        if matches!(health.condition, Condition::Ready | Condition::CatchingUp)
            && let Ok(Ok(())) = timeout(BROWSING_PATIENCE, backend.confirm(Seq::LAST)).await
        {
            return Ok(Freshness::Confirmed);
        }
        freshness = Freshness::Unknown;
    }
    if let Some(known) = request.newest_named() {
        backend.confirm(known).await?;
    }
    Ok(freshness)
}
