//! Reads a directory for the plan of an erasure.

use std::collections::BTreeSet;
use std::sync::Arc;

use strandline_core::directory::SUBSCRIPTIONS;
use strandline_core::storage::names::FileName;
use strandline_core::storage::{Batch, FramingKind, Refusal, ScanOptions, ScanStep, Verdict};
use strandline_core::store::erase::{Choice, Contents, OldSegment, Plan, Planner, Unerasable};
use strandline_core::{EventFraming, JournalName, Report, Scan, Seq};

use super::error::EraseError;
use crate::directory::copy::stage::kept_files;
use crate::directory::files::contents::{contents_of, is_linked};
use crate::directory::files::listing::entries;
use crate::directory::files::manifest::manifest_of;
use crate::directory::files::switch::pending_switch;
use crate::directory::inspect::as_opened::as_opened;
use crate::directory::inspect::list;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::inspect::survey::{faults_of, is_backup, kind_of};
use crate::directory::open::error::{OpenError, unless_refused};
use crate::disk::Disk;

/// An erasure that is planned, and has changed nothing yet.
#[derive(Debug)]
#[non_exhaustive]
pub struct ErasePreview {
    /// The events.
    pub plan: Plan,
    /// The number of files that get new bytes.
    pub files: usize,
    /// Their size in bytes. The erasure needs about that much free space.
    pub bytes: u64,
    /// The files with chosen events that are symbolic or hard links. The payloads stay under their other names.
    pub linked: Vec<String>,
    /// The torn copies and unfinished files, which the erasure removes.
    pub remnants: BTreeSet<String>,
    /// The other journals of the directory, which were not searched.
    pub other_journals: BTreeSet<JournalName>,
    /// The entries of the directory that Strandline has not written, which were not searched either.
    pub unknown: BTreeSet<String>,
    /// Whether a backup has written the directory.
    pub is_backup: bool,
    /// Whether a switch is unfinished, so that old files may still have payloads that readers no longer get.
    pub is_switching: bool,
    /// The last trimmed event that no file has any more. It may be in an archive.
    pub last_unsearched: Option<Seq>,
    pub(super) journal: JournalName,
    /// The segments, including the trimmed ones that were kept, oldest first.
    pub(super) scanned: Vec<OldSegment>,
    /// The end of the events (exclusive).
    pub end: Seq,
    pub(super) has_torn_tail: bool,
}

pub(super) struct ScannedFile {
    pub(super) name: String,
    pub(super) segment: OldSegment,
    pub(super) is_newest: bool,
}

/// Returns the last number that is missing before or between the files.
fn last_unsearched(files: &[ScannedFile]) -> Option<Seq> {
    let mut next = Seq::new(1);
    let mut last = None;
    for events in files.iter().map(|file| file.segment.events()) {
        if events.start > next {
            last = Some(events.start.previous());
        }
        next = events.end;
    }
    last
}

impl ErasePreview {
    /// Searches a journal for the chosen events, and verifies it.
    ///
    /// # Errors
    /// Returns an [`EraseError`] if the events cannot be erased from all of its files.
    pub fn search(disk: &Arc<dyn Disk>, journal: &JournalName, choice: Choice) -> Result<Self, EraseError> {
        let is_switching = pending_switch(&**disk)?.is_some();
        let disk = as_opened(Arc::clone(disk))?;
        check_erasable(&disk, journal)?;
        let mut preview = Self {
            plan: Plan::default(),
            files: 0,
            bytes: 0,
            linked: Vec::new(),
            remnants: BTreeSet::new(),
            other_journals: BTreeSet::new(),
            unknown: BTreeSet::new(),
            is_backup: is_backup(&*disk),
            is_switching,
            last_unsearched: None,
            journal: journal.clone(),
            scanned: Vec::new(),
            end: Seq::ZERO,
            has_torn_tail: false,
        };
        preview.add_other_files(&*disk)?;

        let mut planner = Planner::new(choice);
        let mut files = scan_kept(&disk, journal, &mut planner)?;
        let report = scan(&disk, Target::Journal(journal.clone()), |batch| planner.add(batch))?;
        let report = unless_refused(journal, report)?;
        files.extend(report.segments.iter().map(|segment| ScannedFile {
            name: journal.segment_file(segment.id),
            segment: segment.into(),
            is_newest: Some(segment) == report.segments.last(),
        }));
        // A number must name only one event.
        if let Some(pair) = files.windows(2).find(|pair| pair[0].segment.end > pair[1].segment.id.0) {
            return Err(Unerasable::Stray(pair[0].name.clone()).into());
        }

        preview.last_unsearched = last_unsearched(&files);
        preview.end = report.end;
        preview.has_torn_tail = report.verdict != Verdict::Sound;
        preview.plan = planner.finish()?;
        for file in &files {
            preview.add_file(&disk, file)?;
        }
        Ok(preview)
    }

    fn add_other_files(&mut self, disk: &dyn Disk) -> Result<(), EraseError> {
        for entry in entries(disk)? {
            let name = entry.name;
            let contents = if entry.is_file {
                contents_of(disk, &name, &self.journal)
            } else {
                Contents::of(&name, &self.journal)
            };
            match contents {
                Contents::Stray => return Err(Unerasable::Stray(name).into()),
                Contents::Unknown => _ = self.unknown.insert(name),
                Contents::Remnant => _ = self.remnants.insert(name),
                Contents::OtherJournal(other) if other.as_str() != SUBSCRIPTIONS => {
                    self.other_journals.insert(other);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add_file(&mut self, disk: &Arc<dyn Disk>, file: &ScannedFile) -> Result<(), EraseError> {
        let ScannedFile { name, segment, is_newest } = file;
        self.scanned.push(*segment);
        let real_name = disk.real_name(name);
        if !self.plan.rewrites(&real_name, segment, *is_newest)? {
            return Ok(());
        }
        self.files += 1;
        self.bytes += segment.bytes;

        let events = segment.events();
        if self.plan.events.has_any(&events) && is_linked(&**disk, &real_name)? {
            self.linked.push(real_name);
        }
        if self.plan.may_be_pending(&events) {
            scan(disk, Target::File(name.clone()), |batch| {
                self.plan.count_pending(batch);
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn check_erasable(disk: &Arc<dyn Disk>, journal: &JournalName) -> Result<(), EraseError> {
    if manifest_of(&**disk, journal).is_some_and(|manifest| manifest.is_session) {
        return Err(Unerasable::Session.into());
    }
    if kind_of(disk, journal)? != FramingKind::Event {
        return Err(Unerasable::Opaque.into());
    }
    match faults_of(disk)?.into_iter().find(|fault| fault.journal == *journal) {
        Some(fault) => Err(OpenError::from(fault).into()),
        None => Ok(()),
    }
}

fn scan_kept(
    disk: &Arc<dyn Disk>,
    journal: &JournalName,
    planner: &mut Planner,
) -> Result<Vec<ScannedFile>, EraseError> {
    let mut files = Vec::new();
    for id in kept_files(&**disk, journal)?.into_keys() {
        let name = FileName::Kept(journal.clone(), id).to_string();
        let scanned = scan(disk, Target::File(name.clone()), |batch| planner.add(batch))?;
        let segment = match (scanned.verdict, &scanned.segments[..]) {
            (Verdict::Sound, [report]) if report.first == id.0 => report.into(),
            _ => return Err(Unerasable::CorruptKept(name).into()),
        };
        files.push(ScannedFile { name, segment, is_newest: false });
    }
    Ok(files)
}

/// Verifies all events in the files, including trimmed ones, and passes them to `take`.
pub(super) fn scan(
    disk: &Arc<dyn Disk>,
    target: Target,
    mut take: impl FnMut(&Batch<EventFraming>) -> Result<(), Unerasable>,
) -> Result<Report, EraseError> {
    let (listing, _) = list(&**disk, &target)?;
    let mut reader = SegmentReader::new(Arc::clone(disk), target);
    let mut step = Scan::start(listing, ScanOptions::default());
    let report = loop {
        match step {
            ScanStep::Read(request, scan) => {
                let (next, batch) = scan.resume_with_records(reader.read(request));
                batch.iter().try_for_each(&mut take)?;
                step = next;
            }
            ScanStep::Done(_, report) => break *report,
        }
    };
    match report.verdict {
        Verdict::Refused(Refusal::Unreadable { failure, .. }) => Err(failure.into()),
        _ => Ok(report),
    }
}
