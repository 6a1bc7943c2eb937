//! Lets a directory continue after a loss, because an operator has accepted it.

use std::ops::Range;
use std::sync::Arc;

use strandline_core::directory::{Accepts, EVENTS, Fault, Intent, Opening};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::{FramingKind, Poison, ScanOptions};
use strandline_core::{Config, EventFraming, Framing, JournalName, RecordFraming, Seq};

use crate::directory::files::listing::{ListingError, entries};
use crate::directory::files::manifest::manifest_of;
use crate::directory::files::switch::finish_switch;
use crate::directory::inspect::segment_reader::Target;
use crate::directory::inspect::survey::{Scanned, faults_of, kind_of, known_journals, manifests, survey};
use crate::directory::inspect::{InspectError, inspect_on};
use crate::directory::open::error::{OpenError, unless_refused};
use crate::directory::open::{Examined, step_failed};
use crate::disk::Disk;

/// Lets a directory continue without the records that are missing. Returns the faults that it had.
///
/// # Errors
/// Returns an [`OpenError`] if a journal is corrupt, or a fault cannot be accepted.
pub fn accept_faults(disk: &Arc<dyn Disk>, config: &Config) -> Result<Vec<Fault>, OpenError> {
    // The faults of a journal are unknown while its files are refused.
    for journal in known_journals(&**disk)? {
        let (_, scan) = survey(disk, &journal, ScanOptions::default(), 1)?;
        let report = match scan {
            Some(Scanned::Records(found)) => found.report,
            Some(Scanned::Events(found)) => found.report,
            None => continue,
        };
        unless_refused(&journal, report)?;
    }

    let mut faults = faults_of(disk)?;
    if let Some(fault) = faults.iter().find(|fault| !fault.kind.can_be_accepted()) {
        return Err(fault.clone().into());
    }

    // The events come before the subscriptions, so that they note which positions are no longer valid.
    faults.sort_by(|one, other| one.journal.cmp(&other.journal));
    let mut journals = Vec::from_iter(faults.iter().map(|fault| fault.journal.clone()));
    if !faults.is_empty() {
        let entries = entries(&**disk).map_err(ListingError::from)?;
        let is_tied = |manifest: &Option<Manifest>| manifest.as_ref().is_some_and(|it| it.part.is_some());
        let tied = manifests(&**disk, entries).filter(|(_, manifest)| is_tied(manifest));
        journals.extend(tied.map(|(journal, _)| journal));
    }
    for journal in &journals {
        match kind_of(disk, journal)? {
            FramingKind::Event => accept::<EventFraming>(disk, journal, config)?,
            FramingKind::Record => accept::<RecordFraming>(disk, journal, config)?,
        }
    }

    if let Some(remaining) = faults_of(disk)?.into_iter().next() {
        return Err(remaining.into());
    }
    Ok(faults)
}

/// Lets the queries of a journal without faults ignore the events that a salvage has lost. Returns those that were
/// not accepted before.
///
/// # Errors
/// Returns an [`OpenError`] if the journal is refused or the disk fails.
pub fn accept_lost_events(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    config: &Config,
) -> Result<Vec<Range<Seq>>, OpenError> {
    finish_switch(&**disk)?;
    let mut lost = lost_events(disk, name, config.salt_seed)?;
    if !lost.is_empty() {
        let config = Config { preallocate_bytes: 0, index_events: true, ..config.clone() };
        let examined = Examined::<EventFraming>::new(disk, name, config)?;
        let mut opening = examined.plan(Intent::new(Accepts::Everything))?;
        opening.accept_lost(&examined.view);
        // The manifest has room for a limited number of ranges.
        lost.retain(|lost| opening.manifest.is_accepted(lost));
        store_and_close(name, examined, opening)?;
    }
    Ok(lost)
}

/// Returns the events that a salvage has lost, and that no operator has accepted yet. `seed` is that of the index.
///
/// # Errors
/// Returns an [`InspectError`] if the journal cannot be read.
pub fn lost_events(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    seed: u64,
) -> Result<Vec<Range<Seq>>, InspectError> {
    if kind_of(disk, name)? != FramingKind::Event {
        return Ok(Vec::new());
    }
    let options = ScanOptions { index_events: Some(seed), ..ScanOptions::default() };
    let found = match inspect_on::<EventFraming>(Arc::clone(disk), Target::Journal(name.clone()), options) {
        Err(InspectError::NoJournal(_)) => return Ok(Vec::new()),
        found => found?,
    };
    let manifest = manifest_of(&**disk, name).unwrap_or_default();
    Ok(found.view.all_lost().into_iter().filter(|lost| !manifest.is_accepted(lost)).collect())
}

fn accept<F: Framing>(disk: &Arc<dyn Disk>, name: &JournalName, config: &Config) -> Result<(), OpenError> {
    let first_seq = (name.as_str() == EVENTS).then_some(EventFraming::FIRST_SEQ);
    let config = Config { preallocate_bytes: 0, first_seq, ..config.clone() };
    let examined = Examined::<F>::new(disk, name, config)?;
    let mut opening = examined.plan(Intent::new(Accepts::Everything))?;
    // The journals of a backup no longer come from one update.
    opening.manifest.part = None;
    store_and_close(name, examined, opening)
}

fn store_and_close<F: Framing>(
    name: &JournalName,
    found: Examined<F>,
    plan: Opening,
) -> Result<(), OpenError> {
    let opening = found.store(plan)?;
    let closed = found.recover(opening)?.close();
    closed.map_err(|Poison { segment, failure }| step_failed(name, "close", segment)(failure))
}
