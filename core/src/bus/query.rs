//! Reads past events without a subscription.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::event_cursor::{EventCursor, EventStep};
use super::gap::{GapReason, SubscriptionGap};
use crate::base::IoFailure;
use crate::storage::cursor::ReadError;
use crate::storage::framing::Batch;
use crate::storage::index::{IndexNeed, Search};
use crate::storage::query::Wanted;
use crate::storage::{Event, Filter, OPEN_END, Query, SelectionEnd, Trims};
use crate::{EventFraming, ReadRequest, Seq, Timestamp, View};

/// The most events that one search of index files finds.
const SEARCHED_MAX: usize = 128;

/// Selects past events by their numbers, a filter and their timestamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventQuery {
    /// The number before the first event to read. `None` to start with the oldest retained event.
    pub after: Option<Seq>,
    /// The number after the last event to read. `None` to read up to the newest durable event.
    pub before: Option<Seq>,
    /// The filter that events have to match.
    pub filter: Filter,
    /// The range of timestamps to read. `None` for all events.
    pub times: Option<Range<Timestamp>>,
}

impl EventQuery {
    /// Returns whether the filter and the timestamps select an event. Does not check the event's number.
    #[must_use]
    pub fn matches(&self, event: &Event<'_>) -> bool {
        self.is_in_time(event) && self.filter.matches(event)
    }

    /// Checks the range of the query for a loss that no gap can describe, because its numbers were reused.
    ///
    /// # Errors
    /// Returns [`ReadError::Unaccepted`].
    pub fn check_files(&self, events: &View<EventFraming>) -> Result<(), ReadError> {
        let from = self.after.map_or(events.trimmed(), Seq::next);
        events.check_files(from..self.before.unwrap_or(OPEN_END), Trims::Reported)
    }

    fn is_in_time(&self, event: &Event<'_>) -> bool {
        self.times.as_ref().is_none_or(|times| times.contains(&event.timestamp))
    }
}

/// A part of the result of an [`EventQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found<'a> {
    /// A selected event.
    Event(Event<'a>),
    /// Events in the range that cannot be read, or that are not retained.
    Missing(SubscriptionGap),
}

/// The result of [`QueryCursor::poll`].
#[derive(Debug)]
pub enum QueryStep {
    /// Consecutive events. They can include events that the query does not select. Skip these with
    /// [`EventQuery::matches`].
    Events(Batch<EventFraming>),
    /// Events that cannot be read, or that are not retained.
    Missing(SubscriptionGap),
    /// The caller must read these bytes and pass them to [`QueryCursor::handle_read`].
    Read(ReadRequest),
    /// All events of the query were returned.
    End,
}

/// The position of a reader in the result of an [`EventQuery`]. The cursor finds these events with the index.
#[derive(Debug)]
pub struct QueryCursor {
    query: EventQuery,
    /// Selects the events in place of the filter.
    by: Query,
    cursor: EventCursor,
    /// The exclusive end of the events to read.
    end: Seq,
    /// The gap to return first if the query starts past the end of the journal.
    past_end: Option<SubscriptionGap>,
    /// The matches that the last [search](Self::search) has found, ascending.
    found: Vec<Seq>,
    /// The exclusive end of the events that it has covered.
    searched_end: Seq,
    needs_search: bool,
}

impl QueryCursor {
    /// Creates a cursor. It returns no event that becomes durable later.
    #[must_use]
    pub fn new(query: EventQuery, events: &View<EventFraming>) -> Self {
        let durable_end = events.durable_end();
        let requested = query.after.map_or(events.trimmed(), Seq::next);
        let from = requested.max(events.origin());
        let end = query.before.map_or(durable_end, |before| before.min(durable_end));
        let retained = events.first()..durable_end;
        let past_end = (from > durable_end).then(|| SubscriptionGap::of(GapReason::PastEnd, retained, None));
        let by = query.filter.clone().into();
        let cursor = EventCursor::for_query(from);
        Self {
            query,
            by,
            cursor,
            end,
            past_end,
            found: Vec::new(),
            searched_end: Seq::ZERO,
            needs_search: false,
        }
    }

    /// Selects the events with a query in place of the filter. Polls can then return empty batches, and the caller
    /// must ask whether the cursor [needs a search](Self::needs_search).
    #[must_use]
    pub fn by(self, by: Query) -> Self {
        Self { by, ..self }
    }

    /// Whether the next poll makes no progress without a [search](Self::search).
    #[must_use]
    pub const fn needs_search(&self) -> bool {
        self.needs_search
    }

    /// Finds the next matches of tags that are indexed in files. This needs no lock, but a
    /// [copy of the sealed segments](View::shared_sealed). `serve` works as for a condition.
    ///
    /// # Errors
    /// Returns a need that was declined, or an index to rebuild. The caller must then search a newer copy.
    pub fn search(
        &mut self,
        sealed: &View<EventFraming>,
        serve: impl FnMut(IndexNeed) -> Option<Bytes>,
    ) -> Result<(), IndexNeed> {
        let mut left = self.cursor.next_seq()..sealed.written_end().min(self.end);
        let by = (&self.by).into();
        self.found = Search::collect(sealed, by, &mut left, SelectionEnd::Oldest, SEARCHED_MAX, serve)?;
        self.searched_end = left.start;
        self.needs_search = false;
        Ok(())
    }

    /// Whether an event of a returned batch belongs to the result.
    #[must_use]
    pub fn selects(&self, event: &Event<'_>) -> bool {
        self.query.is_in_time(event) && self.by.matches(event)
    }

    /// Returns the next events, or the read that is needed to get them.
    ///
    /// # Panics
    /// Panics if the view has no index of events.
    pub fn poll(&mut self, events: &View<EventFraming>) -> QueryStep {
        if let Some(gap) = self.past_end.take() {
            return QueryStep::Missing(gap);
        }
        loop {
            let from = self.cursor.next_seq();
            let limit = self.skip_to_times(from, events);
            let is_in_files = self.is_in_files(limit, events);
            let (by, pause) = if is_in_files {
                ((&crate::storage::filter::ALL).into(), Some(self.skip_to_found(limit, events)))
            } else {
                ((&self.by).into(), self.pause_before(limit, events))
            };
            match self.cursor.next(by, pause.unwrap_or(limit), events) {
                EventStep::Events(batch, _) => return QueryStep::Events(batch),
                EventStep::Read(request) => return QueryStep::Read(request),
                EventStep::Corrupt(lost) => {
                    let count = if is_in_files {
                        self.count_found(&lost)
                    } else {
                        Some(events.matching(&self.by, lost.start, lost.end).count() as u64)
                    };
                    return QueryStep::Missing(SubscriptionGap::of(GapReason::Corrupt, lost, count));
                }
                EventStep::Dropped(dropped) => {
                    self.cursor.skip_before(dropped.end);
                    return QueryStep::Missing(SubscriptionGap::of(GapReason::Expired, dropped, None));
                }
                EventStep::Lost(lost) => {
                    let count = events.is_accepted(&lost).then_some(0);
                    return QueryStep::Missing(SubscriptionGap::of(GapReason::Corrupt, lost, count));
                }
                EventStep::End if pause.is_some() => {
                    return QueryStep::Events(Batch::new(Bytes::new(), from, from));
                }
                EventStep::End if limit >= self.end => return QueryStep::End,
                EventStep::End => self.cursor.skip_before(limit),
            }
        }
    }

    /// Whether only a [search](Self::search) can find the next matches before `limit`.
    fn is_in_files(&self, limit: Seq, events: &View<EventFraming>) -> bool {
        let from = self.cursor.next_seq();
        Wanted::from(&self.by).has_tags()
            && (events.first()..limit).contains(&from)
            && events.needs_index_file(from)
    }

    /// Skips the events that the last search has ruled out. Returns the end of the adjacent matches or lost events
    /// that follow.
    fn skip_to_found(&mut self, limit: Seq, events: &View<EventFraming>) -> Seq {
        let from = self.cursor.next_seq();
        if from >= self.searched_end {
            self.needs_search = true;
            return from;
        }
        let later = self.found.iter().copied().skip_while(|seq| *seq < from);
        let start = later.clone().next().unwrap_or(self.searched_end).min(limit);
        let end = later.fold(start, |end, seq| if seq == end { seq.next() } else { end });

        let lost = events.first_lost(from, limit).filter(|lost| lost.start <= start);
        let next = lost.unwrap_or(start..end.min(limit));
        self.cursor.skip_before(next.start);
        next.end
    }

    /// Returns the number of matches among some events. `None` if the last search has not covered all of them.
    fn count_found(&self, events: &Range<Seq>) -> Option<u64> {
        let count = self.found.iter().filter(|seq| events.contains(seq)).count();
        (events.end <= self.searched_end).then_some(count as u64)
    }

    /// Skips to the next range of events that may have the query's timestamps. Returns the end of that range.
    fn skip_to_times(&mut self, from: Seq, events: &View<EventFraming>) -> Seq {
        let Some(times) = &self.query.times else { return self.end };
        if from < events.first() {
            // The dropped events are reported first.
            return self.end;
        }

        let range = if times.is_empty() { None } else { events.first_between(from, self.end, times) };
        let range = range.unwrap_or(self.end..self.end);
        // The placeholder of a lost event has the time of the event before it. Its real time may be as late as that
        // of the next event, so the lost events just before the range belong to it.
        let mut start = range.start;
        while let Some(lost) = events.last_lost(from, start)
            && lost.end == start
        {
            start = lost.start;
        }
        self.cursor.skip_before(start);
        range.end
    }

    /// Returns the event at which the search pauses, if that is before `limit`. An intersection of frequent tags
    /// takes long, so the caller gets a chance to release its lock after each segment.
    fn pause_before(&self, limit: Seq, events: &View<EventFraming>) -> Option<Seq> {
        if self.by.as_filter().is_some() {
            return None;
        }
        let segment_end = events.segment_of(self.cursor.next_to_read())?.end();
        if segment_end < limit { Some(segment_end) } else { None }
    }

    /// Takes the result of the last [`QueryStep::Read`]. Returns `Ok(Some(_))` if the read found corrupt
    /// events. They are then returned as missing.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read may succeed later. The next poll repeats the read.
    ///
    /// # Panics
    /// Panics if no read is outstanding.
    pub fn handle_read(
        &mut self,
        answer: Result<Bytes, IoFailure>,
        events: &View<EventFraming>,
    ) -> Result<Option<ReadError>, ReadError> {
        self.cursor.handle_read(answer, events)
    }
}
