//! Stores in the directory of a node what its [`Registrar`] decides.

use std::sync::Arc;

use strandline::tools::{read_stored_seat, replace_membership, write_membership, write_stored_seat};
use strandline::{Disk, random_seed};
use strandline_core::cluster::{ClusterAddress, Membership, Registrar};
use strandline_core::remote::StoreIdentity;

use crate::error::ClusterOpenError;
use crate::membership::refused;
use crate::session::instance;

/// The register of a node, and the directory that keeps it.
pub(crate) struct Seat {
    pub(crate) registrar: Registrar,
    disk: Arc<dyn Disk>,
    /// Whether the last write has failed.
    is_failing: bool,
}

impl Seat {
    pub(crate) fn open(node: &str, disk: Arc<dyn Disk>) -> Result<Self, ClusterOpenError> {
        let stored = read_stored_seat(&*disk).map_err(refused)?.unwrap_or_default();
        Ok(Self {
            registrar: Registrar::new(node, stored, instance(), random_seed()),
            disk,
            is_failing: false,
        })
    }

    /// Stores the seat and the register, if they have changed.
    pub(crate) fn store(&mut self) -> Result<(), String> {
        if self.registrar.is_unstored() {
            write_stored_seat(&*self.disk, self.registrar.stored_seat())?;
            self.registrar.handle_stored();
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

    /// Makes the directory that of a node in the log that it has joined.
    pub(crate) fn adopt(
        &mut self,
        address: Option<ClusterAddress>,
        identity: Option<StoreIdentity>,
    ) -> Result<(), ClusterOpenError> {
        let mut membership = Membership::new(address.unwrap_or_default());
        membership.lineage.identity = identity;
        membership.stored_seat = self.registrar.stored_seat().clone();
        match replace_membership(&*self.disk, &membership) {
            Ok(()) => self.registrar.handle_stored(),
            Err(why) if self.registrar.must_store() => return Err(refused(why)),
            // A node with a full disk can restart.
            Err(_) => write_membership(&*self.disk, &membership).map_err(refused)?,
        }
        Ok(())
    }
}
