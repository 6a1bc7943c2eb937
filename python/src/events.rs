//! The parts of an event that a program sees.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use strandline::core::base::content::content_of;
use strandline::core::storage::{CallId, DraftError, EventDraft};
use strandline::core::store::{self, InvalidRequest, erase};

/// Returns the data of a CloudEvent, or any other payload without copying it.
#[pyfunction]
pub fn content(payload: Bound<'_, PyBytes>) -> Bound<'_, PyBytes> {
    let content = content_of(payload.as_bytes());
    // The data of a CloudEvent is always shorter than the CloudEvent.
    if content.len() == payload.as_bytes().len() {
        return payload.clone();
    }
    PyBytes::new(payload.py(), &content)
}

/// Returns the numbers in JSON that a float changes, each after that float.
#[pyfunction]
pub fn rounded_numbers(json: &[u8]) -> Vec<(f64, &str)> {
    strandline::core::base::content::rounded_numbers(json)
}

/// Returns whether a tag has the form by which a server recognises a repeated request.
#[pyfunction]
pub fn is_call_tag(tag: &str) -> bool {
    CallId::of_tag(tag).is_some()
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
