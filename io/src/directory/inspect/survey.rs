//! Reads the journals of a directory, so that the core can judge it as a whole.

use std::io::ErrorKind;
use std::sync::Arc;

use strandline_core::base::{IoFailure, Verify};
use strandline_core::directory::{
    Accepts, DirectoryUse, EVENT_JOURNAL, Fault, References, Survey, judge, judge_parts, partners,
    reading_order,
};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::names::{self, FileName};
use strandline_core::storage::{FramingKind, Refusal, ScanOptions, Verdict};
use strandline_core::{EventFraming, Framing, JournalName, ReadError, ReadUpTo, RecordFraming};

use crate::directory::files::listing::{ListingError, entries, files_of, journals, journals_in, listed_once};
use crate::directory::files::manifest::{manifest_of, read_manifest};
use crate::directory::inspect::reread::reread;
use crate::directory::inspect::segment_reader::Target;
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::{InspectError, Inspection, Scanner, Skipped, detect_once};
use crate::disk::{Access, Disk, Entry};

/// The inspection of a journal with any framing.
pub(crate) enum Scanned {
    Records(Inspection<RecordFraming>),
    Events(Inspection<EventFraming>),
}

/// Returns the journals that have a segment or a manifest, in the order in which to read them.
///
/// # Errors
/// Returns a [`ListingError`] if the directory cannot be listed.
pub fn known_journals(disk: &dyn Disk) -> Result<Vec<JournalName>, ListingError> {
    let mut names = journals(disk)?;
    for (name, manifest) in manifests(disk, entries(disk)?) {
        if manifest.is_some_and(|manifest| manifest.newest.is_some()) {
            names.push(name);
        }
    }

    names.sort();
    names.dedup();
    reading_order(&mut names);
    Ok(names)
}

/// Returns the other journals of a directory, if it provably never had this one. In any other case, opening the
/// journal either finds it or reports what is wrong.
pub fn others_if_absent(disk: &Arc<dyn Disk>, name: &str) -> Option<Vec<JournalName>> {
    let name = JournalName::parse(name).ok()?;
    let has_no_manifest = matches!(read_manifest(&**disk, &name), Ok(None));
    if !has_no_manifest {
        return None;
    }

    let others = journals(&**disk).ok()?;
    let is_partner = |other| others.contains(&other) && kind_now(disk, &other) != Ok(FramingKind::Event);
    let is_known = others.contains(&name) || partners(&name).any(is_partner);
    if is_known || files_of(&**disk, &name).is_err() {
        return None;
    }

    let is_complete = fault_of_parts(disk, &name, Accepts::Nothing) == Ok(None);
    is_complete.then_some(others)
}

/// Returns the framing of a journal, even if its files are empty or missing.
pub fn kind_of(disk: &Arc<dyn Disk>, name: &JournalName) -> Result<FramingKind, InspectError> {
    reread(&**disk, || kind_now(disk, name))
}

/// Works like [`kind_of`] in one attempt, for a caller that has no writer or repeats the whole survey.
fn kind_now(disk: &Arc<dyn Disk>, name: &JournalName) -> Result<FramingKind, InspectError> {
    let detected = match detect_once(disk, &Target::Journal(name.clone())) {
        Err(InspectError::NoJournal(_)) => None,
        detected => detected?,
    };
    if let Some(kind) = detected {
        return Ok(kind);
    }

    let has_events = match manifest_of(&**disk, name) {
        Some(manifest) => manifest.has_events,
        None => name.as_str() == EVENT_JOURNAL || partners(name).next().is_none(),
    };
    Ok(if has_events { FramingKind::Event } else { FramingKind::Record })
}

/// Returns the survey of a journal without reading its segments.
pub(crate) fn glance(disk: &dyn Disk, name: &JournalName) -> Result<Survey, InspectError> {
    let unreadable = |failure| InspectError::Io { path: Manifest::file_name(name).into(), failure };
    let manifest = read_manifest(disk, name).map_err(unreadable)?;
    let mut survey = Survey::new(name.clone(), files_of(disk, name)?.listing, manifest);
    survey.is_backup = survey.manifest.is_none() && is_backup(disk);
    Ok(survey)
}

/// Whether the directory is a backup.
pub fn is_backup(disk: &dyn Disk) -> bool {
    disk.open(names::SOURCE, Access::Read).is_ok()
}

/// Returns whether the directory is a backup. It lists only a directory that a backup has written.
pub(crate) fn directory_use(disk: &dyn Disk) -> Result<DirectoryUse, ListingError> {
    match disk.open(names::SOURCE, Access::Read) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(DirectoryUse::Original),
        _ => {}
    }
    // The file may exist although it cannot be opened.
    let entries = entries(disk)?;
    if entries.iter().all(|entry| entry.name != names::SOURCE) {
        return Ok(DirectoryUse::Original);
    }
    Ok(DirectoryUse::after_backup(manifests(disk, entries).filter_map(|(_, manifest)| manifest)))
}

/// Scans a journal at most `tries` times. The inspection is `None` if the journal has no files.
pub(crate) fn survey(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    options: ScanOptions,
    tries: usize,
) -> Result<(Survey, Option<Scanned>), InspectError> {
    survey_except(disk, name, options, tries, &Skipped::new())
}

fn survey_except(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    options: ScanOptions,
    tries: usize,
    skipped: &Skipped,
) -> Result<(Survey, Option<Scanned>), InspectError> {
    let once = listed_once(disk);
    let mut listed = glance(&*once, name)?;
    if listed.files.is_empty() {
        let is_opaque = listed.manifest().is_some_and(|manifest| !manifest.has_events);
        listed.references = if is_opaque { References::of(name) } else { None };
        return Ok((listed, None));
    }

    let target = Target::Journal(name.clone());
    let mut scanner =
        Scanner { skipped: skipped.clone(), ..Scanner::new(Arc::clone(disk), target, options, tries) };
    if kind_now(&once, name)? == FramingKind::Event {
        let mut inspection = scanner.inspect()?;
        let survey = inspection.survey.take().unwrap_or(listed);
        return Ok((survey, Some(Scanned::Events(inspection))));
    }

    scanner.options.index_events = None;
    let mut inspection = scanner.inspect()?;
    let mut survey = inspection.survey.take().unwrap_or(listed);
    let unreadable = |failure| InspectError::Io { path: name.as_str().into(), failure };
    survey.references = references(name, &inspection).map_err(unreadable)?;
    Ok((survey, Some(Scanned::Records(inspection))))
}

fn references(
    name: &JournalName,
    inspection: &Inspection<RecordFraming>,
) -> Result<Option<References>, IoFailure> {
    let Some(mut references) = References::of(name) else { return Ok(None) };
    match inspection.report.verdict {
        Verdict::Refused(Refusal::Unreadable { failure, .. }) => return Err(failure),
        Verdict::Refused(_) => return Ok(None),
        Verdict::Sound | Verdict::TornTail(_) => {}
    }

    let mut reader = inspection.reader(inspection.view.first(), ReadUpTo::Written);
    loop {
        match reader.next_batch() {
            Ok(ReadStep::Records(batch)) => {
                for record in batch.records() {
                    let is_added = references.add(RecordFraming::seq(record), record.payload);
                    if !is_added {
                        return Ok(None);
                    }
                }
            }
            Ok(_) => return Ok(Some(references)),
            Err(ReadError::Failed { failure, .. }) => return Err(failure),
            Err(_) => return Ok(None),
        }
    }
}

/// Surveys these journals, and the missing ones to which they refer.
pub(crate) fn survey_all(
    disk: &Arc<dyn Disk>,
    names: &[JournalName],
    options: ScanOptions,
    tries: usize,
    skipped: &Skipped,
) -> Result<Vec<(Survey, Option<Scanned>)>, InspectError> {
    let mut all = Vec::new();
    for name in names {
        all.push(survey_except(disk, name, options, tries, skipped)?);
    }

    let referring = all.iter().filter(|(survey, _)| {
        survey.references.is_some() || survey.is_session() || survey.has_subscriptions()
    });
    let referred_to: Vec<_> = referring.flat_map(|(survey, _)| partners(&survey.name)).collect();
    for name in &referred_to {
        // A caller that names a single journal may leave out its existing partners.
        let is_needed = names.len() > 1 || known_journals(&**disk).is_ok_and(|known| !known.contains(name));
        let is_surveyed = all.iter().any(|(survey, _)| survey.name == *name);
        if is_needed && !is_surveyed {
            all.push((glance(&**disk, name)?, None));
        }
    }
    Ok(all)
}

/// Returns the journals that have a manifest among these entries, and each manifest that is valid.
pub(crate) fn manifests(
    disk: &dyn Disk,
    entries: Vec<Entry>,
) -> impl Iterator<Item = (JournalName, Option<Manifest>)> {
    entries.into_iter().filter(|entry| entry.is_file).filter_map(|entry| match FileName::of(&entry.name) {
        FileName::Manifest(journal) => Some((journal.clone(), manifest_of(disk, &journal))),
        _ => None,
    })
}

/// Judges a directory as a whole. It reads only the ends of segments. While a writer runs, the journals
/// are read at different times, so a fault counts only if it is found twice.
///
/// # Errors
/// Returns an [`InspectError`] if the directory cannot be read.
pub fn faults_of(disk: &Arc<dyn Disk>) -> Result<Vec<Fault>, InspectError> {
    let options = ScanOptions { verify: Verify::Quick, ..ScanOptions::default() };
    let find = || {
        let mut names = known_journals(&**disk)?;
        // The caller reports a journal whose files are unclear.
        names.retain(|name| !matches!(files_of(&**disk, name), Err(ListingError::Doubtful { .. })));
        let all = survey_all(disk, &names, options, 1, &Skipped::new())?;
        let surveys = Vec::from_iter(all.iter().map(|(survey, _)| survey));
        Ok::<_, InspectError>([judge(&surveys), judge_parts(&surveys, is_backup(&**disk))].concat())
    };

    let mut faults = reread(&**disk, find)?;
    if !faults.is_empty() {
        let again = reread(&**disk, find)?;
        faults.retain(|fault| again.contains(fault));
    }
    Ok(faults)
}

/// Returns the fault of an incomplete transfer. It reads no segment of a directory that a writer has used.
pub(crate) fn fault_of_parts(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    accepts: Accepts,
) -> Result<Option<Fault>, InspectError> {
    let entries = entries(&**disk).map_err(ListingError::from)?;
    let mut may_be_part = entries.iter().any(|entry| entry.name == names::SOURCE)
        || journals_in(&entries).iter().any(|other| other != name);
    for manifest in manifests(&**disk, entries).filter_map(|(_, manifest)| manifest) {
        if manifest.copied_from.is_none() {
            return Ok(None);
        }
        may_be_part |= manifest.part.is_some();
    }
    if !may_be_part {
        return Ok(None);
    }

    let faults = faults_of(disk)?;
    Ok(faults.into_iter().find(|fault| fault.stops_first_writer(accepts)))
}

/// Returns the faults of a journal that was read to its end, if its files do not match its manifest. Otherwise,
/// it reads no segment.
pub fn faults_after<F: Framing>(inspection: &Inspection<F>) -> Vec<Fault> {
    let disk = &inspection.disk;
    let Target::Journal(name) = &inspection.target else { return Vec::new() };
    let Ok(survey) = glance(&**disk, name) else { return Vec::new() };
    let is_part = survey.manifest().is_some_and(|manifest| manifest.part.is_some());
    if !is_part && !survey.may_have_fault(&inspection.view) {
        return Vec::new();
    }
    faults_of(disk).into_iter().flatten().filter(|fault| fault.journal == *name).collect()
}
