//! What a server of a store does with a request.

mod admission;
mod appends;
mod costs;
mod cursors;
mod pages;
mod steps;
mod turns;

use bytes::Bytes;
use strandline_core::base::IoFailure;
use strandline_core::storage::{History, OwnedDraft, Position};
use strandline_core::store::{
    After, KnownCursors, LookedUp, Page, Place, Read, Request, Source, Stop, StoreAnswer, look_up,
};
use strandline_core::{Config, EventFraming, ReadError, ReadRequest, Seq, View};

use crate::disk::at;
use crate::store::{Store, indexed, open_configured, source};

struct Server {
    store: Store,
    place: Place,
    /// The number of reads after which the thread must not wait for the disk.
    reads_left: usize,
    bytes_read: usize,
    steps_left: usize,
    cursors: KnownCursors,
}

impl Server {
    /// Returns a server with the events of a [`Store`].
    fn new(place: Place, events: &str) -> Self {
        Self::of(place, Store::new(events))
    }

    /// Returns a node whose first event has this number.
    fn beginning_at(first: u64, events: &str) -> Self {
        let first = Seq::new(first);
        let config = Config { first_seq: Some(first), ..indexed() };
        let mut store = Store::with(config.clone(), events);
        store.journal =
            open_configured(&mut store.disk, config, |opening, _| opening.manifest.origin = first);
        Self::of(Place::Node, store)
    }

    fn of(place: Place, store: Store) -> Self {
        Self {
            store,
            place,
            reads_left: usize::MAX,
            bytes_read: 0,
            steps_left: usize::MAX,
            cursors: KnownCursors::default(),
        }
    }

    fn write(&mut self, batch: &[OwnedDraft]) {
        self.store.journal.append_atomic(at(1), batch.iter().map(OwnedDraft::as_draft)).unwrap();
        self.store.run();
    }

    fn trim_to(&mut self, first: u64) {
        self.store.journal.trim_to(Seq::new(first));
        self.store.run();
    }

    fn find(&mut self, request: &Request) -> Result<LookedUp, Stop> {
        look_up(self, self.place, request, None)
    }

    fn answer(&mut self, request: &Request) -> Result<StoreAnswer, Stop> {
        let LookedUp::Answer(answer) = self.find(request)? else { panic!("the append may follow") };
        assert!(answer.fits(request));
        Ok(answer)
    }

    fn page(&mut self, read: Read) -> Result<Page, Stop> {
        let mut answer = self.answer(&Request::reading(vec![read]))?;
        Ok(answer.pages.remove(0))
    }

    fn cursor(&mut self, seq: u64) -> Position {
        self.page(Read { limit: Some(0), ..after(seq) }).unwrap().cursor
    }
}

impl Source for Server {
    fn history(&self) -> &History {
        &self.store.history
    }

    fn with_view<R>(&mut self, step: impl FnOnce(&View<EventFraming>) -> R) -> R {
        step(self.store.view())
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        self.reads_left = self.reads_left.checked_sub(1)?;
        self.bytes_read += request.len;
        Some(Ok(self.store.read(request)))
    }

    fn count_steps(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(Stop::NeedsDisk)?;
        Ok(())
    }

    fn with_cursors<R>(&mut self, step: impl FnOnce(&mut KnownCursors) -> R) -> R {
        step(&mut self.cursors)
    }
}

/// Returns a read of the source `a` after a number.
fn after(seq: u64) -> Read {
    Read::new(source("a"), After::Number(Seq::new(seq)))
}

/// Returns a read of the source `a` after a position.
fn resuming(position: Position) -> Read {
    Read::new(source("a"), After::Position(position))
}

/// Returns the cursor that a node gives out for a trimmed event.
fn blank(seq: u64) -> Position {
    format!("{seq}@c0de000000000000").parse().unwrap()
}

fn trimmed(first: u64) -> Stop {
    ReadError::Trimmed { first: Seq::new(first) }.into()
}

fn stale(position: Position) -> Stop {
    ReadError::OtherHistory { position }.into()
}

fn past_end(after: u64, last: u64) -> Stop {
    ReadError::PastEnd { after: Seq::new(after), last: Seq::new(last) }.into()
}
