//! Reads a journal without its writer, and verifies it in the same pass.

use std::sync::Arc;

use strandline_core::base::{IoCause, Verify};
use strandline_core::storage::{Refusal, ScanOptions, ScanStep, StartPoint, Verdict};
use strandline_core::{EventFraming, Framing, Listing, Scan, SegmentId, Seq, Timestamp};

use crate::directory::files::listing::ListingWarning;
use crate::directory::files::manifest::manifest_of;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::{InspectError, Inspection, TRIES, list, settle};
use crate::disk::Disk;

/// Reads the records of a journal that may have a writer in another process. It verifies each record, but
/// reads nothing before the first needed one. So it returns the first records at once, even from a journal of
/// many gigabytes.
///
/// It returns every valid record, also one that is written but not durable yet. A power loss or a full disk
/// can remove such a record, and give its number to a new record. The records before
/// [`proven_end`](crate::Report::proven_end) in the report of [`finish`](Self::finish) are durable. To read
/// only durable records, use a [`Follower`](crate::Follower).
///
/// ```
/// use std::sync::Arc;
/// use strandline::disk::StdDisk;
/// use strandline::maintenance::Target;
/// use strandline::{EventDraft, EventFraming, EventJournal, ReadStep, ScanOptions};
/// use strandline::{Timestamp, VerifyingReader};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// let journal = EventJournal::open(root.path())?;
/// for year in 0..50 {
///     let new_year = Timestamp::from_millis(year * 31_556_952_000);
///     journal.append(EventDraft::new("new.year", "/calendar", b"").at(new_year))?;
/// }
///
/// let target = Target::Journal(journal.name().clone());
/// let since = Timestamp::from_millis(946_000_000_000); // December 1999
/// let disk = Arc::new(StdDisk::open(root.path())?);
/// let mut reader = VerifyingReader::<EventFraming>::start(disk, target, ScanOptions::default(), None, Some(since))?;
/// let mut count = 0;
/// while let ReadStep::Records(batch) = reader.next_batch() {
///     count += batch.records().filter(|event| event.timestamp >= since).count();
/// }
/// assert_eq!(count, 20);
/// assert!(reader.finish()?.is_sound());
/// # Ok(())
/// # }
/// ```
pub struct VerifyingReader<F: Framing> {
    disk: Arc<dyn Disk>,
    target: Target,
    options: ScanOptions,
    files: SegmentReader,
    warnings: Vec<ListingWarning>,
    /// The first needed record.
    first: Seq,
    /// No event before this time is needed.
    since: Option<Timestamp>,
    /// The next record to return. If it was trimmed, the reader continues with the oldest retained record.
    next: Seq,
    /// The start of the journal, if the reader must still report that earlier records were trimmed.
    trimmed: Option<Seq>,
    /// The newest file when the current scan began. A writer may have written to it since.
    newest: SegmentId,
    step: Option<ScanStep<F>>,
}

impl<F: Framing> VerifyingReader<F> {
    /// Finds the first needed record. `from` is a sequence number, or `None` for the oldest record. With
    /// `since`, the reader also skips events before this time. It can still return some, because the times of
    /// events need not ascend. The reader verifies all records that it reads, whatever `options.verify` is.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if the journal does not exist or cannot be listed.
    pub fn start(
        disk: Arc<dyn Disk>,
        target: Target,
        options: ScanOptions,
        from: Option<Seq>,
        since: Option<Timestamp>,
    ) -> Result<Self, InspectError> {
        let files = SegmentReader::new(Arc::clone(&disk), target.clone());
        let mut reader = Self {
            disk,
            target,
            options: ScanOptions { verify: Verify::All, has_writer: true, ..options },
            files,
            warnings: Vec::new(),
            first: from.unwrap_or_default(),
            since,
            next: from.unwrap_or_default(),
            trimmed: None,
            newest: Listing::BARE,
            step: None,
        };

        let (listing, warnings) = list(&*reader.disk, &reader.target)?;
        reader.warnings = warnings;
        reader.start_scan(listing);
        // A caller that asks for the oldest record has missed none.
        if from.is_none() {
            reader.trimmed = None;
        }
        Ok(reader)
    }

    /// Starts a reader of all records that are in the files, including trimmed ones.
    pub(crate) fn start_whole(disk: Arc<dyn Disk>, target: Target) -> Result<Self, InspectError> {
        let mut reader = Self::start(disk, target, ScanOptions::default(), None, None)?;
        let (listing, _) = list(&*reader.disk, &reader.target)?;
        reader.next = Seq::ZERO;
        reader.step = Some(Scan::start(listing, reader.options));
        Ok(reader)
    }

    /// Starts a scan of the listed files at the next record, or a little before it.
    fn start_scan(&mut self, listing: Listing) {
        // An index has to cover everything from the first needed record on.
        let from = if self.options.index_events.is_some() { self.first } else { self.next };
        let manifest =
            if let Target::Journal(name) = &self.target { manifest_of(&*self.disk, name) } else { None };
        let mut read = |request| self.files.read(request);
        let start = StartPoint::find_with::<F>(manifest.as_ref(), &listing, (from, self.since), &mut read);

        // Events start with 1, so a reader at 0 has missed no record.
        self.trimmed = (start.from() > self.next.max(F::FIRST_SEQ)).then_some(start.from());
        self.next = start.from().max(self.next);
        self.newest = listing.files().last().map_or(Listing::BARE, |file| file.id);
        self.step = Some(Scan::start_at(listing, self.options, start));
    }

    /// Returns the next records, as many as one read returns, or [`ReadStep::Closed`] after the last valid
    /// one. Never returns [`ReadStep::PastEnd`] or [`ReadStep::TimedOut`].
    pub fn next_batch(&mut self) -> ReadStep<F> {
        loop {
            if let Some(first) = self.trimmed.take() {
                return ReadStep::Trimmed { first };
            }
            let (request, scan) = match self.step.take() {
                Some(ScanStep::Read(request, scan)) => (request, scan),
                done => {
                    self.step = done;
                    if self.skip_removed() {
                        continue;
                    }
                    return ReadStep::Closed;
                }
            };

            let (step, batch) = scan.resume_with_records(self.files.read(request));
            self.step = Some(step);
            let batch = batch.map(|batch| batch.since(self.next)).filter(|batch| !batch.is_empty());
            if let Some(batch) = batch {
                self.next = batch.end();
                return ReadStep::Records(batch);
            }
        }
    }

    /// The next record that the reader will return, if it is retained.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.next
    }

    /// Continues at the start of the journal if retention has removed the next segment since it was listed.
    fn skip_removed(&mut self) -> bool {
        let Some(Verdict::Refused(Refusal::Unreadable { failure, .. })) = self.verdict() else {
            return false;
        };
        if failure.cause != IoCause::NotFound {
            return false;
        }
        let Ok((listing, _)) = list(&*self.disk, &self.target) else { return false };
        let is_removed = listing.files().first().is_some_and(|file| file.id.0 > self.next);
        if is_removed {
            self.start_scan(listing);
        }
        is_removed
    }

    /// The verdict on the records so far. `None` before the scan is complete.
    fn verdict(&self) -> Option<Verdict> {
        match &self.step {
            Some(ScanStep::Done(_, report)) => Some(report.verdict.clone()),
            _ => None,
        }
    }

    fn read_to_end(&mut self) -> Verdict {
        while !matches!(self.next_batch(), ReadStep::Closed) {}
        self.verdict().unwrap_or(Verdict::Sound)
    }

    /// Reads the rest, and returns the verdict on everything that was read. If the newest segment ends in
    /// invalid bytes, this reads its end again to find out whether they are the unfinished commit of an
    /// active writer.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if the journal was removed meanwhile.
    pub fn finish(mut self) -> Result<Inspection<F>, InspectError> {
        let verdict = self.read_to_end();
        let can_change = match &verdict {
            Verdict::Refused(refusal) => refusal.segment() >= self.newest,
            _ => true,
        };
        let tries = if can_change { TRIES } else { 1 };
        let in_flight = settle(verdict, tries, || {
            self.files.close_files();
            let (listing, _) = list(&*self.disk, &self.target)?;
            self.start_scan(listing);
            Ok(self.read_to_end())
        })?;

        let Self { disk, target, warnings, step, .. } = self;
        let Some(ScanStep::Done(view, report)) = step else { unreachable!("the scan is complete") };
        Ok(Inspection { view: *view, report: *report, in_flight, warnings, disk, target, survey: None })
    }
}

impl VerifyingReader<EventFraming> {
    /// Reads up to the first event of this time or later. Returns `None` if there is none.
    pub fn first_since(&mut self, time: Timestamp) -> Option<Seq> {
        loop {
            match self.next_batch() {
                ReadStep::Records(batch) => {
                    if let Some(event) = batch.records().find(|event| event.timestamp >= time) {
                        return Some(event.seq);
                    }
                }
                ReadStep::Trimmed { .. } => {}
                _ => return None,
            }
        }
    }
}
