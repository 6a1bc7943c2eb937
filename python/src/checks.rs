//! Checks the texts and the events of a program. Each error begins with the name of its argument.
//!
//! Nothing here iterates over a generator. A thread that runs Python code below Rust would abort an exiting interpreter.

use std::fmt::Display;

use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyByteArray, PyBytes, PyDict, PyList, PyMemoryView, PyString, PyTuple, PyType};
use strandline::core::store::erase::Copies;

/// Anything above this is refused before it is copied. The journal checks the exact limit of a batch, which is lower.
pub const BYTES_MAX: usize = 17 << 20;
/// The size of a frame without its texts and its payload.
const HEADER_BYTES: usize = 34;

fn wrong(name: impl Display, expected: &str, value: &Bound<'_, PyAny>) -> PyErr {
    match value.get_type().name() {
        Ok(kind) => PyTypeError::new_err(format!("{name} must be {expected}, not {kind}")),
        Err(error) => error,
    }
}

/// Returns the text in UTF-8. Borrowing that would leave a copy in each string that is not ASCII.
fn check_text<'py>(name: impl Display, value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    let text = value.cast::<PyString>().map_err(|_| wrong(&name, "str", value))?;
    let characters = text.len()?;
    if characters > BYTES_MAX {
        let message = format!("{name} has {characters} characters, which no event can hold; shorten it");
        return Err(PyValueError::new_err(message));
    }
    text.encode_utf8().map_err(|error| {
        PyValueError::new_err(format!("{name} must be valid Unicode: {}", error.value(value.py())))
    })
}

#[pyfunction]
pub fn text<'py>(name: &str, value: Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    check_text(name, &value)?;
    Ok(value)
}

/// Takes a text, a list or a tuple. A single text counts as one, and not as its characters.
#[pyfunction]
pub fn texts<'py>(name: &str, value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyTuple>> {
    if value.is_instance_of::<PyString>() {
        check_text(name, value)?;
        return PyTuple::new(value.py(), [value]);
    }
    let items = match (value.cast_exact::<PyTuple>(), value.cast::<PyList>()) {
        (Ok(tuple), _) => tuple.clone(),
        (_, Ok(list)) => list.to_tuple(),
        _ => return Err(wrong(name, "str or a list of str", value)),
    };

    let mut size = 0;
    for (index, item) in items.iter().enumerate() {
        check_text(format_args!("{name}[{index}]"), &item)?;
        size += item.len()? + 1;
        if size > BYTES_MAX {
            let message = format!("{name} has more than 16 MiB of text; pass fewer or shorter values");
            return Err(PyValueError::new_err(message));
        }
    }
    Ok(items)
}

/// Checks the arguments of an `Event`, and stores them in its dictionary.
#[pyfunction]
pub fn fill_event<'py>(
    fields: &Bound<'py, PyDict>,
    event_type: Bound<'py, PyAny>,
    source: Bound<'py, PyAny>,
    data: Bound<'py, PyAny>,
    tags: &Bound<'py, PyAny>,
) -> PyResult<()> {
    let py = fields.py();
    fields.set_item(intern!(py, "type"), text("type", event_type)?)?;
    fields.set_item(intern!(py, "source"), text("source", source)?)?;
    fields.set_item(intern!(py, "data"), payload(data)?)?;
    fields.set_item(intern!(py, "tags"), texts("tags", tags)?)
}

fn payload(data: Bound<'_, PyAny>) -> PyResult<Bound<'_, PyAny>> {
    let is_text = data.is_instance_of::<PyString>();
    let is_binary = data.is_instance_of::<PyBytes>()
        || data.is_instance_of::<PyByteArray>()
        || data.is_instance_of::<PyMemoryView>();
    if !is_text && !is_binary {
        return Err(wrong("data", "bytes or str, such as the result of json.dumps", &data));
    }
    // Each append refuses an event that is too large, so a copy would only waste memory.
    if data.is_exact_instance_of::<PyBytes>() || size_of(&data)? > BYTES_MAX {
        return Ok(data);
    }
    if is_text {
        return check_text("data", &data).map(Bound::into_any);
    }
    data.py().get_type::<PyBytes>().call1((&data,))
}

fn size_of(data: &Bound<'_, PyAny>) -> PyResult<usize> {
    if data.is_instance_of::<PyMemoryView>() { data.getattr("nbytes")?.extract() } else { data.len() }
}

/// Returns a lower limit for the stored size of an event.
#[pyfunction]
pub fn event_size(
    event_type: &Bound<'_, PyAny>,
    source: &Bound<'_, PyAny>,
    data: &Bound<'_, PyAny>,
    tags: &Bound<'_, PyAny>,
) -> PyResult<usize> {
    let mut size = HEADER_BYTES + event_type.len()? + source.len()? + size_of(data)?;
    for tag in tags.try_iter()? {
        size += tag?.len()?.max(1);
    }
    Ok(size)
}

#[pyfunction]
pub fn check_size(name: &str, size: usize) -> PyResult<()> {
    if size > BYTES_MAX {
        let advice = "append fewer or smaller events at once";
        return Err(PyValueError::new_err(format!(
            "{name}: an atomic batch may have at most 16 MiB; {advice}"
        )));
    }
    Ok(())
}

/// Returns the drafts of new events, and whether one of them may be a copy, or forged.
#[pyfunction]
pub fn drafts_of<'py>(name: &str, events: &Bound<'py, PyList>) -> PyResult<(Bound<'py, PyList>, bool)> {
    static EVENT: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    let py = events.py();
    let class = EVENT.import(py, "strandline._values", "Event")?;

    let drafts = PyList::empty(py);
    let mut size = 0;
    let mut may_have_copies = false;
    for (index, event) in events.iter().enumerate() {
        if !event.is_instance(class)? {
            let is_typed = event.hasattr("_event_type")?;
            let expected = if is_typed { "the Event that encode() returns" } else { "Event" };
            return Err(wrong(format_args!("{name}[{index}]"), expected, &event));
        }
        let event_type = event.getattr(intern!(py, "type"))?;
        let source = event.getattr(intern!(py, "source"))?;
        let data = event.getattr(intern!(py, "data"))?;
        let tags = event.getattr(intern!(py, "tags"))?;
        size += event_size(&event_type, &source, &data, &tags)?;
        check_size(name, size)?;

        let has_numbered_type = Copies::TYPES.contains(&event_type.cast::<PyString>()?.to_str()?);
        may_have_copies |= has_numbered_type || !event.is_exact_instance(class);
        drafts.append((event_type, source, data, tags, 1))?;
    }
    Ok((drafts, may_have_copies))
}
