//! Runs the core's named followers one step at a time. `strandline/_driver.py` performs each step, and replies.

mod host;

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use pyo3::prelude::*;
use strandline::Seq;
use strandline::core::store::named::{self, Deadline, Last, LockId, Matches, Settings};
use strandline::core::store::{self, After};

use crate::failure::{Failure, Kind};
use crate::journals::locked;
use crate::pages::parse_position;
use crate::request::{Draft, Scope, query_of};
use crate::rows::Rows;
use host::{Mailbox, MailboxHost, Raised, Reply, Step};

type Work = Pin<Box<dyn Future<Output = Result<bool, store::Failure>> + Send>>;

/// The checked arguments of a named follower.
#[pyclass(frozen)]
pub struct FollowerSettings(Settings);

#[pymethods]
impl FollowerSettings {
    #[new]
    fn new(
        name: &str,
        scope: Scope,
        patience_ms: u64,
        checkpoint_every: Option<u64>,
        delay_ms: u64,
        attempts: Option<u64>,
    ) -> Result<Self, Failure> {
        let (items, number, position) = scope;
        let after = match position {
            Some(position) => After::Position(parse_position(&position)?),
            None => After::Number(Seq::new(number)),
        };
        let mut settings = Settings::new(name, query_of(&items), after, patience_ms)?.delay(delay_ms);
        if let Some(matches) = checkpoint_every {
            settings = settings.checkpoint_every(matches)?;
        }
        if let Some(attempts) = attempts {
            settings = settings.set_aside_after(attempts.try_into().unwrap_or(u32::MAX))?;
        }
        Ok(Self(settings))
    }

    fn run(&self, holder: String) -> FollowerTask {
        let settings = self.0.clone();
        FollowerTask::new(|mut host| {
            Box::pin(async move { named::run(&mut host, &settings, holder).await.map(|()| true) })
        })
    }

    fn run_parallel(&self, holder: String, limit: usize) -> FollowerTask {
        let settings = self.0.clone();
        FollowerTask::new(|mut host| {
            Box::pin(
                async move { named::run_parallel(&mut host, &settings, holder, limit).await.map(|()| true) },
            )
        })
    }

    fn wait_caught_up(&self, timeout_ms: u64) -> FollowerTask {
        let settings = self.0.clone();
        FollowerTask::new(|mut host| {
            Box::pin(async move { named::wait_caught_up(&mut host, &settings, timeout_ms).await })
        })
    }
}

/// One call of the core.
#[pyclass(frozen)]
pub struct FollowerTask {
    mailbox: Arc<Mutex<Mailbox>>,
    /// `None` after its end.
    work: Mutex<Option<Work>>,
}

impl FollowerTask {
    fn new(start: impl FnOnce(MailboxHost) -> Work) -> Self {
        let mailbox = Arc::new(Mutex::new(Mailbox::new()));
        let work = start(MailboxHost::new(Arc::clone(&mailbox)));
        Self { mailbox, work: Mutex::new(Some(work)) }
    }

    fn reply(&self, reply: Reply) {
        locked(&self.mailbox).reply = Some(reply);
    }
}

#[pymethods]
impl FollowerTask {
    /// Returns the next step, or raises the error of the call. A step without a reply counts as interrupted.
    fn next_step(&self, is_closing: bool, lock: Option<u64>) -> Result<Step, Failure> {
        locked(&self.mailbox).is_closing = is_closing;
        locked(&self.mailbox).lock = lock.map(LockId::shareable);
        let mut work = locked(&self.work);
        let Some(future) = work.as_mut() else { return Ok(Step::end(false)) };
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => Ok(locked(&self.mailbox).step.take().expect("the core waits only for its host")),
            Poll::Ready(result) => {
                *work = None;
                Ok(Step::end(result?))
            }
        }
    }

    /// Whether the current call of the store must be abandoned.
    fn is_overdue(&self, is_closing: bool) -> bool {
        locked(&self.mailbox).is_overdue(is_closing)
    }

    /// Replies to such a call.
    fn note_overdue(&self) {
        self.reply(Reply::Failed(Deadline::failure()));
    }

    /// Returns the new lines for the log, and whether each is an error.
    fn take_log(&self) -> Vec<(bool, String)> {
        std::mem::take(&mut locked(&self.mailbox).log)
    }

    /// Replies to a search.
    fn note_page(&self, rows: &Rows, has_more: bool, end: &str) -> Result<(), Failure> {
        let frames = rows.events.iter().map(|placed| placed.frame.clone()).collect();
        let batch_ends = rows.events.iter().map(|placed| placed.batch_end).collect();
        let matches = Matches { frames, batch_ends, has_more, end: parse_position(end)? };
        self.reply(Reply::Page(matches, rows.events.first().map(|placed| placed.position)));
        Ok(())
    }

    /// Replies to an append, to a wait, or to the start of a call.
    fn note_done(&self, is_stored: bool) {
        self.reply(Reply::Done(is_stored));
    }

    /// Replies to a call of the store. `exception` is the name of a [`Kind`].
    fn note_failure(&self, exception: &str, message: &str) {
        self.reply(Reply::Failed(store::Failure::new(Kind::cause_of(exception), message)));
    }

    /// States the events that a call has returned, which the core checks. [`Reply::Called`] explains the number.
    fn note_returned(&self, number: u64, events: Vec<Draft>) {
        self.reply(Reply::Called(number, Last::Returned(events.iter().map(Draft::unchecked).collect())));
    }

    fn note_failed(&self, number: u64, exception: Py<PyAny>, message: String) {
        self.reply(Reply::Called(number, Last::Failed(Box::new(Raised { exception, message }))));
    }

    fn note_interrupted(&self, number: u64) {
        self.reply(Reply::Called(number, Last::Interrupted));
    }

    /// States the hash of a key.
    fn note_key(&self, hash: i64) {
        self.reply(Reply::Key(hash.cast_unsigned()));
    }
}
