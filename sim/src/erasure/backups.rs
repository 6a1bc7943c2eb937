//! Updates a backup after the erasure, and checks each state that a crash leaves.

use strandline::tools::CopyKind;
use strandline_core::base::Verify;
use strandline_core::storage::names::is_removed_name;

use super::SECTOR_BYTES;
use super::commands::back_up;
use super::contents::{Payload, StoredEvent, retained_events};
use super::model::Model;
use super::readers::CachedState;
use crate::disk::{DiskState, SimDisk, Survivors};
use crate::operator::Checked;
use crate::operator::copies::copy;
use crate::operator::files::shared;
use crate::{Application, Promises};

pub(super) struct Updating<'a> {
    model: &'a Model,
    /// The original after its erasure.
    erased: &'a DiskState,
    /// The events of the backup before the update.
    earlier: Vec<StoredEvent>,
    verify: Verify,
}

impl Application for Updating<'_> {
    /// The files that the update has reported as not erased, or its error.
    type Promise = Checked<Vec<String>>;

    fn run(&self, disk: SimDisk, promises: &mut Promises<Self::Promise>) {
        promises.promise(back_up(self.erased, &disk, self.verify));
    }

    fn check(&self, disk: SimDisk, promised: &[Self::Promise]) -> Checked {
        self.check_crashed(&disk, promised.first()).map_err(|why| format!("{why}; with {:?}", self.verify))
    }
}

impl<'a> Updating<'a> {
    pub(super) fn new(
        model: &'a Model,
        erased: &'a DiskState,
        backup: &DiskState,
        verify: Verify,
    ) -> Checked<Self> {
        Ok(Self { model, erased, earlier: restored_events(backup)?, verify })
    }

    fn check_crashed(&self, disk: &SimDisk, result: Option<&Checked<Vec<String>>>) -> Checked {
        let crashed = disk.state();
        if let Some(result) = result {
            self.check_updated(&crashed, result)?;
        }
        let found = restored_events(&crashed).map_err(|why| format!("E4: the restore fails: {why}"))?;
        if found == self.model.new.retained {
            self.check_not_overwritten(&crashed)?;
        } else if found != self.earlier {
            return Err("E4: the backup has neither its earlier events nor the erased ones".into());
        }

        let repeated = back_up(self.erased, disk, self.verify);
        self.check_updated(&disk.state().power_loss(Survivors::None), &repeated)
    }

    fn check_updated(&self, backup: &DiskState, result: &Checked<Vec<String>>) -> Checked {
        let reported = result.as_ref().map_err(|why| format!("E4: the update fails: {why}"))?;
        for file in self.model.files_with_secret(backup) {
            if !reported.iter().any(|name| name == file) {
                return Err(format!("E5: {file} of the backup has an erased payload"));
            }
        }
        // On Windows, an update cannot delete a removed file that another program has open.
        if reported.iter().any(|name| !is_removed_name(name)) && !self.model.scenario.deletes_old {
            return Err(format!("E5: the update reports {reported:?}, although the original lacks no file"));
        }
        if !self.has_new_events(backup) {
            return Err("E4: the updated backup differs from the original".into());
        }
        Ok(())
    }

    fn check_not_overwritten(&self, backup: &DiskState) -> Checked {
        let disk = SimDisk::from_state(backup.clone());
        // The unerased original also lacks the notice, so another refusal would not prove the rule for payloads.
        let is_erased = |event: &StoredEvent| matches!(event.payload, Payload::Erased(_));
        let erased_count = |events: &[StoredEvent]| events.iter().filter(|event| is_erased(event)).count();
        let has_payloads = erased_count(&self.model.old.retained) < erased_count(&self.model.new.retained);
        let updated = back_up(&self.model.start, &disk, self.verify);
        let is_refused = updated.is_err_and(|why| !has_payloads || why.contains("is erased there"));
        if !is_refused || !self.has_new_events(&disk.state()) {
            return Err("E6: the unerased original has updated the erased backup".into());
        }
        Ok(())
    }

    fn has_new_events(&self, backup: &DiskState) -> bool {
        retained_events(backup).is_ok_and(|events| events == self.model.new.retained)
    }
}

/// Restores a backup, and returns the events that a writer finds in the result.
fn restored_events(backup: &DiskState) -> Checked<Vec<StoredEvent>> {
    let from = SimDisk::from_state(backup.clone());
    let to = SimDisk::new(SECTOR_BYTES);
    copy(CopyKind::Restore(None), &shared(&from), shared(&to))?;
    Ok(CachedState::of(&to.state())?.events)
}
