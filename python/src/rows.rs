//! The events of a page. They stay in their frames until Python asks for one of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::types::{PyIterator, PyList, PyTuple};
use strandline::core::store::{Page, position_beside};
use strandline::raw::Framing as _;
use strandline::{Event, EventFraming, Position, Seq};

use crate::stored::stored_event;

/// At least `NEWS_BYTES_MAX` of `strandline/_server/group.py`.
const SMALL_PAGE_BYTES: usize = 4096;

/// An event, and what a selection knows about its place.
#[derive(Clone)]
pub struct Placed {
    pub frame: Bytes,
    pub position: Position,
    /// Whether a program must get that position with the digest of the event, which is computed only then.
    pub needs_digest: bool,
    /// The last number of its atomic batch.
    pub batch_end: Seq,
    /// Whether a later event of that batch matches too.
    pub continues: bool,
}

impl Placed {
    /// Returns an event of a page that states no places, and ends at `end`.
    pub fn unlinked(frame: Bytes, end: Position) -> Self {
        let seq = EventFraming::stated_seq(&frame).expect("a page has only valid frames");
        let position = position_beside(end, seq);
        Self { frame, position, needs_digest: false, batch_end: seq, continues: false }
    }

    pub fn event(&self) -> Event<'_> {
        decoded(&self.frame)
    }

    const fn seq(&self) -> Seq {
        self.position.seq()
    }
}

pub fn decoded(frame: &[u8]) -> Event<'_> {
    EventFraming::decode(frame).expect("a page has only valid frames")
}

/// Whether a page in either order has a later event of the atomic batch of one event. `place_of` returns the number of
/// an event, and the last one of its batch.
pub fn is_linked(index: usize, place_of: impl Fn(usize) -> Option<(Seq, Seq)>) -> bool {
    let Some((seq, batch_end)) = place_of(index) else { return false };
    let mut neighbours = [index.wrapping_sub(1), index + 1].into_iter().filter_map(place_of);
    neighbours.any(|(other, _)| seq < other && other <= batch_end)
}

/// A sequence of the tuples `Row` of `strandline/_store.py`.
#[pyclass(frozen, sequence)]
pub struct Rows {
    pub events: Vec<Placed>,
    /// Only events that are not stored yet have this. It is set when a program reads a field that is an estimate.
    is_revealed: Option<Arc<AtomicBool>>,
}

impl Rows {
    pub const fn new(events: Vec<Placed>) -> Self {
        Self { events, is_revealed: None }
    }

    /// Returns events in either order, each linked to the next match of its atomic batch among them.
    pub fn linked(mut events: Vec<Placed>) -> Self {
        for index in 0..events.len() {
            let place_of = |index: usize| events.get(index).map(|placed| (placed.seq(), placed.batch_end));
            events[index].continues = is_linked(index, place_of);
        }
        Self::new(events)
    }

    /// Returns events whose numbers, times and batches are estimates.
    pub fn estimated(events: Vec<Placed>) -> Self {
        Self { is_revealed: Some(Arc::default()), ..Self::linked(events) }
    }

    pub fn of_page(page: &Page) -> Self {
        // A cached state can keep a small page, which must not keep the whole answer in memory.
        let is_small = page.frames.iter().map(Bytes::len).sum::<usize>() <= SMALL_PAGE_BYTES;
        let own = |frame: &Bytes| if is_small { Bytes::copy_from_slice(frame) } else { frame.clone() };
        let frames = page.frames.iter().map(own);
        if page.positions.is_empty() {
            return Self::new(frames.map(|frame| Placed::unlinked(frame, page.position)).collect());
        }
        let placed = frames.zip(&page.positions).map(|(frame, positions)| Placed {
            frame,
            position: positions.own,
            needs_digest: false,
            batch_end: positions.batch_end.seq(),
            continues: false,
        });
        Self::linked(placed.collect())
    }

    /// A negative index counts from the end.
    fn index_of(&self, index: isize) -> PyResult<usize> {
        let count = self.events.len();
        let found = usize::try_from(index).ok().or_else(|| count.checked_add_signed(index));
        found
            .filter(|found| *found < count)
            .ok_or_else(|| PyIndexError::new_err("the page has no such event"))
    }
}

#[pymethods]
impl Rows {
    /// Returns the first events of each part, up to its count.
    #[staticmethod]
    fn joined(parts: Vec<(PyRef<'_, Self>, usize)>) -> Self {
        Self::new(parts.iter().flat_map(|(rows, count)| rows.events.iter().take(*count)).cloned().collect())
    }

    const fn __len__(&self) -> usize {
        self.events.len()
    }

    fn __getitem__<'py>(&self, py: Python<'py>, index: isize) -> PyResult<Bound<'py, PyTuple>> {
        row_of(py, &self.events[self.index_of(index)?])
    }

    fn __iter__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyIterator>> {
        let rows = self.events.iter().map(|placed| row_of(py, placed));
        PyList::new(py, rows.collect::<PyResult<Vec<_>>>()?)?.try_iter()
    }

    /// Creates each `StoredEvent` only when it is needed. A whole page of them would trigger the garbage collector.
    #[pyo3(name = "events")]
    fn stored_events(slf: Py<Self>) -> Events {
        Events { rows: slf, next: AtomicUsize::new(0) }
    }

    fn seq(&self, index: isize) -> PyResult<u64> {
        Ok(self.events[self.index_of(index)?].seq().get())
    }

    /// Returns the position of an event, if the page is in ascending order and has it.
    fn position_of(&self, seq: u64) -> Option<String> {
        let index = self.events.binary_search_by_key(&Seq::new(seq), Placed::seq).ok()?;
        let Placed { frame, position, needs_digest, .. } = &self.events[index];
        Some(if *needs_digest { position.with_event(frame) } else { *position }.to_string())
    }

    fn batch_ends(&self) -> Vec<u64> {
        self.events.iter().map(|placed| placed.batch_end.get()).collect()
    }

    /// Returns the number of events up to the last one after which its atomic batch has no further match.
    fn complete(&self) -> usize {
        self.events.iter().rposition(|placed| !placed.continues).map_or(0, |index| index + 1)
    }

    /// Returns the same events, and notes that the atomic batch of one has a match beyond them.
    fn continued_after(&self, index: isize) -> PyResult<Self> {
        let mut events = self.events.clone();
        events[self.index_of(index)?].continues = true;
        Ok(Self::new(events))
    }

    fn bytes(&self) -> usize {
        self.events.iter().map(|placed| placed.frame.len()).sum()
    }

    fn has_erased(&self) -> bool {
        self.events.iter().any(|placed| EventFraming::is_erased(&placed.frame))
    }

    /// Whether a program has read an estimate, or still has one of the events.
    fn are_estimates_used(&self) -> bool {
        let is_used = |flag: &Arc<AtomicBool>| Arc::strong_count(flag) > 1 || flag.load(Ordering::SeqCst);
        self.is_revealed.as_ref().is_some_and(is_used)
    }
}

/// An iterator over the events of a page.
#[pyclass(frozen)]
pub struct Events {
    rows: Py<Rows>,
    next: AtomicUsize,
}

#[pymethods]
impl Events {
    const fn __iter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    fn __next__<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let rows = self.rows.get();
        let placed = rows.events.get(self.next.fetch_add(1, Ordering::Relaxed));
        placed.map(|placed| stored_event(py, placed, rows.is_revealed.clone())).transpose()
    }
}

fn row_of<'py>(py: Python<'py>, placed: &Placed) -> PyResult<Bound<'py, PyTuple>> {
    let event = placed.event();
    let tags = PyTuple::new(py, Vec::from_iter(event.tags))?;
    let time = event.timestamp.as_millis();
    (event.seq.get(), event.event_type, event.source, event.payload, tags, time, event.is_erased())
        .into_pyobject(py)
}
