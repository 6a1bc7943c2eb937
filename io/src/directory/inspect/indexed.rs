//! Selects events through the index, without a lock and without a write.

mod look_up;

use std::sync::Arc;

use strandline_core::base::Verify;
use strandline_core::directory::{EarlierScan, Survey};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::side::{IndexHome, SideFile, SummaryId};
use strandline_core::storage::{ScanOptions, ScanStep, Verdict};
use strandline_core::{EventFraming, JournalName, Listing, ReadRequest, Report, Scan, SegmentFile, View};

use super::reread::ATTEMPTS_MAX;
use super::segment_reader::{SegmentReader, Target};
use super::{InspectError, Inspection, ScanInput, Scanner};
use crate::directory::files::perform::Performer;
use crate::directory::files::side_files::side_files;
use crate::disk::Disk;

/// This many zeros after the known frames probably belong to the preallocated end of a segment.
const ZEROS_LEN: usize = 8 * 1024;

/// An inspection with an index of the events, which can catch up with a writer.
#[derive(Debug)]
pub struct IndexedInspection {
    /// The whole view. The report lists only the segments that the last scan has read.
    pub inspection: Inspection<EventFraming>,
    /// Whether the last [`refresh`](Self::refresh) has found only appends and trims.
    pub is_continued: bool,
    name: JournalName,
    options: ScanOptions,
}

/// The way in which a continued scan treats the zeros at the end of the journal, which can be many megabytes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Zeros {
    Skipped,
    Verified,
}

impl IndexedInspection {
    /// Scans a journal. `seed` is that of [`ScanOptions::index_events`].
    ///
    /// # Errors
    /// Returns an [`InspectError`] if the journal does not exist or cannot be listed.
    pub fn new(
        disk: Arc<dyn Disk>,
        name: JournalName,
        verify: Verify,
        seed: u64,
    ) -> Result<Self, InspectError> {
        let options =
            ScanOptions { verify, index_events: Some(seed), has_writer: true, ..ScanOptions::default() };
        Self::scan_all(disk, name, options)?.settle()
    }

    /// Reads what was appended since the last scan. If the files were replaced, scans them all again.
    ///
    /// # Errors
    /// Returns the errors of [`new`](Self::new).
    pub fn refresh(mut self, disk: Arc<dyn Disk>) -> Result<Self, InspectError> {
        self.inspection.disk = disk;
        self.is_continued = true;
        self.scan_rest(Zeros::Skipped)?.settle()
    }

    /// The manifest as it was before the last scan.
    #[must_use]
    pub fn manifest(&self) -> Option<&Manifest> {
        self.inspection.survey.as_ref()?.manifest()
    }

    /// Continues until the journal is sound, or stays invalid at the same event. The commit of an active writer can
    /// look like a torn write or like corruption, and so can a payload of zeros at which a scan has stopped.
    fn settle(mut self) -> Result<Self, InspectError> {
        let mut zeros = Zeros::Skipped;
        for _ in 0..ATTEMPTS_MAX {
            if self.inspection.report.verdict == Verdict::Sound {
                break;
            }
            let end = self.inspection.report.end;
            self = self.scan_rest(zeros)?;
            zeros = match zeros {
                _ if self.inspection.report.end != end => Zeros::Skipped,
                Zeros::Skipped => Zeros::Verified,
                Zeros::Verified => break,
            };
        }
        Ok(self)
    }

    fn scan_all(disk: Arc<dyn Disk>, name: JournalName, options: ScanOptions) -> Result<Self, InspectError> {
        let target = Target::Journal(name.clone());
        // One scan is enough although a writer may be active, because the caller continues it.
        let mut scanner = Scanner { options, ..Scanner::new(disk, target, options, 1) };
        let inspection = scanner.scan()?;
        // The summaries may need the descriptors of its files.
        drop(scanner);
        Ok(Self { inspection, is_continued: false, name, options }.with_summaries())
    }

    /// Takes the summaries that a writer has stored.
    fn with_summaries(mut self) -> Self {
        let Inspection { disk, view, .. } = &mut self.inspection;
        let performer = Performer::new(Arc::clone(disk), self.name.clone());
        for (segment, kind, len) in side_files(&**disk, &self.name) {
            let SideFile::Summary(level) = kind else { continue };
            let id = SummaryId { segment, level };
            view.add_summary(id, &performer.read_summary_head(id), len);
        }
        self
    }

    fn scan_rest(self, zeros: Zeros) -> Result<Self, InspectError> {
        let Self { inspection, is_continued, name, options } = self;
        let Inspection { view, report, survey: then, disk, target, .. } = inspection;
        let ScanInput { warnings, mut survey, .. } = ScanInput::now(&*disk, &target)?;
        if let Some((then, now)) = then.zip(survey.as_mut())
            && let Some(earlier) = EarlierScan::of(&view, &report, &then, now)
        {
            // The scan would have to copy an index that this view shares.
            drop(view);
            let has_rotated = earlier.files.len() > 1;
            if let Some((view, report)) = scan_after(earlier, &disk, now, options, zeros) {
                let inspection =
                    Inspection { view, report, in_flight: false, warnings, disk, target, survey };
                let continued = Self { inspection, is_continued, name, options };
                return Ok(if has_rotated { continued.with_summaries() } else { continued });
            }
        }
        Self::scan_all(disk, name, options)
    }
}

/// Continues a scan. Returns `None` if the files no longer have its events.
fn scan_after(
    mut earlier: EarlierScan,
    disk: &Arc<dyn Disk>,
    survey: &mut Survey,
    options: ScanOptions,
    zeros: Zeros,
) -> Option<(View<EventFraming>, Report)> {
    let performer = Performer::new(Arc::clone(disk), survey.name.clone());
    let mut reader = SegmentReader::of(&performer);
    let mut files = earlier.files.clone();
    if let ([only], Zeros::Skipped) = (files.as_mut_slice(), zeros) {
        only.len = len_with_few_zeros(&mut reader, *only, earlier.known_bytes);
    }

    let mut step = Scan::start(Listing::Segments(files), ScanOptions { verify: Verify::Quick, ..options });
    if let ScanStep::Read(_, scan) = &mut step {
        performer.offer_indexes(scan, &earlier.files[1..], options, IndexHome::of_journal(options.verify));
        if let Some(prefix) = earlier.prefix.take() {
            scan.add_stored(prefix);
        }
    }
    let (later, mut report) = reader.run_scan(step);

    let mut view = earlier.join(&later, &mut report)?;
    survey.add_scan(&mut view, &mut report, Verify::Quick);
    Some((view, report))
}

/// Looks for zeros at doubling distances from an offset. Returns their end, or else the length of the file.
fn len_with_few_zeros(reader: &mut SegmentReader, file: SegmentFile, from: u64) -> u64 {
    let mut distance = 0;
    while from + distance < file.len {
        let request = ReadRequest { segment: file.id, offset: from + distance, len: ZEROS_LEN };
        if reader.peek(request).is_ok_and(|bytes| bytes == [0; ZEROS_LEN]) {
            return file.len.min(request.offset + ZEROS_LEN as u64);
        }
        distance = 2 * distance + ZEROS_LEN as u64;
    }
    file.len
}
