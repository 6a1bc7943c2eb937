//! Stores in the directory of a node what its [`Registrar`] decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use strandline::tools::{read_any_membership, read_membership, show_ready, write_membership};
use strandline::{Disk, random_seed};
use strandline_core::cluster::{ClusterAddress, Membership, Registrar, SharedLog};
use strandline_core::remote::StoreIdentity;
use tokio::task::spawn_blocking;

use crate::error::{ClusterOpenError, refused};
use crate::session::instance;
use crate::{Cluster, Network};

/// The time between two signs that the node is ready. A backup waits for one.
const SHOW_READY_EVERY: Duration = Duration::from_millis(500);

/// The register of a node, and the directory that keeps it.
pub(crate) struct Seat {
    pub(crate) registrar: Registrar,
    disk: Arc<dyn Disk>,
    /// The log that the node uses.
    address: ClusterAddress,
    /// The file, apart from the seat.
    membership: Membership,
    /// Whether the file lacks a part of that.
    is_changed: bool,
    /// Whether the last write has failed.
    is_failing: bool,
    shown_ready: Option<Instant>,
}

impl Seat {
    pub(crate) fn open(
        node: &str,
        disk: Arc<dyn Disk>,
        address: ClusterAddress,
    ) -> Result<Self, ClusterOpenError> {
        let mut membership =
            read_any_membership(&*disk).map_err(refused)?.unwrap_or_else(Membership::outside);
        let registrar = Registrar::new(node, &membership, &address, instance(), random_seed());
        let has_new_address = membership.is_outside && membership.address != address;
        if has_new_address {
            // A takeover finds the log there, if the node never gets to join it.
            membership.address = address.clone();
        }
        Ok(Self {
            registrar,
            disk,
            address,
            membership,
            is_changed: has_new_address,
            is_failing: false,
            shown_ready: None,
        })
    }

    /// Stores the seat and the register, if they have changed.
    pub(crate) fn store(&mut self) -> Result<(), String> {
        if self.registrar.is_unstored() || self.is_changed {
            self.membership.stored_seat = self.registrar.stored_seat().clone();
            write_membership(&*self.disk, &self.membership)?;
            self.registrar.handle_stored();
            self.is_changed = false;
        }
        Ok(())
    }

    /// Stores news of the roster. After a failure, the node reports the earlier roster, and tries again.
    pub(crate) fn store_news(&mut self) {
        let failure = self.store().err();
        if let Some(why) = &failure
            && !self.is_failing
        {
            tracing::warn!("the roster of the cluster cannot be stored: {why}");
        }
        self.is_failing = failure.is_some();
    }

    /// Makes the directory that of a node in the log that it has joined. That ends the permission of a takeover.
    pub(crate) fn adopt(&mut self, identity: Option<StoreIdentity>) -> Result<(), ClusterOpenError> {
        let mut membership = Membership::new(self.address.clone());
        membership.lineage.identity = identity;
        let has_new_address = self.membership.is_outside || self.membership.address != self.address;
        self.membership = membership;
        self.is_changed = true;
        match self.store() {
            Err(why) if has_new_address || self.registrar.must_store() => Err(refused(why)),
            // A node with a full disk can restart.
            _ => Ok(()),
        }
    }

    /// Lets a backup of the directory know that the node is ready. Must be called in a task.
    pub(crate) fn show_ready(&mut self) {
        let is_due = self.shown_ready.is_none_or(|at| at.elapsed() >= SHOW_READY_EVERY);
        if is_due && let Some(directory) = self.disk.location() {
            self.shown_ready = Some(Instant::now());
            // After a failure, a backup only reports its doubt.
            spawn_blocking(move || _ = show_ready(&directory));
        }
    }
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
