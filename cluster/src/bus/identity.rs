//! Finds out whether a bus may join a log, and with which identity. [`Applicant`] and [`Candidate`] decide that.

use strandline::bus::EventBus;
use strandline::tools::{history_of, read_membership};
use strandline_core::Seq;
use strandline_core::cluster::{
    Admitted, Applicant, Candidate, JoinError, Joining, Past, PositionError, SharedLog, join_bus,
};
use strandline_core::remote::StoreIdentity;

use super::own::LocalBus;
use crate::error::ClusterOpenError;
use crate::link::Attempt;
use crate::membership::refused;
use crate::network::{Network, read_label};

/// The permission of a bus to join a log.
pub(super) struct Entry {
    pub(super) joining: Joining,
    pub(super) identity: Option<StoreIdentity>,
    pub(super) admitted: Admitted,
}

/// Begins the log if it is empty and the attempt allows that, and checks that the bus may join.
pub(super) async fn find_entry(
    log: &impl SharedLog,
    network: &impl Network,
    bus: &EventBus,
    Attempt { first, stored_seat }: Attempt,
) -> Result<Entry, ClusterOpenError> {
    let applicant = applicant_of(bus)?;
    let earlier = applicant.lineage.identity;
    // A log that is begun gives up the events that it lacks, even if its first node is then refused.
    if first.is_ok()
        && let Some((labels, earlier)) = network.labels().zip(earlier)
    {
        applicant.check_successor(earlier, &labels.others_with(earlier.store).await).map_err(refused)?;
    }

    let joining = match join_bus(log, &LocalBus(bus), first).await {
        Ok(joining) => joining,
        Err(error) => return Err(explain(network, bus, error).await),
    };
    let identity = admit(network, bus, &joining).await?;

    let label = read_label(network).await.map_err(PositionError::from)?;
    let candidate = Candidate {
        stored_seat: &stored_seat,
        label: label.as_ref(),
        position: joining.position(),
        is_from_other_log: earlier.zip(identity).is_some_and(|(earlier, logged)| earlier != logged),
    };
    let admitted = candidate.admit_bus(log, &LocalBus(bus)).await?;
    Ok(Entry { joining, identity, admitted })
}

/// Refuses a node that has missed a move, and has created its deleted stream again. It would wait for the others.
pub(super) async fn check_not_moved(
    log: &impl SharedLog,
    network: &impl Network,
    bus: &EventBus,
) -> Result<(), ClusterOpenError> {
    let Some((labels, own)) = network.labels().zip(identity_under_this_name(network, bus)) else {
        return Ok(());
    };
    if matches!(log.last().await, Ok(Seq::ZERO)) {
        for other in labels.others_with(own.store).await {
            applicant_of(bus)?.check_other(own, &other).map_err(refused)?;
        }
    }
    Ok(())
}

/// Checks that a bus may join a log. Returns the identity of the log, if its servers can keep one.
async fn admit(
    network: &impl Network,
    bus: &EventBus,
    joining: &Joining,
) -> Result<Option<StoreIdentity>, ClusterOpenError> {
    let Some(labels) = network.labels() else { return Ok(None) };
    let label = labels.read().await.map_err(PositionError::from)?;
    let applicant = applicant_of(bus)?;
    let identity = applicant.admit(joining, label).map_err(refused)?;

    if label.identity != Some(identity) {
        // A node that has missed a move creates its deleted stream again. That stream must not count as the newest one.
        let claimed = identity_under_this_name(network, bus).unwrap_or(identity);
        let others = labels.others_with(identity.store).await;
        for other in &others {
            applicant.check_other(claimed, other).map_err(refused)?;
        }
        applicant.check_successor(identity, &others).map_err(refused)?;
        if let Err(error) = labels.write(identity).await {
            tracing::warn!(
                "the id of the store cannot be kept with its stream: {}; check the permissions",
                error.0
            );
        }
    }
    // The label comes first, so that of two clusters that start at once, at least one sees the other.
    for other in labels.others_with(identity.store).await {
        if let Some(warning) = applicant.check_other(identity, &other).map_err(refused)? {
            tracing::warn!("{warning}");
        }
    }
    if let Some(doubt) = applicant.doubt(joining, identity) {
        tracing::warn!("{doubt}");
    }
    Ok(Some(identity))
}

/// Returns the error of a bus that does not fit its log. The advice for other events would mix two stores.
async fn explain(network: &impl Network, bus: &EventBus, error: JoinError) -> ClusterOpenError {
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

/// Returns the identity that the directory has stored, unless its cluster had another name then.
fn identity_under_this_name(network: &impl Network, bus: &EventBus) -> Option<StoreIdentity> {
    let stored = read_membership(&**bus.disk()).ok()??;
    if stored.address.name == network.address()?.name { stored.lineage.identity } else { None }
}

fn applicant_of(bus: &EventBus) -> Result<Applicant<'_>, ClusterOpenError> {
    let stored = read_membership(&**bus.disk()).map_err(refused)?;
    let past = match stored {
        Some(_) => Past::Member,
        None if bus.served_store().was_node => Past::UnknownCluster,
        None => Past::Single,
    };
    let lineage = stored.map(|stored| stored.lineage).unwrap_or_default();
    Ok(Applicant { lineage, history: history_of(bus), end: bus.events().durable_end(), past })
}
