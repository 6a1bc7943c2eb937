//! Iterates over the events of a journal that match a filter.

use std::iter::FusedIterator;
use std::sync::Arc;

use strandline_core::{EventFraming, Filter, ReadError, SelectionCursor, SelectionEnd, SelectionStep, Seq};

use crate::journal::Journal;
use crate::journal::read::open_journal::OpenJournalFiles;
use crate::journal::read::record_iter::OwnedEvent;
use crate::threads::fork::empty_view;

/// An iterator over the events that match a filter, oldest first. [`Journal::select`] creates it.
/// `.rev().take(n)` returns the last `n` events, newest first.
///
/// A selection never leaves out a matching event silently. It returns an error when it reaches events that
/// are [trimmed](ReadError::Trimmed), [lost](ReadError::Lost) or unreadable, and ends after that error. So the
/// newest events of a trimmed journal can be read backwards without an error.
///
/// The iterator reads files, which blocks the calling thread. It holds no lock meanwhile.
#[derive(Debug)]
#[must_use = "a selection reads nothing until it is iterated"]
pub struct Selection {
    files: OpenJournalFiles<EventFraming>,
    cursor: SelectionCursor,
    is_indexed: bool,
    /// Why the selection could not be made.
    failed: Option<ReadError>,
}

impl Journal<EventFraming> {
    /// Selects the events that match a filter, among those that are durable now.
    ///
    /// The selection finds the events with an index, and reads little more than their bytes. Without
    /// [`Config::index_events`](crate::Config::index_events), the first selection reads the whole journal to
    /// build the index. Other threads can append meanwhile.
    ///
    /// ```
    /// use strandline::{EventDraft, EventJournal, Filter};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let root = tempfile::tempdir()?;
    /// # let path = root.path();
    /// let journal = EventJournal::open(path)?;
    /// journal.append(EventDraft::new("deposited", "/accounts/7", b"50"))?;
    /// journal.append(EventDraft::new("withdrawn", "/accounts/7", b"20"))?;
    /// journal.append(EventDraft::new("deposited", "/accounts/8", b"10"))?;
    ///
    /// let account = Filter::all().source("/accounts/7");
    /// let history = journal.select(account.clone()).collect::<Result<Vec<_>, _>>()?;
    /// assert_eq!(history.len(), 2);
    /// let newest = journal.select(account).next_back().transpose()?;
    /// assert_eq!(newest.as_ref().map(|event| event.event_type()), Some("withdrawn"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn select(&self, filter: Filter) -> Selection {
        let files = OpenJournalFiles::new(Arc::clone(self.shared()));
        let started = files.with_view(|view| (SelectionCursor::new(filter, view), view.is_indexed()));
        let failed = started.as_ref().err().copied();
        let (cursor, is_indexed) =
            started.unwrap_or_else(|_| (SelectionCursor::new(Filter::all(), &empty_view()), true));
        Selection { files, cursor, is_indexed, failed }
    }
}

impl Selection {
    /// Leaves out the event `seq` and all earlier ones, for example because a saved state covers them. They
    /// may be trimmed or lost. If the journal ends before `seq`, the iterator returns [`ReadError::PastEnd`].
    pub fn after(mut self, seq: Seq) -> Self {
        self.cursor.after(seq);
        self
    }

    /// Leaves out the event `seq` and all later ones.
    pub fn before(mut self, seq: Seq) -> Self {
        self.cursor.before(seq);
        self
    }

    /// Leaves out trimmed events instead of returning an error, also those that are trimmed during the
    /// iteration. Lost and corrupt events are still errors.
    pub fn skip_trimmed(mut self) -> Self {
        self.cursor.skip_trimmed();
        self
    }

    /// Returns the number of the journal's last durable event when the selection was made, whether it matches
    /// or not. The selection returns no later event. Pass the number to
    /// [`Condition::unchanged`](crate::Condition::unchanged).
    ///
    /// Before the first event, this is 0, or one less than [`Config::first_seq`](crate::Config::first_seq).
    /// [`before`](Self::before) does not change it.
    #[must_use]
    pub const fn last_seen(&self) -> Seq {
        self.cursor.last_seen()
    }

    fn next_at(&mut self, end: SelectionEnd) -> Option<Result<OwnedEvent, ReadError>> {
        self.read_at(end).inspect_err(|_| self.cursor.abandon()).transpose()
    }

    fn read_at(&mut self, end: SelectionEnd) -> Result<Option<OwnedEvent>, ReadError> {
        self.failed.take().map_or(Ok(()), Err)?;
        loop {
            match self.cursor.poll(end) {
                SelectionStep::Event(frame) => return Ok(Some(OwnedEvent { frame })),
                SelectionStep::Plan if !self.is_indexed => {
                    self.files.shared.ensure_index()?;
                    self.is_indexed = true;
                }
                SelectionStep::Plan => self.files.with_view(|view| self.cursor.plan(end, view))??,
                SelectionStep::Read(request) => self.cursor.handle_read(end, self.files.read(request)),
                SelectionStep::End => return Ok(None),
            }
        }
    }
}

impl Iterator for Selection {
    type Item = Result<OwnedEvent, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_at(SelectionEnd::Oldest)
    }
}

impl DoubleEndedIterator for Selection {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_at(SelectionEnd::Newest)
    }
}

impl FusedIterator for Selection {}
