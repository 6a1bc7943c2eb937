//! Reads the records of an inspected journal.

use std::sync::Arc;

use strandline_core::{Cursor, CursorStep, Framing, JournalName, ReadError, ReadUpTo, Seq, View};

use crate::directory::inspect::Inspection;
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::directory::inspect::step::ReadStep;
use crate::disk::Disk;

/// Reads the records that an [`Inspection`] found, in order. It does not see records that were appended
/// later.
///
/// ```
/// use strandline::{ReadStep, ReadUpTo, RecordFraming, RecordJournal, ScanOptions, Seq, inspect};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// let journal = RecordJournal::open(root.path())?;
/// journal.append(b"first")?;
///
/// // Any process can inspect a journal without a lock, even while another process writes it.
/// let inspection = inspect::<RecordFraming>(root.path(), journal.name(), ScanOptions::default())?;
/// assert!(inspection.is_sound());
/// let mut reader = inspection.reader(Seq::new(0), ReadUpTo::Written);
/// let mut count = 0;
/// while let ReadStep::Records(batch) = reader.next_batch()? {
///     count += batch.len();
/// }
/// assert_eq!(count, 1);
/// # Ok(())
/// # }
/// ```
pub struct OfflineReader<F: Framing> {
    view: View<F>,
    cursor: Cursor<F>,
    files: SegmentReader,
}

impl<F: Framing> Inspection<F> {
    /// Returns a reader that starts at record `from`. With [`ReadUpTo::Written`] it reads all valid records.
    /// With [`ReadUpTo::Durable`] it reads only those that a mark or a later segment proves to be durable.
    #[must_use]
    pub fn reader(&self, from: Seq, until: ReadUpTo) -> OfflineReader<F> {
        let files = SegmentReader::new(Arc::clone(&self.disk), self.target.clone());
        OfflineReader { view: self.view.clone(), cursor: Cursor::new(from, until), files }
    }
}

impl<F: Framing> OfflineReader<F> {
    /// Returns a reader for all records of a view, from the record `from` on.
    pub(crate) fn of(disk: &Arc<dyn Disk>, journal: &JournalName, view: &View<F>, from: Seq) -> Self {
        let files = SegmentReader::new(Arc::clone(disk), Target::Journal(journal.clone()));
        Self { view: view.clone(), cursor: Cursor::new(from, ReadUpTo::Written), files }
    }

    /// Returns the next records, or [`ReadStep::Closed`] after the last one. Never returns
    /// [`ReadStep::PastEnd`] or [`ReadStep::TimedOut`].
    ///
    /// # Errors
    /// Returns a [`ReadError`] if a file was changed or removed since the inspection.
    pub fn next_batch(&mut self) -> Result<ReadStep<F>, ReadError> {
        self.next_batch_before(Seq::new(u64::MAX))
    }

    /// Works like [`next_batch`](Self::next_batch), but stops before the record `end`, even inside an atomic batch.
    ///
    /// # Errors
    /// Returns the errors of `next_batch`.
    pub fn next_batch_before(&mut self, end: Seq) -> Result<ReadStep<F>, ReadError> {
        loop {
            match self.cursor.poll_before(&self.view, end) {
                CursorStep::Read(request) => self.cursor.handle_read(self.files.read(request))?,
                CursorStep::Records(batch) => return Ok(ReadStep::Records(batch)),
                CursorStep::Trimmed { first } => return Ok(ReadStep::Trimmed { first }),
                CursorStep::CaughtUp | CursorStep::PastEnd { .. } => return Ok(ReadStep::Closed),
            }
        }
    }

    /// Returns the sequence number of the next record that the reader will deliver.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.cursor.next_seq()
    }
}
