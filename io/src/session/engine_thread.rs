//! The engine's thread. It applies durable commands, commits their events, and then answers the commands.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use strandline_core::session::{Answered, ExecutionError, Origin, Session, SessionJournal, SessionStep};
use strandline_core::{Engine, Events, ReadRequest, RecordFraming, Seq, View};

use super::closing::record_close;
use super::error::guard;
use super::files::SessionFiles;
use super::shared_engine::SharedEngine;
use super::{SessionOpenError, SessionStopped, SharedSession};
use crate::journal::error::AppendError;
use crate::poisoned::Poisoned;
use crate::sync::Instant;

/// Events are committed once they take this many bytes, even if more commands are waiting.
const GATHERED_BYTES_MAX: usize = 1 << 20;
/// Events are committed after this time, so that a slow engine does not delay earlier answers.
const GATHERED_FOR_MAX: Duration = Duration::from_millis(2);
/// The memory that an event takes in addition to its payload, in bytes.
const EVENT_OVERHEAD: usize = 32;

/// The state of the engine's thread.
pub(super) struct EngineThread<E: Engine> {
    inner: Arc<SharedSession>,
    session: Session<SharedEngine<E>>,
    /// The journal `events` as it was when the session was opened. Only these events are compared with the
    /// engine's events.
    recorded: View<RecordFraming>,
    files: SessionFiles,
    /// The emitted events of all commands that are not answered yet.
    gathered: Events,
    /// The number of the first gathered event.
    gathered_first: Seq,
    /// The number of gathered events that are appended.
    gathered_appended: usize,
    /// The size of the gathered events that are not appended yet, in bytes.
    gathered_bytes: usize,
    /// When the first command since the last commit was applied. `None` if there is nothing to commit or to
    /// answer.
    gathered_since: Option<Instant>,
    /// The number of rollbacks of the journal `input` that this thread has handled.
    rollbacks: u64,
    /// The number of appended events.
    pub(super) appended: u64,
    /// The number of applied commands.
    pub(super) commands: u64,
}

/// Whether the thread waits for new commands after it has answered all durable ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenIdle {
    Wait,
    Return,
}

/// The next step of the engine's thread.
enum EngineStep {
    Read(SessionJournal, ReadRequest),
    Apply,
    Skip(Seq),
    Gather,
    Commit,
    /// All durable commands are answered. Check whether later commands were rolled back.
    Look {
        has_rolled_back: bool,
    },
    /// No more commands will come.
    End,
}

impl<E: Engine> EngineThread<E> {
    pub(super) fn new(inner: Arc<SharedSession>, origin: Origin<SharedEngine<E>>, skip: Option<Seq>) -> Self {
        let files = SessionFiles::new(inner.input.shared().performer.disk());
        Self {
            recorded: inner.events.view(),
            inner,
            session: Session::start_from(origin, skip),
            files,
            gathered: Events::default(),
            gathered_first: Seq::ZERO,
            gathered_appended: 0,
            gathered_bytes: 0,
            gathered_since: None,
            rollbacks: 0,
            appended: 0,
            commands: 0,
        }
    }

    /// Re-executes the recorded commands and appends missing events.
    pub(super) fn resume(&mut self) -> Result<(), SessionOpenError<E::Error>> {
        loop {
            let next = match self.session.engine() {
                Some(_) => self.next(WhenIdle::Return),
                // This step starts the engine.
                None => guard(Seq::ZERO, || self.next(WhenIdle::Return))?,
            };
            match next.map_err(SessionOpenError::Execution)? {
                EngineStep::Look { .. } | EngineStep::End => return Ok(()),
                next => self.perform(next)?,
            }
        }
    }

    /// Answers commands until the session is closed or stops.
    pub(super) fn run(mut self) {
        // Stops the session if this thread panics outside of the engine.
        let stop_on_unwind = DropGuard::new(Arc::clone(&self.inner), |inner| {
            inner.stop(SessionStopped::Poisoned(Poisoned::Panicked));
        });
        let stopped = loop {
            let done = match self.next(WhenIdle::Wait) {
                Ok(EngineStep::End) => break self.end(),
                Ok(next) => self.perform(next),
                Err(error) => Err(SessionStopped::Execution(error.to_string().into())),
            };
            if let Err(stopped) = done {
                break stopped;
            }
        };
        DropGuard::dismiss(stop_on_unwind).stop(stopped);
    }

    /// Returns the reason why no more commands will come, and records it if it is a clean close.
    fn end(&self) -> SessionStopped {
        let SharedSession { input, events, .. } = &*self.inner;
        if let Some(poisoned) = input.poisoned() {
            return SessionStopped::Poisoned(poisoned);
        }
        if self.session.records_close(input.durable_end(), events.durable_end())
            && let Err(error) = record_close(&**input.shared().performer.disk(), input, events)
        {
            tracing::warn!(
                "the close is not recorded, so a handover would have to check its boundary: {error}"
            );
        }
        SessionStopped::Closed
    }

    fn next(&mut self, when_idle: WhenIdle) -> Result<EngineStep, ExecutionError<E::Error>> {
        let shared = Arc::clone(self.inner.input.shared());
        let state = shared.lock();
        let step = self.session.poll(state.view(), &self.recorded)?;
        Ok(match step {
            SessionStep::Read(side, request) => EngineStep::Read(side, request),
            SessionStep::Skip(command) => EngineStep::Skip(command),
            SessionStep::Append if self.gathered_bytes >= GATHERED_BYTES_MAX => EngineStep::Commit,
            SessionStep::Apply if self.has_gathered_enough() => EngineStep::Commit,
            SessionStep::Append => EngineStep::Gather,
            SessionStep::Apply => EngineStep::Apply,
            SessionStep::CaughtUp if self.gathered_since.is_some() => EngineStep::Commit,
            SessionStep::CaughtUp if state.is_over() => EngineStep::End,
            SessionStep::CaughtUp => {
                // Do not wait if a commit was rolled back since the last step. Its commands still take room
                // in the queue, for which producers may be waiting.
                let has_rolled_back = self.rollbacks != state.rollbacks;
                self.rollbacks = state.rollbacks;
                if when_idle == WhenIdle::Wait && !has_rolled_back {
                    drop(shared.wait_for_progress(state, None));
                }
                EngineStep::Look { has_rolled_back }
            }
        })
    }

    fn perform(&mut self, next: EngineStep) -> Result<(), SessionStopped> {
        match next {
            EngineStep::Read(side, request) => {
                let answer = self.files.read(side, request);
                self.session.handle_read(side, answer).map_err(SessionStopped::Read)?;
            }
            EngineStep::Apply => self.apply_guarded()?,
            EngineStep::Skip(command) => {
                self.inner.state.skip(command).map_err(SessionStopped::from_append)?;
                self.session.handle_skipped();
            }
            EngineStep::Gather => self.gather(),
            EngineStep::Commit => self.commit()?,
            EngineStep::Look { has_rolled_back } => {
                // A producer may already have removed those commands, without waking the others.
                if self.inner.lock().remove_rolled_back() || has_rolled_back {
                    self.inner.announce_room();
                }
            }
            EngineStep::End => {}
        }
        Ok(())
    }

    fn apply(&mut self) {
        self.gathered_since.get_or_insert_with(Instant::now);
        self.session.apply();
        self.commands += 1;
    }

    /// Applies the next command. If the engine panics, this first answers all earlier commands.
    fn apply_guarded(&mut self) -> Result<(), SessionStopped> {
        let command = self.session.command().unwrap_or_default();
        let Err(panicked) = guard(command, || self.apply()) else { return Ok(()) };

        self.inner.set_panicked(panicked.clone());
        // `self.session` still has events of this command, so it must not be polled again.
        self.commit()?;
        Err(panicked)
    }

    /// Returns a handle on the engine.
    pub(super) fn engine(&self) -> Option<SharedEngine<E>> {
        self.session.engine().cloned()
    }

    fn gather(&mut self) {
        if let Some((number, event)) = self.session.event() {
            if self.gathered.is_empty() {
                self.gathered_first = number;
            }
            // There are new events again if a part of a command's events was committed.
            self.gathered_since.get_or_insert_with(Instant::now);
            self.gathered.push(event);
            self.gathered_bytes += event.len() + EVENT_OVERHEAD;
            self.session.handle_appended();
        }
    }

    fn has_gathered_enough(&self) -> bool {
        let for_long = self.gathered_since.is_some_and(|since| since.elapsed() >= GATHERED_FOR_MAX);
        for_long || self.gathered_bytes >= GATHERED_BYTES_MAX
    }

    /// Appends the gathered events that are not durable yet.
    fn append_gathered(&self) -> Result<(), AppendError> {
        let append = |first: usize| {
            let events = (first..self.gathered.len()).filter_map(|event| self.gathered.get(event));
            self.inner.events.append_all(events).map(drop).map_err(|error| error.source)
        };
        match append(self.gathered_appended) {
            // A snapshot that does not fit takes all free space until it is rolled back.
            Err(AppendError::NoSpace) => {
                let _paused = self.inner.state.pause_if_full().ok_or(AppendError::NoSpace)?;
                let durable = self.gathered_first.until(self.inner.events.durable_end());
                append(usize::try_from(durable).unwrap_or(usize::MAX))
            }
            appended => appended,
        }
    }

    /// Makes the gathered events durable and answers their commands.
    fn commit(&mut self) -> Result<(), SessionStopped> {
        if self.gathered_appended < self.gathered.len() {
            self.append_gathered().map_err(SessionStopped::from_append)?;
            self.appended += (self.gathered.len() - self.gathered_appended) as u64;
            self.gathered_appended = self.gathered.len();
            self.gathered_bytes = 0;
        }
        self.gathered_since = None;

        let durable_end = self.inner.events.durable_end();
        let answered: Vec<_> = std::iter::from_fn(|| self.session.poll_answered(durable_end)).collect();
        let position = |number: Seq| usize::try_from(self.gathered_first.until(number)).unwrap_or(usize::MAX);
        self.inner.answer(&answered, |Answered { first, end, .. }| {
            self.gathered.copy(position(*first)..position(*end))
        });

        // Usually, all commands are answered. Keep the events of a command that was only partly committed.
        let done = answered.last().map_or(0, |last| position(last.end)).min(self.gathered.len());
        if done == self.gathered.len() {
            self.gathered.clear();
        } else if done > 0 {
            self.gathered = self.gathered.copy(done..self.gathered.len());
        }
        self.gathered_first = Seq::new(self.gathered_first.get() + done as u64);
        self.gathered_appended -= done;
        Ok(())
    }
}
