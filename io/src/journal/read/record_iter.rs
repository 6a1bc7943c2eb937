//! Iterators over the records of an open journal. The records own their bytes.

use std::borrow::Cow;
use std::fmt;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use strandline_core::storage::{Batch, Event, Tags, Trims};
use strandline_core::{
    Cursor, CursorStep, EventFraming, Framing, ReadError, ReadUpTo, RecordFraming, Seq, Timestamp,
};

use crate::journal::Journal;
use crate::journal::read::open_journal::OpenJournalFiles;
use crate::journal::side_files::prepare_seek;

/// An event that does not borrow from the journal. Its bytes are reference-counted, so a clone is cheap.
///
/// Two events are equal if their fields, their [tags](Self::tags), [`is_erased`](Self::is_erased) and
/// [`continues_batch`](Self::continues_batch) are equal.
#[derive(Clone)]
pub struct OwnedEvent {
    pub(crate) frame: Bytes,
    /// Only an event that is not stored yet has this. It is set when a program reads a field that is an estimate.
    is_revealed: Option<Arc<AtomicBool>>,
}

impl OwnedEvent {
    pub(crate) const fn new(frame: Bytes) -> Self {
        Self { frame, is_revealed: None }
    }

    /// Returns an event whose number, time and batch are estimates.
    pub(crate) fn estimated(frame: Bytes, is_revealed: &Arc<AtomicBool>) -> Self {
        Self { frame, is_revealed: Some(Arc::clone(is_revealed)) }
    }

    /// Notes that a program may depend on the estimates.
    pub(crate) fn reveal(&self) {
        if let Some(is_revealed) = &self.is_revealed {
            is_revealed.store(true, Ordering::SeqCst);
        }
    }

    /// Returns all fields of the event, borrowed.
    #[must_use]
    pub fn as_event(&self) -> Event<'_> {
        self.reveal();
        self.fields()
    }

    /// Works like [`as_event`](Self::as_event) for a caller that passes on no estimate.
    pub(crate) fn fields(&self) -> Event<'_> {
        let none = Event {
            seq: Seq::ZERO,
            timestamp: Timestamp::from_millis(0),
            domain: 0,
            event_type: "",
            source: "",
            tags: Tags::NONE,
            payload: &[],
        };
        // The journal has verified the frame, so it can be decoded, and `none` is never returned.
        EventFraming::decode(&self.frame).unwrap_or(none)
    }

    /// Returns the sequence number of the event.
    #[must_use]
    pub fn seq(&self) -> Seq {
        self.as_event().seq
    }

    /// Returns the time when the event was appended, unless the writer has set another time.
    #[must_use]
    pub fn timestamp(&self) -> Timestamp {
        self.as_event().timestamp
    }

    /// Returns the domain of the event.
    #[must_use]
    pub fn domain(&self) -> u8 {
        self.fields().domain
    }

    /// Returns the type of the event.
    #[must_use]
    pub fn event_type(&self) -> &str {
        self.fields().event_type
    }

    /// Returns the source of the event.
    #[must_use]
    pub fn source(&self) -> &str {
        self.fields().source
    }

    /// Returns the tags of the event. This leaves out a last tag `strandline.call:ID`, by which a server
    /// recognises a repeated request.
    #[must_use]
    pub fn tags(&self) -> Tags<'_> {
        self.fields().tags
    }

    /// Returns the data of the event, whether it was appended with the library or published over HTTP. A fold
    /// should read this instead of the [`payload`](Self::payload).
    ///
    /// If the payload is a CloudEvent 1.0 in JSON, the content is:
    ///
    /// - the JSON text of `data`, without whitespace around it;
    /// - the unescaped text, if `data` is a string and `datacontenttype` names a type that is not JSON;
    /// - the decoded `data_base64`;
    /// - empty, if the CloudEvent has no data.
    ///
    /// Any other payload is its own content.
    ///
    /// ```
    /// use strandline::{Config, Directory, EventDraft, EventJournal};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "hotel", Config::default())?;
    /// let published = br#"{"specversion":"1.0","id":"1","source":"/hotel","type":"booked","data":[2]}"#;
    /// journal.append(EventDraft::new("booked", "/hotel", published))?;
    /// journal.append(EventDraft::new("booked", "/hotel", b"[2]"))?;
    /// for event in journal.events(..) {
    ///     assert_eq!(*event?.content(), *b"[2]");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn content(&self) -> Cow<'_, [u8]> {
        self.fields().content()
    }

    /// Returns the payload, exactly as it was appended. For an event that was published as a CloudEvent, that is
    /// the whole CloudEvent; [`content`](Self::content) returns its data.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        EventFraming::payload_of(&self.frame)
    }

    /// Returns whether `strandline erase` has removed the payload. The payload and the content are then empty, and all other
    /// fields are as before.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        EventFraming::is_erased(&self.frame)
    }

    /// Returns whether the next event of the journal belongs to the same atomic batch. That event need not
    /// match the filter that selected this one.
    #[must_use]
    pub fn continues_batch(&self) -> bool {
        self.reveal();
        EventFraming::continues(&self.frame)
    }
}

impl PartialEq for OwnedEvent {
    fn eq(&self, other: &Self) -> bool {
        self.as_event() == other.as_event()
            && self.is_erased() == other.is_erased()
            && self.continues_batch() == other.continues_batch()
    }
}

impl Eq for OwnedEvent {}

impl fmt::Debug for OwnedEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_event().fmt(f)?;
        if self.is_erased() {
            f.write_str(" (erased)")?;
        }
        Ok(())
    }
}

/// An iterator over a range of the records of a journal. [`Journal::events`] and [`Journal::records`] create
/// it. It ends after the first error.
#[derive(Debug)]
pub struct RecordIter<F: Framing> {
    files: OpenJournalFiles<F>,
    cursor: Cursor<F>,
    batch: Option<Batch<F>>,
    /// The exclusive end of the range.
    end: Seq,
    /// Whether the atomic batch of the last returned record has more records.
    continues: bool,
    /// The requested events, until they are checked for lost files.
    unchecked: Option<Range<Seq>>,
}

impl Journal<EventFraming> {
    /// Iterates over the retained events in a range of sequence numbers, such as `..` or `seq..`. The
    /// iterator ends with the last event that was durable at the time of this call. Events that are trimmed
    /// before the iterator reaches them are skipped. To wait for new events, use [`follow`](Self::follow).
    /// To continue after a saved position, use [`matching`](Self::matching), which skips nothing.
    ///
    /// If a bus has lost files in the range, the only item is an error until an operator accepts that loss.
    ///
    /// ```
    /// use strandline::{EventDraft, EventJournal};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let root = tempfile::tempdir()?;
    /// # let path = root.path();
    /// let journal = EventJournal::open(path)?;
    /// journal.append(EventDraft::new("order.placed", "/shop", b"7"))?;
    /// journal.append(EventDraft::new("order.paid", "/shop", b"7"))?;
    /// for event in journal.events(..) {
    ///     let event = event?;
    ///     println!("{} {}", event.seq(), event.event_type());
    /// }
    /// # assert_eq!(journal.events(..).count(), 2);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn events(&self, range: impl RangeBounds<Seq>) -> RecordIter<EventFraming> {
        RecordIter::new(self, &range)
    }
}

impl Journal<RecordFraming> {
    /// Iterates over the sequence numbers and payloads of the retained records in a range, such as `..` or
    /// `seq..`. The iterator ends with the last record that was durable at the time of this call. Records
    /// that are trimmed before the iterator reaches them are skipped.
    #[must_use]
    pub fn records(&self, range: impl RangeBounds<Seq>) -> RecordIter<RecordFraming> {
        // Only a session opens such a journal despite lost files, and it decides itself which records it needs.
        RecordIter::new(self, &range).surviving()
    }
}

impl<F: Framing> RecordIter<F> {
    fn new(journal: &Journal<F>, range: &impl RangeBounds<Seq>) -> Self {
        let from = match range.start_bound() {
            Bound::Included(first) => *first,
            Bound::Excluded(before) => before.next(),
            Bound::Unbounded => Seq::ZERO,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.next(),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => Seq::LAST.next(),
        };

        let unchecked = Some(from..end);
        let from = from.max(journal.first());
        let end = end.min(journal.durable_end());
        let files = OpenJournalFiles::new(Arc::clone(journal.shared()));
        Self {
            files,
            cursor: Cursor::new(from, ReadUpTo::Durable),
            batch: None,
            end,
            continues: false,
            unchecked,
        }
    }

    /// Returns the frame of the next record.
    fn next_frame(&mut self) -> Option<Result<Bytes, ReadError>> {
        let frame = self.read_frame();
        if frame.is_err() {
            // The iterator ends after its first error.
            self.end = Seq::ZERO;
        }
        frame.transpose()
    }

    fn read_frame(&mut self) -> Result<Option<Bytes>, ReadError> {
        if let Some(range) = self.unchecked.take() {
            self.files.with_view(|view| view.check_files(range, Trims::Skipped))??;
            prepare_seek(&*self.files.shared, self.cursor.next_seq());
        }
        loop {
            if let Some(frame) = self.batch.as_mut().and_then(Batch::pop_frame) {
                self.continues = F::continues(&frame);
                return Ok(Some(frame));
            }
            // Drop the batch, so that the next read can reuse its buffer.
            self.batch = None;
            if self.cursor.next_seq() >= self.end {
                return Ok(None);
            }
            match self.files.with_view(|view| self.cursor.poll_before(view, self.end))? {
                CursorStep::Records(batch) => self.batch = Some(batch),
                CursorStep::Read(request) => {
                    let read = self.cursor.handle_read(self.files.read(request));
                    if let Err(error) = &read {
                        self.files.shared.note_read_error(error);
                        self.files.with_view(|view| self.cursor.unless_trimmed(read, view))??;
                    }
                }
                CursorStep::Trimmed { .. } => {}
                CursorStep::CaughtUp | CursorStep::PastEnd { .. } => return Ok(None),
            }
        }
    }
}

#[doc(hidden)]
impl<F: Framing> RecordIter<F> {
    /// Returns the records that exist, even if the range covers lost files.
    #[must_use]
    pub fn surviving(self) -> Self {
        Self { unchecked: None, ..self }
    }
}

impl RecordIter<RecordFraming> {
    /// Returns whether the record after the last returned one belongs to the same atomic batch.
    #[must_use]
    pub const fn continues_batch(&self) -> bool {
        self.continues
    }
}

impl Iterator for RecordIter<EventFraming> {
    type Item = Result<OwnedEvent, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.next_frame()?.map(OwnedEvent::new))
    }
}

impl Iterator for RecordIter<RecordFraming> {
    type Item = Result<(Seq, Bytes), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let split = |frame: Bytes| {
            RecordFraming::decode(&frame).map(|record| (record.seq, frame.slice_ref(record.payload)))
        };
        self.next_frame()?.map(split).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Directory, EventJournal, OwnedDraft, RecordJournal};
    use strandline_core::storage::EventDraft;

    #[test]
    fn an_iterator_returns_the_durable_records_of_its_range() {
        let root = tempfile::tempdir().unwrap();
        let journal = RecordJournal::open(root.path()).unwrap();
        for n in 0..100u8 {
            journal.append(&[n]).unwrap();
        }
        let numbers = |range: (Bound<Seq>, Bound<Seq>)| -> Vec<u64> {
            journal
                .records(range)
                .map(|record| record.unwrap())
                .inspect(|(seq, payload)| assert_eq!(u64::from(payload[0]), seq.get()))
                .map(|(seq, _)| seq.get())
                .collect()
        };
        let (from, to) = (Seq::new(20), Seq::new(30));
        assert_eq!(numbers((Bound::Included(from), Bound::Excluded(to))), (20..30).collect::<Vec<_>>());
        assert_eq!(numbers((Bound::Excluded(from), Bound::Included(to))), (21..=30).collect::<Vec<_>>());
        assert_eq!(numbers((Bound::Included(Seq::new(500)), Bound::Unbounded)), [0_u64; 0]);

        let open = journal.records(..);
        journal.append(&[100]).unwrap();
        assert_eq!(open.count(), 100, "the iterator ends before records that were appended later");
        journal.trim_to(Seq::new(50)).unwrap();
        assert_eq!(numbers((Bound::Included(Seq::ZERO), Bound::Unbounded)), (50..=100).collect::<Vec<_>>());
        journal.close().unwrap();
        assert_eq!(numbers((Bound::Unbounded, Bound::Unbounded)).len(), 51, "a closed journal can be read");
    }

    #[test]
    fn an_owned_event_has_all_fields_and_outlives_its_journal() {
        let root = tempfile::tempdir().unwrap();
        let draft = EventDraft { domain: 7, ..EventDraft::new("type", "/source", b"payload") };
        let journal = EventJournal::open(root.path()).unwrap();
        journal.append_all([draft; 3]).unwrap();
        let events = journal.events(..).collect::<Result<Vec<_>, _>>().unwrap();
        drop(journal);
        for (event, seq) in events.iter().zip(1..) {
            assert_eq!((event.seq(), event.domain()), (Seq::new(seq), 7));
            assert_eq!((event.event_type(), event.source()), ("type", "/source"));
            assert_eq!(event.payload(), b"payload");
            assert!(event.timestamp() > Timestamp::from_millis(0), "the event has a time");
        }
        assert_eq!(events.len(), 3);
    }

    const CALL: &str = "strandline.call:0123456789abcdef0123456789abcdef";

    fn draft(tags: &[&str]) -> OwnedDraft {
        OwnedDraft::new("t", "/s", "1").tagged(tags).at(Timestamp::from_millis(1))
    }

    /// Returns the first event of a new journal with this batch.
    fn first_of(batch: &[OwnedDraft]) -> OwnedEvent {
        let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "a", Config::default()).unwrap();
        journal.append_tagged(None, batch).unwrap();
        journal.events(..).next().unwrap().unwrap()
    }

    #[test]
    fn only_the_stored_tags_have_the_tag_of_a_request() {
        let event = first_of(&[draft(&["a", CALL])]);
        assert!(event.tags().iter().eq(["a"]));
        assert!(event.as_event().tags.verbatim().iter().eq(["a", CALL]));
        assert!(!format!("{event:?}").contains(CALL));
        assert!(first_of(&[draft(&[CALL, "a"])]).tags().iter().eq([CALL, "a"]));
    }

    #[test]
    fn events_are_equal_if_a_program_sees_no_difference() {
        let event = first_of(&[draft(&[])]);
        assert_eq!(event, first_of(&[draft(&[CALL])]));
        assert_ne!(event, first_of(&[draft(&["a"])]));
        assert_ne!(event, first_of(&[draft(&[]).domain(2)]));
        assert_ne!(event, first_of(&[draft(&[]), draft(&[])]));
    }
}
