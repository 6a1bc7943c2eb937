//! The core's rules for the id of a request.

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use strandline::core::store::{self, RequestEvent};

use crate::failure::Failure;

/// The tags of an event, and its payload unless it is erased.
type StoredEvent = (Vec<String>, Option<PyBackedBytes>);

#[pyclass(frozen)]
pub struct RequestId(store::RequestId);

#[pymethods]
impl RequestId {
    #[new]
    fn new(id: &str) -> Self {
        Self(id.into())
    }

    fn tag(&self) -> Result<&str, Failure> {
        Ok(self.0.tag()?)
    }

    fn tags(&self, content: &[u8], payloads: Vec<PyBackedBytes>) -> [String; 2] {
        self.0.tags(content, payloads.iter().map(|payload| &**payload))
    }

    fn answer(&self, py: Python<'_>, content: &[u8], events: Vec<StoredEvent>) -> PyResult<Vec<usize>> {
        let events: Vec<_> = events.iter().map(request_event).collect();
        let refusal = match self.0.answer(content, &events) {
            Ok(indexes) => return Ok(indexes),
            Err(refusal) => refusal,
        };
        let error = py.import("strandline._errors")?.call_method1("ReusedRequestId", (refusal.message,))?;
        error.setattr("may_be_retry", refusal.may_be_retry)?;
        Err(PyErr::from_value(error))
    }
}

fn request_event((tags, payload): &StoredEvent) -> RequestEvent<'_> {
    RequestEvent { tags: tags.iter().map(String::as_str).collect(), payload: payload.as_deref() }
}
