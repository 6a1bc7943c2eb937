//! Finds out which nodes of a cluster run.

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::Client;
use futures_util::StreamExt as _;
use strandline::tools::connected_nodes;
use strandline_core::cluster::{ClusterAddress, Health, Report, Status};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

use super::address::Addresses;
use super::{NatsError, connect_options, nodes_subject};

/// The name of a connection that listens to the nodes without being one.
pub(super) const OBSERVER: &str = ClusterAddress::OBSERVER;
/// The time in which every node reports its state several times.
const WATCHED_FOR: Duration = Duration::from_millis(700);
/// The time for a connection. It allows for one server that does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_400);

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

/// Returns the nodes that run, within a few seconds and without credentials. A node that only a monitor
/// reports has the name or the address of its connection.
///
/// # Errors
/// Returns the reason if neither the servers nor all their monitors can be asked.
pub async fn running_nodes(address: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    let servers =
        Addresses::parse(&address.servers.join(",")).map_err(|_| "the stored addresses are invalid")?;
    let options = connect_options().connection_timeout(Duration::from_secs(1)).name(OBSERVER);
    // The client would log the expected refusal of a guest as an error.
    let connecting = servers.connect(options).with_subscriber(NoSubscriber::default());
    let Ok(Ok(client)) = timeout(CONNECT_TIMEOUT, connecting).await else {
        return ask_monitors(address).await;
    };

    let (nodes, ()) =
        listen(client.clone(), &address.name, async {}).await.map_err(|error| error.to_string())?;
    if nodes.is_empty() && client.server_info().auth_required {
        // A guest may not be allowed to hear the nodes.
        return ask_monitors(address).await;
    }
    Ok(nodes.into_iter().map(|node| node.status.node).collect())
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

async fn ask_monitors(address: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    let address = address.clone();
    let asked = tokio::task::spawn_blocking(move || connected_nodes(&address)).await;
    asked.map_err(|error| error.to_string())?
}
