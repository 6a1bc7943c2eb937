//! Finds out whether a bus may join a log, and with which identity. [`Applicant`] and [`Candidate`] decide that.

use strandline::bus::EventBus;
use strandline::tools::{history_of, read_any_membership};
use strandline_core::cluster::{
    Applicant, Candidate, JoinError, Joining, Past, PositionError, SharedLog, join_bus,
};
use strandline_core::remote::StoreIdentity;

use super::own::LocalBus;
use crate::error::ClusterOpenError;
use crate::link::{Attempt, Entry};
use crate::membership::refused;
use crate::network::{Network, read_label};

/// The identity of a log that a bus may join.
pub(super) struct LogIdentity {
    pub(super) stated: StoreIdentity,
    /// Whether the label of the log has it.
    pub(super) is_labelled: bool,
    /// A warning if the directory cannot show what its operator has intended.
    pub(super) doubt: Option<String>,
}

/// Where a bus continues, and with which identity.
pub(super) struct BusEntry {
    pub(super) joining: Joining,
    pub(super) identity: Option<LogIdentity>,
}

/// Begins the log if it is empty and the attempt allows that, and checks that the bus may join.
pub(super) async fn find_entry(
    log: &impl SharedLog,
    network: &impl Network,
    bus: &EventBus,
    Attempt { first, stored_seat }: Attempt,
) -> Result<Entry<BusEntry>, ClusterOpenError> {
    let earlier = applicant_of(bus)?.lineage.identity;
    let joining = match join_bus(log, &LocalBus(bus), first).await {
        Ok(joining) => joining,
        Err(error) => return Err(explain(network, bus, error).await),
    };
    let identity = admit(network, bus, &joining).await?;
    let stated = identity.as_ref().map(|identity| identity.stated);

    let label = read_label(network).await.map_err(PositionError::from)?;
    let candidate = Candidate {
        stored_seat: &stored_seat,
        label: label.as_ref(),
        position: joining.position(),
        is_from_other_log: earlier.zip(stated).is_some_and(|(earlier, stated)| earlier != stated),
    };
    let admitted = candidate.admit_bus(log, &LocalBus(bus)).await?;
    Ok(Entry { found: BusEntry { joining, identity }, admitted, identity: stated })
}

/// Checks that a bus may join a log. Returns the identity of the log, if its servers can keep one.
pub(super) async fn admit(
    network: &impl Network,
    bus: &EventBus,
    joining: &Joining,
) -> Result<Option<LogIdentity>, ClusterOpenError> {
    let Some(labels) = network.labels() else { return Ok(None) };
    let label = labels.read().await.map_err(PositionError::from)?;
    let applicant = applicant_of(bus)?;
    let stated = applicant.admit(joining, label).map_err(refused)?;
    let is_labelled = label.identity == Some(stated);
    Ok(Some(LogIdentity { stated, is_labelled, doubt: applicant.doubt(joining, stated) }))
}

/// Logs the doubt of a node that has joined, and keeps the identity with the log.
pub(super) async fn announce_identity(network: &impl Network, identity: &LogIdentity) {
    if let Some(doubt) = &identity.doubt {
        tracing::warn!("{doubt}");
    }
    if !identity.is_labelled
        && let Some(labels) = network.labels()
        && let Err(error) = labels.write(identity.stated).await
    {
        tracing::warn!(
            "the id of the store cannot be kept with its stream: {}; check the permissions",
            error.0
        );
    }
}

/// Returns the error of a bus that does not fit its log. The advice for other events would mix two stores.
pub(super) async fn explain(network: &impl Network, bus: &EventBus, error: JoinError) -> ClusterOpenError {
    if matches!(error, JoinError::Differs(_) | JoinError::Position(PositionError::OtherErasure { .. }))
        && let Some(labels) = network.labels()
        && let Ok(label) = labels.read().await
        && let Some(identity) = label.identity
        && let Ok(applicant) = applicant_of(bus)
        && let Err(why) = applicant.check_store(identity.store)
    {
        return refused(why);
    }
    if matches!(error, JoinError::Position(PositionError::Trimmed { .. }))
        && let Ok(applicant) = applicant_of(bus)
        && let Err(why) = applicant.check_behind()
    {
        return refused(why);
    }
    error.into()
}

fn applicant_of(bus: &EventBus) -> Result<Applicant<'_>, ClusterOpenError> {
    let stored = read_any_membership(&**bus.disk()).map_err(refused)?;
    let past = match &stored {
        Some(stored) if !stored.is_outside || stored.lineage.identity.is_some() => Past::Member,
        _ if bus.served_store().was_node => Past::UnknownCluster,
        _ => Past::Single,
    };
    let lineage = stored.map(|stored| stored.lineage).unwrap_or_default();
    Ok(Applicant { lineage, history: history_of(bus), end: bus.events().durable_end(), past })
}
