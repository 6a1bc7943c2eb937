//! The rules for the cached states of a decision or a read. They are those of the Rust client.

use std::sync::atomic::{AtomicU64, Ordering};

use pyo3::prelude::*;
use strandline::Position;
use strandline::core::remote;
use strandline::core::storage::decide;
use strandline::core::store::Page;

use crate::failure::Kind;

/// The handles of a process share their cached states, so they also count their requests together.
static NEXT_REQUEST: AtomicU64 = AtomicU64::new(0);

/// Returns the number of a request that has not been sent yet.
pub fn number_request() -> u64 {
    NEXT_REQUEST.fetch_add(1, Ordering::SeqCst)
}

/// Describes a state that has the events of a server's page. `None` stands for an initial value.
#[pyclass(frozen, from_py_object)]
#[derive(Clone)]
pub struct Seen(decide::Seen);

impl Seen {
    pub fn of_page(page: &Page, answer_is_fresh: bool, request: u64) -> Self {
        Self(cold().with_page(page, answer_is_fresh, request))
    }
}

/// The progress of one decision, or of the load of one value.
#[pyclass]
pub struct DecisionProgress(remote::DecisionProgress);

#[pymethods]
impl DecisionProgress {
    #[new]
    fn new() -> Self {
        Self(remote::DecisionProgress::new(NEXT_REQUEST.load(Ordering::SeqCst)))
    }

    #[staticmethod]
    fn are_aligned(states: Vec<Option<Seen>>) -> bool {
        remote::DecisionProgress::are_aligned(unwrapped(states))
    }

    fn are_fresh(&self, states: Vec<Option<Seen>>) -> bool {
        self.0.are_fresh(unwrapped(states))
    }

    fn note_conflict(&mut self, is_fresh: bool) {
        self.0.note_conflict(is_fresh);
    }

    /// `exception` is the name of the refusal's class.
    fn discards_states(&mut self, exception: &str, are_cold: bool) -> bool {
        self.0.discards_states(Kind::cause_of(exception), are_cold)
    }

    #[getter]
    fn defeats(&self) -> u32 {
        self.0.defeats()
    }

    #[getter]
    fn may_share(&self) -> bool {
        self.0.may_share()
    }

    #[getter]
    fn is_defeated(&self) -> bool {
        self.0.is_defeated()
    }
}

/// The start of a value stays in Python, because it can be a number. No rule of `DecisionProgress` depends on it.
fn cold() -> decide::Seen {
    decide::Seen::after(Position::START)
}

fn unwrapped(states: Vec<Option<Seen>>) -> impl Iterator<Item = decide::Seen> {
    states.into_iter().map(|state| state.map_or_else(cold, |Seen(seen)| seen))
}
