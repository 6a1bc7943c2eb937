//! Finds out whether a bus may join a log, and with which identity. [`Applicant`] and [`Candidate`] decide that.

use strandline::bus::EventBus;
use strandline::tools::{history_of, read_any_membership};
use strandline_core::cluster::{
    Applicant, Beginning, Candidate, JoinError, Joining, Label, LogUnavailable, PositionError, SharedLog,
    StoredSeat, join_bus,
};
use strandline_core::remote::StoreIdentity;

use super::own::LocalBus;
use crate::error::{ClusterOpenError, refused};
use crate::link::{Attempt, Entry};
use crate::network::Network;

/// Where a bus continues in a log that has its store.
pub(super) struct BusPosition {
    pub(super) joining: Joining,
    label: Option<Label>,
    /// `None` if the log has no label.
    pub(super) identity: Option<StoreIdentity>,
}

/// Begins the log if it is empty and the attempt allows that, and checks that the bus has its past.
pub(super) async fn find_entry(
    log: &impl SharedLog,
    network: &impl Network,
    bus: &EventBus,
    Attempt { first, stored_seat }: Attempt,
) -> Result<Entry<BusPosition>, ClusterOpenError> {
    let earlier = applicant_of(bus)?.lineage.identity;
    let found = find_position(log, network, bus, &stored_seat, first).await?;
    let candidate = Candidate {
        stored_seat: &stored_seat,
        label: found.label.as_ref(),
        position: found.joining.position(),
        is_from_other_log: earlier.zip(found.identity).is_some_and(|(earlier, stated)| earlier != stated),
    };
    let mut admitted = match candidate.admit_bus(log, &LocalBus(bus)).await {
        Ok(admitted) => admitted,
        Err(error) => return Err(stored_seat.explain(log, candidate.label, error).await.into()),
    };
    admitted.identity = found.identity;
    Ok(Entry { found, admitted })
}

/// Finds the position of a bus, and checks its store. If the log is empty, `first` is its beginning, or the reason to wait.
pub(super) async fn find_position(
    log: &impl SharedLog,
    network: &impl Network,
    bus: &EventBus,
    stored_seat: &StoredSeat,
    first: Result<Beginning, LogUnavailable>,
) -> Result<BusPosition, ClusterOpenError> {
    let joining = match join_bus(log, &LocalBus(bus), first).await {
        Err(JoinError::Position(PositionError::Unavailable(reason))) => {
            return Err(PositionError::from(reason).into());
        }
        joining => joining,
    };
    let label = network.label().await.map_err(PositionError::from)?;
    let applicant = applicant_of(bus)?;
    let joining = match joining.map_err(|error| applicant.explain(label.as_ref(), error)) {
        Ok(joining) => joining,
        Err(error) => return Err(stored_seat.explain(log, label.as_ref(), error).await.into()),
    };
    let identity =
        label.as_ref().map(|label| applicant.admit(&joining, label)).transpose().map_err(refused)?;
    Ok(BusPosition { joining, label, identity })
}

fn applicant_of(bus: &EventBus) -> Result<Applicant<'_>, ClusterOpenError> {
    let stored = read_any_membership(&**bus.disk()).map_err(refused)?;
    let lineage = stored.map(|stored| stored.lineage).unwrap_or_default();
    Ok(Applicant { lineage, history: history_of(bus), end: bus.events().durable_end() })
}
