//! Readers of an open journal. They can wait for new records. They lock the journal only briefly, and not
//! while they read files.

use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::storage::{OPEN_END, Trims};
use strandline_core::{Cursor, CursorStep, Framing, ReadError, ReadUpTo, SegmentId, Seq, View};

use crate::directory::inspect::segment_reader::SegmentReader;
use crate::directory::inspect::step::ReadStep;
use crate::journal::Journal;
use crate::journal::read::background_read::BackgroundRead;
use crate::journal::shared::{JournalState, Shared};
use crate::journal::side_files::prepare_seek;
use crate::sync::{Instant, MutexGuard};

/// Reads the records of an open journal, and can wait for new ones.
///
/// Create one with [`Journal::reader`]. The reader gets the newest commits from
/// memory and older records from the files. It has its own file handles, and holds no lock while it reads or
/// waits.
///
/// ```
/// use std::time::Duration;
/// use strandline::{ReadStep, ReadUpTo, RecordJournal, Seq};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let root = tempfile::tempdir()?;
/// let journal = RecordJournal::open(root.path())?;
/// journal.append(b"first")?;
/// let mut reader = journal.reader(Seq::new(0), ReadUpTo::Durable);
/// let ReadStep::Records(batch) = reader.next_batch(None)? else { panic!("there is a record") };
/// assert_eq!(batch.records().next().map(|record| record.payload), Some(&b"first"[..]));
/// let nothing_new = reader.next_batch(Some(Duration::from_millis(1)))?;
/// assert!(matches!(nothing_new, ReadStep::TimedOut));
/// # Ok(())
/// # }
/// ```
pub struct Reader<F: Framing> {
    shared: Arc<Shared<F>>,
    cursor: Cursor<F>,
    files: SegmentReader,
    background: BackgroundRead,
    has_begun: bool,
}

impl<F: Framing> Journal<F> {
    /// Returns a reader that starts at record `from`. At the end of the journal, it waits for new records.
    /// `until` selects whether it also returns records that are written but not durable.
    #[must_use]
    pub fn reader(&self, from: Seq, until: ReadUpTo) -> Reader<F> {
        Reader::new(Arc::clone(self.shared()), from, until)
    }
}

impl<F: Framing> Reader<F> {
    pub(crate) fn new(shared: Arc<Shared<F>>, from: Seq, until: ReadUpTo) -> Self {
        let files = SegmentReader::of(&shared.performer);
        Self {
            shared,
            cursor: Cursor::new(from, until),
            files,
            background: BackgroundRead::default(),
            has_begun: false,
        }
    }

    /// Returns the next available records. If there are none, blocks until there are new ones or `timeout`
    /// has passed.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if records cannot be read. The reader keeps its position.
    pub fn next_batch(&mut self, timeout: Option<Duration>) -> Result<ReadStep<F>, ReadError> {
        self.check_process()?;
        self.background.discard();
        if !self.has_begun {
            self.has_begun = true;
            prepare_seek(&*self.shared, self.next_seq());
        }
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let shared = Arc::clone(&self.shared);
        let mut state = shared.lock();
        loop {
            match self.poll_cursor(state.view())? {
                CursorStep::Read(request) => {
                    drop(state);
                    let read = self.cursor.handle_read(self.files.read(request));
                    let read = read.inspect_err(|error| shared.note_read_error(error));
                    state = shared.lock();
                    self.cursor.unless_trimmed(read, state.view())?;
                }
                CursorStep::CaughtUp if state.is_over() => return Ok(ReadStep::Closed),
                CursorStep::CaughtUp => match shared.wait_for_progress(state, deadline) {
                    Some(again) => state = again,
                    None => return Ok(ReadStep::TimedOut),
                },
                CursorStep::Records(batch) => return Ok(ReadStep::Records(batch)),
                CursorStep::Trimmed { first } => return Ok(ReadStep::Trimmed { first }),
                CursorStep::PastEnd { end } => return Ok(ReadStep::PastEnd { end }),
            }
        }
    }

    /// Works like [`next_batch`](Self::next_batch) without blocking the thread, and without a timeout. A thread
    /// of the journal reads older records from files.
    ///
    /// Dropping the future loses nothing, so you can use it in `select!` or with a timeout. The position of
    /// the reader moves only when the future returns.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if records cannot be read. The reader keeps its position.
    pub async fn next_batch_async(&mut self) -> Result<ReadStep<F>, ReadError> {
        poll_fn(|context| self.poll_batch(context)).await
    }

    /// Polls [`next_batch_async`](Self::next_batch_async). This also returns [`Poll::Pending`] while another
    /// thread reads older records from a file.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if records cannot be read. The reader keeps its position.
    pub fn poll_batch(&mut self, context: &mut Context<'_>) -> Poll<Result<ReadStep<F>, ReadError>> {
        self.check_process()?;
        let shared = Arc::clone(&self.shared);
        loop {
            let answer = ready!(self.background.poll_take(context, &mut self.files));
            let read = match answer {
                Some((_, answer)) => self.cursor.handle_read(answer),
                None => Ok(()),
            };

            let read = read.inspect_err(|error| shared.note_read_error(error));
            let mut state = shared.lock();
            self.cursor.unless_trimmed(read, state.view())?;
            let step = match self.poll_cursor(state.view())? {
                CursorStep::Read(request) => {
                    drop(state);
                    self.background.start(&self.shared.workers, request, &mut self.files);
                    continue;
                }
                CursorStep::CaughtUp if state.is_over() => ReadStep::Closed,
                CursorStep::CaughtUp => {
                    state.reader_wakers.register(context.waker());
                    return Poll::Pending;
                }
                CursorStep::Records(batch) => ReadStep::Records(batch),
                CursorStep::Trimmed { first } => ReadStep::Trimmed { first },
                CursorStep::PastEnd { end } => ReadStep::PastEnd { end },
            };
            return Poll::Ready(Ok(step));
        }
    }

    /// Returns the sequence number of the next record that the reader will deliver.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.cursor.next_seq()
    }

    fn poll_cursor(&mut self, view: &View<F>) -> Result<CursorStep<F>, ReadError> {
        view.check_files(self.next_seq()..OPEN_END, Trims::Reported)?;
        Ok(self.cursor.poll(view))
    }

    fn check_process(&self) -> Result<(), ReadError> {
        self.shared.process.check().map_err(|_| forked(self.next_seq()))
    }
}

/// Returns the error of reading the record `expected` in a forked process.
pub(crate) const fn forked(expected: Seq) -> ReadError {
    let failure = IoFailure::new(IoOperation::Read, IoCause::Forked);
    ReadError::Failed { segment: SegmentId(Seq::ZERO), offset: 0, expected, failure }
}

impl<F: Framing> Shared<F> {
    /// Waits until readers may have new records. Returns `None` if the deadline has passed.
    pub(crate) fn wait_for_progress<'a>(
        &'a self,
        mut state: MutexGuard<'a, JournalState<F>>,
        deadline: Option<Instant>,
    ) -> Option<MutexGuard<'a, JournalState<F>>> {
        let left = match deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
            Some(left) if left.is_zero() => return None,
            left => left,
        };
        state.waiting_readers += 1;
        // A spurious wake-up is harmless, because the caller checks the state and waits again.
        let mut state = match left {
            Some(left) => self.progress.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0,
            None => self.progress.wait(state).unwrap_or_else(PoisonError::into_inner),
        };
        state.waiting_readers -= 1;
        Some(state)
    }
}

impl<F: Framing> fmt::Debug for Reader<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("cursor", &self.cursor).finish_non_exhaustive()
    }
}
