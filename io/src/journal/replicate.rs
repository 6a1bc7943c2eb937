//! Reserves a journal for a node of a cluster, which keeps other writers out.

use std::sync::Arc;

use strandline_core::cluster::Membership;
use strandline_core::{Framing, Seq};

use crate::journal::Journal;
use crate::journal::shared::Shared;
use crate::store::files::membership::check_no_node;
use crate::sync::Locked as _;

/// Makes a journal refuse local writes until it is dropped. It does not keep the journal open.
#[doc(hidden)]
#[must_use = "the journal accepts local writes again when this is dropped"]
pub struct NodeGuard<F: Framing>(Arc<Shared<F>>);

impl<F: Framing> Drop for NodeGuard<F> {
    fn drop(&mut self) {
        if let Ok(mut state) = self.0.try_lock()
            && let Ok(core) = state.core()
        {
            core.detach_node();
        }
    }
}

impl<F: Framing> Journal<F> {
    /// Reserves the journal for a node. Blocks until each earlier append is durable or has failed, so that only
    /// the node moves the end afterwards.
    #[doc(hidden)]
    pub fn attach_node(&self) -> NodeGuard<F> {
        if let Ok(mut state) = self.shared().try_lock()
            && let Ok(core) = state.core()
        {
            core.attach_node();
        }
        // A rollback ends the pending appends too, and a poisoned journal stops the node at its first record.
        let _ = self.flush();
        NodeGuard(Arc::clone(self.shared()))
    }

    /// Refuses local writes if the directory belongs to a cluster. Every way of opening a journal calls this.
    pub(super) fn reserve_for_cluster(&self) {
        // Each node writes the setup of its session itself, as record 0.
        if !Membership::covers(&self.handle.name) || self.durable_end() == Seq::ZERO {
            return;
        }
        let shared = self.shared();
        let Err(refusal) = check_no_node(&**shared.performer.disk()) else { return };
        if let Ok(core) = shared.lock().core() {
            core.attach_node();
        }
        *shared.node_refusal.locked() = Some(refusal);
    }

    /// Returns the reason why [`reserve_for_cluster`](Self::reserve_for_cluster) has reserved the journal.
    pub(crate) fn node_refusal(&self) -> Option<String> {
        self.shared().node_refusal.locked().clone()
    }
}

/// Ends the refusal with which a journal has opened, because the caller has since left its cluster.
pub fn lift_node_refusal<F: Framing>(journal: &Journal<F>) {
    let refusal = journal.shared().node_refusal.locked().take();
    if refusal.is_some() {
        drop(NodeGuard(Arc::clone(journal.shared())));
    }
}
