//! The names of 249e39d that have other names now. `docs/upgrading-from-249e39d.md` lists those without an alias.

use strandline_core::{CommitId, Seq};

use crate::disk::SimDisk;
use crate::{Broken, Oracle};

#[doc(hidden)]
#[deprecated = "use `BusScenario`"]
pub type BusStory = crate::bus::BusScenario;

#[doc(hidden)]
#[deprecated = "use `SessionScenario`"]
pub type SessionStory = crate::session::SessionScenario;

#[cfg(feature = "network")]
#[doc(hidden)]
#[deprecated = "use `NetworkScenario`"]
pub type NetworkStory = crate::network::NetworkScenario;

impl Oracle {
    #[doc(hidden)]
    #[deprecated = "use `rolled_back`"]
    pub fn void(&mut self, from: Seq, commit: CommitId) -> Result<(), Broken> {
        self.rolled_back(from, commit)
    }
}

impl SimDisk {
    #[doc(hidden)]
    #[deprecated = "use `take_failure` and `set_capacity`"]
    pub fn relieve(&self) -> bool {
        let was_limited = self.state().is_limited();
        self.set_capacity(None);
        self.take_failure() || was_limited
    }
}
