//! Backups: consistent copies of journals, even while this or another process writes them.
//!
//! An open journal writes marks, which state the records that are durable. A manual copy of its files can
//! contain a mark without these records. Opening such a copy fails, because it looks corrupt. A backup copies
//! only bytes that no longer change, and verifies every frame. At the end of the copy, it writes a new mark.

use std::path::Path;
use std::sync::Arc;

use strandline_core::copy::{CopyPlan, NotRetained, Switch, blocking_fault, end_of, source_faults};
use strandline_core::directory::{Fault, SUBSCRIPTIONS, Survey};
use strandline_core::{Framing, JournalName, Refusal, ScanOptions, Seq, Verdict, names, newer_version};

use crate::disk::Disk;
use crate::disk::whole_file::read_whole;
use crate::store::copy::alongside::Alongside;
use crate::store::copy::destination::Destination;
use crate::store::copy::error::BackupError;
use crate::store::copy::held::Held;
use crate::store::copy::moment::{NO_MOMENT, common_ends};
use crate::store::copy::read_back::{Written, verify};
use crate::store::copy::stage::Stage;
use crate::store::inspect::InspectError;
use crate::store::inspect::as_opened::as_opened;
use crate::store::inspect::reread::{ATTEMPTS_MAX, reread};
use crate::store::inspect::survey::{Scanned, known_journals, survey_all};
use crate::store::inspect::{Inspection, PAUSE, TRIES, open_directory};

/// The result of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupReport {
    /// The number of segment files in the copy.
    pub segments: usize,
    /// The size of the copy in bytes.
    pub bytes: u64,
    /// The number of bytes that this backup wrote. Segments that the destination already has are not copied
    /// again.
    pub copied_bytes: u64,
    /// The number of segments that this backup removed from the destination, because the journal no longer
    /// has them.
    pub removed: usize,
    /// The end of the copied records (exclusive).
    pub end: Seq,
}

/// The result of [`backup_directory`] for one journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalBackup {
    /// The name of the journal.
    pub journal: JournalName,
    /// The result for this journal.
    pub report: BackupReport,
}

/// Copies all journals of a directory to another one, even while another process writes them. The copy can be
/// opened like the original: as a journal, a bus or a session. A second backup to the same directory copies
/// only the segments that have changed. It removes only records that the journal has provably trimmed.
///
/// # Errors
/// Returns a [`BackupError`] if a journal is corrupt, or a file cannot be read or copied. These errors do not
/// change an earlier backup in the destination.
pub fn backup_directory(
    from: impl AsRef<Path>,
    to: impl AsRef<Path>,
) -> Result<Vec<JournalBackup>, BackupError> {
    CopyRequest::new(CopyKind::Backup)
        .run_between(from.as_ref(), to.as_ref(), &|disk| disk)
        .map(CopyOutcome::logged)
}

/// Copies a backup to a new directory. With `until`, the copy contains only the events before event `until`,
/// and no part of an atomic batch.
/// A bus that opens this copy reports a gap to each subscriber that has received later events. Of several
/// journals, `until` applies only to `event-journal`; the others are copied whole.
///
/// # Errors
/// Returns a [`BackupError`] if the new directory already has one of the journals, a journal is corrupt, or a
/// file cannot be read or copied.
pub fn restore_directory(
    from: impl AsRef<Path>,
    to: impl AsRef<Path>,
    until: Option<Seq>,
) -> Result<Vec<JournalBackup>, BackupError> {
    CopyRequest::new(CopyKind::Restore(until))
        .run_between(from.as_ref(), to.as_ref(), &|disk| disk)
        .map(CopyOutcome::logged)
}

/// The purpose of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CopyKind {
    /// It creates or updates a backup.
    Backup,
    /// It fills a new directory, with the events before this one or with all.
    Restore(Option<Seq>),
}

/// A backup or a restore.
#[derive(Clone, Debug)]
pub struct CopyRequest {
    kind: CopyKind,
    /// Whether to pause and read again if a writer may have been in the middle of a commit.
    pub waits_for_writer: bool,
    /// The journals to copy, if this process has them open. All their listed bytes are then durable.
    pub(crate) open_journals: Option<Vec<JournalName>>,
}

/// The result of a complete and durable copy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CopyOutcome {
    /// The copied journals.
    pub journals: Vec<JournalBackup>,
    /// The losses of the original.
    pub faults: Vec<Fault>,
    /// Changes of the earlier backup that the user should know.
    pub notes: Vec<String>,
}

impl CopyOutcome {
    pub(crate) fn logged(self) -> Vec<JournalBackup> {
        self.faults.iter().for_each(|fault| tracing::error!("{fault}"));
        self.notes.iter().for_each(|note| tracing::warn!("{note}"));
        self.journals
    }
}

impl CopyRequest {
    /// Creates a request for all journals of a directory.
    #[must_use]
    pub const fn new(kind: CopyKind) -> Self {
        Self { kind, waits_for_writer: true, open_journals: None }
    }

    /// Copies between two real directories, with a layer over each.
    ///
    /// # Errors
    /// Returns a [`BackupError`] like [`run`](Self::run).
    pub fn run_between(
        &self,
        from: &Path,
        to: &Path,
        layer: &dyn Fn(Arc<dyn Disk>) -> Arc<dyn Disk>,
    ) -> Result<CopyOutcome, BackupError> {
        let disk = layer(Arc::new(open_directory(from)?));
        if known_journals(&*as_opened(Arc::clone(&disk))?)?.is_empty() {
            return Err(BackupError::NoJournal { path: from.to_path_buf() });
        }
        let opened = Destination::open(to, Some(from.to_path_buf()));
        let to =
            if self.kind == CopyKind::Backup { opened } else { opened.map_err(|error| error.or_exists(to)) };
        self.run(&disk, &to?.through(layer))
    }

    /// Copies the journals, verifies the result as a whole, and then switches to it.
    ///
    /// # Errors
    /// Returns a [`BackupError`] if the copy would lose records or not open. An earlier backup is then
    /// unchanged.
    pub fn run(&self, from: &Arc<dyn Disk>, to: &Destination) -> Result<CopyOutcome, BackupError> {
        let (found, is_restore) = (to.begin()?, self.kind != CopyKind::Backup);
        if let Some(journal) = found.journals.first().filter(|_| is_restore && !found.was_interrupted) {
            return Err(BackupError::Exists { path: to.path.clone(), journal: journal.clone() });
        }
        let mut attempts = 0;
        let staged = reread(&**from, || {
            attempts += 1;
            if attempts > 1 && self.waits_for_writer {
                std::thread::sleep(PAUSE);
            }
            // Open files cost descriptors and keep trimmed bytes on disk, so the first attempt holds none.
            let from = if attempts > 1 { Arc::new(Held::new(Arc::clone(from))) } else { Arc::clone(from) };
            match self.stage(&from, to, &found.journals, attempts < TRIES) {
                Err(error) if error.may_pass() => Err(error),
                staged => Ok(staged),
            }
        });
        let staged = staged.unwrap_or_else(|error| {
            Err(if attempts == ATTEMPTS_MAX { error.or_overtaken(&to.path) } else { error })
        });
        let commit =
            |(switch, outcome)| to.staging().commit(&switch).map(|()| outcome).map_err(BackupError::Name);
        staged.and_then(commit).inspect_err(|_| to.abandon(&found, is_restore))
    }

    fn stage(
        &self,
        from: &Arc<dyn Disk>,
        to: &Destination,
        earlier: &[JournalName],
        may_retry: bool,
    ) -> Result<(Switch, CopyOutcome), BackupError> {
        to.staging().clear().map_err(to.failed())?;
        let from = as_opened(Arc::clone(from))?;
        let names = self.open_journals.clone().map_or_else(|| known_journals(&*from), Ok)?;
        if names.is_empty() {
            return Err(BackupError::NoJournal { path: from.location().unwrap_or_default() });
        }
        if let Some(journal) =
            earlier.iter().find(|name| self.open_journals.is_none() && !names.contains(name))
        {
            return Err(BackupError::OtherJournal { path: to.path.clone(), journal: journal.clone() });
        }
        let until = if let CopyKind::Restore(until) = self.kind { until } else { None };
        let tries = if self.waits_for_writer && self.open_journals.is_none() { TRIES } else { 1 };
        let is_live = self.kind == CopyKind::Backup && self.open_journals.is_none();
        let ends = common_ends(&from, if is_live { &names } else { &[] }, tries);
        let may_cut = until.is_some() || ends.as_ref().is_some_and(|ends| !ends.is_empty());
        // The seed only protects the speed of the index, and changes no result.
        let index_events = may_cut.then(crate::clock::random_seed);
        let options = ScanOptions { index_events, ..ScanOptions::default() };
        let scanned = Arc::new(Alongside::new(Arc::clone(&from), Arc::clone(&to.disk)));
        let (surveys, mut scans): (Vec<_>, Vec<_>) =
            survey_all(&(Arc::clone(&scanned) as Arc<dyn Disk>), &names, options, tries)?.into_iter().unzip();
        let mut stage = Stage { to, from, scanned: &scanned, switch: Switch::default(), notes: Vec::new() };
        let (all, mut plans): (Vec<_>, _) = (surveys.iter().collect(), Vec::new());
        stage.notes.extend(ends.is_none().then(|| NO_MOMENT.to_owned()));
        for (survey, scan) in surveys.iter().zip(&scans) {
            let moment = ends.as_ref().and_then(|ends| ends.get(&survey.name).copied());
            let plan = |scan| self.plan_scanned((survey, scan), &all, (until, moment), &mut stage.notes);
            plans.push(scan.as_ref().map(plan).transpose()?);
        }
        let faults = source_faults(&all, until);
        if let Some(fault) = blocking_fault(&faults, &all) {
            return Err(fault.clone().into());
        }
        if let Some(why) = stage.notes.iter().find(|note| may_retry && *note == NO_MOMENT) {
            return Err(BackupError::Unsound { path: to.path.clone(), why: why.clone() });
        }

        let (mut written, mut journals) = (Vec::new(), Vec::new());
        for ((source, scan), plan) in surveys.into_iter().zip(&mut scans).zip(plans) {
            let (Some(scan), Some(mut plan)) = (scan, plan) else { continue };
            let (report, current) = match scan {
                Scanned::Records(scan) => stage.add((&source, scan), &mut plan)?,
                Scanned::Events(scan) => stage.add((&source, scan), &mut plan)?,
            };
            journals.insert(0, JournalBackup { journal: source.name.clone(), report });
            // A copy can end before the original, whose survey then does not describe it.
            let is_whole = !may_cut || plan.is_fulfilled_by(&source);
            written.push(Written { source, plan, current: if is_whole { current } else { 0 } });
        }
        if let Some(source) =
            to.source.as_ref().filter(|_| self.kind == CopyKind::Backup && !stage.has_same_path())
        {
            stage.write(names::SOURCE, source)?;
        }
        to.complete(&mut stage.switch, &names)?;
        verify(to, &stage.switch, written)?;
        Ok((stage.switch, CopyOutcome { journals, faults, notes: stage.notes }))
    }

    fn plan_scanned(
        &self,
        (survey, scanned): (&Survey, &Scanned),
        all: &[&Survey],
        (until, moment): (Option<Seq>, Option<Seq>),
        notes: &mut Vec<String>,
    ) -> Result<CopyPlan, BackupError> {
        let (name, end) = (&survey.name, end_of(&survey.name, all, until));
        if end != until && name.as_str() != SUBSCRIPTIONS {
            notes.push(format!(
                "the journal {name} is restored whole; if it has snapshots or positions of later events, build it again"
            ));
        }
        let source = match scanned {
            Scanned::Records(source) => return self.plan(survey, source, all, None),
            Scanned::Events(source) => source,
        };
        let mut moment = moment.filter(|end| *end < source.view.written_end());
        // The journal was still empty then, or is trimmed beyond that by now.
        notes.extend(moment.take_if(|end| *end <= source.view.first()).map(|_| NO_MOMENT.to_owned()));
        let until = end.or(moment);
        let plan = self.plan(survey, source, all, until)?;
        if let Some(end) = until.filter(|end| source.view.batch_start(*end) < *end) {
            let (last, first) = (end.previous(), plan.parts.end);
            notes.push(format!(
                "event {last} is inside an atomic batch, so the copy ends before event {first}"
            ));
        }
        Ok(plan)
    }

    fn plan<F: Framing>(
        &self,
        survey: &Survey,
        source: &Inspection<F>,
        all: &[&Survey],
        until: Option<Seq>,
    ) -> Result<CopyPlan, BackupError> {
        let cut_short = source.report.segments.iter().find(|segment| segment.bytes < segment.file_bytes);
        let is_newer = |segment| {
            let head = read_whole(&*source.disk, &survey.name.segment_file(segment), F::MARK_LEN as u64);
            head.is_ok_and(|head| newer_version::<F>(&head.unwrap_or_default()).is_some())
        };
        match (&source.report.verdict, cut_short.filter(|_| self.open_journals.is_some())) {
            (&Verdict::Refused(Refusal::Unreadable { segment, failure, .. }), _) => {
                Err(BackupError::Copy { segment, failure })
            }
            (&Verdict::Refused(Refusal::Corrupt { segment, offset, .. }), _) => {
                Err(BackupError::Corrupt { segment, offset })
            }
            (&Verdict::Refused(Refusal::UnsupportedVersion { segment, version }), _) if is_newer(segment) => {
                let file = survey.name.segment_file(segment);
                Err(InspectError::UnknownVersion { file, version }.into())
            }
            (_, Some(segment)) => Err(BackupError::Corrupt { segment: segment.id, offset: segment.bytes }),
            (Verdict::Refused(refusal), _) => {
                Err(BackupError::Corrupt { segment: refusal.segment(), offset: 0 })
            }
            _ => CopyPlan::new((survey, &source.view, &source.report), all, until)
                .map_err(|NotRetained { end, first }| BackupError::NotRetained { end, first }),
        }
    }
}
