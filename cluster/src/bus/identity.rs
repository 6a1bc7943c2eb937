//! Gives a node the identity of the log that it joins. [`Applicant`] decides whether it may.

use strandline::bus::EventBus;
use strandline::tools::{connected_nodes, history_of, read_membership, state_identity, write_membership};
use strandline_core::HistoryId;
use strandline_core::cluster::{Applicant, Joining, Membership, PositionError};
use strandline_core::remote::StoreIdentity;
use tokio::task::spawn_blocking;

use crate::error::ClusterOpenError;
use crate::membership::refused;
use crate::network::{Labels, Network};

/// Checks that a bus may join a log. Returns the identity of the log, if its servers can keep one.
pub(super) async fn admit(
    network: &impl Network,
    bus: &EventBus,
    joining: &Joining,
) -> Result<Option<StoreIdentity>, ClusterOpenError> {
    let Some(labels) = network.labels() else { return Ok(None) };
    let label = labels.read().await.map_err(PositionError::from)?;
    let stored = read_membership(&**bus.disk()).map_err(refused)?;
    let lineage = stored.as_ref().map(|stored| stored.lineage).unwrap_or_default();
    let applicant = Applicant { lineage, history: history_of(bus), end: bus.events().durable_end() };
    let identity = applicant.admit(joining, label).map_err(refused)?;

    if label.identity != Some(identity)
        && let Err(error) = labels.write(identity).await
    {
        tracing::warn!(
            "the id of the store cannot be kept with its stream: {}; check the permissions",
            error.0
        );
    }
    // The label comes first, so that of two clusters that start at once, at least one sees the other.
    if let Err(refusal) = check_only_cluster(labels, identity.store).await {
        let is_older_backup = stored.is_none() && bus.served_store().was_node;
        if !is_older_backup {
            return Err(refusal);
        }
        tracing::warn!("{refusal}");
    }
    if stored.is_none()
        && let Some(doubt) = applicant.doubt(joining, identity)
    {
        tracing::warn!("{doubt}");
    }
    Ok(Some(identity))
}

/// Refuses a store that already runs under another name on the same servers.
async fn check_only_cluster(labels: &dyn Labels, store: HistoryId) -> Result<(), ClusterOpenError> {
    for address in labels.others_with(store).await {
        let other = Membership::new(address);
        let check = move || other.check_stopped(&connected_nodes(&other.address).unwrap_or_default());
        let checked = spawn_blocking(check).await.map_err(|_| ClusterOpenError::Closed)?;
        checked.map_err(refused)?;
    }
    Ok(())
}

/// Stores the cluster and its identity in the directory, and lets the servers of the bus state that identity.
pub(super) fn adopt(
    network: &impl Network,
    bus: &EventBus,
    identity: Option<StoreIdentity>,
) -> Result<(), ClusterOpenError> {
    if let Some(address) = network.address() {
        let mut membership = Membership::new(address);
        membership.lineage.identity = identity;
        write_membership(&**bus.disk(), &membership).map_err(refused)?;
    }
    state_identity(bus, identity);
    Ok(())
}
