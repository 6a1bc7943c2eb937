//! One attempt of a [backup or restore](super::backup). It writes the new files under temporary names, so it
//! can fail or be repeated without harm to an earlier backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use strandline_core::JournalName;
use strandline_core::directory::copy::{CopyPlan, Switch, blocking_fault, source_faults};
use strandline_core::directory::{EVENT_JOURNAL, Survey, judge_parts, tie};
use strandline_core::storage::names;

use crate::directory::copy::alongside::Alongside;
use crate::directory::copy::backup::{CopyOutcome, CopyRequest, JournalBackup};
use crate::directory::copy::destination::Destination;
use crate::directory::copy::early_end;
use crate::directory::copy::error::BackupError;
use crate::directory::copy::membership::{Wanted, stage_membership};
use crate::directory::copy::opaque;
use crate::directory::copy::plan::plan_journals;
use crate::directory::copy::quick::already_copied;
use crate::directory::copy::read_back::{self, Written};
use crate::directory::copy::scan::{Original, OriginalScanner};
use crate::directory::copy::stage::Stage;
use crate::directory::files::listing::{ListingError, entries, listed_once};
use crate::directory::inspect::Skipped;
use crate::directory::inspect::as_opened::as_opened;
use crate::directory::inspect::survey::{Scanned, is_backup, known_journals, manifests};
use crate::disk::Disk;

/// The inputs that all attempts of one copy share.
pub(super) struct CopyAttempt<'a> {
    pub(super) request: &'a CopyRequest,
    pub(super) to: &'a Destination,
    /// The journals that the destination already has.
    pub(super) earlier: &'a [JournalName],
}

/// A written and verified copy whose new files still have their temporary names.
pub(super) struct StagedCopy {
    /// The renames and removals that put the copy in place.
    pub(super) switch: Switch,
    pub(super) outcome: CopyOutcome,
    /// The files of the backup that may still have erased payloads.
    pub(super) unreached: Vec<String>,
    pub(super) has_erasure: bool,
}

impl CopyAttempt<'_> {
    /// Stages a copy of `from`. Fails if an erasure has replaced its files meanwhile, because the copy could
    /// have the old payloads, or the new ones without the erasure id.
    pub(super) fn run(&self, from: &Arc<dyn Disk>) -> Result<StagedCopy, BackupError> {
        if self.request.open_journals.is_some() {
            return self.stage(from);
        }
        let before = erasure_ids(from)?;
        let staged = self.stage(from);
        if erasure_ids(from)? != before {
            let why = "events of the original were erased meanwhile".into();
            return Err(BackupError::Unsound { path: self.to.path.clone(), why });
        }
        staged
    }

    /// Scans, plans, writes and verifies a copy of `from`.
    fn stage(&self, from: &Arc<dyn Disk>) -> Result<StagedCopy, BackupError> {
        let Self { request, to, .. } = *self;
        to.staging().clear().map_err(to.failed())?;
        // See the original as a writer would after opening it, for example with an interrupted switch finished.
        let from = as_opened(Arc::clone(from))?;
        let names = self.journals_to_copy(&*from)?;

        // Scan the original, and compare it with the earlier backup in the same pass.
        let alongside = Arc::new(Alongside::new(Arc::clone(&from), Arc::clone(&to.disk)));
        let opaque_before = request.may_have_other_writer().then(|| opaque::ends(&from, &names, request));
        let skipped =
            if request.is_quick() { already_copied(&from, &to.disk, &names) } else { Skipped::new() };
        let scanner =
            OriginalScanner { request, from: &from, alongside: alongside.clone(), skipped: &skipped };
        let original = scanner.scan(names)?;
        let mut notes = opaque_before.map_or_default(|before| {
            opaque::notes_on_changes(&before, &opaque::ends(&from, &original.names, request))
        });

        // Plan the copy. Corruption and lost files are reported before a missing moment, which they can cause.
        let surveys = Vec::from_iter(&original.surveys);
        let mut plans = plan_journals(request, &original, &mut notes)?;
        let mut faults = source_faults(&surveys, request.until());
        faults.extend(judge_parts(&surveys, is_backup(&*from)));
        if let Some(fault) = blocking_fault(&faults, &surveys) {
            return Err(fault.clone().into());
        }
        let Some(ends) = &original.ends else { return Err(BackupError::no_moment(&to.path)) };
        notes.extend(early_end::notes(request, &surveys, &original.scans, ends));

        // Write the new files, and read them back.
        let mut stage = Stage {
            to,
            earlier: listed_once(&to.disk),
            from: listed_once(&from),
            scanned: &alongside,
            is_quick: request.is_quick(),
            skipped,
            switch: Switch::default(),
            notes,
            unreached: Vec::new(),
        };
        self.tie_or_untie(&original.surveys, &mut plans, &stage)?;
        let has_erasure = plans.iter().flatten().any(|plan| plan.manifest.erasure.is_some());
        let journals = self.write_and_verify(original, plans, &mut stage)?;

        let outcome = CopyOutcome { journals, faults, notes: stage.notes };
        Ok(StagedCopy { switch: stage.switch, outcome, unreached: stage.unreached, has_erasure })
    }

    /// Returns the requested journals. A copy of a whole directory fails if the destination has any other.
    fn journals_to_copy(&self, from: &dyn Disk) -> Result<Vec<JournalName>, BackupError> {
        let names = match &self.request.open_journals {
            Some(names) => names.clone(),
            None => known_journals(from)?,
        };
        if names.is_empty() {
            return Err(BackupError::NoJournal { path: from.location().unwrap_or_default() });
        }

        let is_whole_directory = self.request.open_journals.is_none();
        if is_whole_directory && let Some(journal) = self.earlier.iter().find(|name| !names.contains(name)) {
            return Err(BackupError::OtherJournal { path: self.to.path.clone(), journal: journal.clone() });
        }
        Ok(names)
    }

    /// Ties the journals of a backup together: their manifests state that they come from the same update, so
    /// that a mix of two backups is noticed. If this copy leaves out journals of the destination, that would
    /// not be true. It then removes the statement from those journals instead.
    fn tie_or_untie(
        &self,
        surveys: &[Survey],
        plans: &mut [Option<CopyPlan>],
        stage: &Stage<'_>,
    ) -> Result<(), BackupError> {
        let is_updated = |name: &JournalName| surveys.iter().any(|survey| survey.name == *name);
        if self.request.is_backup() && self.earlier.iter().all(is_updated) {
            let planned = surveys.iter().zip(plans);
            let manifests =
                planned.filter_map(|(survey, plan)| Some((&survey.name, &mut plan.as_mut()?.manifest)));
            tie(&mut Vec::from_iter(manifests));
        }

        let left_out = self.earlier.iter().filter(|name| !is_updated(name));
        stage.untie(left_out)
    }

    /// Writes the planned files, completes the switch of `stage`, and checks that the result would open.
    fn write_and_verify(
        &self,
        original: Original,
        plans: Vec<Option<CopyPlan>>,
        stage: &mut Stage<'_>,
    ) -> Result<Vec<JournalBackup>, BackupError> {
        let Original { names, surveys, mut scans, ends } = original;
        let may_end_early = self.request.until().is_some() || ends.is_some_and(|ends| !ends.is_empty());

        let mut written = Vec::new();
        let mut journals = Vec::new();
        for ((source, scan), plan) in surveys.into_iter().zip(&mut scans).zip(plans) {
            let Some(mut plan) = plan else { continue };
            if self.request.is_cut() {
                plan.branch_if_cut(&source);
            }
            if let Some(id) = self.request.separate_as {
                plan.manifest.history.separate(id.wrapping_add(written.len() as u64));
            }
            let added = match scan {
                Some(Scanned::Records(scan)) => stage.add(&source, scan, &mut plan)?,
                Some(Scanned::Events(scan)) => stage.add(&source, scan, &mut plan)?,
                None => continue,
            };
            journals.insert(0, JournalBackup { journal: source.name.clone(), report: added.report });

            // For unchanged segments, the verification relies on the survey of the original. That survey does
            // not describe a copy that ends early, so none of that copy's segments counts as unchanged.
            let is_whole = !may_end_early || plan.is_fulfilled_by(&source);
            let unchanged_segments = if is_whole { added.unchanged_segments } else { 0 };
            written.push(Written { source, plan, unchanged_segments });
        }

        if !self.request.is_backup() {
            // A leftover of an earlier backup would make the restored directory a backup too.
            if is_backup(&*self.to.disk) {
                stage.switch.add(names::SOURCE.into(), None);
            }
        } else if !stage.has_same_path() {
            // This file also marks the directory as a backup, so a source without a path leaves an empty one.
            stage.write(names::SOURCE, self.to.source.as_deref().unwrap_or_default())?;
        }
        if self.request.separate_as.is_none() {
            self.add_membership(&names, stage)?;
        }
        self.to.complete(&mut stage.switch, &names)?;

        read_back::verify(self.to, &stage.switch, written, &stage.skipped)?;
        Ok(journals)
    }

    fn add_membership(&self, names: &[JournalName], stage: &mut Stage<'_>) -> Result<(), BackupError> {
        // A session is always restored whole.
        let is_cut = self.request.is_cut() && names.iter().any(|name| name.as_str() == EVENT_JOURNAL);
        let wanted = if is_cut { Wanted::Earlier } else { Wanted::All };
        let staged = stage_membership(&*stage.from, self.to, names, wanted, &mut stage.switch);
        if let Some(membership) = staged.map_err(self.to.failed())?
            && is_cut
        {
            stage.notes.push(format!(
                "the stream of the cluster `{}` may still have later events, so this copy cannot join it; stop all nodes, run `strandline cluster takeover DIR --force` on this copy, and start it first, with a new name (`--cluster`)",
                membership.address.name.escape_debug()
            ));
        }
        Ok(())
    }
}

/// Returns the id of the newest erasure of each journal that has had one.
fn erasure_ids(disk: &Arc<dyn Disk>) -> Result<BTreeMap<JournalName, u64>, BackupError> {
    let disk = as_opened(Arc::clone(disk))?;
    let manifests = manifests(&*disk, entries(&*disk).map_err(ListingError::from)?);
    Ok(manifests.filter_map(|(name, manifest)| Some((name, manifest?.erasure?.id))).collect())
}
