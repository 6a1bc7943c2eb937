//! Backups: consistent copies of journals, even while this or another process writes them.
//!
//! An open journal writes marks, which state the records that are durable. A manual copy of its files can
//! contain a mark without these records. Opening such a copy fails, because it looks corrupt. A backup copies
//! only bytes that no longer change, and verifies every frame. At the end of the copy, it writes a new mark.

use std::path::Path;
use std::sync::Arc;

use strandline_core::copy::{Clocks, CopyPlan, NotRetained, Switch, blocking_fault, end_of, source_faults};
use strandline_core::directory::{Fault, SUBSCRIPTIONS, Survey, judge_parts, tie};
use strandline_core::{
    Framing, JournalName, Refusal, ScanOptions, Seq, Timestamp, Verdict, Verify, names, newer_version,
};

use crate::disk::Disk;
use crate::disk::whole_file::read_whole;
use crate::store::copy::alongside::Alongside;
use crate::store::copy::destination::Destination;
use crate::store::copy::early_end;
use crate::store::copy::error::BackupError;
use crate::store::copy::held::Held;
use crate::store::copy::moment::{self, Ends};
use crate::store::copy::quick::already_copied;
use crate::store::copy::read_back::{Written, verify};
use crate::store::copy::stage::Stage;
use crate::store::files::listing::listed_once;
use crate::store::inspect::InspectError;
use crate::store::inspect::as_opened::as_opened;
use crate::store::inspect::reread::{ATTEMPTS_MAX, reread};
use crate::store::inspect::survey::{Scanned, is_backup, known_journals, survey, survey_all};
use crate::store::inspect::{Inspection, PAUSE, Skipped, TRIES, open_directory};

const NO_MOMENT: &str = "the journals have no common moment, because they were trimmed or rolled back meanwhile, or keep getting events whose times are not from this machine's clock";

type Surveyed = Vec<(Survey, Option<Scanned>)>;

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
/// If the backup ends before `until`, this copies all of it and logs a warning. [`BackupReport::end`] is the
/// real end.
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
    /// It fills a new directory, in which each journal of events ends before this time.
    RestoreBefore(Timestamp),
}

/// A backup or a restore.
#[derive(Clone, Debug)]
pub struct CopyRequest {
    pub(super) kind: CopyKind,
    /// Whether to pause and read again if a writer may have been in the middle of a commit.
    pub waits_for_writer: bool,
    /// With any value but [`Verify::All`], an update compares only the ends of the sealed segments that the backup
    /// already has. It still verifies all that it copies.
    pub verify: Verify,
    /// Reads the clocks of the writer's machine.
    pub clocks: fn() -> Clocks,
    /// Formats a time for the notes of the outcome.
    pub format_time: fn(Timestamp) -> String,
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
    /// Warnings for the user, such as changes of the earlier backup, or a restore that ends early.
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
        Self {
            kind,
            waits_for_writer: true,
            verify: Verify::All,
            clocks: moment::clocks,
            format_time: |time| time.to_string(),
            open_journals: None,
        }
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
            match self.stage(&from, to, &found.journals) {
                Err(error)
                    if attempts >= TRIES
                        && matches!(&error, BackupError::Unsound { why, .. } if why == NO_MOMENT) =>
                {
                    Ok(Err(error))
                }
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
    ) -> Result<(Switch, CopyOutcome), BackupError> {
        to.staging().clear().map_err(to.failed())?;
        let from = as_opened(Arc::clone(from))?;
        let mut names = self.open_journals.clone().map_or_else(|| known_journals(&*from), Ok)?;
        if names.is_empty() {
            return Err(BackupError::NoJournal { path: from.location().unwrap_or_default() });
        }
        if let Some(journal) =
            earlier.iter().find(|name| self.open_journals.is_none() && !names.contains(name))
        {
            return Err(BackupError::OtherJournal { path: to.path.clone(), journal: journal.clone() });
        }
        let until = if let CopyKind::Restore(until) = self.kind { until } else { None };
        let scanned = Arc::new(Alongside::new(Arc::clone(&from), Arc::clone(&to.disk)));
        let opaque = self.is_live().then(|| moment::opaque_ends(&from, &names, self));
        let skipped = if self.is_quick() { already_copied(&from, &to.disk, &names) } else { Skipped::new() };
        let (surveyed, ends) =
            self.scan(&from, &(Arc::clone(&scanned) as Arc<dyn Disk>), &mut names, &skipped)?;
        let may_cut = until.is_some() || ends.as_ref().is_some_and(|ends| !ends.is_empty());
        let (surveys, mut scans): (Vec<_>, Vec<_>) = surveyed.into_iter().unzip();
        let mut stage = Stage {
            to,
            earlier: listed_once(&to.disk),
            from: listed_once(&from),
            scanned: &scanned,
            is_quick: self.is_quick(),
            skipped,
            switch: Switch::default(),
            notes: opaque.map(|ends| moment::opaque_notes(&from, &names, &ends, self)).unwrap_or_default(),
        };
        let (all, mut plans): (Vec<_>, _) = (surveys.iter().collect(), Vec::new());
        for (survey, scan) in surveys.iter().zip(&scans) {
            let cut = ends.as_ref().and_then(|ends| ends.get(&survey.name).copied());
            let plan = |scan| self.plan_scanned((survey, scan), &all, (until, cut), &mut stage.notes);
            plans.push(scan.as_ref().map(plan).transpose()?);
        }
        let faults = [source_faults(&all, until), judge_parts(&all, is_backup(&*from))].concat();
        if let Some(fault) = blocking_fault(&faults, &all) {
            return Err(fault.clone().into());
        }
        let ends =
            ends.ok_or_else(|| BackupError::Unsound { path: to.path.clone(), why: NO_MOMENT.into() })?;
        stage.notes.extend(early_end::notes(self, &all, &scans, &ends));
        self.tie((&surveys, &mut plans), earlier, &stage)?;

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
        verify(to, &stage.switch, written, &stage.skipped)?;
        Ok((stage.switch, CopyOutcome { journals, faults, notes: stage.notes }))
    }

    /// Ties the journals of a backup together, unless this copy updates only some of them.
    fn tie(
        &self,
        (surveys, plans): (&[Survey], &mut [Option<CopyPlan>]),
        earlier: &[JournalName],
        stage: &Stage<'_>,
    ) -> Result<(), BackupError> {
        let mut others = earlier.iter().filter(|name| surveys.iter().all(|it| it.name != **name)).peekable();
        if self.kind == CopyKind::Backup && others.peek().is_none() {
            let planned = surveys.iter().zip(plans);
            tie(&mut Vec::from_iter(
                planned.filter_map(|(it, plan)| Some((&it.name, &mut plan.as_mut()?.manifest))),
            ));
        }
        stage.untie(others)
    }

    /// Whether this is a backup of a directory that another process may be writing.
    fn is_live(&self) -> bool {
        self.kind == CopyKind::Backup && self.open_journals.is_none()
    }

    pub(super) fn is_quick(&self) -> bool {
        self.kind == CopyKind::Backup && self.verify != Verify::All
    }

    const fn tries(&self) -> usize {
        if self.waits_for_writer && self.open_journals.is_none() { TRIES } else { 1 }
    }

    /// Scans the journals through `scanned`, and returns where to cut them. That is `None` if a backup has no proven
    /// moment. `names` become the journals of that moment.
    fn scan(
        &self,
        from: &Arc<dyn Disk>,
        scanned: &Arc<dyn Disk>,
        names: &mut Vec<JournalName>,
        skipped: &Skipped,
    ) -> Result<(Surveyed, Option<Ends>), BackupError> {
        let scan = |names: &[JournalName], may_cut: bool| {
            // The seed only protects the speed of the index, and changes no result.
            let index_events = may_cut.then(crate::clock::random_seed);
            let options = ScanOptions { index_events, ..ScanOptions::default() };
            survey_all(scanned, names, options, self.tries(), skipped)
        };
        let is_live = self.is_live();
        let once = listed_once(from);
        let events = Vec::from_iter(
            names.iter().filter(|name| is_live && names.len() > 1 && moment::has_events(&once, name)),
        );
        if events.len() < 2 {
            let all = scan(names, !matches!(self.kind, CopyKind::Backup | CopyKind::Restore(None)))?;
            let ends = if let CopyKind::RestoreBefore(time) = self.kind {
                ends_at(&all, time)?
            } else {
                Ends::new()
            };
            // The scanned events could have their causes in a new journal.
            return Ok((all, (!is_live || known_journals(&**from)? == *names).then_some(ends)));
        }
        // The subscriptions of a bus must not be ahead of its events.
        let early = names.iter().find(|name| name.as_str() == SUBSCRIPTIONS && !events.contains(name));
        let early =
            early.map(|name| survey(scanned, name, ScanOptions::default(), self.tries())).transpose()?;
        let Some(mut found) = moment::find(from, self) else {
            return Ok((scan(names, false)?, None));
        };
        names.clone_from(&found.names);
        let mut all = scan(names, true)?;
        all.iter_mut()
            .filter(|(it, _)| it.name.as_str() == SUBSCRIPTIONS)
            .zip(early)
            .for_each(|(late, early)| *late = early);
        let has_end = |(it, scan): &(Survey, _)| match (scan, found.ends.get(&it.name)) {
            (Some(Scanned::Events(scan)), Some(end)) => {
                (scan.view.first()..=scan.view.written_end().max(Seq::new(1))).contains(end)
            }
            _ => true,
        };
        let holds = all.iter().all(has_end) && found.still_holds();
        Ok((all, holds.then_some(found.ends)))
    }

    fn plan_scanned(
        &self,
        (survey, scanned): (&Survey, &Scanned),
        all: &[&Survey],
        (until, cut): (Option<Seq>, Option<Seq>),
        notes: &mut Vec<String>,
    ) -> Result<CopyPlan, BackupError> {
        let (name, end) = (&survey.name, end_of(&survey.name, all, until));
        let is_whole = end != until || cut.is_none() && matches!(self.kind, CopyKind::RestoreBefore(_));
        if is_whole && name.as_str() != SUBSCRIPTIONS {
            notes.push(format!(
                "the journal {name} is restored whole; if it has snapshots or positions of later events, build it again"
            ));
        }
        let source = match scanned {
            Scanned::Records(source) => return self.plan(survey, source, all, (None, None)),
            Scanned::Events(source) => source,
        };
        let plan = self.plan(survey, source, all, (end, cut))?;
        if let Some(end) = end.filter(|end| source.view.batch_start(*end) < *end) {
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
        (until, cut): (Option<Seq>, Option<Seq>),
    ) -> Result<CopyPlan, BackupError> {
        let cut_short = source.report.segments.iter().find(|segment| segment.bytes < segment.file_bytes);
        let is_newer = |segment| {
            let head = read_whole(&*source.disk, &survey.name.segment_file(segment), F::MARK_LEN as u64);
            head.is_ok_and(|head| newer_version::<F>(&head.unwrap_or_default()).is_some())
        };
        let plan = if cut.is_some() { CopyPlan::of_part } else { CopyPlan::new };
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
            _ => plan((survey, &source.view, &source.report), all, until.or(cut))
                .map_err(|NotRetained { end, first }| BackupError::NotRetained { end, first }),
        }
    }
}

fn ends_at(all: &Surveyed, time: Timestamp) -> Result<Ends, BackupError> {
    let mut ends = Ends::new();
    for (survey, scan) in all {
        if let Some(Scanned::Events(scan)) = scan {
            ends.insert(survey.name.clone(), moment::end_at(&survey.name, scan, time)?);
        }
    }
    // A damaged journal has a better explanation.
    if ends.values().all(|end| end.get() <= 1) && all.iter().all(|(survey, _)| survey.extent.is_some()) {
        return Err(BackupError::NoCut {
            why: "no event is older than this time; choose a later one".into(),
        });
    }
    Ok(ends)
}
