//! Checks a written copy before its switch.

use std::collections::BTreeSet;
use std::sync::Arc;

use strandline_core::directory::copy::{CopyPlan, Switch, blocking_fault};
use strandline_core::directory::{Survey, judge};
use strandline_core::storage::ScanOptions;

use crate::directory::copy::destination::Destination;
use crate::directory::copy::error::BackupError;
use crate::directory::files::listing::{entries, listed_once, listing_only};
use crate::directory::files::switch::Switched;
use crate::directory::inspect::Skipped;
use crate::directory::inspect::survey::{glance, survey_all};

/// The written copy of one journal.
pub(super) struct Written {
    pub(super) source: Survey,
    pub(super) plan: CopyPlan,
    /// The number of oldest segments that the backup already had.
    pub(super) unchanged_segments: usize,
}

/// Reads the destination as it will be after the switch, and checks that it opens as a whole. It skips the
/// files that the comparison with the original has proven.
pub(super) fn verify(
    to: &Destination,
    switch: &Switch,
    written: Vec<Written>,
    skipped: &Skipped,
) -> Result<(), BackupError> {
    let copy = Switched::new(listed_once(&to.disk), switch.clone());
    let mut proven_names = BTreeSet::new();
    let names: Vec<_> = written.iter().map(|journal| journal.source.name.clone()).collect();
    let mut proven = Vec::new();
    for (name, journal) in names.iter().zip(&written) {
        let listed = glance(&copy, name)?;
        let files = journal.plan.proven_files(&listed, journal.unchanged_segments);
        proven_names.extend(files.iter().map(|file| name.segment_file(file.id)));
        proven.push(files);
    }

    let mut unproven = entries(&copy).map_err(to.failed())?;
    unproven.retain(|entry| !proven_names.contains(&entry.name));
    let copy = listing_only(Arc::new(copy), unproven);
    let mut all = survey_all(&copy, &names, ScanOptions::default(), 1, skipped)?;
    for ((Written { source, plan, .. }, proven), (survey, _)) in written.into_iter().zip(proven).zip(&mut all)
    {
        plan.add_proven(survey, &proven, source);
        if !plan.is_fulfilled_by(survey) {
            let why = format!("the journal {} cannot be read back", survey.name);
            return Err(BackupError::Unsound { path: to.path.clone(), why });
        }
    }

    let surveys: Vec<_> = all.iter().map(|(survey, _)| survey).collect();
    let faults = judge(&surveys);
    if let Some(fault) = blocking_fault(&faults, &surveys) {
        return Err(fault.clone().into());
    }
    Ok(())
}
