//! Reads the matches of a query page by page, in the same way from a directory and from a server.

use std::collections::VecDeque;
use std::fmt;
use std::iter::FusedIterator;

use strandline_core::Seq;
use strandline_core::storage::Position;
use strandline_core::store::{After, Page, Read, Request};

use super::EventStore;
use super::error::StoreError;
use super::remote::block_on;
use crate::journal::decide::running::Waits;
use crate::journal::read::loaded::Loaded;
use crate::journal::read::record_iter::OwnedEvent;

/// The events that match a query, oldest first. [`EventStore::select`] creates it.
///
/// As an iterator, it blocks while it reads about 1 MiB at a time. [`load`](Self::load) and
/// [`load_async`](Self::load_async) return all events with their position. It ends with the last event that the store
/// had at the first read. If a match may be [missing](StoreError::MissingEvents), it ends with an error.
///
/// ```
/// # use strandline::{EventStore, Query, StoreError};
/// # fn print(store: &EventStore) -> Result<(), StoreError> {
/// for event in store.select(Query::tagged("order:7")).backwards().limit(10) {
///     println!("{}", event?.event_type());
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "a selection reads nothing until you iterate over it or load it"]
pub struct StoreSelection {
    store: EventStore,
    /// The read of the next page.
    read: Read,
    /// A position that must still fit, although the read does not start at it.
    anchor: Option<Position>,
    events: VecDeque<OwnedEvent>,
    /// The position of all pages so far. `None` before the first one.
    position: Option<Position>,
    is_over: bool,
}

impl StoreSelection {
    pub(super) const fn new(store: EventStore, read: Read) -> Self {
        Self { store, read, anchor: None, events: VecDeque::new(), position: None, is_over: false }
    }

    /// Leaves out the event `seq` and all earlier ones. After a restore, a number can name another event, so prefer
    /// [a position](crate::Query::after) for anything that you save.
    pub fn after(mut self, seq: Seq) -> Self {
        if seq > self.read.after.seq() {
            if let After::Position(position) = self.read.after {
                self.anchor = Some(position);
            }
            self.read.after = After::Number(seq);
        }
        self.events.retain(|event| event.seq() > seq);
        self
    }

    /// Leaves out the event `seq` and all later ones.
    pub fn before(mut self, seq: Seq) -> Self {
        self.unread();
        self.end_before(seq);
        self.events.retain(|event| event.seq() < seq);
        self
    }

    /// Returns at most this many events.
    pub fn limit(mut self, count: usize) -> Self {
        self.unread();
        self.events.truncate(count);
        let unread = count - self.events.len();
        self.read.limit = Some(self.read.limit.map_or(unread, |limit| limit.min(unread)));
        self
    }

    /// Returns the newest event first.
    ///
    /// # Panics
    /// Panics if the selection has already returned an event in the other order.
    pub fn backwards(mut self) -> Self {
        assert!(
            self.read.is_backwards || self.position.is_none(),
            "call `backwards` before the first event is read"
        );
        self.read.is_backwards = true;
        self
    }

    /// Returns all events, and the position up to which no match is missing. If a limit ends the selection, that is
    /// the position of the last event. Backwards, it is the position of the newest end.
    ///
    /// # Errors
    /// Fails if the position does not fit, or if a match may be missing.
    pub fn load(self) -> Result<Loaded, StoreError> {
        block_on(self.read_all(Waits::AsThread))
    }

    /// Works like [`load`](Self::load) without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn load_async(self) -> Result<Loaded, StoreError> {
        self.read_all(Waits::AsTask).await
    }

    async fn read_all(mut self, waits: Waits) -> Result<Loaded, StoreError> {
        while !self.is_over {
            self.read_page(waits).await?;
        }
        let Some(position) = self.position else {
            let message = "the selection has ended with an error, so it is incomplete; select again".into();
            return Err(StoreError::MissingEvents { message });
        };
        Ok(Loaded { events: self.events.into(), position })
    }

    async fn read_page(&mut self, waits: Waits) -> Result<(), StoreError> {
        let mut reads = vec![self.read.clone()];
        reads.extend(self.anchor.map(Read::checking));
        let answer = match self.store.read(Request::reading(reads), waits).await {
            Ok(answer) => answer,
            Err(error) => {
                self.is_over = true;
                self.position = None;
                return Err(error);
            }
        };

        self.end_before(answer.cursor.seq().next());
        let page = answer.pages.into_iter().next().expect("an answer has a page for each read");
        self.add(page);
        Ok(())
    }

    /// Takes the events of a page, and lets the next read continue after them.
    fn add(&mut self, page: Page) {
        let Page { frames, position, cursor, has_more, .. } = page;
        self.is_over = !has_more;
        self.read.limit = self.read.limit.map(|limit| limit.saturating_sub(frames.len()));
        self.events.extend(frames.into_iter().map(OwnedEvent::new));
        if !self.read.is_backwards {
            self.read.after = After::Position(cursor);
            self.position = Some(position);
            return;
        }
        if let Some(oldest) = self.events.back() {
            self.end_before(oldest.seq());
        }
        if self.position.is_none() {
            // The first page has checked the old anchor. From now on, check the newest end, so that a later page notices
            // if a restore has replaced the events that were already returned.
            self.anchor = Some(cursor);
            self.position = Some(position);
        }
    }

    /// Puts back the events that were read but not returned, so that a position covers none that are left out later.
    fn unread(&mut self) {
        if self.read.is_backwards {
            return;
        }
        let Some(next) = self.events.front() else { return };
        self.anchor = self.position;
        self.read.after = After::Number(next.seq().previous());
        self.read.limit = self.read.limit.map(|limit| limit + self.events.len());
        self.events.clear();
        self.is_over = false;
    }

    fn end_before(&mut self, seq: Seq) {
        self.read.before = Some(self.read.before.map_or(seq, |before| before.min(seq)));
    }
}

impl Iterator for StoreSelection {
    type Item = Result<OwnedEvent, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.events.is_empty() && !self.is_over {
            if let Err(error) = block_on(self.read_page(Waits::AsThread)) {
                return Some(Err(error));
            }
        }
        self.events.pop_front().map(Ok)
    }
}

impl FusedIterator for StoreSelection {}

impl fmt::Debug for StoreSelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreSelection").field("query", &self.read.query).finish_non_exhaustive()
    }
}
