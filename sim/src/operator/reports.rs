//! Operations whose result is incomplete, and must say so. They change nothing that the script continues with.

use strandline::tools::{CopyKind, Destination, SalvageSource, known_journals, manifest_of};
use strandline_core::directory::Missing;
use strandline_core::directory::copy::head_salt;
use strandline_core::storage::names::FileName;
use strandline_core::{EventFraming, RecordFraming};

use super::files::{self, shared, text};
use super::work::SEGMENT_BYTES;
use super::{Checked, World, copies, first_lost};
use crate::disk::SimDisk;

impl World<'_> {
    /// Restores each beginning of the backup's files, as a transfer leaves it that goes by name.
    pub(super) fn transfer_half(&self) -> Checked {
        let whole = SimDisk::from_state(self.backup.clone());
        // Nothing can show what follows a single segment, or segments from a release without manifests.
        let is_tagged = |file: &&str| match FileName::of(file) {
            FileName::Segment(journal, id) => {
                manifest_of(&whole, &journal).and_then(|it| it.tagged_from).is_some_and(|from| from <= id.0)
            }
            _ => false,
        };
        let mut names: Vec<_> = self.backup.files().map(|(name, _)| name).collect();
        names.sort_unstable();
        let Ok(all) = self.records(&self.backup) else { return Ok(()) };
        // The pieces of a split file of version 1 have new numbers, but no marks that could carry a tag.
        let has_marks = |file: &&str| {
            let salt = |bytes| head_salt::<EventFraming>(bytes).or_else(|| head_salt::<RecordFraming>(bytes));
            self.backup.files().any(|(name, bytes)| name == *file && salt(bytes).is_some())
        };
        let Some(second) = names.iter().copied().filter(is_tagged).filter(has_marks).nth(1) else {
            return Ok(());
        };
        for last in names.iter().filter(|name| **name >= second) {
            let half = files::without(&self.backup, |name| name > *last);
            let to = SimDisk::from_state(self.empty());
            let restored =
                copies::copy(CopyKind::Restore(None), &shared(&SimDisk::from_state(half)), shared(&to));
            if restored.is_ok_and(|restored| restored.faults.is_empty())
                && first_lost(&all, &self.records(&to.state())?, |_, _| false).is_some()
            {
                return Err(format!("D8: the backup ends with {last}, but its restore is called complete"));
            }
        }
        Ok(())
    }

    /// Salvages the live directory while its program appends.
    pub(super) fn salvage_beside_writer(&mut self) -> Checked {
        let live = SimDisk::from_state(self.live.clone());
        let mut run = self.new_run(&live);
        let names = known_journals(&live).map_err(text)?;
        let source = SalvageSource::new(shared(&live), names.clone()).map_err(text)?;
        if source.missing().contains(&Missing::Later) {
            return Err("D8: a salvage reports a writer that does not exist".into());
        }
        run.write(3, false, false)?;
        let to = Destination::on(shared(&SimDisk::from_state(self.empty())), "live");
        let is_copied =
            !names.is_empty() && source.copy(&to, &run.config(SEGMENT_BYTES), &mut |_, _| {}).is_ok();
        if is_copied && !run.acknowledged.is_empty() && !source.missing().contains(&Missing::Later) {
            return Err("D8: a salvage beside a writer is called complete".into());
        }
        Ok(())
    }
}
