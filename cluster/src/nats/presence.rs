//! Listens to the nodes of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::Client;
use futures_util::StreamExt as _;
use strandline_core::cluster::Report;
use tokio::time::{Instant, timeout_at};

use super::{NatsError, nodes_subject};

/// The time in which every node reports its state several times.
const WATCHED_FOR: Duration = Duration::from_millis(700);

/// Returns the newest report of each node, in the order of their names, and the result of `request`. The time
/// for listening begins when `request` is answered. By then, even a distant server has the subscription.
pub(super) async fn listen<T>(
    client: Client,
    name: &str,
    request: impl Future<Output = T>,
) -> Result<(Vec<Report>, T), NatsError> {
    let mut messages = client.subscribe(nodes_subject(name)).await.map_err(|_| NatsError::Closed)?;
    let answer = request.await;

    let deadline = Instant::now() + WATCHED_FOR;
    let mut nodes = BTreeMap::new();
    while Instant::now() < deadline
        && let Ok(Some(message)) = timeout_at(deadline, messages.next()).await
    {
        nodes.extend(Report::decode(&message.payload).map(|report| (report.status.node.clone(), report)));
    }
    Ok((nodes.into_values().collect(), answer))
}
