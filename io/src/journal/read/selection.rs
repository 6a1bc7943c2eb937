//! Iterates over the events of a journal that match a query.

use std::fmt;
use std::iter::FusedIterator;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::storage::{Filter, History, Position, Scope, SelectionCursor, SelectionEnd};
use strandline_core::store::Source as _;
use strandline_core::{EventFraming, ReadError, Seq};

use crate::directory::files::read_files::{LastFile, refusal};
use crate::journal::Journal;
use crate::journal::read::reader::forked;
use crate::journal::read::record_iter::OwnedEvent;
use crate::journal::read::source::OpenJournal;
use crate::journal::shared::Shared;
use crate::threads::effort::Effort;
use crate::threads::fork::empty_view;

/// Folds and feeds get their events in parts of about this size.
pub(in crate::journal) const PART_BYTES: usize = 256 * 1024;
/// Most entities have at most this many events, so a list of this capacity rarely has to grow.
pub(in crate::journal) const USUAL_EVENTS: usize = 16;

/// An iterator over the events that match a filter, oldest first. [`Journal::select`] and
/// [`Journal::matching`] create it.
/// `.rev().take(n)` returns the last `n` events, newest first.
///
/// A selection never leaves out a matching event silently. It returns an error when it reaches events that
/// are [trimmed](ReadError::Trimmed), [lost](ReadError::Lost) or unreadable, and ends after that error. So the
/// newest events of a trimmed journal can be read backwards without an error.
///
/// The iterator reads files, which blocks the calling thread. It holds no lock meanwhile.
#[must_use = "a selection reads nothing until it is iterated"]
pub struct Selection {
    shared: Arc<Shared<EventFraming>>,
    cursor: SelectionCursor,
    /// The file of the last read, which the journal may have no room to keep.
    file: LastFile,
    is_indexed: bool,
    /// Why the selection could not be made.
    failed: Option<ReadError>,
    /// The position after which the selection was asked to start.
    start: Position,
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
        self.matching(filter)
    }

    /// Works like [`select`](Self::select) for a [`Query`](crate::Query), which can have tags and alternatives.
    ///
    /// With [`query.after(position)`](crate::Query::after), the selection starts after a saved position. Its first
    /// item is the error of [`resume`](Self::resume) if the events up to there have changed.
    pub fn matching(&self, query: impl Into<Scope>) -> Selection {
        let shared = Arc::clone(self.shared());
        let (query, after) = query.into().into_parts();
        let start = after.unwrap_or(Position::START);
        if shared.is_forked() {
            let cursor = SelectionCursor::new(query, &empty_view());
            let failed = Some(forked(Seq::ZERO));
            return Selection { shared, cursor, file: None, is_indexed: true, failed, start };
        }

        let state = shared.lock();
        let mut cursor = SelectionCursor::new(query, state.view());
        let is_indexed = state.view().is_indexed();
        drop(state);

        let failed = after.and_then(|position| start_after(&mut cursor, position, &shared.history).err());
        Selection { shared, cursor, file: None, is_indexed, failed, start }
    }

    /// Returns the position of an event that you have read from this open journal. Save it instead of the number,
    /// because a restore reuses numbers. If the event is not durable yet, [`resume`](Self::resume) will refuse the
    /// position, because a power loss reuses numbers too.
    ///
    /// The position has a digest of the event. So the call blocks for one read, unless the event is still in memory.
    #[must_use]
    pub fn position(&self, seq: Seq) -> Position {
        let position = self.position_in_history(seq);
        if self.shared().is_forked() { position } else { self.shared().saved_position(position) }
    }

    /// Checks a saved position, and returns its number. A [`reader`](Self::reader) continues with the next one.
    /// The call reads the event at the position to check its digest, and can block.
    ///
    /// # Errors
    /// Returns [`ReadError::OtherHistory`] or [`ReadError::PastEnd`] if the events up to the position are not those
    /// that were read. Keep what was computed from them until it is rebuilt, which trimmed events can prevent.
    /// It also returns the error of that read.
    pub fn resume(&self, position: Position) -> Result<Seq, ReadError> {
        let position = self.shared().own_position(position)?;
        self.shared().history.resume(position, self.durable_end().previous())
    }
}

/// Checks a saved position, and lets a new selection leave out the events that it covers.
fn start_after(cursor: &mut SelectionCursor, position: Position, history: &History) -> Result<(), ReadError> {
    match history.resume(position, cursor.last_seen())? {
        // The number 0 means the start. It must not leave out a first event with that number.
        Seq::ZERO => {}
        seq => cursor.after(seq),
    }
    Ok(())
}

impl Selection {
    /// Leaves out the event `seq` and all earlier ones, for example because a saved state covers them. They
    /// may be trimmed or lost. If the journal ends before `seq`, the iterator returns [`ReadError::PastEnd`].
    ///
    /// After a restore, a number can name another event. So save a [`position`](Self::position) instead of a number.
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
    /// [`Condition::unmatched`](crate::Condition::unmatched).
    ///
    /// Before the first event, this is 0, or one less than [`Config::first_seq`](crate::Config::first_seq).
    /// [`before`](Self::before) does not change it.
    #[must_use]
    pub const fn last_seen(&self) -> Seq {
        self.cursor.last_seen()
    }

    /// Returns the position up to which the iterator has returned all matches, so call this *after* you have taken
    /// them. Save it with the state that you have computed, and pass it to [`Query::after`](crate::Query::after) to get
    /// the rest. After an error, it will be refused. Like [`Journal::position`], the call can block for one read.
    ///
    /// If you have taken events only from the newest end, this is the position of that end.
    #[must_use]
    pub fn position(&self) -> Position {
        if self.failed.is_some() {
            // The start is not checked yet, and nothing was taken.
            return self.start;
        }
        let position = self.cursor.taken_position(&self.shared.history);
        if self.shared.is_forked() { position } else { self.shared.saved_position(position) }
    }

    /// Runs a cursor on a journal that has an index.
    pub(crate) const fn indexed(shared: Arc<Shared<EventFraming>>, cursor: SelectionCursor) -> Self {
        Self { shared, cursor, file: None, is_indexed: true, failed: None, start: Position::START }
    }

    /// Returns whether any event may be left. This reads no file.
    pub(crate) fn has_events(&mut self) -> Result<bool, ReadError> {
        let mut journal = OpenJournal::new(&self.shared, Effort::OF_CALLER, &mut self.file);
        while self.cursor.needs_plan(SelectionEnd::Oldest) {
            journal.plan(|view| self.cursor.plan(SelectionEnd::Oldest, view))?;
        }
        Ok(self.cursor.has_planned())
    }

    /// Returns the frames of the first events, and whether these are all.
    pub(crate) fn first_frames(self, part_bytes: usize) -> Result<(Vec<Bytes>, bool), ReadError> {
        let mut frames = Vec::with_capacity(USUAL_EVENTS);
        let mut bytes = 0;
        for event in self {
            let frame = event?.frame;
            bytes += frame.len();
            frames.push(frame);
            if bytes >= part_bytes {
                return Ok((frames, false));
            }
        }
        Ok((frames, true))
    }

    fn next_at(&mut self, end: SelectionEnd) -> Option<Result<OwnedEvent, ReadError>> {
        let event = self.read_at(end);
        if event.is_err() {
            self.cursor.abandon();
        }
        event.transpose()
    }

    fn read_at(&mut self, end: SelectionEnd) -> Result<Option<OwnedEvent>, ReadError> {
        if let Some(error) = self.failed.take() {
            // A position with a digest may still fit, but only a read can show that.
            let ReadError::OtherHistory { position } = error else { return Err(error) };
            start_after(&mut self.cursor, self.shared.own_position(position)?, &self.shared.history)?;
        }

        if !self.is_indexed && self.cursor.needs_plan(end) {
            self.shared.ensure_index()?;
            self.is_indexed = true;
        }

        let mut journal = OpenJournal::new(&self.shared, Effort::OF_CALLER, &mut self.file);
        let frame = journal.next_frame(&mut self.cursor, end).map_err(refusal)?;
        Ok(frame.map(OwnedEvent::new))
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Selection");
        out.field("journal", self.shared.performer.journal()).field("last_seen", &self.last_seen());
        out.finish_non_exhaustive()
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
