//! Inspects a closed journal, or one that another process writes. An inspection takes no lock and writes
//! nothing, so it also works in a read-only directory.

pub(crate) mod as_opened;
pub(crate) mod examine;
pub(crate) mod follower;
#[cfg(test)]
mod follower_tests;
pub(crate) mod indexed;
pub(crate) mod offline;
pub(crate) mod positions;
#[cfg(test)]
mod positions_tests;
pub(crate) mod reread;
pub(crate) mod salvage;
pub(crate) mod segment_reader;
pub(crate) mod session_start;
pub(crate) mod step;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod verifying_reader;
#[cfg(test)]
mod verifying_reader_tests;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use strandline_core::base::{IoCause, IoFailure, IoOperation, Verify};
use strandline_core::directory::Survey;
use strandline_core::storage::manifest::ManifestError;
use strandline_core::storage::names::FileName;
use strandline_core::storage::side::{IndexHome, SideFile};
use strandline_core::storage::{FramingKind, ScanOptions, ScanStep, Verdict};
use strandline_core::{Framing, JournalName, Listing, ReadRequest, Report, Scan, SegmentFile, View};

use crate::directory::files::listing::{ListingError, ListingWarning, entries, files_of};
use crate::directory::files::manifest::{manifest_of, read_manifest};
use crate::directory::files::perform::Performer;
use crate::directory::inspect::as_opened::open_to_read;
use crate::directory::inspect::reread::reread;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::disk::address::{NEXT_STEP, address_in};
use crate::disk::failure::io_failure;
use crate::disk::std_disk::StdDisk;
use crate::disk::{Access, Disk, Entry};

/// The maximum number of scans. A torn tail consists of invalid bytes at the end of the journal. If it
/// changes between two scans, it is the unfinished commit of an active writer.
pub(crate) const TRIES: usize = 3;
/// The pause between two scans, in which an active writer can finish a commit.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

/// The file names of sealed segments of which a scan verifies only the ends.
pub(crate) type Skipped = BTreeSet<String>;

/// The result of an inspection.
pub struct Inspection<F: Framing> {
    /// The segments and watermarks of the journal up to the first invalid byte, for reading its records.
    pub view: View<F>,
    /// The verdict and its reasons.
    pub report: Report,
    /// Whether the verdict changed with every scan. The torn tail is then an unfinished commit of an active
    /// writer.
    pub in_flight: bool,
    /// Ignored entries of the directory that look as if they belong to the journal.
    pub warnings: Vec<ListingWarning>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) target: Target,
    /// `None` for a single file, or a part of a journal.
    pub(crate) survey: Option<Survey>,
}

/// The error of an inspection that could not start. Corruption is not an error, but a verdict.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InspectError {
    /// The directory or file cannot be opened or read.
    #[error("{path} cannot be read: {failure}; {}", failure.remedy())]
    Io {
        /// The directory, journal or file.
        path: PathBuf,
        /// The failure.
        failure: IoFailure,
    },
    /// The path does not lead to a file that can be inspected.
    #[error("{path} cannot be inspected; choose a journal's directory, a segment or a file of events")]
    NotAFile {
        /// The path.
        path: PathBuf,
    },
    /// The path does not lead to a directory.
    #[error("{path} is not a directory; choose the directory that contains the journal")]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },
    /// It is unclear which files of the directory belong to the journal.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// The directory contains no segment of this journal.
    #[error("there is no journal {0} in this directory; check the name and the path")]
    NoJournal(JournalName),
    /// A file cannot be salvaged or copied, because this release does not know its format.
    #[error(
        "{file} has format version {version}, which is not supported by this program; use a newer program. Nothing was changed"
    )]
    #[non_exhaustive]
    UnknownVersion {
        /// The name of the file.
        file: String,
        /// The version that it states.
        version: u16,
    },
    /// The path is [the address of a server](crate::DirectoryError::Address).
    #[error("{address} is an address, not a directory; {NEXT_STEP}")]
    Address {
        /// The address, without its credentials.
        address: String,
    },
}

impl<F: Framing> Inspection<F> {
    /// Whether the journal is sound. This includes a journal whose only problem is an unfinished commit.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.in_flight || self.report.verdict == Verdict::Sound
    }
}

/// Reads and verifies a whole journal.
///
/// If the journal is not sound, this scans it up to three times, with short pauses. A torn tail that changes
/// between two scans is the unfinished commit of an active writer.
///
/// # Errors
/// Returns an [`InspectError`] if the journal does not exist or cannot be listed. Corruption and unreadable
/// segments are reported in the [verdict](Report::verdict) instead.
pub fn inspect<F: Framing>(
    path: impl AsRef<Path>,
    journal: &JournalName,
    options: ScanOptions,
) -> Result<Inspection<F>, InspectError> {
    inspect_on(open_to_read(path)?, Target::Journal(journal.clone()), options)
}

/// Reads and verifies files that have no active writer, such as a copy, or a journal whose directory the
/// caller has locked. It scans the files only once, so [`in_flight`](Inspection::in_flight) is always false.
///
/// # Errors
/// Returns an [`InspectError`] under the same conditions as [`inspect`].
pub fn inspect_at_rest<F: Framing>(
    disk: Arc<dyn Disk>,
    target: Target,
    options: ScanOptions,
) -> Result<Inspection<F>, InspectError> {
    inspect_within(disk, target, options, 1)
}

/// Works like [`inspect`], but on the disk that the caller passes, and also for a single file.
///
/// # Errors
/// Returns an [`InspectError`] under the same conditions as [`inspect`].
pub fn inspect_on<F: Framing>(
    disk: Arc<dyn Disk>,
    target: Target,
    options: ScanOptions,
) -> Result<Inspection<F>, InspectError> {
    inspect_within(disk, target, options, TRIES)
}

/// Inspects the target with at most `tries` scans.
pub(crate) fn inspect_within<F: Framing>(
    disk: Arc<dyn Disk>,
    target: Target,
    options: ScanOptions,
    tries: usize,
) -> Result<Inspection<F>, InspectError> {
    Scanner::new(disk, target, options, tries).inspect()
}

/// Completes an inspection whose first scan the caller has already done. The result contains no warnings.
pub(crate) fn inspect_after<F: Framing>(
    view: View<F>,
    report: Report,
    disk: Arc<dyn Disk>,
    target: Target,
    options: ScanOptions,
    tries: usize,
) -> Result<Inspection<F>, InspectError> {
    let scanner = Scanner::new(Arc::clone(&disk), target.clone(), options, tries);
    scanner.settle(Inspection {
        view,
        report,
        in_flight: false,
        warnings: Vec::new(),
        disk,
        target,
        survey: None,
    })
}

/// Detects the framing of a journal from the first bytes of its oldest sound segment. Returns `None` if no
/// file begins like a segment.
///
/// # Errors
/// Returns an [`InspectError`] if the journal does not exist or cannot be read.
pub fn detect(path: impl AsRef<Path>, journal: &JournalName) -> Result<Option<FramingKind>, InspectError> {
    detect_on(open_to_read(path)?, Target::Journal(journal.clone()))
}

/// Detects the framing of a single file. Returns `None` if its first bytes are missing or unknown.
///
/// # Errors
/// Returns an [`InspectError`] if the file cannot be read.
pub fn detect_file(path: impl AsRef<Path>) -> Result<Option<FramingKind>, InspectError> {
    let path = path.as_ref();
    refuse_address(path)?;
    let not_a_file = || InspectError::NotAFile { path: path.to_path_buf() };
    let path = std::path::absolute(path).map_err(|_| not_a_file())?;
    let name = path.file_name().and_then(|name| name.to_str()).ok_or_else(not_a_file)?;
    // Files are read through their directory.
    let directory = open_directory(path.parent().ok_or_else(not_a_file)?)?;
    detect_on(Arc::new(directory), Target::File(name.to_string()))
}

pub(crate) fn detect_on(disk: Arc<dyn Disk>, target: Target) -> Result<Option<FramingKind>, InspectError> {
    reread(&*disk, || match detect_once(&disk, &target) {
        // Retention may have removed the segments since they were listed.
        Err(error @ InspectError::Io { failure, .. }) if failure.cause == IoCause::NotFound => Err(error),
        detected => Ok(detected),
    })?
}

fn detect_once(disk: &Arc<dyn Disk>, target: &Target) -> Result<Option<FramingKind>, InspectError> {
    let mut files = SegmentReader::new(Arc::clone(disk), target.clone());
    let mut unreadable = None;
    let (listing, _) = list(&**disk, target)?;
    for SegmentFile { id: segment, .. } in listing.files() {
        match files.peek(ReadRequest { segment, offset: 0, len: 4 }).map(FramingKind::detect) {
            Ok(None) => {}
            Ok(found) => return Ok(found),
            Err(failure) => unreadable = unreadable.or(Some(failure)),
        }
    }
    unreadable.map_or(Ok(None), |failure| Err(InspectError::Io { path: target.path(), failure }))
}

/// The files and the manifest with which a scan begins.
struct ScanInput {
    listing: Listing,
    warnings: Vec<ListingWarning>,
    survey: Option<Survey>,
}

impl ScanInput {
    fn now(disk: &dyn Disk, target: &Target) -> Result<Self, InspectError> {
        let journal = if let Target::Journal(name) = target { Some(name) } else { None };
        // The records of a journal can be read without its manifest.
        let manifest =
            journal.and_then(|name| read_manifest(disk, name).unwrap_or(Some(Err(ManifestError::Corrupt))));
        let (listing, warnings) = list(disk, target)?;

        let mut survey = journal.map(|name| Survey::new(name.clone(), listing.clone(), manifest));
        if let Some(survey) = &mut survey
            && let Some(later) = manifest_of(disk, &survey.name)
        {
            survey.add_later(&later);
        }
        Ok(Self { listing, warnings, survey })
    }
}

/// Scans a journal repeatedly.
struct Scanner {
    disk: Arc<dyn Disk>,
    target: Target,
    options: ScanOptions,
    /// The maximum number of scans. 1 if no writer is active.
    tries: usize,
    reader: SegmentReader,
    skipped: Skipped,
}

impl Scanner {
    fn new(disk: Arc<dyn Disk>, target: Target, options: ScanOptions, tries: usize) -> Self {
        let reader = SegmentReader::new(Arc::clone(&disk), target.clone());
        let options = ScanOptions { has_writer: tries > 1, ..options };
        Self { disk, target, options, tries, reader, skipped: Skipped::new() }
    }

    fn inspect<F: Framing>(mut self) -> Result<Inspection<F>, InspectError> {
        let first = self.scan()?;
        self.settle(first)
    }

    fn settle<F: Framing>(mut self, mut latest: Inspection<F>) -> Result<Inspection<F>, InspectError> {
        let in_flight = settle(latest.report.verdict.clone(), self.tries, || {
            self.reader.close_files();
            latest = self.scan()?;
            Ok(latest.report.verdict.clone())
        })?;
        Ok(Inspection { in_flight, ..latest })
    }

    fn scan<F: Framing>(&mut self) -> Result<Inspection<F>, InspectError> {
        let ScanInput { listing, warnings, mut survey } = ScanInput::now(&*self.disk, &self.target)?;
        let mut options = self.options;
        // Without an index of its own, a quick scan still uses that of the last segment, to skip its events.
        let needs_only_ends = options.verify == Verify::Quick
            && options.index_events.is_none()
            && survey.as_ref().is_some_and(|survey| self.has_last_index(survey));
        if needs_only_ends {
            options.index_events = Some(crate::clock::random_seed());
        }

        let mut step = Scan::<F>::start(listing, options);
        let mut verify = options.verify;
        if let ScanStep::Read(request, scan) = &mut step
            && let Some(survey) = &survey
        {
            for (at, file) in survey.files.iter().enumerate() {
                let is_sealed = at + 1 < survey.files.len();
                if needs_only_ends && is_sealed || self.skipped.contains(&survey.name.segment_file(file.id)) {
                    scan.skip(file.id);
                    verify = Verify::Tail;
                }
            }
            let performer = Performer::new(Arc::clone(&self.disk), survey.name.clone());
            performer.offer_indexes(scan, &survey.files, options, IndexHome::of_journal(options.verify));
            *request = scan.request();
        }

        let (mut view, mut report) = self.reader.run_scan(step);
        if let Some(survey) = &mut survey {
            survey.is_backup = survey.manifest.is_none() && survey::is_backup(&*self.disk);
            survey.add_scan(&mut view, &mut report, verify);
        }
        let disk = Arc::clone(&self.disk);
        Ok(Inspection { view, report, in_flight: false, warnings, disk, target: self.target.clone(), survey })
    }

    fn has_last_index(&self, survey: &Survey) -> bool {
        let Some(last) = survey.files.last() else { return false };
        self.disk.open(&SideFile::Index.name(&survey.name, last.id), Access::Read).is_ok()
    }
}

/// Repeats a scan until the journal is sound, two scans agree, or there were `tries` scans. Returns whether
/// each scan led to another verdict. The torn tail is then the unfinished commit of an active writer.
pub(crate) fn settle(
    first: Verdict,
    tries: usize,
    mut scan: impl FnMut() -> Result<Verdict, InspectError>,
) -> Result<bool, InspectError> {
    let mut verdict = first;
    for _ in 1..tries {
        if verdict == Verdict::Sound {
            return Ok(false);
        }
        std::thread::sleep(PAUSE);
        let again = scan()?;
        if again == verdict {
            return Ok(false);
        }
        verdict = again;
    }
    Ok(tries > 1 && verdict != Verdict::Sound)
}

/// Lists the files of the target.
///
/// # Errors
/// Returns an [`InspectError`] if the target does not exist or cannot be listed.
pub fn list(disk: &dyn Disk, target: &Target) -> Result<(Listing, Vec<ListingWarning>), InspectError> {
    match target {
        Target::Journal(journal) => {
            let files = files_of(disk, journal)?;
            if files.listing.files().is_empty() {
                return Err(InspectError::NoJournal(journal.clone()));
            }
            Ok((files.listing, files.warnings))
        }
        Target::File(name) => {
            let entries = entries(disk).map_err(ListingError::Io)?;
            let entry = entries.into_iter().find(|entry| entry.is_file && entry.name == *name);
            let Entry { len, .. } = entry.ok_or_else(|| InspectError::NotAFile { path: target.path() })?;
            let listing = match FileName::of(name) {
                FileName::Segment(_, id) => Listing::Segments(vec![SegmentFile { id, len }]),
                _ => Listing::Bare { len },
            };
            Ok((listing, Vec::new()))
        }
    }
}

fn refuse_address(path: &Path) -> Result<(), InspectError> {
    address_in(path).map_or(Ok(()), |address| Err(InspectError::Address { address }))
}

pub(crate) fn open_directory(path: &Path) -> Result<StdDisk, InspectError> {
    refuse_address(path)?;
    StdDisk::open(path).map_err(|error| {
        if error.kind() == std::io::ErrorKind::NotADirectory {
            return InspectError::NotADirectory { path: path.to_path_buf() };
        }
        let failure = io_failure(IoOperation::Open, &error);
        InspectError::Io { path: path.to_path_buf(), failure }
    })
}

impl Target {
    /// Returns the name of the target for messages.
    fn path(&self) -> PathBuf {
        match self {
            Self::Journal(journal) => PathBuf::from(journal.as_str()),
            Self::File(name) => PathBuf::from(name),
        }
    }
}

impl<F: Framing> fmt::Debug for Inspection<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Inspection");
        out.field("target", &self.target).field("report", &self.report).field("in_flight", &self.in_flight);
        out.finish_non_exhaustive()
    }
}
