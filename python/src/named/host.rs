//! A host that posts each call of the core into a mailbox, and finds the reply there when it is polled again.

use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Instant;

use bytes::Bytes;
use pyo3::prelude::*;
use strandline::core::base::Monotonic;
use strandline::core::store::named::{
    Deadline, Handled, Handler, HandlerError, Host, Last, LockId, Matches, Notice, ParallelHandler, Program,
    Search, Store,
};
use strandline::core::store::{Failure, is_cursor, position_from_words, position_to_words};
use strandline::raw::Framing as _;
use strandline::{EventFraming, OwnedDraft, Position, Query, Seq, Timestamp};

use crate::journals::locked;
use crate::request::{Draft, Scope, items_of};
use crate::rows::{Placed, Rows, decoded};

/// The name of a method of the driver, and its arguments. All times are in seconds.
#[derive(IntoPyObject)]
pub enum Step {
    /// The scope, the limit, the exclusive end, and whether the newest event comes first.
    Search(&'static str, Scope, Option<usize>, Option<u64>, bool),
    Append(&'static str, Vec<Draft>, Scope, Option<u64>),
    Wait(&'static str, Scope, f64),
    Sleep(&'static str, f64),
    /// A range of the last page that went forwards, and the time for it.
    Handle(&'static str, usize, usize, f64),
    /// One event, the exception of its handler if it has raised one, and the message of the failure.
    SetAside(&'static str, Rows, Option<Py<PyAny>>, String),
    Key(&'static str, Rows),
    Start(&'static str, Rows),
    /// The timeout.
    Finished(&'static str, f64),
    End(&'static str, bool),
}

impl Step {
    pub const fn end(result: bool) -> Self {
        Self::End("end", result)
    }
}

pub enum Reply {
    /// A page, and the position of one of its events.
    Page(Matches, Option<Position>),
    Done(bool),
    Failed(Failure),
    /// The result of a call. The number is the count of the calls for `Handle`, and that of the event for `Finished`.
    Called(u64, Last),
    Key(u64),
}

/// An exception of a program's function.
#[derive(Debug)]
pub struct Raised {
    pub exception: Py<PyAny>,
    pub message: String,
}

impl fmt::Display for Raised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for Raised {}

pub struct Mailbox {
    pub step: Option<Step>,
    pub reply: Option<Reply>,
    pub log: Vec<(bool, String)>,
    pub is_closing: bool,
    pub lock: Option<LockId>,
    deadline: Deadline,
    start: Instant,
}

impl Mailbox {
    pub fn new() -> Self {
        let deadline = Deadline::default();
        Self {
            step: None,
            reply: None,
            log: Vec::new(),
            is_closing: false,
            lock: None,
            deadline,
            start: Instant::now(),
        }
    }

    pub fn is_overdue(&mut self, is_closing: bool) -> bool {
        let now = self.now();
        if is_closing {
            self.deadline.note_close(now);
        }
        self.deadline.left_ms(now) == Some(0)
    }

    fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.start.elapsed().as_millis() as u64)
    }
}

pub struct MailboxHost {
    mailbox: Arc<Mutex<Mailbox>>,
    /// The position of a recent event. It has the history of the store, or on a node only a digest.
    sample: Position,
    /// The events whose calls an interrupt has kept from starting.
    unstarted: Vec<Seq>,
}

impl MailboxHost {
    async fn append(
        &mut self,
        condition: Scope,
        kept: Option<u64>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        let step = || Step::Append("append", events.iter().map(Draft::of).collect(), condition.clone(), kept);
        match self.insist(step).await {
            Reply::Done(is_stored) => Ok(is_stored),
            other => Err(failure_in(other)),
        }
    }

    pub const fn new(mailbox: Arc<Mutex<Mailbox>>) -> Self {
        Self { mailbox, sample: Position::START, unstarted: Vec::new() }
    }

    /// Returns an event with the position that its page has had.
    fn rows_of(&self, frame: &Bytes) -> Rows {
        let mut placed = Placed::unlinked(frame.clone(), self.sample);
        placed.position = placed.position.with_event(frame);
        if is_cursor(self.sample) {
            let [seq, _history, digest] = position_to_words(placed.position);
            placed.position = position_from_words([seq, digest, 0]).unwrap_or(placed.position);
        }
        placed.continues = EventFraming::continues(frame);
        Rows::new(vec![placed])
    }

    /// Repeats a call of the store after an interrupt, so that the core can still store the work that it has done. Each
    /// append has a checkpoint, which breaks its own condition.
    async fn insist(&self, step: impl Fn() -> Step) -> Reply {
        loop {
            if let Some(reply) = self.ask(step()).await {
                return reply;
            }
        }
    }

    /// Returns `None` if the step was interrupted.
    async fn ask(&self, step: Step) -> Option<Reply> {
        let mut unsent = Some(step);
        let reply = poll_fn(|_| {
            let mut mailbox = locked(&self.mailbox);
            mailbox.step = unsent.take();
            let reply = mailbox.reply.take();
            if mailbox.step.is_some() { Poll::Pending } else { Poll::Ready(reply) }
        });
        reply.await
    }
}

impl Store for MailboxHost {
    async fn search(&mut self, search: &Search) -> Result<Matches, Failure> {
        let anchor = search.anchor.map(|anchor| anchor.to_string());
        let scope = (items_of(&search.query), search.after.get(), anchor);
        let before = search.before.map(Seq::get);
        let step = || Step::Search("search", scope.clone(), search.limit, before, search.is_backwards);
        match self.insist(step).await {
            Reply::Page(matches, sample) => {
                self.sample = sample.unwrap_or(self.sample);
                Ok(matches)
            }
            other => Err(failure_in(other)),
        }
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        previous: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, Failure> {
        self.append(scope_of(unmatched, after), previous.map(Seq::get), events).await
    }
}

impl Host for MailboxHost {
    fn now(&self) -> Monotonic {
        locked(&self.mailbox).now()
    }

    fn time(&self) -> Timestamp {
        strandline::timestamp()
    }

    fn is_closing(&self) -> bool {
        locked(&self.mailbox).is_closing
    }

    async fn wait(&mut self, query: &Query, after: Position, timeout_ms: Option<u64>) -> Result<(), Failure> {
        let timeout = timeout_ms.map_or(f64::INFINITY, seconds_of);
        match self.ask(Step::Wait("wait", scope_of(query, after), timeout)).await {
            Some(Reply::Done(_)) | None => Ok(()),
            Some(other) => Err(failure_in(other)),
        }
    }

    async fn sleep(&mut self, ms: u64) {
        self.ask(Step::Sleep("sleep", seconds_of(ms))).await;
    }

    fn set_deadline(&mut self, deadline: Deadline) {
        locked(&self.mailbox).deadline = deadline;
    }

    fn lock(&self) -> Option<LockId> {
        locked(&self.mailbox).lock
    }

    fn log(&mut self, notice: Notice, message: &str) {
        locked(&self.mailbox).log.push((notice == Notice::Error, message.into()));
    }
}

impl Program for MailboxHost {
    async fn set_aside(&mut self, frame: &Bytes, error: HandlerError) -> Last {
        let message = error.to_string();
        let exception = error.downcast::<Raised>().ok().map(|raised| raised.exception);
        match self.ask(Step::SetAside("set_aside", self.rows_of(frame), exception, message)).await {
            Some(Reply::Called(_, last)) => last,
            _ => Last::Interrupted,
        }
    }
}

impl ParallelHandler for MailboxHost {
    async fn key(&mut self, frame: &Bytes) -> Result<u64, HandlerError> {
        match self.ask(Step::Key("key", self.rows_of(frame))).await {
            Some(Reply::Key(key)) => Ok(key),
            Some(Reply::Called(_, Last::Failed(error))) => Err(error),
            // After an interrupt, no call starts.
            _ => Ok(0),
        }
    }

    async fn start(&mut self, frame: &Bytes) {
        if self.ask(Step::Start("start", self.rows_of(frame))).await.is_none() {
            self.unstarted.push(decoded(frame).seq);
        }
    }

    async fn next_finished(&mut self, timeout_ms: u64) -> Option<(Seq, Last)> {
        if let Some(seq) = self.unstarted.pop() {
            return Some((seq, Last::Interrupted));
        }
        match self.ask(Step::Finished("finished", seconds_of(timeout_ms))).await {
            Some(Reply::Called(seq, last)) => Some((Seq::new(seq), last)),
            _ => None,
        }
    }
}

impl Handler for MailboxHost {
    async fn handle(&mut self, _: &Matches, indexes: Range<usize>, until: Monotonic) -> Handled {
        let left_ms = until.as_millis().saturating_sub(self.now().as_millis());
        match self.ask(Step::Handle("handle", indexes.start, indexes.end, seconds_of(left_ms))).await {
            Some(Reply::Called(count, last)) => Handled { count: count as usize, last },
            _ => Handled { count: 1, last: Last::Interrupted },
        }
    }
}

fn failure_in(reply: Reply) -> Failure {
    let Reply::Failed(failure) = reply else {
        unreachable!("the driver replies to the step that it has got")
    };
    failure
}

fn scope_of(query: &Query, after: Position) -> Scope {
    (items_of(query), after.seq().get(), Some(after.to_string()))
}

fn seconds_of(ms: u64) -> f64 {
    ms as f64 / 1000.0
}
