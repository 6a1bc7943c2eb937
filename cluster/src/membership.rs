//! Reads and updates the file in which a directory remembers its cluster.

use strandline::Disk;
use strandline::tools::{read_membership, write_membership};
use strandline_core::cluster::SharedLog;

use crate::{Cluster, ClusterOpenError, Network};

pub(crate) fn refused(why: String) -> ClusterOpenError {
    ClusterOpenError::Membership(why.into())
}

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// If the refusal shows that the journal differs from its own log, stores the number at which the directory
    /// left its cluster. That also ends the permission of a takeover.
    pub(crate) fn note_refusal(&self, disk: &dyn Disk, refusal: &ClusterOpenError) {
        if let ClusterOpenError::Differs { number, .. } = refusal
            && let Ok(Some(mut stored)) = read_membership(disk)
            && stored.address.may_be(&self.network.address().unwrap_or_default())
        {
            stored.note_difference(*number);
            // The refusal is the more important error.
            let _ = write_membership(disk, &stored);
        }
    }
}
