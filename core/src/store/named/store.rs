//! The traits through which a follower uses its store and its program.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::error::Error;
use core::ops::Range;

use bytes::Bytes;

use super::deadline::Deadline;
use super::lock::LockId;
use crate::base::Monotonic;
use crate::storage::bookkeeping::BOOKKEEPING_TYPES;
use crate::storage::{Event, Filter, OwnedDraft, Position, Query};
use crate::store::{After, Failure, Read, Request, StoreAnswer};
use crate::{EventFraming, Framing as _, Seq, Timestamp};

/// The reads and conditional appends of a store. A failure that may pass has the cause
/// [`Temporary`](crate::store::Cause::Temporary), also if an append may be stored. The answer of a wrong store has the
/// cause [`Foreign`](crate::store::Cause::Foreign).
pub trait Store {
    /// Returns the first matches of a search. They reflect all events that were acknowledged before the call.
    fn search(&mut self, search: &Search) -> impl Future<Output = Result<Matches, Failure>>;

    /// Appends an atomic batch, unless an event after the position matches. Returns whether it has.
    ///
    /// `previous` is the checkpoint that a new one follows. A server accepts any digest for its last trimmed event, so it
    /// would overlook a restore if a trim then ended at the position. Its clients therefore also require that it still
    /// has `previous`. A position with a history is enough.
    fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> impl Future<Output = Result<bool, Failure>>;
}

/// A store, and the clock and the log of a program. Its waits end early when the follower is closed.
pub trait Host: Store {
    /// Returns the current time.
    fn now(&self) -> Monotonic;

    /// Returns the time on the wall clock, which only a delay depends on.
    fn time(&self) -> Timestamp;

    /// Whether the program has closed the follower.
    fn is_closing(&self) -> bool;

    /// Waits until an event after the position matches, or until a timeout. It may return earlier.
    fn wait(
        &mut self,
        query: &Query,
        after: Position,
        timeout_ms: Option<u64>,
    ) -> impl Future<Output = Result<(), Failure>>;

    /// Waits for some milliseconds.
    fn sleep(&mut self, ms: u64) -> impl Future<Output = ()>;

    /// Replaces the deadline of the searches, appends and waits. A host whose calls can take long must abandon them then.
    fn set_deadline(&mut self, _deadline: Deadline) {}

    /// Returns the lock that this process has on the directory of the store. A host may state one only if no follower that
    /// has run under an earlier lock can continue.
    fn lock(&self) -> Option<LockId> {
        None
    }

    /// Writes to the program's log.
    fn log(&mut self, notice: Notice, message: &str);
}

/// A host that has the functions of a program.
pub trait Program: Host {
    /// Calls the function that sets an event aside. Only a follower [with one](super::Settings::set_aside_after) needs it.
    fn set_aside(&mut self, frame: &Bytes, error: HandlerError) -> impl Future<Output = Last>;
}

/// A program whose handler gets one event after the other.
pub trait Handler: Program {
    /// Calls the handler with some events of the last search that went forwards, in order, and at least with the first.
    /// It stops after an event for which the handler returns events or fails, and when the time `until` has come or the
    /// follower is closed.
    fn handle(
        &mut self,
        matches: &Matches,
        indexes: Range<usize>,
        until: Monotonic,
    ) -> impl Future<Output = Handled>;
}

/// A program whose handler gets several events at once.
pub trait ParallelHandler: Program {
    /// Returns the key of an event, or a hash of it.
    fn key(&mut self, frame: &Bytes) -> impl Future<Output = Result<u64, HandlerError>>;

    /// Begins a call of the handler, which continues during all other calls of this host.
    fn start(&mut self, frame: &Bytes) -> impl Future<Output = ()>;

    /// Returns the event and the result of a call that has finished, or `None` after the timeout. A close does not end
    /// this wait.
    fn next_finished(&mut self, timeout_ms: u64) -> impl Future<Output = Option<(Seq, Last)>>;
}

/// The error of a program's function.
pub type HandlerError = Box<dyn Error + Send + Sync>;

/// The kind of a line in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The follower waits for the store, or takes a name over.
    Warning,
    /// The handler has failed, or its events cannot be stored.
    Error,
}

/// The result of [`Handler::handle`].
#[derive(Debug)]
pub struct Handled {
    /// The number of events for which the handler was called.
    pub count: usize,
    /// The result of the last call. All others have returned nothing.
    pub last: Last,
}

/// The result of one call of a handler.
#[derive(Debug)]
pub enum Last {
    /// It has returned these events, or none.
    Returned(Vec<OwnedDraft>),
    /// It has failed.
    Failed(HandlerError),
    /// The program has interrupted it, and has closed the follower.
    Interrupted,
}

/// A read of one page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Search {
    /// The events to return.
    pub query: Query,
    /// The exclusive start.
    pub after: Seq,
    /// The exclusive end.
    pub before: Option<Seq>,
    /// The most events to return. A store may return fewer.
    pub limit: Option<usize>,
    /// Whether the newest event comes first.
    pub is_backwards: bool,
    /// A position that the store must still have.
    pub anchor: Option<Position>,
}

/// The result of a [`Search`].
#[derive(Clone, Debug)]
pub struct Matches {
    /// The frames of the events.
    pub frames: Vec<Bytes>,
    /// For each event, the last number of its atomic batch. Stating them slows a long read down. So this may be empty if
    /// the search has no limit, and if the frames show which events continue their batch.
    pub batch_ends: Vec<Seq>,
    /// Whether more events may match. It can be false if the page has reached its limit.
    pub has_more: bool,
    /// The end of the store. Only a search without `before` needs to state it.
    pub end: Position,
}

impl Search {
    /// Returns a search for the matches after a number, up to a position. It finds bookkeeping only by its type.
    pub(super) const fn between(query: Query, after: Seq, end: Position) -> Self {
        let before = Some(end.seq().next());
        let query = query.hiding_bookkeeping();
        Self { query, after, before, limit: None, is_backwards: false, anchor: Some(end) }
    }

    /// Returns a search for the newest match after a number.
    pub(super) const fn newest(query: Query, after: Seq) -> Self {
        Self { query, after, before: None, limit: Some(1), is_backwards: true, anchor: None }
    }

    /// Returns a search that only finds the end of the store.
    pub(super) fn end() -> Self {
        Self { limit: Some(0), ..Self::newest(Filter::all().into(), Seq::ZERO) }
    }

    /// Returns a search for one event, even if it is bookkeeping.
    pub(super) fn event(seq: Seq, anchor: Position) -> Self {
        let bookkeeping = BOOKKEEPING_TYPES.into_iter().fold(Filter::all(), Filter::event_type);
        let all_later = Self::between(Query::of(Filter::all()).or(bookkeeping), seq.previous(), anchor);
        Self { before: Some(seq.next()), limit: Some(1), is_backwards: true, ..all_later }
    }

    /// Whether the search may have matches beyond a page.
    pub(super) fn continues_after(&self, page: &Matches) -> bool {
        page.has_more || self.limit == Some(page.frames.len())
    }

    /// Returns the request that performs this search.
    #[must_use]
    pub fn request(&self) -> Request {
        let wanted = Read {
            before: self.before,
            limit: self.limit,
            is_backwards: self.is_backwards,
            has_positions: self.limit.is_some(),
            ..Read::new(self.query.clone(), After::Number(self.after))
        };
        let mut reads = vec![wanted];
        reads.extend(self.anchor.map(Read::checking));
        // A node that has the anchor has all earlier events.
        let is_covered =
            self.before.zip(self.anchor).is_some_and(|(before, anchor)| before <= anchor.seq().next());
        Request { is_fresh: !is_covered, ..Request::reading(reads) }
    }
}

impl Matches {
    pub(super) fn get(&self, index: usize) -> Option<Event<'_>> {
        self.frames.get(index).map(|frame| decoded(frame))
    }

    pub(super) fn events(&self) -> impl DoubleEndedIterator<Item = Event<'_>> {
        self.frames.iter().map(|frame| decoded(frame))
    }

    /// Returns the last number of the atomic batch of an event, if the page shows it.
    pub(super) fn batch_end(&self, index: usize) -> Option<Seq> {
        let last_of_batch = self.frames.get(index).filter(|frame| !EventFraming::continues(frame));
        self.batch_ends.get(index).copied().or_else(|| last_of_batch.map(|frame| decoded(frame).seq))
    }
}

pub(super) fn decoded(frame: &[u8]) -> Event<'_> {
    EventFraming::decode(frame).expect("a store returns only valid frames")
}

impl From<StoreAnswer> for Matches {
    /// Takes the answer to [`Search::request`].
    fn from(answer: StoreAnswer) -> Self {
        let page = answer.pages.into_iter().next().expect("an answer has a page for each read");
        let batch_ends = page.positions.iter().map(|positions| positions.batch_end.seq()).collect();
        Self { frames: page.frames, batch_ends, has_more: page.has_more, end: answer.cursor }
    }
}
