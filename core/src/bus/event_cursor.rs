//! Reads the events that match a filter, and finds those that cannot be read.

use core::ops::Range;

use bytes::Bytes;

use crate::base::{IoCause, IoFailure};
use crate::storage::SegmentView;
use crate::storage::cursor::{Cursor, CursorStep, ReadError};
use crate::storage::framing::Batch;
use crate::storage::index::ReadSpan;
use crate::storage::query::Wanted;
use crate::{EventFraming, ReadRequest, Seq, View};

/// A cursor over the durable events. It reports events that cannot be read, and continues after them.
#[derive(Debug)]
pub(super) struct EventCursor {
    cursor: Cursor<EventFraming>,
    /// Events that cannot be read and are not reported yet.
    corrupt: Option<Range<Seq>>,
    /// The limits of the next read.
    span: ReadSpan,
}

/// The result of [`EventCursor::next`].
pub(super) enum EventStep {
    /// Events that match the filter and cannot be read.
    Corrupt(Range<Seq>),
    /// Events that were lost before the journal was salvaged. It is unknown which filters matched them.
    Lost(Range<Seq>),
    /// Events that are no longer retained. The cursor stays before them until the caller skips them.
    Dropped(Range<Seq>),
    /// A batch of events, and the last one in it that matches the filter.
    Events(Batch<EventFraming>, Seq),
    Read(ReadRequest),
    End,
}

impl EventCursor {
    /// Creates the cursor of a subscriber, which starts with the event `from`.
    pub(super) const fn new(from: Seq) -> Self {
        Self { cursor: Cursor::reporting_corrupt(from), corrupt: None, span: ReadSpan::REPLAY }
    }

    /// Creates the cursor of a query, whose caller may stop after a few events.
    pub(super) const fn for_query(from: Seq) -> Self {
        Self { cursor: Cursor::reporting_corrupt(from), corrupt: None, span: ReadSpan::QUERY }
    }

    /// Returns the first event that was neither returned nor reported as corrupt.
    pub(super) fn next_seq(&self) -> Seq {
        self.corrupt.as_ref().map_or_else(|| self.cursor.next_seq(), |corrupt| corrupt.start)
    }

    /// Returns the event with which the search continues.
    pub(super) const fn next_to_read(&self) -> Seq {
        self.cursor.next_seq()
    }

    /// Whether a read is outstanding.
    pub(super) const fn awaits_read(&self) -> bool {
        self.cursor.awaits_read()
    }

    /// Skips the events before `seq`, also those that cannot be read.
    pub(super) fn skip_before(&mut self, seq: Seq) {
        if let Some(corrupt) = &mut self.corrupt {
            corrupt.start = corrupt.start.max(seq);
            if corrupt.is_empty() {
                self.corrupt = None;
            }
        }
        self.cursor.skip_before(seq);
    }

    /// Returns the next events before `limit` that match the filter.
    pub(super) fn next(&mut self, filter: Wanted<'_>, limit: Seq, events: &View<EventFraming>) -> EventStep {
        loop {
            let dropped = self.next_seq()..events.first().min(limit);
            if !dropped.is_empty() {
                return EventStep::Dropped(dropped);
            }

            let from = self.cursor.next_seq();
            let lost = events.first_lost(from, limit);
            let limit = lost.as_ref().map_or(limit, |lost| lost.start);
            let Some(wanted) = events.matches(filter, from, limit).next().map(|found| found.place()) else {
                self.cursor.skip_before(limit);
                if let Some(corrupt) = self.take_corrupt(filter, events) {
                    return corrupt;
                }
                let Some(lost) = lost else { return EventStep::End };
                self.cursor.skip_before(lost.end);
                return EventStep::Lost(lost);
            };

            if wanted.seq > from {
                self.cursor.skip_to(wanted.seq, wanted.segment, wanted.offset);
            }
            let read_end = || events.read_end(filter, wanted.seq, limit, self.span);
            match self.cursor.poll_reading(events, limit, read_end) {
                CursorStep::Read(request) => {
                    self.span.grow();
                    return EventStep::Read(request);
                }
                CursorStep::Records(batch) => {
                    assert_eq!(batch.first(), wanted.seq, "delivery continues with the next match");
                    assert!(batch.end() <= limit, "delivery stops at its limit and at lost events");
                    if let Some(corrupt) = self.take_corrupt(filter, events) {
                        self.cursor.put_back(batch);
                        return corrupt;
                    }
                    if let Some(last) = events.matches(filter, batch.first(), batch.end()).next_back() {
                        return EventStep::Events(batch, last.seq);
                    }
                }
                CursorStep::Trimmed { .. } => unreachable!("the cursor is at a retained event"),
                CursorStep::CaughtUp | CursorStep::PastEnd { .. } => return EventStep::End,
            }
        }
    }

    /// Returns the range of events that could not be read, and forgets it. Call this only when the next
    /// readable event is known or there is none. Until then, the range can grow. Returns `None` if the filter
    /// matches none of these events.
    ///
    /// The bus does not record this gap, because every connection finds the corruption again. Delivery
    /// therefore continues without an acknowledgement.
    fn take_corrupt(&mut self, filter: Wanted<'_>, events: &View<EventFraming>) -> Option<EventStep> {
        let corrupt = self.corrupt.take()?;
        let has_match = events.matches(filter, corrupt.start, corrupt.end).next().is_some();
        has_match.then_some(EventStep::Corrupt(corrupt))
    }

    /// Handles the result of the outstanding read. Returns `Ok(Some(_))` if the read found corrupt events.
    pub(super) fn handle_read(
        &mut self,
        answer: Result<Bytes, IoFailure>,
        events: &View<EventFraming>,
    ) -> Result<Option<ReadError>, ReadError> {
        let expected = self.cursor.next_seq();
        let Err(error) = self.cursor.handle_read(answer) else { return Ok(None) };
        // Retention dropped the event during the read. The next step reports that.
        if events.first() > expected {
            return Ok(None);
        }

        let segment_end = events.segment_of(expected).map_or(expected.next(), SegmentView::end);
        let end = match error {
            ReadError::Corrupt { .. } => expected.next(),
            ReadError::Shrank { .. } => segment_end,
            ReadError::Failed { failure, .. } => match failure.cause {
                IoCause::NotFound | IoCause::IsADirectory | IoCause::EndOfFile => segment_end,
                IoCause::Other if self.cursor.reads_one() => expected.next(),
                // The read covered several events. Read them one by one, because only one may be unreadable.
                IoCause::Other => {
                    self.cursor.read_one();
                    return Ok(None);
                }
                _ => return Err(error),
            },
            _ => return Err(error),
        };

        let is_first = self.corrupt.is_none();
        let start = self.corrupt.take().map_or(expected, |corrupt| corrupt.start);
        self.corrupt = Some(start..end);
        self.cursor.skip_before(end);
        self.cursor.read_one();
        Ok(is_first.then_some(error))
    }
}
