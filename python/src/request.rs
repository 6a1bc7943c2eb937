//! The two calls of a journal, and their answers. They are the same within a process and between processes.
//!
//! If you change one of these types, raise `PROTOCOL` in `strandline/_link.py`.

use pyo3::prelude::*;
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Kind};

/// An alternative of a query: sources, types, tags, and a domain.
pub type Item = (Vec<String>, Vec<String>, Vec<String>, Option<u8>);

/// A query, the number after which it applies, and a position that the journal must still have.
pub type Scope = (Vec<Item>, u64, Option<String>);

/// Type, source, payload, tags and domain.
#[derive(FromPyObject, Serialize, Deserialize)]
pub struct Draft(pub String, pub String, #[serde(with = "serde_bytes")] pub Vec<u8>, pub Vec<String>, pub u8);

/// Number, type, source, payload, tags and milliseconds.
#[derive(IntoPyObject, Serialize, Deserialize)]
pub struct Row(
    pub u64,
    pub String,
    pub String,
    #[serde(with = "serde_bytes")] pub Vec<u8>,
    pub Vec<String>,
    pub i64,
);

#[derive(Serialize, Deserialize)]
pub struct Read {
    pub scope: Scope,
    pub before: Option<u64>,
    pub limit: usize,
    pub backwards: bool,
    /// Waits a moment if the journal ends where the scope begins.
    pub waits: bool,
}

#[derive(Serialize, Deserialize)]
pub enum Call {
    Read(Read),
    Append(Vec<Draft>, Option<Scope>),
}

#[pyclass(frozen)]
#[derive(Serialize, Deserialize)]
pub struct Request {
    pub journal: String,
    pub call: Call,
}

#[derive(IntoPyObject, Serialize, Deserialize)]
pub enum Answer {
    /// Events, whether more may follow, and the number and the position at which the whole selection ends.
    Page(Vec<Row>, bool, u64, String),
    /// The first new number, and the one after the last.
    Appended(u64, u64),
}

#[pymethods]
impl Request {
    #[staticmethod]
    fn read(
        journal: String,
        scope: Scope,
        before: Option<u64>,
        limit: usize,
        backwards: bool,
        waits: bool,
    ) -> Self {
        Self { journal, call: Call::Read(Read { scope, before, limit, backwards, waits }) }
    }

    #[staticmethod]
    fn append(journal: String, events: Vec<Draft>, condition: Option<Scope>) -> Self {
        Self { journal, call: Call::Append(events, condition) }
    }

    #[getter]
    fn is_append(&self) -> bool {
        matches!(self.call, Call::Append(..))
    }

    fn encode(&self) -> Vec<u8> {
        frame(self)
    }
}

/// Returns a message after its length, which has eight bytes.
pub fn frame(message: &impl Serialize) -> Vec<u8> {
    let mut frame = postcard::to_extend(message, vec![0; 8]).expect("a vector can grow");
    let length = frame.len() as u64 - 8;
    frame[..8].copy_from_slice(&length.to_le_bytes());
    frame
}

/// Returns the answer of another process, or raises its failure.
#[pyfunction]
pub fn decode(answer: &[u8]) -> Result<Answer, Failure> {
    postcard::from_bytes(answer).map_err(|error| {
        Kind::Unconfirmed.with(format!("the owner's answer is invalid: {error}; restart it"))
    })?
}
