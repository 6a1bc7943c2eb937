//! Finds the journal or file that the arguments name, and inspects it.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::Duration;

use strandline::bus::{EVENT_JOURNAL, SUBSCRIPTIONS};
use strandline::disk::{ListingError, StdDisk};
use strandline::maintenance::{Inspection, Target};
use strandline::tools::{
    IndexedInspection, JournalFiles, detect, detect_file, faults_after, faults_of, files_of, inspect_on,
    io_failure, journals, known_journals, list, manifest_of, open_to_read,
};
use strandline::{Disk, FollowError, Follower, InspectError, VerifyingReader};
use strandline_core::base::{IoCause, IoOperation, Verify};
use strandline_core::directory::{Fault, Missing};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::side::SideFile;
use strandline_core::storage::{FramingKind, OPEN_END, ScanOptions, Verdict};
use strandline_core::{Framing, JournalName, Listing, ReadError, ReadUpTo, SegmentId, Seq, Timestamp};

use crate::outcome::{Failure, Outcome, cannot_run, is_denied, problem, warn};
use crate::output::progress::WatchedDisk;
use crate::platform::is_device;

/// A journal or a single file, opened for reading only.
pub(crate) struct Source {
    path: PathBuf,
    disk: Arc<WatchedDisk>,
    target: Target,
    kind: FramingKind,
    /// Ensures that only the first inspection prints its warnings.
    warned: Once,
    /// The faults of the directory that affect this journal. `None` if the directory was not judged.
    pub(crate) faults: Option<Vec<Fault>>,
}

impl Source {
    /// Returns the only journal or file at `path`. If a directory holds several journals, `journal` must name
    /// one. For a bus, the default is the journal of its events.
    pub(crate) fn one(path: &Path, journal: Option<&str>) -> Result<Self, Failure> {
        let mut sources = Self::all(path, journal)?;
        if journal.is_none() && path.is_dir() {
            // If a journal has lost all its segments, the user could mistake the remaining journal for it.
            let known = known_journals(&*open_to_read(path)?).map_err(|error| at(path, error.into()))?;
            if let Some(lost) =
                known.iter().find(|name| sources.iter().all(|source| source.name() != name.as_str()))
                && sources.iter().all(|source| source.name() != EVENT_JOURNAL)
            {
                return Err(problem!(
                    "{}: the journal {lost} has lost all its segments; run `strandline doctor`, or choose another with --journal",
                    path.display()
                ));
            }
        }

        if sources.iter().map(Self::name).eq([EVENT_JOURNAL, SUBSCRIPTIONS]) {
            sources.truncate(1);
        }
        if sources.len() == 1 {
            return Ok(sources.remove(0));
        }
        let names: Vec<_> = sources.iter().map(Self::name).collect();
        Err(cannot_run!(
            "{} holds several journals: {}; choose one with --journal",
            path.display(),
            names.join(", ")
        ))
    }

    /// Returns the file at `path`. For a directory, returns the journal that `journal` names, or else all
    /// journals.
    pub(crate) fn all(path: &Path, journal: Option<&str>) -> Result<Vec<Self>, Failure> {
        let names = match (journals_at(path)?, journal) {
            (None, None) => return Ok(vec![Self::file(path)?]),
            (None, Some(_)) => {
                return Err(cannot_run!("{} is a file; --journal needs a directory", path.display()));
            }
            (Some(_), Some(name)) => vec![JournalName::parse(name).map_err(Failure::cannot_run)?],
            (Some(names), None) => names,
        };
        if names.is_empty() {
            return Err(cannot_run!(
                "there is no journal in {}: the directory has no segment files",
                path.display()
            ));
        }
        names.into_iter().map(|name| Self::journal(path, name)).collect()
    }

    /// Works like [`all`](Self::all), and judges the directory as a whole. A journal that has lost all its
    /// files has no source. This reports it, and the outcome is then a problem.
    pub(crate) fn judged(path: &Path, journal: Option<&str>) -> Result<(Vec<Self>, Outcome), Failure> {
        let sources = Self::all(path, journal);
        if !path.is_dir() {
            return Ok((sources?, Outcome::Sound));
        }
        let mut faults = match faults_of(&open_to_read(path)?) {
            Ok(faults) => faults,
            Err(error) => return sources.and(Err(at(path, error))),
        };
        faults.retain(|fault| journal.is_none_or(|name| name == fault.journal.as_str()));

        let mut sources = if faults.is_empty() { sources? } else { sources.unwrap_or_default() };
        for source in &mut sources {
            source.faults =
                Some(faults.extract_if(.., |fault| fault.journal.as_str() == source.name()).collect());
        }
        Ok((sources, Outcome::lacking(Some(path), faults)))
    }

    /// Returns the journal of events of a bus.
    pub(crate) fn events(directory: &Path) -> Result<Self, Failure> {
        let name = JournalName::own(EVENT_JOURNAL);
        Self::of_bus(directory, name.clone(), FramingKind::Event)?
            .ok_or_else(|| at(directory, InspectError::NoJournal(name)))
    }

    /// Returns the two journals of a bus: its events and its subscriptions. A missing journal is `None`.
    pub(crate) fn bus(directory: &Path) -> Result<(Option<Self>, Option<Self>), Failure> {
        let events = Self::of_bus(directory, JournalName::own(EVENT_JOURNAL), FramingKind::Event)?;
        let records = Self::of_bus(directory, JournalName::own(SUBSCRIPTIONS), FramingKind::Record)?;
        Ok((events, records))
    }

    fn of_bus(directory: &Path, name: JournalName, kind: FramingKind) -> Result<Option<Self>, Failure> {
        if directory.is_file() {
            return Err(cannot_run!("{} is a file; use the directory of an event bus", directory.display()));
        }
        match detect(directory, &name) {
            Ok(Some(detected)) if detected != kind => Err(cannot_run!(
                "the journal {name} in {} does not belong to an event bus: its framing is different",
                directory.display()
            )),
            Ok(_) => Self::new(directory, directory, Target::Journal(name), Some(kind)).map(Some),
            Err(InspectError::NoJournal(_)) => Ok(None),
            Err(error) => Err(at(directory, error)),
        }
    }

    fn journal(path: &Path, name: JournalName) -> Result<Self, Failure> {
        let kind = detect(path, &name).map_err(|error| at(path, error))?;
        Self::new(path, path, Target::Journal(name), kind)
    }

    fn file(path: &Path) -> Result<Self, Failure> {
        let kind = detect_file(path).map_err(|error| at(path, error))?;
        let absolute = std::path::absolute(path).map_err(Failure::cannot_run)?;
        let (Some(directory), Some(name)) = (absolute.parent(), absolute.file_name()) else {
            return Err(at(path, InspectError::NotAFile { path: path.to_path_buf() }));
        };
        // `detect_file` accepts only names that are UTF-8.
        let name = name.to_string_lossy().into_owned();
        Self::new(path, directory, Target::File(name), kind)
    }

    /// Opens the directory. If the framing (the format of the records) is unknown, the file is read as
    /// events. The scan then reports what is wrong.
    fn new(
        path: &Path,
        directory: &Path,
        target: Target,
        kind: Option<FramingKind>,
    ) -> Result<Self, Failure> {
        let disk: Arc<dyn Disk> = match &target {
            Target::Journal(_) => open_to_read(directory)?,
            Target::File(_) => {
                Arc::new(StdDisk::open(directory).map_err(|error| unreadable(directory, &error))?)
            }
        };
        let disk = Arc::new(WatchedDisk::new(disk));
        let kind = kind.unwrap_or(FramingKind::Event);
        Ok(Self { path: path.into(), disk, target, kind, warned: Once::new(), faults: None })
    }

    /// The format of the records.
    pub(crate) const fn kind(&self) -> FramingKind {
        self.kind
    }

    /// Returns the manifest of the journal, if it has a valid one.
    pub(crate) fn manifest(&self) -> Option<Manifest> {
        let Target::Journal(name) = &self.target else { return None };
        manifest_of(&*self.disk, name)
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// The name of the journal or of the file.
    pub(crate) fn name(&self) -> &str {
        match &self.target {
            Target::Journal(name) => name.as_str(),
            Target::File(name) => name,
        }
    }

    /// The name of the file that holds a segment, as the user finds it in the directory. Used in messages.
    pub(crate) fn file_name(&self, segment: SegmentId) -> String {
        match &self.target {
            Target::Journal(name) => self.disk.real_name(&name.segment_file(segment)),
            Target::File(name) => self.disk.real_name(name),
        }
    }

    /// Returns the segment files in order, and the sizes of the other files.
    pub(crate) fn files(&self) -> Result<JournalFiles, Failure> {
        let mut files = match &self.target {
            Target::Journal(name) => {
                files_of(&*self.disk, name).map_err(|error| at(&self.path, error.into()))?
            }
            Target::File(_) => {
                // The error of the library has only the name of the file.
                let path = self.path.clone();
                let listed = list(&*self.disk, &self.target).map_err(|error| match error {
                    InspectError::Listing(ListingError::Io(failure)) => InspectError::Io { path, failure },
                    _ => InspectError::NotAFile { path },
                });
                let (listing, warnings) = listed.map_err(|error| at(&self.path, error))?;
                JournalFiles { listing, warnings, other_bytes: 0, torn_bytes: 0, has_unnumbered: false }
            }
        };
        if let Listing::Segments(segments) = &mut files.listing {
            segments.sort_by_key(|segment| segment.id);
        }
        Ok(files)
    }

    /// Returns the side files of a bus's events, with their lengths.
    pub(crate) fn side_files(&self) -> Vec<(SegmentId, SideFile, u64)> {
        match &self.target {
            Target::Journal(name) => strandline::tools::side_files(&*self.disk, name),
            Target::File(_) => Vec::new(),
        }
    }

    /// Reads and verifies the whole journal.
    pub(crate) fn inspect<F: Framing>(&self) -> Result<Inspection<F>, Failure> {
        self.inspect_with(ScanOptions::default())
    }

    /// Scans the events with the help of their index files. Returns `None` unless they are a journal without any
    /// invalid bytes, faults or lost events.
    pub(crate) fn indexed_if_sound(&self, verify: Verify) -> Option<IndexedInspection> {
        let Target::Journal(name) = &self.target else { return None };
        // Building the whole index would cost more than reading the events in order.
        if self.side_files().is_empty() {
            return None;
        }
        let indexed =
            IndexedInspection::new(self.disk.clone(), name.clone(), verify, strandline::random_seed())
                .ok()?;
        let inspection = &indexed.inspection;
        let is_sound = inspection.is_sound()
            && inspection.view.all_lost().is_empty()
            && faults_after(inspection).is_empty();
        is_sound.then_some(indexed)
    }

    pub(crate) fn inspect_with<F: Framing>(&self, options: ScanOptions) -> Result<Inspection<F>, Failure> {
        self.disk.begin(self.files()?.listing.bytes());
        let inspected = inspect_on::<F>(self.disk.clone(), self.target.clone(), options);
        self.disk.end();
        self.check(inspected)
    }

    /// Returns a reader that starts at the record `from`, and skips events before the time `since`. It
    /// verifies the records that it reads.
    pub(crate) fn read<F: Framing>(
        &self,
        from: Option<Seq>,
        since: Option<Timestamp>,
    ) -> Result<VerifyingReader<F>, Failure> {
        self.read_with(ScanOptions::default(), from, since)
    }

    /// Reads and verifies only the end of the journal, after its last mark.
    pub(crate) fn inspect_end<F: Framing>(&self) -> Result<Inspection<F>, Failure> {
        // No journal reaches this number, so the reader skips everything before the last mark.
        self.finish(self.read(Some(Seq::LAST), None)?)
    }

    /// Waits briefly for a running writer to prove the records that are written now. Returns those that no mark, no
    /// later segment and no manifest proves durable after that.
    pub(crate) fn await_proof<F: Framing>(&self) -> Result<Range<Seq>, Failure> {
        let mut unproven = Seq::ZERO..OPEN_END;
        for pause_ms in [0, 60, 240, 700] {
            std::thread::sleep(Duration::from_millis(pause_ms));
            let report = self.inspect_end::<F>()?.report;
            let proven_end = report.proven_end.max(self.manifest().unwrap_or_default().end);
            unproven = proven_end..unproven.end.min(report.end);
            if unproven.is_empty() {
                break;
            }
        }
        Ok(unproven)
    }

    /// Reports the lost files that the manifest has on record among these numbers.
    pub(crate) fn lost_files(&self, range: &Range<Seq>) -> Outcome {
        let manifest = self.manifest().unwrap_or_default();
        if let Err(lost) = manifest.check_files(range) {
            warn(format_args!("{}: {lost}", self.name()));
            return Outcome::Problem;
        }
        Outcome::Sound
    }

    /// Reports the records before which a command has stopped, because they are not proven durable.
    pub(crate) fn left_out(&self, records: Range<Seq>) -> Outcome {
        if records.is_empty() {
            return Outcome::Sound;
        }
        Outcome::lacking(None, [Missing::Unproven(self.name().into(), records)])
    }

    /// Works like [`read`](Self::read) with other options.
    pub(crate) fn read_with<F: Framing>(
        &self,
        options: ScanOptions,
        from: Option<Seq>,
        since: Option<Timestamp>,
    ) -> Result<VerifyingReader<F>, Failure> {
        VerifyingReader::start(self.disk.clone(), self.target.clone(), options, from, since)
            .map_err(|error| at(&self.path, error))
    }

    /// Verifies the records that `reader` has not read yet, and returns the verdict on the journal.
    pub(crate) fn finish<F: Framing>(&self, reader: VerifyingReader<F>) -> Result<Inspection<F>, Failure> {
        self.check(reader.finish())
    }

    /// Prints the warnings of an inspection. Fails if the inspection could not start, or if this process has
    /// no permission to read a file.
    pub(crate) fn check<F: Framing>(
        &self,
        inspected: Result<Inspection<F>, InspectError>,
    ) -> Result<Inspection<F>, Failure> {
        let inspection = inspected.map_err(|error| at(&self.path, error))?;
        self.warned.call_once(|| {
            for warning in &inspection.warnings {
                warn(format_args!("{}: {warning}", self.path.display()));
            }
        });
        match &inspection.report.verdict {
            Verdict::Refused(refusal) if is_denied(refusal) => {
                Err(Failure::cannot_run(*refusal).at(&self.path))
            }
            _ => Ok(inspection),
        }
    }

    /// Returns a follower of the durable records.
    pub(crate) fn follow<F: Framing>(&self, from: Seq) -> Result<Follower<F>, Failure> {
        Follower::on(self.disk.clone(), self.target.clone(), from, ReadUpTo::Durable)
            .map_err(|error| self.failure(error))
    }

    /// Adds the place to the error of a follower.
    pub(crate) fn failure(&self, error: FollowError) -> Failure {
        match error {
            FollowError::Inspect(error) => at(&self.path, error),
            error => Failure::problem(error).context(self.name().to_string()),
        }
    }

    /// Reports that the records `from..first` were removed before they were read.
    pub(crate) fn report_removed(&self, from: Seq, first: Seq) -> Outcome {
        Outcome::lacking(None, [Missing::Removed(self.name().into(), from..first)])
    }

    /// Handles an error of reading the record `next`. If the record was removed because it was old, reports
    /// the loss and returns the first remaining record. Any other error is a failure.
    pub(crate) fn skip_removed(&self, next: Seq, error: ReadError) -> Result<Seq, Failure> {
        if matches!(&error, ReadError::Failed { failure, .. } if failure.cause == IoCause::NotFound)
            && let Listing::Segments(segments) = self.files()?.listing
            && let Some(first) = segments.first().map(|segment| segment.id.0).filter(|first| *first > next)
        {
            self.report_removed(next, first);
            return Ok(first);
        }
        Err(Failure::problem(error).context(self.name().to_string()))
    }
}

/// Returns the journals of a directory, or `None` for a file.
fn journals_at(path: &Path) -> Result<Option<Vec<JournalName>>, Failure> {
    if is_device(path) {
        return Err(InspectError::NotAFile { path: path.to_path_buf() }.into());
    }
    if !path.metadata().map_err(|error| unreadable(path, &error))?.is_dir() {
        return Ok(None);
    }
    journals(&*open_to_read(path)?).map(Some).map_err(|error| at(path, error.into()))
}

fn unreadable(path: &Path, error: &io::Error) -> InspectError {
    InspectError::Io { path: path.to_path_buf(), failure: io_failure(IoOperation::Open, error) }
}

fn at(path: &Path, error: InspectError) -> Failure {
    Failure::from(error).at(path)
}
