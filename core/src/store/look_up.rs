//! Answers the reads of a request from the durable events of a journal, and decides whether its append may follow.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::cursor::{add_digest, blank_cursor, cursor_of, hash_of_changes, is_cursor, toggle_changes};
use super::{After, Append, EventPositions, Page, Read, Request, Source, Stop, StoreAnswer};
use crate::storage::published::repeat::repeats_appended;
use crate::storage::{Event, Filter, Links, OPEN_END, Position, Query, SelectionCursor, SelectionEnd, Trims};
use crate::store::feed::Part;
use crate::{EventFraming, Framing as _, ReadError, Seq, View};

/// The pages of one request have about this many bytes of events.
const PAGES_BYTES: usize = 1 << 20;

/// The kind of place that has the journal. It determines the positions and cursors of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The program has the directory open. Cursors have only its history, and positions a digest too.
    Directory,
    /// Cursors have only a digest. Positions have the history too, so that no other store accepts them.
    Server,
    /// Positions have only a digest, because other nodes do not know this history.
    Node,
}

/// The result of [`look_up`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookedUp {
    /// The request needs no append, or has lost to another event.
    Answer(StoreAnswer),
    /// Neither a read nor an earlier attempt has a match up to this event.
    Unmatched(Seq),
}

/// Performs the reads of a request, all up to the same event. `stored` is the number of the first event of its append,
/// if the caller has just stored it.
///
/// # Errors
/// Fails if the result could be incomplete, but never after it has found the events of the append.
pub fn look_up(
    source: &mut impl Source,
    place: Place,
    request: &Request,
    stored: Option<Seq>,
) -> Result<LookedUp, Stop> {
    let has_states = request.reads.iter().any(|read| read.start.is_some());
    let (origin, end, changes) = source.with_view(|view| {
        let changes = if has_states { hash_of_changes(view) } else { 0 };
        (view.origin(), view.durable_end(), changes)
    });
    let mut lookup =
        Lookup { source, place, origin, end, changes, bytes_left: PAGES_BYTES, cursors: BTreeMap::new() };

    let Some(append) = &request.append else {
        let pages = lookup.pages(request)?;
        return lookup.answer(pages).map(LookedUp::Answer);
    };

    let stored = match stored {
        Some(first) => Some(first),
        None => match lookup.earlier_attempt(append, request.attempts_after())? {
            Some(marked) if lookup.has_other_events(append, marked)? => {
                let answer = lookup.answer(Vec::new())?;
                let other = Some(marked);
                return Ok(LookedUp::Answer(StoreAnswer { stored: other, conflict: other, ..answer }));
            }
            marked => marked.map(|marked| append.first_seq(marked)),
        },
    };
    if stored.is_some() {
        let pages = match lookup.pages(request) {
            Err(Stop::Refused(_)) => Vec::new(),
            pages => pages?,
        };
        let answer = lookup.answer(pages)?;
        return Ok(LookedUp::Answer(StoreAnswer { stored, ..answer }));
    }

    let conflict = lookup.conflict(request, append)?;
    if conflict.is_none() {
        return Ok(LookedUp::Unmatched(end.previous()));
    }
    let pages = lookup.pages(request)?;
    let answer = lookup.answer(pages)?;
    Ok(LookedUp::Answer(StoreAnswer { conflict, ..answer }))
}

struct Lookup<'a, S> {
    source: &'a mut S,
    place: Place,
    /// The number with which the journal began.
    origin: Seq,
    /// The exclusive end of all reads.
    end: Seq,
    /// The hash of the losses and erasures, if a read continues a cached state.
    changes: u64,
    bytes_left: usize,
    /// The cursors that were computed or accepted so far. Most reads of a request have the same ones.
    cursors: BTreeMap<Seq, Position>,
}

/// The matches that a read has found.
struct PageMatches {
    frames: Vec<Bytes>,
    /// The exclusive end of the page's position.
    end: Seq,
    has_more: bool,
}

impl<S: Source> Lookup<'_, S> {
    fn answer(&mut self, pages: Vec<Page>) -> Result<StoreAnswer, Stop> {
        Ok(StoreAnswer::new(pages, self.cursor_before(self.end)?))
    }

    /// Returns the stored event that has the id of the append.
    fn earlier_attempt(&mut self, append: &Append, after: Seq) -> Result<Option<Seq>, Stop> {
        let query = Query::tagged(&append.id().tag());
        // A trim is reported later, and only if the tag is not among the other events.
        let retained = self.source.with_view(View::first);
        let range = after.next().max(retained)..self.end;
        self.first_match(query, range)
    }

    /// Whether the atomic batch of the event `marked` differs from the append whose id it has. An unreadable event
    /// proves no difference, and must not hide that a retry is stored.
    fn has_other_events(&mut self, append: &Append, marked: Seq) -> Result<bool, Stop> {
        let first = append.first_seq(marked);
        let count = append.events().len();
        let end = Seq::new(first.get().saturating_add(count as u64));
        let mut selection = self.select(Filter::all().into(), first..end.min(self.end));
        for (index, event) in append.events().iter().enumerate() {
            let frame = match self.source.next_frame(&mut selection, SelectionEnd::Oldest) {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(true),
                Err(Stop::Refused(_)) => return Ok(false),
                Err(stop) => return Err(stop),
            };
            let has_same_place =
                EventFraming::links(&frame) == Links { previous: index > 0, next: index + 1 < count };
            let is_repeated = |stored: Event<'_>| repeats_appended(event.as_draft(), stored.into());
            if !has_same_place || !EventFraming::decode(&frame).is_some_and(is_repeated) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns an event that prevents the append. Without an error, no earlier attempt has stored the batch.
    fn conflict(&mut self, request: &Request, append: &Append) -> Result<Option<Seq>, Stop> {
        match append.after() {
            // A node that had trimmed the event gave out this cursor. Nodes that still have the event must accept
            // it too, so only its number is checked.
            Some(After::Position(cursor)) if cursor == blank_cursor(cursor.seq()) => {
                self.first_after(After::Number(cursor.seq()))?;
            }
            Some(after) => _ = self.first_after(after)?,
            None => {}
        }
        let attempts_from = first_after_number(request.attempts_after());
        self.source.with_view(|view| view.check_retained(attempts_from))?;

        let mut conflict = None;
        for read in &request.reads {
            let range = self.range_of(read)?;
            if conflict.is_none() {
                conflict = self.first_match(read.query.clone(), range)?;
            }
        }
        Ok(conflict)
    }

    fn pages(&mut self, request: &Request) -> Result<Vec<Page>, Stop> {
        request.reads.iter().map(|read| self.page(read)).collect()
    }

    fn page(&mut self, read: &Read) -> Result<Page, Stop> {
        let range = self.range_of(read)?;
        let PageMatches { frames, end, has_more } = if range.is_empty() {
            PageMatches { frames: Vec::new(), end: range.end, has_more: false }
        } else if read.is_backwards || read.limit.is_some() {
            self.counted_matches(read, range)?
        } else {
            self.whole_batches(read, range)?
        };
        let cursor = self.cursor_before(end)?;
        let cursor = if read.start.is_some() { self.toggle_changes(cursor) } else { cursor };
        let position = self.saved_position_before(end, frame_before(end, read, &frames))?;
        let positions = if read.has_positions { self.positions_of(read, &frames)? } else { Vec::new() };
        let page = Page { frames, position, cursor, has_more, positions };
        self.assert_page(read, &page);
        Ok(page)
    }

    fn positions_of(&mut self, read: &Read, frames: &[Bytes]) -> Result<Vec<EventPositions>, Stop> {
        if self.place == Place::Node {
            let cursors = frames.iter().filter_map(|frame| cursor_of(frame));
            self.cursors.extend(cursors.map(|cursor| (cursor.seq(), cursor)));
        }

        let mut positions: Vec<EventPositions> = Vec::with_capacity(frames.len());
        // Finding the end of a batch takes time. In ascending order, each is found only once.
        let mut known_end = Seq::ZERO;
        let side = if read.is_backwards { SelectionEnd::Newest } else { SelectionEnd::Oldest };
        let mut rest = frames.iter();
        while let Some(frame) = side.next_of(&mut rest) {
            let seq = EventFraming::stated_seq(frame).expect("a selection returns only verified frames");
            let mut batch_end = seq.next();
            if EventFraming::continues(frame) {
                if known_end <= seq {
                    known_end = self.source.with_view(|view| view.batch_end(seq.next()));
                }
                batch_end = known_end;
            }
            let own = match self.place {
                Place::Directory => self.position_before(seq.next()),
                Place::Server | Place::Node => self.saved_position_before(seq.next(), Some(frame))?,
            };
            let batch_end = match positions.last() {
                _ if batch_end == seq.next() => own,
                Some(previous) if previous.batch_end.seq().next() == batch_end => previous.batch_end,
                _ => self.position_of_batch(batch_end, read, frames)?,
            };
            positions.push(EventPositions { own, batch_end });
        }
        if read.is_backwards {
            positions.reverse();
        }
        Ok(positions)
    }

    /// Returns the position at the end of an atomic batch. Only a follower saves it, so no other read pays for the
    /// digest of an event that does not match.
    fn position_of_batch(&mut self, end: Seq, read: &Read, frames: &[Bytes]) -> Result<Position, Stop> {
        let frame = frame_before(end, read, frames);
        let may_follow = read.limit.is_none() && read.start.is_none() && !read.is_backwards;
        if frame.is_some() || may_follow || self.place == Place::Node {
            self.saved_position_before(end, frame)
        } else {
            Ok(self.position_before(end))
        }
    }

    /// Returns the position that a program gets. `frame` is its event, if the caller has that.
    fn saved_position_before(&mut self, end: Seq, frame: Option<&Bytes>) -> Result<Position, Stop> {
        if self.place == Place::Node {
            return self.cursor_before(end);
        }
        let position = self.position_before(end);
        match frame {
            // Only the digest of the newest event is likely to be known.
            Some(frame) if end < self.end => Ok(position.with_event(frame)),
            _ => add_digest(self.source, position, frame),
        }
    }

    /// A cached state may contain an event that was lost or erased since, and a new state would not. So the cursor of a
    /// state is valid only while the journal has the same changes. All states at one event get the same cursor, because a
    /// client compares them. The digest of a trimmed event cannot be checked, and stays as it is.
    fn toggle_changes(&mut self, cursor: Position) -> Position {
        if self.changes == 0 || cursor.seq() < self.source.with_view(View::first) {
            return cursor;
        }
        toggle_changes(cursor, self.changes)
    }

    /// Checks the cursor of a state, and returns the first number that it does not cover.
    fn first_after_state(&mut self, cursor: Position, start: Seq) -> Result<Seq, Stop> {
        let untied = self.toggle_changes(cursor);
        match self.first_after_exactly(untied) {
            // This is the position of a saved value, which may contain lost or erased events.
            Err(Stop::Refused(ReadError::OtherHistory { .. })) if cursor.seq() <= start => {
                self.first_after(After::Position(cursor))
            }
            checked => checked,
        }
    }

    /// Checks a read for everything that a search would not notice, and returns the numbers that it covers.
    fn range_of(&mut self, read: &Read) -> Result<Range<Seq>, Stop> {
        let from = match (read.after, read.start) {
            (After::Position(cursor), Some(start)) => self.first_after_state(cursor, start)?,
            (after, _) => self.first_after(after)?,
        };
        let before = read.before.unwrap_or(OPEN_END);
        self.source.with_view(|view| {
            let Some(start) = read.start else { return view.check_files(from..before, Trims::Reported) };
            view.check_files(Seq::ZERO..OPEN_END, Trims::Reported)?;
            view.check_retained(first_after_number(start))
        })?;
        let from = from.max(self.origin);
        assert!(from <= self.end, "an accepted position covers only durable events");
        Ok(from..before.min(self.end).max(from))
    }

    /// Checks a position, and returns the first number that it does not cover.
    fn first_after(&mut self, after: After) -> Result<Seq, Stop> {
        let last = self.end.previous();
        let position = match after {
            After::Number(after) if after > last => return Err(ReadError::PastEnd { after, last }.into()),
            After::Number(after) => return Ok(first_after_number(after)),
            After::Position(position) => position,
        };
        match self.first_after_exactly(position) {
            Err(Stop::Refused(ReadError::OtherHistory { .. })) if self.names_erased(position)? => {
                Ok(position.end())
            }
            checked => checked,
        }
    }

    /// Whether a position has the digest of an event that is erased now. Any digest counts, because keeping the old one
    /// would help to guess the payload.
    fn names_erased(&mut self, position: Position) -> Result<bool, Stop> {
        if !is_cursor(position) || position.seq() >= self.end {
            return Ok(false);
        }
        let frame = self.frame_at(position.seq())?;
        Ok(frame.is_some_and(|frame| EventFraming::decode(&frame).is_some_and(|event| event.is_erased())))
    }

    /// Works like [`first_after`](Self::first_after), but accepts only the digest that the event has now.
    fn first_after_exactly(&mut self, position: Position) -> Result<Seq, Stop> {
        let position = self.source.check_digest(position, self.end.previous())?;
        match self.source.history().first_after(position, self.end.previous()) {
            Err(ReadError::OtherHistory { .. }) if self.has_event_of(position)? => Ok(position.end()),
            checked => Ok(checked?),
        }
    }

    /// Whether a position is a cursor of this store.
    fn has_event_of(&mut self, cursor: Position) -> Result<bool, Stop> {
        let seq = cursor.seq();
        if !is_cursor(cursor) || seq >= self.end {
            return Ok(false);
        }
        // A trim up to a saved state must not invalidate its position, although the digest cannot be checked now.
        let is_newest_trimmed =
            self.source.with_view(|view| seq.next() == view.first() && seq >= view.origin());
        if is_newest_trimmed {
            self.cursors.entry(seq).or_insert(cursor);
            return Ok(true);
        }
        Ok(self.cursor_at(seq)? == Some(cursor))
    }

    /// Returns the cursor of a reader that has all events before `end`. If the last of them is gone or unreadable,
    /// the cursor has the history of the journal instead, which other nodes do not know.
    fn cursor_before(&mut self, end: Seq) -> Result<Position, Stop> {
        if self.place == Place::Directory || end <= self.origin.max(Seq::new(1)) {
            return Ok(self.position_before(end));
        }
        match self.cursor_at(end.previous()) {
            Ok(Some(cursor)) => Ok(cursor),
            Err(Stop::Refused(ReadError::Trimmed { .. })) if self.place == Place::Node => {
                Ok(blank_cursor(end.previous()))
            }
            Ok(None) | Err(Stop::Refused(_)) => Ok(self.position_before(end)),
            Err(Stop::NeedsDisk) => Err(Stop::NeedsDisk),
        }
    }

    fn position_before(&self, end: Seq) -> Position {
        self.source.history().position_before(end, self.origin)
    }

    fn cursor_at(&mut self, seq: Seq) -> Result<Option<Position>, Stop> {
        if let Some(known) = self.cursors.get(&seq) {
            return Ok(Some(*known));
        }
        if let Some(known) = self.source.with_cursors(|cursors| cursors.get(seq))
            && self.source.with_view(|view| {
                view.absence(seq..seq.next(), SelectionEnd::Oldest, Trims::Reported).is_none()
            })
        {
            return Ok(Some(known));
        }

        let Some(frame) = self.frame_at(seq)? else { return Ok(None) };
        let cursor = cursor_of(&frame);
        if let Some(cursor) = cursor {
            self.source.with_cursors(|cursors| cursors.offer(cursor, frame.len()));
            self.cursors.insert(seq, cursor);
        }
        Ok(cursor)
    }

    fn frame_at(&mut self, seq: Seq) -> Result<Option<Bytes>, Stop> {
        let mut selection = self.select(Filter::all().into(), seq.max(self.origin)..seq.next());
        self.source.next_frame(&mut selection, SelectionEnd::Oldest)
    }

    fn first_match(&mut self, query: Query, range: Range<Seq>) -> Result<Option<Seq>, Stop> {
        if range.is_empty() {
            return Ok(None);
        }
        let mut selection = self.select(query, range);
        let frame = self.source.next_frame(&mut selection, SelectionEnd::Oldest)?;
        Ok(frame.and_then(|frame| EventFraming::stated_seq(&frame)))
    }

    /// Returns the first matches, up to the end of an atomic batch.
    fn whole_batches(&mut self, read: &Read, range: Range<Seq>) -> Result<PageMatches, Stop> {
        if self.bytes_left == 0 {
            return Ok(PageMatches { frames: Vec::new(), end: range.start, has_more: true });
        }
        let mut part = self.source.with_view(|view| Part::new(read.query.clone(), range.clone(), view));
        self.source.fill(&mut part, self.bytes_left)?;

        let (covered, frames) = part.into_frames();
        let bytes = frames.iter().map(Bytes::len).sum();
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        Ok(PageMatches { frames, end: covered.end, has_more: covered.end < range.end })
    }

    /// Returns the matches at one end of a range, up to the limit of the read.
    fn counted_matches(&mut self, read: &Read, range: Range<Seq>) -> Result<PageMatches, Stop> {
        let side = if read.is_backwards { SelectionEnd::Newest } else { SelectionEnd::Oldest };
        let mut selection = self.select(read.query.clone(), range.clone());
        let mut frames = Vec::new();
        let has_more = loop {
            if Some(frames.len()) == read.limit {
                break false;
            }
            if self.bytes_left == 0 {
                break true;
            }
            if let Some(limit) = read.limit {
                selection.note_wanted(limit - frames.len());
            }
            match self.source.next_frame(&mut selection, side) {
                Ok(Some(frame)) => {
                    self.bytes_left = self.bytes_left.saturating_sub(frame.len());
                    frames.push(frame);
                }
                Ok(None) => return Ok(PageMatches { frames, end: range.end, has_more: false }),
                // The next page reports the error, unless the caller has enough events by then.
                Err(Stop::Refused(_)) if !frames.is_empty() => break true,
                Err(stop) => return Err(stop),
            }
        };

        let last = frames.last().and_then(|frame| EventFraming::stated_seq(frame));
        let end = if read.is_backwards { range.end } else { last.map_or(range.start, Seq::next) };
        Ok(PageMatches { frames, end, has_more })
    }

    fn select(&mut self, query: Query, range: Range<Seq>) -> SelectionCursor {
        self.source.with_view(|view| SelectionCursor::written(query, range, view))
    }

    fn assert_page(&self, read: &Read, page: &Page) {
        let last = page.cursor.seq();
        assert_eq!(page.position.seq(), last, "the position and the cursor name the same event");
        assert!(read.limit.is_none_or(|limit| page.frames.len() <= limit), "a page keeps its limit");
        let is_complete = !page.has_more && read.limit.is_none() && read.before.is_none();
        assert!(!is_complete || last == self.end.previous(), "all complete pages end at the same event");
    }
}

/// Finds the event before `end` in the page of a read.
fn frame_before<'a>(end: Seq, read: &Read, frames: &'a [Bytes]) -> Option<&'a Bytes> {
    let index = frames.binary_search_by(|frame| {
        let order = EventFraming::stated_seq(frame).map(Seq::next).cmp(&Some(end));
        if read.is_backwards { order.reverse() } else { order }
    });
    frames.get(index.ok()?)
}

/// The number 0 stands for the start, and the first event can have that number.
fn first_after_number(after: Seq) -> Seq {
    if after == Seq::ZERO { Seq::ZERO } else { after.next() }
}
