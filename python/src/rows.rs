//! The events of a page. They stay in their frames until they reach Python or the socket, which saves a copy of
//! each field.

use bytes::Bytes;
use pyo3::prelude::*;
use pyo3::types::{PyList, PyString, PyTuple};
use serde::{Deserialize, Serialize, Serializer};
use strandline::raw::Framing as _;
use strandline::{EventFraming, Tags};

use crate::request::Row;

/// Python and the socket get both forms as a list of [`Row`].
#[derive(Deserialize)]
#[serde(from = "Vec<Row>")]
pub enum Rows {
    /// The verified frames of a page of the core.
    Frames(Vec<Bytes>),
    /// The rows that a guest has received from the owner.
    Received(Vec<Row>),
}

impl Rows {
    /// Returns for each event whether it is erased.
    #[cfg(unix)]
    pub fn erased_flags(&self) -> Vec<bool> {
        match self {
            Self::Frames(frames) => frames.iter().map(|frame| EventFraming::is_erased(frame)).collect(),
            Self::Received(rows) => rows.iter().map(|Row(.., is_erased)| *is_erased).collect(),
        }
    }
}

impl From<Vec<Row>> for Rows {
    fn from(rows: Vec<Row>) -> Self {
        Self::Received(rows)
    }
}

impl Serialize for Rows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Frames(frames) => serializer.collect_seq(frames.iter().map(|frame| row_of(frame))),
            Self::Received(rows) => rows.serialize(serializer),
        }
    }
}

impl<'py> IntoPyObject<'py> for Rows {
    type Target = PyList;
    type Output = Bound<'py, PyList>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        match self {
            Self::Frames(frames) => list_of(py, &frames),
            Self::Received(rows) => PyList::new(py, rows),
        }
    }
}

fn row_of(frame: &[u8]) -> Row {
    let event = EventFraming::decode(frame).expect("a page has only valid frames");
    let tags = event.tags;
    let is_erased = tags.is_erased();
    let tags = tags.iter().map(String::from).collect();
    let time = event.timestamp.as_millis();
    Row(
        event.seq.get(),
        event.event_type.into(),
        event.source.into(),
        event.payload.into(),
        tags,
        time,
        is_erased,
    )
}

/// Returns a tuple with the fields of a [`Row`] for each frame.
fn list_of<'py>(py: Python<'py>, frames: &[Bytes]) -> PyResult<Bound<'py, PyList>> {
    let new_string = |text: &str| Ok(PyString::new(py, text));
    let new_tuple = |tags: Tags| PyTuple::new(py, Vec::from_iter(tags));
    let mut previous_type = Previous(None);
    let mut previous_source = Previous(None);
    let mut previous_tags = Previous(None);

    let rows = PyList::empty(py);
    for frame in frames {
        let event = EventFraming::decode(frame).expect("a page has only valid frames");
        let tags = event.tags;
        rows.append((
            event.seq.get(),
            previous_type.reuse_or(event.event_type, new_string)?,
            previous_source.reuse_or(event.source, new_string)?,
            event.payload,
            previous_tags.reuse_or(tags, new_tuple)?,
            event.timestamp.as_millis(),
            tags.is_erased(),
        ))?;
    }
    Ok(rows)
}

/// A field of the previous event, and its immutable Python object. Events of one query often have equal fields.
struct Previous<Field, Object>(Option<(Field, Object)>);

impl<Field: Copy + PartialEq, Object> Previous<Field, Object> {
    /// Returns the previous object if the field is equal, and otherwise a new one.
    fn reuse_or(
        &mut self,
        field: Field,
        create: impl FnOnce(Field) -> PyResult<Object>,
    ) -> PyResult<&Object> {
        let object = match self.0.take() {
            Some((previous, object)) if previous == field => object,
            _ => create(field)?,
        };
        let (_, object) = self.0.insert((field, object));
        Ok(object)
    }
}
