//! One request to a server, without its I/O. The messages, and the choice of what to repeat, are those of the Rust client.

use std::collections::BTreeMap;
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use strandline::Seq;
use strandline::core::remote::{self, AskedPause, Check, Next, Reply, STORE_HEADER, Traffic, Unanswered};
use strandline::core::storage::CallId;
use strandline::core::store::{
    After, Append, Cause, Failure as Refusal, InvalidRequest, Page, Read, Request, StoreAnswer,
};
use strandline_wire as wire;

use crate::client_state::{ClientState, call_timeout_of};
use crate::failure::{Failure, Kind};
use crate::pages::parse_position;
use crate::progress::{Seen, number_request};
use crate::request::{Draft, Item, checked, query_of};
use crate::rows::Rows;

/// A position, or a number.
#[derive(FromPyObject)]
pub enum Start {
    Position(String),
    Number(u64),
}

/// The fields of `Read` in `strandline/_server/client.py`.
#[derive(FromPyObject)]
pub struct ReadFields(Vec<Item>, Start, Option<u64>, Option<usize>, bool, Option<u64>, bool);

/// The fields of `Request` in the same file: reads, events, the place after which an earlier attempt would be, the id
/// of a turn, freshness and the wait.
#[derive(FromPyObject)]
pub struct RequestFields(Vec<ReadFields>, Option<Vec<Draft>>, Option<Start>, Option<u128>, bool, u64);

/// The fields of `Page` in `strandline/_store.py`.
#[derive(IntoPyObject)]
pub struct PageFields(Rows, bool, u64, String, BTreeMap<u64, String>, String, Seen);

/// The fields of `Answer` in `strandline/_server/client.py`.
#[derive(IntoPyObject)]
pub struct AnswerFields(Vec<PageFields>, String, bool, Option<u64>, Option<u64>, bool);

/// The fields of `Response` in `strandline/_server/connection.py`.
#[derive(FromPyObject)]
pub struct ResponseFields(u16, PyBackedBytes, PyBackedStr, Option<f64>, PyBackedStr);

/// The next step: the seconds of a pause, or an attempt with its address, its last headers and its body.
#[derive(IntoPyObject)]
pub enum Step {
    Pause(f64),
    Send(usize, Vec<u8>),
}

/// A request, and its attempts so far.
#[pyclass]
pub struct Exchange {
    request: Request,
    number: u64,
    state: remote::Exchange,
    client_state: Py<ClientState>,
}

#[pymethods]
impl Exchange {
    /// `id` must be random. The times are in seconds.
    #[new]
    fn new(
        fields: RequestFields,
        id: u128,
        client_state: Py<ClientState>,
        timeout: f64,
        waited: f64,
    ) -> Result<Self, Failure> {
        let RequestFields(reads, events, searched_after, turn, is_fresh, wait_ms) = fields;
        let request = Request {
            reads: reads.into_iter().map(read_of).collect::<Result<_, _>>()?,
            append: events.map(|events| append_of(id, &events, searched_after)).transpose()?,
            turn: turn.map(CallId),
            is_fresh,
            wait_ms,
            store: client_state.get().step(|client, _| client.binding.member()),
        };
        request.check().map_err(|error| Kind::ValueError.with(format!("query: {error}")))?;
        let call_timeout = call_timeout_of(timeout, waited);
        let state =
            client_state.get().step(|client, now| remote::Exchange::new(client, &request, call_timeout, now));
        Ok(Self { request, number: number_request(), state, client_state })
    }

    /// Returns the next step, or raises the error of the call.
    fn next_step(&mut self) -> Result<Step, Failure> {
        match self.client_state.get().step(|client, now| self.state.next(client, now)) {
            Next::End(unanswered) => Err(self.failure_of(unanswered)),
            Next::Pause(ms) => Ok(Step::Pause(ms as f64 / 1000.0)),
            Next::Send { address, expectation, wait_ms, .. } => {
                self.state.prepare(&mut self.request, wait_ms);
                let body = wire::request::encode(&self.request);
                let expected = expectation.map(|it| format!("{STORE_HEADER}: {it}\r\n")).unwrap_or_default();
                // All queries of Python hide the bookkeeping.
                let hide = format_args!("{}: {}\r\n", Request::HIDE_HEADER, Request::HIDE_BOOKKEEPING);
                let accept = format_args!("Accept: {}\r\n", wire::answer::ACCEPT);
                let headers = format!("Content-Length: {}\r\n{accept}{expected}{hide}\r\n", body.len());
                Ok(Step::Send(address, [headers.as_bytes(), &body].concat()))
            }
        }
    }

    /// Returns whether the current attempt continues, with these bytes so far.
    fn continues(&mut self, sent: u64, received: u64) -> bool {
        let traffic = Traffic { sent, received };
        let check = self.client_state.get().step(|client, now| self.state.check(client, traffic, now));
        matches!(check, Check::Wait(_))
    }

    /// Returns the answer in a response, or `None` if the request has another step.
    fn note_response(&mut self, response: ResponseFields) -> Option<AnswerFields> {
        let ResponseFields(status, body, identity, seconds, content_type) = response;
        let pause = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        if let Some(asked) = pause.and_then(|pause| AskedPause::of_response(status, &content_type, pause)) {
            self.client_state.get().step(|client, now| self.state.note_pause(client, asked, now));
        }
        let reply = Reply { answer: answer_in(status, &body), statement: identity.parse().ok() };
        self.hear(reply).map(|answer| fields_of(answer, self.number))
    }

    /// Notes an attempt without a response. A lasting failure before the request was sent is that of TLS.
    fn note_failure(&mut self, message: String, is_lasting: bool, was_sent: bool) {
        let cause = match (is_lasting, was_sent) {
            (false, _) => Cause::Temporary,
            (true, false) => Cause::Untrusted,
            (true, true) => Cause::Foreign,
        };
        self.hear(Refusal { cause, message, may_take_effect: was_sent }.into());
    }
}

impl Exchange {
    fn hear(&mut self, reply: Reply) -> Option<StoreAnswer> {
        // A fork has the random keys of its parent.
        let random = || strandline::random_seed() ^ u64::from(std::process::id());
        self.client_state.get().step(|client, now| self.state.hear(client, &self.request, reply, now, random))
    }

    fn failure_of(&self, unanswered: Unanswered) -> Failure {
        let Refusal { cause, message, .. } = unanswered.failure;
        if unanswered.may_be_stored {
            let advice = "the events may be stored, so repeat the call only with a rule or a condition that would notice them";
            return Kind::Unconfirmed.with(format!("{message}; {advice}"));
        }
        match Kind::of_cause(cause) {
            Kind::ValueError => {
                let argument = if self.request.append.is_some() { "events" } else { "query" };
                Kind::ValueError.with(format!("{argument}: {message}"))
            }
            kind => kind.with(message),
        }
    }
}

fn answer_in(status: u16, body: &[u8]) -> Result<StoreAnswer, Refusal> {
    if status != 200 {
        return Err(wire::refusal::parse(status, body, |detail| describe(status, detail)));
    }
    wire::answer::parse(bytes::Bytes::copy_from_slice(body)).map_err(|why| {
        let message = format!("the answer is not that of a store ({why}); check the address");
        Refusal { cause: Cause::Foreign, message, may_take_effect: true }
    })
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

fn after_of(place: Start) -> Result<After, Failure> {
    match place {
        Start::Number(seq) => Ok(After::Number(Seq::new(seq))),
        Start::Position(text) => parse_position(&text).map(After::Position),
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

fn append_of(id: u128, events: &[Draft], searched_after: Option<Start>) -> Result<Append, Failure> {
    let invalid = |error: InvalidRequest| Kind::ValueError.with(format!("events: {error}"));
    let append = Append::new(CallId(id), checked(events)?).map_err(invalid)?;
    match searched_after {
        Some(place) => Ok(append.searched_after(after_of(place)?)),
        None => Ok(append),
    }
}

fn fields_of(answer: StoreAnswer, request: u64) -> AnswerFields {
    let fields = |page| page_fields(page, Seen::of_page(page, answer.is_fresh, request));
    AnswerFields(
        answer.pages.iter().map(fields).collect(),
        answer.cursor.to_string(),
        answer.is_fresh,
        answer.stored.map(Seq::get),
        answer.conflict.map(Seq::get),
        answer.has_turn,
    )
}

fn page_fields(page: &Page, seen: Seen) -> PageFields {
    let end = page.position.seq().get();
    let position = page.position.to_string();
    let others = positions_of_batches(page);
    let cursor = page.cursor.to_string();
    PageFields(Rows::of_page(page), page.has_more, end, position, others, cursor, seen)
}

/// Returns the positions of the atomic batches that continue after an event.
fn positions_of_batches(page: &Page) -> BTreeMap<u64, String> {
    let mut ends = BTreeMap::new();
    for event in page.positions.iter().filter(|event| event.batch_end != event.own) {
        ends.entry(event.batch_end.seq().get()).or_insert_with(|| event.batch_end.to_string());
    }
    ends
}
