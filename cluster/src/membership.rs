//! Refuses to run a directory alone while its cluster runs.

use strandline::tools::{check_not_renamed, read_membership, write_membership};
use strandline::{Disk, Seq};
use strandline_core::cluster::{ClusterAddress, Membership, SharedLog};

use crate::patient::Patient;
use crate::{Cluster, ClusterOpenError, Network};

pub(crate) fn refused(why: String) -> ClusterOpenError {
    ClusterOpenError::Membership(why.into())
}

/// Returns the running nodes of a cluster, or the reason why they are unknown. Blocks for some seconds.
#[doc(hidden)]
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

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// Refuses a directory of another cluster while that one runs. `end` is the end of its journal.
    pub(crate) fn check_membership(&self, disk: &dyn Disk, end: Seq) -> Result<(), ClusterOpenError> {
        let Some(mut stored) = read_membership(disk).map_err(refused)? else { return Ok(()) };
        let log = Patient(self.log.clone());
        let last = self.runtime.run(async move { log.last().await });
        let is_empty = matches!(last, Some(Ok(Seq::ZERO)));
        if self.network.address().is_none_or(|joined| stored.is_left_for(&joined, is_empty)) {
            let warning = stored.leave(running_nodes(&stored.address), end).map_err(refused)?;
            match self.network.address() {
                Some(joined) => tracing::warn!(
                    "moving the directory from the cluster `{}` to `{}` at {}, with the numbers before {end}",
                    stored.address.name.escape_debug(),
                    joined.name.escape_debug(),
                    joined.servers.join(",")
                ),
                None => {
                    check_not_renamed(&stored).map_err(refused)?;
                    tracing::warn!("{warning}");
                }
            }
            return write_membership(disk, &stored).map_err(refused);
        }

        if let Some(left_at) = stored.left_at.filter(|left_at| *left_at < end) {
            tracing::info!("the directory ran alone from number {left_at}, and returns to its cluster");
            self.runtime.run(self.link()?.await_return(left_at));
        }
        Ok(())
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
            stored.left_at = Some(stored.first_own(*number));
            // The refusal is the more important error.
            let _ = write_membership(disk, &stored);
        }
    }

    /// Stores this cluster in the directory of a session that belongs to its log.
    pub(crate) fn store_membership(&self, disk: &dyn Disk) -> Result<(), ClusterOpenError> {
        let Some(address) = self.network.address() else { return Ok(()) };
        write_membership(disk, &Membership::new(address)).map_err(refused)
    }
}
