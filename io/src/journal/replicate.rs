//! Reserves a journal for a node of a cluster, which keeps other writers out.

use std::sync::Arc;

use strandline_core::Framing;

use crate::journal::Journal;
use crate::journal::shared::Shared;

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
}
