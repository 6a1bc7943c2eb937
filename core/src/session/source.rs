//! The sources from which an execution gets its records: a view of a journal, or a scan that also verifies
//! the journal.

use bytes::Bytes;

use super::error::{ExecutionError, SessionJournal};
use crate::base::IoFailure;
use crate::storage::{Batch, ScanOptions, ScanStep};
use crate::{
    Cursor, CursorStep, Listing, ReadError, ReadRequest, ReadUpTo, RecordFraming, Report, Scan, Seq, View,
};

/// The next step of a source.
pub(super) enum SourceStep {
    Record(Seq, Bytes),
    Read(ReadRequest),
    End,
}

/// Reads the records of a journal through views that the caller lends it.
#[derive(Debug)]
pub struct FromView {
    cursor: Cursor<RecordFraming>,
    batch: Option<Batch<RecordFraming>>,
}

/// Gets the records of a journal from a scan that verifies them.
#[derive(Debug)]
pub struct FromScan {
    from: Seq,
    /// The state of the scan. `None` only while `handle_read` runs.
    step: Option<ScanStep<RecordFraming>>,
    batch: Option<Batch<RecordFraming>>,
    read_records: u64,
    read_bytes: u64,
    bytes_in_all: u64,
}

impl FromView {
    pub(super) const fn new(from: Seq) -> Self {
        Self { cursor: Cursor::new(from, ReadUpTo::Durable), batch: None }
    }

    pub(super) fn handle_read(&mut self, answer: Result<Bytes, IoFailure>) -> Result<(), ReadError> {
        self.cursor.handle_read(answer)
    }

    pub(super) fn poll<X>(
        &mut self,
        view: &View<RecordFraming>,
        side: SessionJournal,
    ) -> Result<SourceStep, ExecutionError<X>> {
        loop {
            if let Some((seq, payload)) = self.batch.as_mut().and_then(Batch::pop_first) {
                return Ok(SourceStep::Record(seq, payload));
            }
            match self.cursor.poll(view) {
                CursorStep::Records(batch) => self.batch = Some(batch),
                CursorStep::Read(request) => return Ok(SourceStep::Read(request)),
                CursorStep::CaughtUp => return Ok(SourceStep::End),
                // The cursor of the log starts at number 1, but an empty log can end at 0.
                CursorStep::PastEnd { .. } => return Ok(SourceStep::End),
                CursorStep::Trimmed { first } => {
                    return Err(ExecutionError::Trimmed { side, first, needed: self.cursor.next_seq() });
                }
            }
        }
    }
}

impl FromScan {
    /// Creates a source of the records in these files, starting at `from`.
    pub(super) fn new(files: Listing, from: Seq) -> Self {
        let bytes_in_all = files.bytes();
        let options = ScanOptions { has_writer: true, ..ScanOptions::default() };
        let step = Some(Scan::start(files, options));
        Self { from, step, batch: None, read_records: 0, read_bytes: 0, bytes_in_all }
    }

    /// Returns the next read of the scan, or `None` at its end.
    pub(super) const fn next_read(&self) -> Option<ReadRequest> {
        match &self.step {
            Some(ScanStep::Read(request, _)) => Some(*request),
            Some(ScanStep::Done(..)) | None => None,
        }
    }

    /// Returns the next verified record, the next read, or the end of the scan.
    pub(super) fn poll(&mut self) -> SourceStep {
        match self.batch.as_mut().and_then(Batch::pop_first) {
            Some((seq, payload)) => SourceStep::Record(seq, payload),
            None => {
                self.batch = None;
                self.next_read().map_or(SourceStep::End, SourceStep::Read)
            }
        }
    }

    /// Takes the result of a read. Discards the remaining records of earlier reads.
    ///
    /// # Panics
    /// Panics if no read was requested.
    pub(super) fn handle_read(&mut self, answer: Result<Bytes, IoFailure>) {
        let step = self.step.take();
        let is_asked = matches!(step, Some(ScanStep::Read(..)));
        assert!(is_asked, "handle_read is only called after the scan requested a read");
        let Some(ScanStep::Read(_, scan)) = step else { return };
        self.read_bytes += answer.as_ref().map_or(0, |bytes| bytes.len() as u64);
        let (step, batch) = scan.resume_with_records(answer);
        self.read_records += batch.as_ref().map_or(0, Batch::len);
        self.batch = batch.map(|batch| batch.since(self.from));
        self.step = Some(step);
    }

    /// Returns the number of records. This is an estimate until the scan ends.
    pub(super) fn records(&self) -> u64 {
        if let Some(ScanStep::Done(_, report)) = &self.step {
            return report.records();
        }
        // Assume that the unread bytes contain as many records per byte as the read ones.
        let guess = u128::from(self.read_records) * u128::from(self.bytes_in_all)
            / u128::from(self.read_bytes.max(1));
        u64::try_from(guess).map_or(u64::MAX, |guess| guess.max(self.read_records))
    }

    /// Returns the result of the scan once it has ended.
    pub(super) fn finish(self) -> Option<(View<RecordFraming>, Report)> {
        match self.step {
            Some(ScanStep::Done(view, report)) => Some((*view, *report)),
            Some(ScanStep::Read(..)) | None => None,
        }
    }
}
