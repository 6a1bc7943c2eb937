//! Refuses to run a directory alone while its cluster runs.

use strandline::tools::{
    check_not_renamed, observe_log, read_membership, read_stored_seat, rival_nodes, write_membership,
    write_stored_seat,
};
use strandline::{Disk, Seq, random_seed};
use strandline_core::cluster::{ClusterAddress, Membership, SharedLog};

use crate::patient::Patient;
use crate::{Cluster, ClusterOpenError, Network};

pub(crate) fn refused(why: String) -> ClusterOpenError {
    ClusterOpenError::Membership(why.into())
}

/// Returns the running nodes of a cluster, or the reason why they are unknown. Blocks for some seconds.
#[cfg(feature = "nats")]
pub fn running_nodes(address: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    let runtime = crate::Background::new().map_err(|error| error.to_string())?;
    let address = address.clone();
    let answer = runtime.run(async move { crate::nats::running_nodes(&address).await });
    answer.ok_or("the request ended early")?
}

#[cfg(not(feature = "nats"))]
fn running_nodes(address: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    strandline::tools::connected_nodes(address)
}

/// Notes that the node of a custom log continues alone from `end` on. Nothing can be asked about such a log.
fn leave_custom_log(disk: &dyn Disk, end: Seq) -> Result<(), String> {
    let Some(mut stored_seat) = read_stored_seat(disk)? else { return Ok(()) };
    stored_seat.claim(end, random_seed());
    write_stored_seat(disk, &stored_seat)
}

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// Refuses a directory of another cluster while that one runs. `end` is the end of its journal. Returns whether
    /// the cluster only gets a new name.
    pub(crate) fn check_membership(&self, disk: &dyn Disk, end: Seq) -> Result<bool, ClusterOpenError> {
        let Some(mut stored) = read_membership(disk).map_err(refused)? else {
            if Self::is_alone() {
                leave_custom_log(disk, end).map_err(refused)?;
            }
            return Ok(false);
        };
        let running = |stored: &Membership| rival_nodes(stored, running_nodes(&stored.address));
        if Self::is_alone() {
            let warning = stored.go_alone(running(&stored), &observe_log(&stored), end, random_seed());
            let warning = warning.map_err(refused)?;
            check_not_renamed(&stored).map_err(refused)?;
            tracing::warn!("{warning}");
            write_membership(disk, &stored).map_err(refused)?;
            return Ok(false);
        }

        let log = Patient(self.log.clone());
        let last = self.runtime.run(async move { log.last().await });
        let is_empty = matches!(last, Some(Ok(Seq::ZERO)));
        let joined = self.network.address().unwrap_or_default();
        if !stored.is_left_for(&joined, is_empty) {
            if let Some(left_at) = stored.left_at.filter(|left_at| *left_at < end) {
                tracing::info!("the directory ran alone from number {left_at}, and returns to its cluster");
            }
            return Ok(false);
        }

        stored.check_stopped(&running(&stored).unwrap_or_default()).map_err(refused)?;
        let is_renamed = is_empty
            && stored
                .check_move(&joined, &observe_log(&stored), self.end_of_log(&stored), end)
                .map_err(refused)?;
        tracing::warn!(
            "moving the directory from the cluster `{}` to `{}` at {}, with the numbers before {end}",
            stored.address.name.escape_debug(),
            joined.name.escape_debug(),
            joined.servers.join(",")
        );
        Ok(is_renamed)
    }

    /// Returns the end of the events in the log that a bus has followed under another name, on the same servers.
    fn end_of_log(&self, stored: &Membership) -> Option<Seq> {
        let store = stored.lineage.identity?.store;
        let network = self.network.clone();
        let others = self.runtime.run(async move { Some(network.labels()?.others_with(store).await) })??;
        others.into_iter().find(|other| other.name == stored.address.name)?.end
    }

    /// If the refusal shows that the journal differs from the log, stores the number at which the directory
    /// left its cluster. The directory then cannot take over a new log.
    /// `was_node` is true for the copy of a node.
    pub(crate) fn note_refusal(&self, disk: &dyn Disk, was_node: bool, refusal: &ClusterOpenError) {
        let (ClusterOpenError::Differs { number, .. }, Some(address), Ok(stored)) =
            (refusal, self.network.address(), read_membership(disk))
        else {
            return;
        };
        let mut stored = match stored {
            Some(stored) => stored,
            None if was_node => Membership::new(address.clone()),
            None => return,
        };

        let is_log_empty = true;
        if !stored.is_left_for(&address, is_log_empty) {
            stored.note_difference(*number);
            // The refusal is the more important error.
            let _ = write_membership(disk, &stored);
        }
    }
}
