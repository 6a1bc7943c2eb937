//! One request to a server, without its I/O. The messages, and the choice of what to repeat, are those of the Rust client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use pyo3::prelude::*;
use strandline::core::Monotonic;
use strandline::core::remote::{
    self, After, Answer, Append, Attempts, CallId, Cause, Expectation, Failure as Refusal, Heard,
    InvalidRequest, Nodes, Page, Read, Reply, Request, STORE_HEADER, Verdict,
};
use strandline::{EventFraming, Framing as _, Seq};

use crate::binding::Binding;
use crate::failure::{Failure, Kind};
use crate::journals::locked;
use crate::request::{Draft, Item, Row, checked, query_of};
use crate::wire;

/// A position, or a number.
#[derive(FromPyObject)]
pub enum Place {
    Position(String),
    Number(u64),
}

/// The fields of `Read` in `strandline/_server/client.py`.
#[derive(FromPyObject)]
pub struct ReadFields(Vec<Item>, Place, Option<u64>, Option<usize>, bool, Option<u64>, bool);

/// The fields of `Request` in the same file: reads, events, the place after which an earlier attempt would be, the id
/// of a turn, freshness and the wait.
#[derive(FromPyObject)]
pub struct RequestFields(Vec<ReadFields>, Option<Vec<Draft>>, Option<Place>, Option<u128>, bool, u64);

/// The fields of `Page` in `strandline/_store.py`.
#[derive(IntoPyObject)]
pub struct PageFields(Vec<Row>, bool, u64, String, Vec<u64>, Vec<u64>, BTreeMap<u64, String>, String);

/// The fields of `Answer` in `strandline/_server/client.py`.
#[derive(IntoPyObject)]
pub struct AnswerFields(Vec<PageFields>, String, bool, Option<u64>, Option<u64>, bool);

/// A request, and its attempts so far.
#[pyclass]
pub struct Exchange {
    request: Request,
    attempts: Attempts,
    began: Instant,
    binding: Arc<Mutex<remote::Binding>>,
    /// The expectation of the current attempt.
    sent: Option<Expectation>,
    /// The message for the log, if this attempt has moved the handle to another history.
    #[pyo3(get)]
    warning: Option<String>,
    /// The seconds to wait before the next attempt.
    #[pyo3(get)]
    pause: f64,
}

#[pymethods]
impl Exchange {
    /// `id` must be random. `nodes` has their number, and the one to ask first.
    #[new]
    fn new(
        fields: RequestFields,
        id: u128,
        binding: &Binding,
        nodes: (usize, usize),
        timeout_ms: u64,
    ) -> Result<Self, Failure> {
        let RequestFields(reads, events, searched_after, turn, is_fresh, wait_ms) = fields;
        let (count, preferred) = nodes;
        let binding = Arc::clone(&binding.0);
        let request = Request {
            reads: reads.into_iter().map(read_of).collect::<Result<_, _>>()?,
            append: events.map(|events| append_of(id, &events, searched_after)).transpose()?,
            turn: turn.map(CallId),
            is_fresh,
            wait_ms,
            store: locked(&binding).member(),
        };
        request.check().map_err(|error| Kind::ValueError.with(format!("query: {error}")))?;
        let attempts = Attempts::new(&request, Nodes { count, preferred }, timeout_ms, Monotonic::default());
        Ok(Self { request, attempts, began: Instant::now(), binding, sent: None, warning: None, pause: 0.0 })
    }

    fn body(&self) -> Vec<u8> {
        wire::request::encode(&self.request)
    }

    /// Begins an attempt. Returns the line of the header that names the expected store, if one is known.
    fn begin_attempt(&mut self) -> Vec<u8> {
        self.warning = None;
        self.sent = locked(&self.binding).expectation();
        let line = self.sent.as_ref().map(|expectation| format!("{STORE_HEADER}: {expectation}\r\n"));
        line.unwrap_or_default().into_bytes()
    }

    /// The node of the next attempt.
    #[getter]
    fn node(&self) -> usize {
        self.attempts.node()
    }

    /// The seconds after which that node counts as silent.
    #[getter]
    fn limit(&self) -> f64 {
        self.attempts.limit_ms(self.now()) as f64 / 1000.0
    }

    /// Lets the request end soon, unless its events may be stored.
    fn hurry(&mut self) {
        self.attempts.hurry(self.now());
    }

    /// Returns the answer in a response, or `None` if the request must be repeated.
    fn note_response(
        &mut self,
        node: &str,
        status: u16,
        body: &[u8],
        identity: &str,
    ) -> Result<Option<AnswerFields>, Failure> {
        let reply = Reply { answer: self.answer_in(status, body), statement: identity.parse().ok() };
        let heard = locked(&self.binding).hear(self.sent.as_ref(), reply);
        match heard {
            Heard::Answer(answer) => return Ok(Some(fields_of(answer))),
            Heard::Failure(refusal) => self.note(node, refusal)?,
            Heard::Moved { warning, may_take_effect } => {
                self.attempts.note_move(may_take_effect, self.now());
                self.warning = warning;
                self.pause = 0.0;
            }
        }
        Ok(None)
    }

    /// Notes an attempt without a response. `Ok` means that the request must be repeated.
    fn note_failure(
        &mut self,
        node: &str,
        message: String,
        is_lasting: bool,
        was_sent: bool,
    ) -> Result<(), Failure> {
        let cause = if is_lasting { Cause::Refused } else { Cause::Temporary };
        self.note(node, Refusal { cause, message, may_take_effect: was_sent })
    }
}

impl Exchange {
    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.began.elapsed().as_millis() as u64)
    }

    fn answer_in(&self, status: u16, body: &[u8]) -> Result<Answer, Refusal> {
        if status != 200 {
            return Err(wire::refusal::parse(status, body, |detail| describe(status, detail)));
        }
        let why = match wire::answer::parse(body) {
            Ok(answer) if answer.fits(&self.request) => return Ok(answer),
            Ok(_) => "it does not fit the request".into(),
            Err(why) => why,
        };
        let message = format!("the answer is not that of a store ({why}); check the address");
        Err(Refusal { cause: Cause::Refused, message, may_take_effect: true })
    }

    fn note(&mut self, node: &str, refusal: Refusal) -> Result<(), Failure> {
        // A fork has the random keys of its parent.
        let random = strandline::random_seed() ^ u64::from(std::process::id());
        let verdict = self.attempts.note(&refusal, self.now(), random);
        let mut message = format!("{node}: {}", refusal.message);
        if refusal.cause == Cause::Temporary {
            message = format!(
                "gave up after {:.0?}, because no server could answer: {message}",
                self.began.elapsed()
            );
        }
        match verdict {
            Verdict::Repeat { pause_ms } => self.pause = pause_ms as f64 / 1000.0,
            Verdict::Fail => return Err(self.failure_of(refusal.cause, message)),
            Verdict::Unconfirmed => {
                let advice = "the events may be stored, so repeat the call only with a rule or a condition that would notice them";
                return Err(Kind::Unconfirmed.with(format!("{message}; {advice}")));
            }
        }
        Ok(())
    }

    fn failure_of(&self, cause: Cause, message: String) -> Failure {
        let kind = match cause {
            Cause::Invalid | Cause::TooLong => {
                let argument = if self.request.append.is_some() { "events" } else { "query" };
                return Kind::ValueError.with(format!("{argument}: {message}"));
            }
            Cause::StalePosition => Kind::StalePosition,
            Cause::MissingEvents => Kind::MissingEvents,
            Cause::Corrupt => Kind::Corrupt,
            Cause::Storage => Kind::StorageError,
            Cause::Refused => Kind::Refused,
            Cause::Temporary => Kind::Unavailable,
        };
        kind.with(message)
    }
}

/// Returns the message for a refusal that does not come from the store's route. A proxy gives no `detail`.
fn describe(status: u16, detail: Option<&str>) -> String {
    let remedy = match (detail, status) {
        (Some(detail), 401) => {
            return format!("{detail}; in Python, pass the token of this server to `open` as token=");
        }
        (Some(detail), _) => return format!("the server answered {status}: {detail}"),
        (None, 300..=399) => "the client follows no redirect, so correct the address",
        (None, 400) => "check whether the address needs https://",
        (None, 401 | 403) => "check the access rules of the proxy",
        (None, 404 | 405) => "check the path in the address",
        (None, 413) => "raise its limit for bodies, such as `client_max_body_size` of nginx",
        (None, 500..) => "check that the server runs, and that the proxy reaches it",
        (None, _) => "see its log",
    };
    format!("the answer has the status {status}, and is probably from a proxy; {remedy}")
}

fn after_of(place: Place) -> Result<After, Failure> {
    match place {
        Place::Number(seq) => Ok(After::Number(Seq::new(seq))),
        Place::Position(text) => text
            .parse()
            .map(After::Position)
            .map_err(|error| Kind::ValueError.with(format!("after: {error}"))),
    }
}

fn read_of(fields: ReadFields) -> Result<Read, Failure> {
    let ReadFields(items, after, before, limit, is_backwards, start, has_positions) = fields;
    Ok(Read {
        query: query_of(&items),
        after: after_of(after)?,
        before: before.map(Seq::new),
        limit,
        is_backwards,
        start: start.map(Seq::new),
        has_positions,
    })
}

fn append_of(id: u128, events: &[Draft], searched_after: Option<Place>) -> Result<Append, Failure> {
    let invalid = |error: InvalidRequest| Kind::ValueError.with(format!("events: {error}"));
    let append = Append::new(CallId(id), checked(events)?).map_err(invalid)?;
    match searched_after {
        Some(place) => Ok(append.searched_after(after_of(place)?)),
        None => Ok(append),
    }
}

fn fields_of(answer: Answer) -> AnswerFields {
    AnswerFields(
        answer.pages.iter().map(page_fields).collect(),
        answer.cursor.to_string(),
        answer.is_fresh,
        answer.stored.map(Seq::get),
        answer.conflict.map(Seq::get),
        answer.has_turn,
    )
}

fn page_fields(page: &Page) -> PageFields {
    let rows = page.frames.iter().map(|frame| row_of(frame)).collect();
    let ends = page.positions.iter().map(|event| event.batch_end.seq().get()).collect();
    let mut linked = Vec::new();
    for pair in page.positions.windows(2) {
        if pair[0].batch_end == pair[1].batch_end {
            linked.push(pair[0].own.seq().min(pair[1].own.seq()).get());
        }
    }
    let end = page.position.seq().get();
    let position = page.position.to_string();
    let irregular = irregular_positions(page, &position);
    PageFields(rows, page.has_more, end, position, linked, ends, irregular, page.cursor.to_string())
}

/// Returns the positions that differ from that of the page in more than their number.
fn irregular_positions(page: &Page, usual: &str) -> BTreeMap<u64, String> {
    let history = usual.trim_start_matches(|c: char| c.is_ascii_digit());
    let mut irregular = BTreeMap::new();
    for position in page.positions.iter().flat_map(|event| [event.own, event.batch_end]) {
        let text = position.to_string();
        if !text.ends_with(history) {
            irregular.insert(position.seq().get(), text);
        }
    }
    irregular
}

fn row_of(frame: &[u8]) -> Row {
    let event = EventFraming::decode(frame).expect("the parser of the answer has encoded this frame");
    let tags = EventFraming::tags(frame).iter().map(String::from).collect();
    let time = event.timestamp.as_millis();
    Row(event.seq.get(), event.event_type.into(), event.source.into(), event.payload.into(), tags, time)
}
