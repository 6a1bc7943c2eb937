//! The answers of an owner: their form on the socket, and in Python. Only add variants, and only at the end.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use strandline::core::storage::CallId;
use strandline::raw::Framing as _;
use strandline::{Event, EventFraming, OwnedDraft, Position, Seq, Timestamp};

use crate::failure::{Failure, Kind};
use crate::pages::parse_position;
use crate::request::{NEVER_ERASED, Row};
use crate::rows::{Placed, Rows, decoded};

/// The newest version of frames without tags. With tags, the source of an old event could turn into some.
const UNTAGGED_VERSION: u8 = 5;

#[derive(Serialize, Deserialize)]
pub enum OwnerAnswer {
    /// Events, whether more may follow, and the number and the position at which the whole selection ends.
    Page(SentRows, bool, u64, String),
    /// The first new number, and the one after the last. They are equal if the caller must wait for a turn.
    Appended(u64, u64),
    /// No owner sends this. It keeps the numbers of the later variants.
    LinkedPage(SentRows, bool, u64, String, Vec<u64>),
    /// A random number for this opening of the journal, and its end as a number and a position. `None` if the caller
    /// must wait for its turn.
    Begun(Option<(u64, u64, String)>),
    /// A random number for the owner, and the tickets whose wait has ended.
    Notices(u64, Vec<u64>),
    /// `None` if the journal exists, and otherwise the journals that do.
    Opened(Option<Vec<String>>),
    Done(bool),
    /// A page, those of its events after which another event of the same atomic batch matches, and for each event the
    /// last number of its batch.
    BatchedPage(SentRows, bool, u64, String, Vec<u64>, Vec<u64>),
    /// The fields of `Begun`, and the id of the newest erasure.
    BegunAfterErasure(u64, u64, String, u64),
    /// A batched page, some positions by their numbers, and the position of each of its events.
    PositionedPage(SentRows, bool, u64, String, Vec<u64>, Vec<u64>, BTreeMap<u64, String>, Vec<SentPosition>),
    /// The same fields as `BegunAfterErasure`, if the caller's cached state is current.
    BegunUnchanged(u64, u64, String, u64),
}

/// The socket gets both forms as a list of [`Row`].
#[derive(Deserialize)]
#[serde(from = "Vec<Row>")]
pub enum SentRows {
    /// The verified frames of a page of the core.
    Frames(Vec<Bytes>),
    /// The rows that a guest has received from the owner.
    Received(Vec<Row>),
}

/// The socket gets its text. [`encode`] first adds the digest of its event.
pub struct SentPosition(pub Position);

impl OwnerAnswer {
    fn rows_mut(&mut self) -> Option<&mut SentRows> {
        match self {
            Self::Page(rows, ..) | Self::BatchedPage(rows, ..) | Self::PositionedPage(rows, ..) => Some(rows),
            _ => None,
        }
    }
}

/// Python gets the fields of `Page` or `Moment` of `strandline/_store.py`, whichever release has answered.
impl<'py> IntoPyObject<'py> for OwnerAnswer {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        match self {
            Self::Page(rows, has_more, end, position)
            | Self::LinkedPage(rows, has_more, end, position, _) => {
                let rows = rows.placed(&position, Vec::new(), &[], &[])?;
                (rows, has_more, end, position).into_bound_py_any(py)
            }
            Self::BatchedPage(rows, has_more, end, position, linked, ends) => {
                let rows = rows.placed(&position, linked, &ends, &[])?;
                (rows, has_more, end, position).into_bound_py_any(py)
            }
            Self::PositionedPage(rows, has_more, end, position, linked, ends, others, positions) => {
                let rows = rows.placed(&position, linked, &ends, &positions)?;
                (rows, has_more, end, position, others).into_bound_py_any(py)
            }
            Self::Begun(None) => Ok(py.None().into_bound(py)),
            Self::Begun(Some((opening, end, position))) => {
                (opening, end, position, NEVER_ERASED).into_bound_py_any(py)
            }
            Self::BegunAfterErasure(opening, end, position, erasure) => {
                (opening, end, position, erasure).into_bound_py_any(py)
            }
            Self::BegunUnchanged(opening, end, position, erasure) => {
                (opening, end, position, erasure, true).into_bound_py_any(py)
            }
            Self::Appended(first, end) => (first, end).into_bound_py_any(py),
            Self::Notices(owner, tickets) => (owner, tickets).into_bound_py_any(py),
            Self::Opened(others) => others.into_bound_py_any(py),
            Self::Done(is_done) => is_done.into_bound_py_any(py),
        }
    }
}

impl SentRows {
    /// Combines the events with as much of their places as the owner has stated.
    fn placed(
        self,
        end: &str,
        mut linked: Vec<u64>,
        batch_ends: &[u64],
        positions: &[SentPosition],
    ) -> Result<Rows, Failure> {
        let needs_digest = matches!(self, Self::Frames(_)) && !positions.is_empty();
        let frames = match self {
            Self::Frames(frames) => frames,
            Self::Received(rows) => frames_of(rows),
        };
        let end = parse_position(end)?;
        linked.sort_unstable();
        let place = |(index, frame)| {
            let mut placed = Placed { needs_digest, ..Placed::unlinked(frame, end) };
            placed.continues = linked.binary_search(&placed.position.seq().get()).is_ok();
            placed.batch_end = batch_ends.get(index).map_or(placed.batch_end, |end: &u64| Seq::new(*end));
            placed.position = positions.get(index).map_or(placed.position, |sent: &SentPosition| sent.0);
            placed
        };
        Ok(Rows::new(frames.into_iter().enumerate().map(place).collect()))
    }
}

impl From<Vec<Row>> for SentRows {
    fn from(rows: Vec<Row>) -> Self {
        Self::Received(rows)
    }
}

impl Serialize for SentRows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Frames(frames) => serializer.collect_seq(frames.iter().map(|frame| row_of(frame))),
            Self::Received(rows) => rows.serialize(serializer),
        }
    }
}

impl Serialize for SentPosition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.to_string())
    }
}

impl<'de> Deserialize<'de> for SentPosition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&str>::deserialize(deserializer)?.parse().map(Self).map_err(de::Error::custom)
    }
}

fn row_of(frame: &[u8]) -> Row {
    let event = decoded(frame);
    let tags = event.tags.iter().map(String::from).collect();
    let time = event.timestamp.as_millis();
    let Event { seq, event_type, source, payload, .. } = event;
    Row(seq.get(), event_type.into(), source.into(), payload.into(), tags, time, event.is_erased())
}

fn frames_of(rows: Vec<Row>) -> Vec<Bytes> {
    let mut buffer = BytesMut::new();
    let frame_of = |Row(seq, name, source, payload, tags, millis, is_erased)| {
        let layout =
            EventFraming::layout(if tags.is_empty() { UNTAGGED_VERSION } else { EventFraming::VERSION_MAX });
        // A frame hides one such tag, and the owner has left that one out.
        let hidden = tags.last().filter(|tag| CallId::of_tag(tag).is_some()).cloned();
        let draft = OwnedDraft::new(name, source, payload).tagged(tags.into_iter().chain(hidden));
        let draft = if is_erased { draft.erased(None) } else { draft };
        let time = Timestamp::from_millis(millis);
        EventFraming::encode(layout, Seq::new(seq), time, draft.as_draft(), &mut buffer);
        buffer.split().freeze()
    };
    rows.into_iter().map(frame_of).collect()
}

/// Encodes an answer. If it has erased events, a flag for each of its rows follows it.
#[cfg(unix)]
pub fn encode(mut answer: Result<OwnerAnswer, Failure>) -> Vec<u8> {
    use crate::request::frame;

    if let Ok(OwnerAnswer::PositionedPage(SentRows::Frames(frames), .., positions)) = &mut answer {
        for (SentPosition(position), frame) in positions.iter_mut().zip(frames) {
            *position = position.with_event(frame);
        }
    }

    let flags = match answer.as_mut().ok().and_then(OwnerAnswer::rows_mut) {
        Some(SentRows::Frames(frames)) => frames.iter().map(|frame| EventFraming::is_erased(frame)).collect(),
        _ => Vec::new(),
    };
    if flags.contains(&true) { frame(&(answer, flags)) } else { frame(&answer) }
}

/// Returns the answer of another process, or raises its failure.
#[pyfunction]
pub fn decode(answer: &[u8]) -> Result<OwnerAnswer, Failure> {
    let invalid =
        |error| Kind::Unconfirmed.with(format!("the owner's answer is invalid: {error}; restart it"));
    let (answer, rest): (Result<OwnerAnswer, Failure>, _) =
        postcard::take_from_bytes(answer).map_err(invalid)?;
    let mut answer = answer?;
    if !rest.is_empty()
        && let Some(SentRows::Received(rows)) = answer.rows_mut()
    {
        let flags: Vec<bool> = postcard::from_bytes(rest).map_err(invalid)?;
        for (Row(.., is_erased), flag) in rows.iter_mut().zip(flags) {
            *is_erased = flag;
        }
    }
    Ok(answer)
}
