//! Listens to the nodes of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::Client;
use futures_util::StreamExt as _;
use strandline_core::cluster::{Health, Report, Status};
use tokio::time::{Instant, timeout_at};

use super::{NatsError, nodes_subject};

/// The name of a connection that listens to the nodes without being one.
pub(super) const OBSERVER: &str = "strandline observer";
/// The time in which every node reports its state several times.
const WATCHED_FOR: Duration = Duration::from_millis(700);

/// The report of one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeReport {
    /// The role and the position of the node.
    pub status: Status,
    /// The health of the node. `None` if its release reports none.
    pub health: Option<Health>,
    /// The seat and the register of the node.
    pub report: Option<Report>,
}

/// Returns the newest report of each node, in the order of their names, and the result of `request`. The time
/// for listening begins when `request` is answered. By then, even a distant server has the subscription.
pub(super) async fn listen<T>(
    client: Client,
    name: &str,
    request: impl Future<Output = T>,
) -> Result<(Vec<NodeReport>, T), NatsError> {
    let mut messages = client.subscribe(nodes_subject(name)).await.map_err(|_| NatsError::Closed)?;
    let answer = request.await;

    let deadline = Instant::now() + WATCHED_FOR;
    let mut nodes = BTreeMap::new();
    while Instant::now() < deadline
        && let Ok(Some(message)) = timeout_at(deadline, messages.next()).await
    {
        if let Ok(status) = Status::decode(&message.payload) {
            let health = Health::decode_after_status(&message.payload).ok();
            let report = Report::decode(&message.payload);
            nodes.insert(status.node.clone(), NodeReport { status, health, report });
        }
    }
    Ok((nodes.into_values().collect(), answer))
}
