//! The parts of an event that a program sees.

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use strandline::core::CallId;
use strandline::core::content::content_of;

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

/// Returns whether a tag has the form by which a server recognises a repeated request.
#[pyfunction]
pub fn is_call_tag(tag: &str) -> bool {
    CallId::of_tag(tag).is_some()
}
