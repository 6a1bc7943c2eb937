//! Keeps every writer but a node out of a journal whose cluster may give its numbers to other records.

use strandline_core::Framing;
use strandline_core::cluster::Membership;

use crate::directory::files::membership::check_no_node;
use crate::journal::Journal;
use crate::journal::shared::Shared;
use crate::sync::Locked as _;

impl<F: Framing> Journal<F> {
    /// Returns the reason why the journal accepts only the records of its cluster.
    pub(crate) fn node_refusal(&self) -> Option<String> {
        // A fork may have inherited the lock. Its calls fail anyway.
        self.shared().process.check().ok()?;
        self.shared().node_refusal.locked().clone()
    }
}

impl<F: Framing> Shared<F> {
    /// Refuses local writes for as long as the journal is open, unless the directory may be written without a cluster.
    pub(super) fn check_membership(&self) {
        if !Membership::covers(self.performer.journal()) {
            return;
        }
        let Err(refusal) = check_no_node(&**self.performer.disk()) else { return };
        if let Ok(core) = self.lock().core() {
            core.attach_node();
        }
        *self.node_refusal.locked() = Some(refusal);
    }
}
