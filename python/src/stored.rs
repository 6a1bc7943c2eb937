//! The fields of a `StoredEvent` of `strandline/_values.py`. Each but the payload is decoded on its first use.
//!
//! The event itself is an ordinary dataclass. So a pickled or copied one has all fields in its dictionary, which takes
//! precedence over a [`Field`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use pyo3::exceptions::{PyAttributeError, PyValueError};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyDict, PyTuple};
use pyo3::{IntoPyObjectExt as _, intern};
use strandline::core::base::content::content_of;
use strandline::{EventFraming, Position};

use crate::rows::{Placed, decoded};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Name {
    Type,
    Source,
    Data,
    Tags,
    Seq,
    Position,
    Time,
    Continues,
    IsErased,
}

/// The attributes of an event, in the order of its dictionary.
const NAMES: [(&str, Name); 9] = [
    ("type", Name::Type),
    ("source", Name::Source),
    ("data", Name::Data),
    ("tags", Name::Tags),
    ("seq", Name::Seq),
    ("position", Name::Position),
    ("_time", Name::Time),
    ("_continues", Name::Continues),
    ("_is_erased", Name::IsErased),
];

/// The contents of one event. They are a copy, so that an event that a program keeps does not keep its whole page.
#[pyclass(frozen)]
pub struct Stored {
    /// The frame without the payload.
    head: Box<[u8]>,
    data: Py<PyBytes>,
    position: Position,
    needs_digest: bool,
    continues: bool,
    is_revealed: Option<Arc<AtomicBool>>,
    event_type: OnceLock<Py<PyAny>>,
    source: OnceLock<Py<PyAny>>,
    tags: OnceLock<Py<PyAny>>,
    position_text: OnceLock<Py<PyAny>>,
}

impl Stored {
    fn position(&self, py: Python<'_>) -> Position {
        if !self.needs_digest {
            return self.position;
        }
        self.position.with_event(&[&self.head, self.data.as_bytes(py)].concat())
    }

    fn field(&self, py: Python<'_>, name: Name) -> PyResult<Py<PyAny>> {
        let is_estimate = matches!(name, Name::Seq | Name::Position | Name::Time | Name::Continues);
        if is_estimate && let Some(is_revealed) = &self.is_revealed {
            is_revealed.store(true, Ordering::SeqCst);
        }

        let event = || decoded(&self.head);
        match name {
            Name::Type => cached(py, &self.event_type, || event().event_type.into_py_any(py)),
            Name::Source => cached(py, &self.source, || event().source.into_py_any(py)),
            Name::Tags => {
                cached(py, &self.tags, || PyTuple::new(py, Vec::from_iter(event().tags))?.into_py_any(py))
            }
            Name::Data => Ok(self.data.clone_ref(py).into_any()),
            Name::Seq => self.position.seq().get().into_py_any(py),
            Name::Position => {
                cached(py, &self.position_text, || self.position(py).to_string().into_py_any(py))
            }
            Name::Time => event().timestamp.as_millis().into_py_any(py),
            Name::Continues => self.continues.into_py_any(py),
            Name::IsErased => EventFraming::is_erased(&self.head).into_py_any(py),
        }
    }
}

#[pymethods]
impl Stored {
    /// Returns all attributes. Only an erased event has `_is_erased`.
    fn attributes<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let attributes = PyDict::new(py);
        for (text, name) in NAMES {
            if name != Name::IsErased || EventFraming::is_erased(&self.head) {
                attributes.set_item(text, self.field(py, name)?)?;
            }
        }
        Ok(attributes)
    }
}

/// Creates the value outside the cell's lock, because any allocation can let another thread run.
fn cached(
    py: Python<'_>,
    cell: &OnceLock<Py<PyAny>>,
    create: impl FnOnce() -> PyResult<Py<PyAny>>,
) -> PyResult<Py<PyAny>> {
    if let Some(value) = cell.get() {
        return Ok(value.clone_ref(py));
    }
    let value = create()?;
    Ok(cell.get_or_init(|| value).clone_ref(py))
}

/// The descriptor of one attribute.
#[pyclass(frozen)]
pub struct Field(Name);

#[pymethods]
impl Field {
    #[new]
    fn new(text: &str) -> PyResult<Self> {
        let found = NAMES.into_iter().find(|(known, _)| *known == text);
        found.map(|(_, name)| Self(name)).ok_or_else(|| PyValueError::new_err("an event has no such field"))
    }

    fn __get__(&self, event: &Bound<'_, PyAny>, _class: &Bound<'_, PyAny>) -> PyResult<Py<PyAny>> {
        if event.is_none() {
            // A dataclass would take any value for the default of the field.
            return Err(PyAttributeError::new_err("only an event has this field, and not its class"));
        }
        let py = event.py();
        event.getattr(intern!(py, "_stored"))?.cast::<Stored>()?.get().field(py, self.0)
    }
}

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

/// The getter of `StoredEvent.content`.
#[pyfunction]
pub fn content_in<'py>(event: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    let py = event.py();
    let data = match event.getattr_opt(intern!(py, "_stored"))? {
        Some(stored) => stored.cast::<Stored>()?.get().data.bind(py).clone(),
        None => event.getattr(intern!(py, "data"))?.cast_into()?,
    };
    Ok(content(data))
}

/// Creates a `StoredEvent` without its constructor.
pub fn stored_event<'py>(
    py: Python<'py>,
    placed: &Placed,
    is_revealed: Option<Arc<AtomicBool>>,
) -> PyResult<Bound<'py, PyAny>> {
    static NEW: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    static SET: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

    let payload = placed.event().payload;
    let stored = Stored {
        head: placed.frame[..placed.frame.len() - payload.len()].into(),
        data: PyBytes::new(py, payload).unbind(),
        position: placed.position,
        needs_digest: placed.needs_digest,
        continues: placed.continues,
        is_revealed,
        event_type: OnceLock::new(),
        source: OnceLock::new(),
        tags: OnceLock::new(),
        position_text: OnceLock::new(),
    };
    let event = NEW.import(py, "strandline._values", "new_stored_event")?.call0()?;
    SET.import(py, "strandline._values", "set_stored")?.call1((&event, stored))?;
    Ok(event)
}
