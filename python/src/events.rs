//! The core's rules for the payloads of events.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use strandline::core::storage::{DraftError, EventDraft};
use strandline::core::store::{self, InvalidRequest, erase};

/// Returns the numbers in JSON that a float changes, each after that float.
#[pyfunction]
pub fn rounded_numbers(json: &[u8]) -> Vec<(f64, &str)> {
    strandline::core::base::content::rounded_numbers(json)
}

/// Refuses a new event that only a follower or an erasure may write.
#[pyfunction]
pub fn check_unforged(event_type: &str, source: &str, payload: &[u8]) -> PyResult<()> {
    store::check_unforged(EventDraft::new(event_type, source, payload)).map_err(forged)
}

fn forged(error: InvalidRequest) -> PyErr {
    PyValueError::new_err(format!("events: {error}"))
}

/// The core's rule for stored events that an append gives new numbers.
#[pyclass]
#[derive(Default)]
pub struct Copies(erase::Copies);

#[pymethods]
impl Copies {
    #[classattr]
    const TYPES: [&str; 3] = erase::Copies::TYPES;

    /// Returns the reason why an erased event cannot be appended.
    #[staticmethod]
    fn refusal_of_erased() -> String {
        DraftError::CopyOfErased.to_string()
    }

    #[new]
    fn new() -> Self {
        Self::default()
    }

    /// Returns the payload to store instead of this one, if any.
    fn of_copy(&mut self, event_type: &str, source: &str, payload: &[u8]) -> PyResult<Option<String>> {
        self.0.of_copy(EventDraft::new(event_type, source, payload)).map_err(forged)
    }

    fn take_warnings(&mut self) -> Vec<String> {
        self.0.take_warnings("STORE")
    }
}
