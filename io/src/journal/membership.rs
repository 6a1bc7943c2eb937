//! Keeps every writer but a node out of a journal whose cluster may give its numbers to other records.
//!
//! For a copy, it asks the monitoring ports of NATS itself, so that programs without a NATS client are protected too. If
//! they do not answer, the copy opens, because it may be all that is left of its cluster.

use std::sync::{Arc, Weak};
use std::time::Duration;

use strandline_core::cluster::Membership;
use strandline_core::{Framing, Seq};

use crate::directory::files::membership::{check_no_node, check_not_behind, read_membership};
use crate::directory::files::monitors::{check_not_renamed, connected_nodes, rival_nodes};
use crate::journal::Journal;
use crate::journal::shared::Shared;
use crate::sync::{Locked as _, thread};

/// The time between two questions whether the cluster has returned.
const WATCH_EVERY: Duration = Duration::from_millis(500);

impl<F: Framing> Journal<F> {
    /// Refuses local writes if the directory belongs to a cluster. Every way of opening a journal calls this.
    pub(super) fn check_membership(&self) {
        // Each node writes the setup of its session itself, as record 0.
        if !Membership::covers(self.name()) || self.durable_end() == Seq::ZERO {
            return;
        }
        let disk = &**self.shared().performer.disk();
        match check_no_node(disk).and_then(|()| check_not_behind(disk, self.durable_end())) {
            Ok(()) => self.watch_cluster(),
            Err(refusal) => self.shared().refuse_writers(refusal),
        }
    }

    /// Returns the reason why the journal accepts only the records of its cluster.
    pub(crate) fn node_refusal(&self) -> Option<String> {
        // A fork may have inherited the lock. Its calls fail anyway.
        self.shared().process.check().ok()?;
        self.shared().node_refusal.locked().clone()
    }

    /// Lets a journal that is written without its cluster notice when that cluster returns.
    fn watch_cluster(&self) {
        if self.shared().lone_membership().is_none() {
            return;
        }
        let journal = Arc::downgrade(self.shared());
        let started = thread::spawn("strandline-lookout".into(), move || _ = watch(&journal));
        if let Err(error) = started {
            self.shared()
                .refuse_writers(format!("cannot start the thread that watches the cluster: {error}"));
        }
    }
}

impl<F: Framing> Shared<F> {
    fn refuse_writers(&self, refusal: String) {
        if let Ok(core) = self.lock().core() {
            core.attach_node();
        }
        *self.node_refusal.locked() = Some(refusal);
    }

    /// Returns the membership, while the journal is open and no node has attached to it. The operator can delete it.
    fn lone_membership(&self) -> Option<Membership> {
        let membership = read_membership(&**self.performer.disk()).ok()??;
        self.accepts_writers().then_some(membership)
    }

    fn accepts_writers(&self) -> bool {
        let mut state = self.lock();
        !state.closing && state.core().is_ok_and(|core| core.check_local_write().is_ok())
    }
}

/// Asks until the cluster runs, or the journal no longer runs alone. It does not keep the journal open meanwhile.
fn watch<F: Framing>(journal: &Weak<Shared<F>>) -> Option<()> {
    loop {
        std::thread::sleep(WATCH_EVERY);
        let membership = journal.upgrade()?.lone_membership()?;
        let running = rival_nodes(&membership, connected_nodes(&membership.address)).unwrap_or_default();
        let checked = membership.check_stopped(&running).and_then(|()| check_not_renamed(&membership));
        let Err(refusal) = checked else { continue };

        let journal = journal.upgrade().filter(|journal| journal.accepts_writers())?;
        tracing::error!("{refusal}");
        journal.refuse_writers(refusal);
        return Some(());
    }
}

/// Ends the refusal with which a journal has opened, because the caller has since left its cluster.
pub fn lift_node_refusal<F: Framing>(journal: &Journal<F>) {
    let shared = journal.shared();
    if shared.node_refusal.locked().take().is_none() {
        return;
    }
    if let Ok(core) = shared.lock().core() {
        core.detach_node();
    }
    journal.watch_cluster();
}
