//! A running session: the events to append to the log (the journal `events`), and the commands to answer.

use alloc::collections::VecDeque;

use bytes::Bytes;

use super::error::{ExecutionError, SessionJournal};
use super::execution::{Execution, ExecutionStep};
use super::restore::Origin;
use super::{REPLICATED_PREFIX, SETUP};
use crate::base::IoFailure;
use crate::{Engine, Events, ReadError, ReadRequest, RecordFraming, Seq, View};

/// A running session. Its caller lends it views of both journals, performs its reads and appends its events.
///
/// If commands are already recorded, the session first applies them to a new engine. It compares the engine's
/// events with the recorded ones, and appends the missing events.
#[derive(Debug)]
pub struct Session<E> {
    execution: Execution<E>,
    /// Applied commands whose events are not durable yet, oldest first.
    unanswered: VecDeque<Answered>,
    /// A command to skip. `None` once the journal `state` records that it is skipped.
    skip: Option<Seq>,
}

/// A command whose events are durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answered {
    /// The number of the command.
    pub command: Seq,
    /// The number of its first event, or of the next event if the command caused none.
    pub first: Seq,
    /// The number after its last event.
    pub end: Seq,
}

/// The result of [`Session::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStep {
    /// A read of this journal. Pass its result to [`Session::handle_read`].
    Read(SessionJournal, ReadRequest),
    /// A command is next. Call [`Session::apply`].
    Apply,
    /// All recorded events were compared, and they match an execution without this command. Record durably in
    /// the journal `state` that the command is skipped, then call [`Session::handle_skipped`].
    Skip(Seq),
    /// An event is missing in the log. Append [`Session::event`], then call [`Session::handle_appended`].
    Append,
    /// All durable commands were applied, and all their events were appended.
    CaughtUp,
}

impl<E: Engine> Session<E> {
    /// Creates a session that starts with the setup or with a restored engine. It continues with the later
    /// recorded commands. `skip` is a command that no engine gets from now on.
    #[must_use]
    pub fn start_from(mut origin: Origin<E>, mut skip: Option<Seq>) -> Self {
        if let Some(command) = skip {
            match origin.skipped.binary_search(&command) {
                // The journal `state` already records that the command is skipped.
                Ok(_) => skip = None,
                Err(at) => origin.skipped.insert(at, command),
            }
        }
        Self { execution: Execution::start_from(origin), unanswered: VecDeque::new(), skip }
    }

    /// Returns the engine, or `None` before the setup was read.
    #[must_use]
    pub const fn engine(&self) -> Option<&E> {
        self.execution.engine()
    }

    /// Returns the number of the newest command that was read.
    #[must_use]
    pub fn command(&self) -> Option<Seq> {
        self.execution.command()
    }

    /// Returns the next event to append to the log, with the number that it must get.
    #[must_use]
    pub fn event(&self) -> Option<(Seq, &[u8])> {
        self.execution.event()
    }

    /// Returns whether to [record a close](super::close_record) at these durable ends of both journals, because
    /// all commands have all their events. Only a handover reads that record, and a replicated session has none.
    #[must_use]
    pub fn records_close(&self, input_end: Seq, log_end: Seq) -> bool {
        let has_all_commands = self.command().unwrap_or(SETUP).next() == input_end;
        let has_all_events = self.execution.is_complete() && self.execution.next_event() == log_end;
        has_all_commands && has_all_events && !E::ID.starts_with(REPLICATED_PREFIX)
    }

    /// Reports that the skipped command is recorded durably.
    pub const fn handle_skipped(&mut self) {
        self.skip = None;
    }

    /// Reports that the journal `events` accepted [`event`](Self::event).
    pub fn handle_appended(&mut self) {
        self.execution.take_event();
    }

    /// Returns the next step. Poll again whenever a command becomes durable.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the log differs from the engine's events or the session cannot be
    /// executed. The failed call changed neither journal. The session cannot continue.
    pub fn poll(
        &mut self,
        input: &View<RecordFraming>,
        log: &View<RecordFraming>,
    ) -> Result<SessionStep, ExecutionError<E::Error>> {
        loop {
            let step = self.execution.poll(input, log)?;
            let is_due = |skip: &Seq| match step {
                ExecutionStep::Event { is_recorded: false } | ExecutionStep::CaughtUp => true,
                // Record the skip before a later command runs. The engine may panic at that command too, and each
                // start can skip only one.
                ExecutionStep::Command => {
                    self.command() > Some(*skip) && self.execution.next_event() >= log.durable_end()
                }
                _ => false,
            };
            if let Some(command) = self.skip.filter(is_due) {
                return Ok(SessionStep::Skip(command));
            }
            match step {
                ExecutionStep::Read(side, request) => return Ok(SessionStep::Read(side, request)),
                ExecutionStep::Started => {}
                ExecutionStep::Command => return Ok(SessionStep::Apply),
                ExecutionStep::Event { is_recorded: true } => self.execution.take_event(),
                ExecutionStep::Event { is_recorded: false } => return Ok(SessionStep::Append),
                ExecutionStep::CaughtUp => return Ok(SessionStep::CaughtUp),
            }
        }
    }

    /// Applies the next command. Returns its number and the events that it emits.
    ///
    /// # Panics
    /// Panics if no command is next.
    pub fn apply(&mut self) -> (Seq, &Events) {
        let first = self.execution.next_event();
        let (command, events) = self.execution.apply();
        let end = (0..events.len()).fold(first, |end, _| end.next());
        self.unanswered.push_back(Answered { command, first, end });
        (command, events)
    }

    /// Returns the next command whose events are durable. `durable_end` is the durable end of the log.
    pub fn poll_answered(&mut self, durable_end: Seq) -> Option<Answered> {
        let oldest = self.unanswered.front()?;
        if oldest.end <= durable_end { self.unanswered.pop_front() } else { None }
    }

    /// Takes the result of a read.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read failed, or if the next record is corrupt or missing.
    ///
    /// # Panics
    /// Panics if no read of this journal was requested.
    pub fn handle_read(
        &mut self,
        side: SessionJournal,
        answer: Result<Bytes, IoFailure>,
    ) -> Result<(), ReadError> {
        self.execution.handle_read(side, answer)
    }
}
