//! The one request of a store, its limits, and its answer.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::StoreId;
use super::forgery::check_no_notice;
use crate::storage::{CallId, DraftError, Filter, Links, OwnedDraft, Position, Query, TAGS_MAX};
use crate::{EventFraming, Framing as _, Seq, Timestamp};

/// Returns the events after some positions. If there are none, it appends new events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// All reads end at the same event.
    pub reads: Vec<Read>,
    /// The events to store if no read has a match.
    pub append: Option<Append>,
    /// The decision whose turn the server keeps after a conflict.
    pub turn: Option<CallId>,
    /// Whether an answer without an append must reflect the events of all nodes.
    pub is_fresh: bool,
    /// How long the server waits while no read has a match.
    pub wait_ms: u64,
    /// The store that the server must have, if the client has several addresses.
    pub store: Option<StoreId>,
}

/// The matches of a query in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The events to return.
    pub query: Query,
    /// The exclusive start of the range.
    pub after: After,
    /// The exclusive end of the range.
    pub before: Option<Seq>,
    /// The most events to return.
    pub limit: Option<usize>,
    /// Whether the newest event comes first.
    pub is_backwards: bool,
    /// The number after which a cached state began. The read fails if that state could not be computed again.
    pub start: Option<Seq>,
    /// Whether the page states the positions of each event.
    pub has_positions: bool,
}

/// The last event that a read leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// A position or a cursor, which the store checks.
    Position(Position),
    /// A number, which cannot detect a restore.
    Number(Seq),
}

/// An atomic batch, of which one event has the tag of the id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    id: CallId,
    after: Option<After>,
    events: Vec<OwnedDraft>,
    /// The index of the event with the tag.
    marked: usize,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreAnswer {
    /// One page for each read. After an append, there are none if the server could not read them.
    pub pages: Vec<Page>,
    /// The end of the store.
    pub cursor: Position,
    /// Whether the answer reflects all events that any node had acknowledged when the request was sent.
    pub is_fresh: bool,
    /// The number of the first appended event.
    pub stored: Option<Seq>,
    /// An event that has prevented the append.
    pub conflict: Option<Seq>,
    /// Whether the server keeps the caller's turn.
    pub has_turn: bool,
    /// The store of the server.
    pub store: StoreId,
}

/// The result of a [`Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The frames of the matches.
    pub frames: Vec<Bytes>,
    /// The place up to which no match is missing, for a program to save.
    pub position: Position,
    /// The same place, for the next request.
    pub cursor: Position,
    /// Whether the page ends early.
    pub has_more: bool,
    /// One entry for each frame, if the read has asked for them.
    pub positions: Vec<EventPositions>,
}

/// The places after an event. A client cannot compute them, because a cluster names each event by its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventPositions {
    /// The position of the event. In a directory, it lacks its digest, because few of these positions are ever used.
    /// [`Position::with_event`] adds it.
    pub own: Position,
    /// The position of the last event of its atomic batch. For that event itself, it equals `own`.
    pub batch_end: Position,
}

/// The reason why no server accepts a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRequest {
    /// An event cannot be stored.
    #[error(transparent)]
    Draft(#[from] DraftError),

    /// An event of a program has the type of a follower's bookkeeping.
    #[error(
        "the types `follower.checkpoint` and `follower.names` are reserved for named followers; use another type. If you copy a store, leave these events out, and set the place of each follower with `strandline followers --move`"
    )]
    ForgedBookkeeping,
    /// An event of a program looks like the notice of an erasure.
    #[error(
        "the type `strandline-erasure` is reserved for `strandline erase`, because read models delete the rows that it names; use another type, or leave the event out"
    )]
    ForgedNotice,
    /// No event has room for the tag of the request.
    #[error(
        "every event of the append has {TAGS_MAX} tags, but a server needs room for one more, to recognise a repeated request; give one event fewer tags"
    )]
    NoRoomForTag,
    /// The queries have too many items.
    #[error("the queries have more than {} items; use fewer states or alternatives", Request::ITEMS_MAX)]
    TooManyItems,
    /// The items have too many values.
    #[error("the queries have more than {} tags, types and sources; use fewer", Request::VALUES_MAX)]
    TooManyValues,
    /// The wait is too long.
    #[error("`wait_ms` is above {}; wait again after the answer instead", Request::WAIT_MS_MAX)]
    WaitTooLong,
    /// A request that waits has an append, or nothing to wait for.
    #[error("`wait_ms` needs a read, and excludes `append`; send separate requests")]
    CannotWait,
    /// A read that does not reach the end of the store is combined with an append or a wait.
    #[error("`before` and `backwards` exclude `append` and `wait_ms`; send separate requests")]
    Bounded,
}

impl Request {
    /// The most items in all queries.
    pub const ITEMS_MAX: usize = 4_096;
    /// The most tags, types and sources in all items.
    pub const VALUES_MAX: usize = 16_384;
    /// The longest wait.
    pub const WAIT_MS_MAX: u64 = 60_000;
    /// The header that asks a server to hide events. A server of 0.7.0 ignores it, but would refuse an unknown member.
    pub const HIDE_HEADER: &str = "strandline-hide";
    /// The only value of that header.
    pub const HIDE_BOOKKEEPING: &str = "bookkeeping";

    /// Returns a fresh request that only reads.
    #[must_use]
    pub const fn reading(reads: Vec<Read>) -> Self {
        Self { reads, append: None, turn: None, is_fresh: true, wait_ms: 0, store: None }
    }

    /// Returns the number of items in all queries.
    #[must_use]
    pub fn items(&self) -> usize {
        self.reads.iter().map(|read| read.query.items().count()).sum()
    }

    /// Returns the number of tags, types and sources in all queries.
    #[must_use]
    pub fn values(&self) -> usize {
        let items = self.reads.iter().flat_map(|read| read.query.items());
        items.map(|(filter, tags)| tags.len() + filter.event_types().len() + filter.sources().len()).sum()
    }

    /// Checks the limits, and the members that exclude each other.
    ///
    /// # Errors
    /// Returns the first reason to refuse the request.
    pub fn check(&self) -> Result<(), InvalidRequest> {
        if self.items() > Self::ITEMS_MAX {
            return Err(InvalidRequest::TooManyItems);
        }
        if self.values() > Self::VALUES_MAX {
            return Err(InvalidRequest::TooManyValues);
        }
        if self.wait_ms > Self::WAIT_MS_MAX {
            return Err(InvalidRequest::WaitTooLong);
        }

        let waits = self.wait_ms > 0;
        if waits && (self.append.is_some() || self.reads.is_empty()) {
            return Err(InvalidRequest::CannotWait);
        }
        let is_bounded = self.reads.iter().any(|read| read.before.is_some() || read.is_backwards);
        if is_bounded && (waits || self.append.is_some()) {
            return Err(InvalidRequest::Bounded);
        }
        Ok(())
    }

    /// Whether a read hides the bookkeeping of followers. A request to a server states that once, for all reads.
    #[must_use]
    pub fn hides_bookkeeping(&self) -> bool {
        self.reads.iter().any(|read| read.query.hides_bookkeeping())
    }

    /// Lets all reads hide the bookkeeping of followers.
    #[must_use]
    pub fn hiding_bookkeeping(self) -> Self {
        let hiding = |read: Read| Read { query: read.query.hiding_bookkeeping(), ..read };
        Self { reads: self.reads.into_iter().map(hiding).collect(), ..self }
    }

    /// Returns the query that matches the events of all reads.
    pub(crate) fn any_read(&self) -> Option<Query> {
        self.reads.iter().map(|read| read.query.clone()).reduce(Query::or)
    }

    /// Returns the event after which an earlier attempt of the append would be stored.
    pub(crate) fn attempts_after(&self) -> Seq {
        let given = self.append.as_ref().and_then(Append::after).map(After::seq);
        let newest_read = || self.reads.iter().map(|read| read.after.seq()).max();
        given.or_else(newest_read).unwrap_or(Seq::ZERO)
    }
}

impl Read {
    /// Returns a read of all matches after an event.
    #[must_use]
    pub const fn new(query: Query, after: After) -> Self {
        Self {
            query,
            after,
            before: None,
            limit: None,
            is_backwards: false,
            start: None,
            has_positions: false,
        }
    }

    /// Returns a read that only checks a position.
    #[must_use]
    pub fn checking(position: Position) -> Self {
        Self {
            before: Some(position.seq().next()),
            ..Self::new(Filter::all().into(), After::Position(position))
        }
    }
}

impl After {
    /// The start of every store.
    pub const START: Self = Self::Number(Seq::ZERO);

    /// Returns the number of the event.
    #[must_use]
    pub const fn seq(self) -> Seq {
        match self {
            Self::Position(position) => position.seq(),
            Self::Number(seq) => seq,
        }
    }
}

/// Refuses events whose last tag looks like the id of a request, because readers would not get that tag.
///
/// # Errors
/// Returns [`DraftError::TagReserved`] for such an event.
pub fn check_own_tags(events: &[OwnedDraft]) -> Result<(), InvalidRequest> {
    Ok(events.iter().try_for_each(|event| event.tags().check_unreserved())?)
}

impl Append {
    /// Checks the events, and adds the tag of the id to the first one that has room for it.
    ///
    /// # Errors
    /// Fails if no server can store the events.
    pub fn new(id: CallId, mut events: Vec<OwnedDraft>) -> Result<Self, InvalidRequest> {
        let marked = Self::check(&events)?;
        events.get_mut(marked).ok_or(InvalidRequest::NoRoomForTag)?.push_tag(&id.tag());
        Ok(Self { id, after: None, events, marked })
    }

    /// Checks the events, and returns the index of the first one that has room for the tag of an id.
    ///
    /// # Errors
    /// Fails if no server can store the events.
    pub fn check(events: &[OwnedDraft]) -> Result<usize, InvalidRequest> {
        if events.is_empty() {
            return Err(DraftError::EmptyBatch.into());
        }
        for event in events {
            event.check()?;
            check_no_notice(event.as_draft())?;
            // A request has no member for the mark of an erasure.
            if event.tags().is_erased() {
                return Err(DraftError::CopyOfErased.into());
            }
        }
        check_own_tags(events)?;

        let with_room = events.iter().position(|event| event.tags().iter().count() < TAGS_MAX);
        with_room.ok_or(InvalidRequest::NoRoomForTag)
    }

    /// Lets the server search an earlier attempt only among the events after this one.
    #[must_use]
    pub fn searched_after(self, after: After) -> Self {
        Self { after: Some(after), ..self }
    }

    /// The id, which each retry has too.
    #[must_use]
    pub const fn id(&self) -> CallId {
        self.id
    }

    /// The event after which the server searches an earlier attempt, if the client has named one.
    #[must_use]
    pub const fn after(&self) -> Option<After> {
        self.after
    }

    /// The events, with the tag of the id.
    #[must_use]
    pub fn events(&self) -> &[OwnedDraft] {
        &self.events
    }

    /// Returns the number of the first event, if the one with the tag has this number.
    pub(crate) const fn first_seq(&self, marked: Seq) -> Seq {
        Seq::new(marked.get().saturating_sub(self.marked as u64))
    }
}

impl Page {
    /// Adds an event that a client has received.
    ///
    /// # Errors
    /// Fails if no store can have the event.
    pub fn push(&mut self, seq: Seq, event: &OwnedDraft, continues: bool) -> Result<(), DraftError> {
        let mut frame = BytesMut::with_capacity(event.check()?);
        let layout = EventFraming::layout(EventFraming::VERSION_MAX);
        let links = Links { previous: false, next: continues };
        EventFraming::encode_linked(
            (layout, links),
            seq,
            Timestamp::from_millis(0),
            event.as_draft(),
            &mut frame,
        );
        self.frames.push(frame.freeze());
        Ok(())
    }
}

impl StoreAnswer {
    /// Returns a fresh answer that reports no append.
    pub(crate) const fn new(pages: Vec<Page>, cursor: Position) -> Self {
        let store = StoreId::Unknown;
        Self { pages, cursor, is_fresh: true, stored: None, conflict: None, has_turn: false, store }
    }

    /// Whether the answer has the shape that the request asks for. A client must believe no other answer, because a
    /// missing page would look like a state without events.
    #[must_use]
    pub fn fits(&self, request: &Request) -> bool {
        let is_whole =
            |(page, read): (&Page, &Read)| !read.has_positions || page.positions.len() == page.frames.len();
        let has_all_pages =
            self.pages.len() == request.reads.len() && self.pages.iter().zip(&request.reads).all(is_whole);
        let Some(append) = &request.append else {
            return has_all_pages && self.stored.is_none() && self.conflict.is_none();
        };
        match (self.stored, self.conflict) {
            (Some(first), None) => {
                let has_numbers = first.get().checked_add(append.events.len() as u64).is_some();
                has_numbers && (has_all_pages || self.pages.is_empty())
            }
            (None, Some(_)) => has_all_pages,
            _ => false,
        }
    }
}
