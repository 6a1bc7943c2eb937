//! Executes a session's commands on an engine and compares the emitted events with the recorded ones.
//! Running, resuming and checking a session all use this code.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::error::{Difference, ExecutionError, SessionJournal};
use super::restore::{Origin, start_engine};
use super::source::{FromView, SourceStep};
use super::{FIRST_EVENT, SETUP};
use crate::base::IoFailure;
use crate::{Engine, Events, ReadError, ReadRequest, RecordFraming, Seq, View};

/// Executes the recorded commands of a session on a new engine.
///
/// An execution does no I/O and owns neither journal. Its caller lends it views of both with each
/// [`poll`](Self::poll).
#[derive(Debug)]
pub struct Execution<E, S = FromView> {
    /// `None` until the setup was read.
    engine: Option<E>,
    /// The first record of the journal `input`, once it was read.
    pub(super) setup: Bytes,
    commands: S,
    recorded: S,
    /// The events of the last command.
    emitted: Events,
    /// The number of events in `emitted` that [`Execution::take_event`] has moved past.
    taken: usize,
    /// Whether the next event was compared and equals the recorded one.
    is_same: bool,
    /// The newest command that was read, with its number.
    command: Option<(Seq, Bytes)>,
    is_applied: bool,
    /// The number of the next event.
    next_event: Seq,
    /// The skipped commands, in ascending order. The engine does not get them.
    skipped: Vec<Seq>,
    /// The first record that this execution needs from each journal.
    needs: FirstRecords,
    /// Whether [`poll`](Self::poll) has already checked that the journals contain these records.
    has_begun: bool,
}

/// The first record that an execution needs from each journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct FirstRecords {
    pub(super) input: Seq,
    pub(super) log: Seq,
}

/// The result of [`Execution::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutionStep {
    /// A read of this journal. Pass its result to [`Execution::handle_read`].
    Read(SessionJournal, ReadRequest),
    /// The engine was started with the recorded setup.
    Started,
    /// A command is next. Call [`Execution::apply`], then poll for its events.
    Command,
    /// The next event. [`Execution::event`] returns it until [`Execution::take_event`] is called.
    Event {
        /// Whether the log contains the same bytes. If false, the log ends before this event.
        is_recorded: bool,
    },
    /// All durable commands were applied, and all recorded events were compared.
    CaughtUp,
}

impl<E: Engine> Execution<E> {
    /// Creates an execution that starts with the setup or with a restored engine.
    #[must_use]
    pub fn start_from(origin: Origin<E>) -> Self {
        let FirstRecords { input, log } = FirstRecords::of(&origin);
        Self::of(origin, FromView::new(input), FromView::new(log))
    }

    /// Returns the next step, based on the durable commands in `input` and the durable events in `log`.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the log differs from the engine's events or the session cannot be
    /// executed. Do not poll again after an error.
    pub fn poll(
        &mut self,
        input: &View<RecordFraming>,
        log: &View<RecordFraming>,
    ) -> Result<ExecutionStep, ExecutionError<E::Error>> {
        if !self.has_begun {
            // Check this only once, because records can be trimmed after the execution has read them.
            self.needs.check(input, log)?;
            self.has_begun = true;
        }
        // At the end of the log, there is nothing to compare. Events that are appended later come from this
        // engine, so they need no comparison.
        let is_at_end = self.next_event >= log.durable_end();
        self.poll_from(|source, side| match side {
            SessionJournal::Input => source.poll(input, side),
            SessionJournal::Events if is_at_end => Ok(SourceStep::End),
            SessionJournal::Events => source.poll(log, side),
        })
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
        self.source_mut(side).handle_read(answer)
    }
}

impl<E: Engine, S> Execution<E, S> {
    /// Creates an execution that gets the commands and the recorded events from these two sources.
    pub(super) fn of(origin: Origin<E>, commands: S, recorded: S) -> Self {
        let needs = FirstRecords::of(&origin);
        let (engine, position) = origin.restored.unzip();
        Self {
            engine,
            setup: Bytes::new(),
            commands,
            recorded,
            emitted: Events::default(),
            taken: 0,
            is_same: false,
            command: position.map(|position| (position.command, Bytes::new())),
            is_applied: true,
            next_event: needs.log,
            skipped: origin.skipped,
            needs,
            has_begun: false,
        }
    }

    /// Returns the engine, or `None` before its start.
    #[must_use]
    pub const fn engine(&self) -> Option<&E> {
        self.engine.as_ref()
    }

    /// Returns the number of the newest command that was read. Before the first command is read, this is the
    /// last command of the snapshot, or `None` without a snapshot.
    #[must_use]
    pub fn command(&self) -> Option<Seq> {
        self.command.as_ref().map(|(seq, _)| *seq)
    }

    /// Returns whether the newest command was applied, and [`take_event`](Self::take_event) has moved past
    /// all of its events.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_applied && self.taken == self.emitted.len()
    }

    /// Returns the number of the next event.
    #[must_use]
    pub const fn next_event(&self) -> Seq {
        self.next_event
    }

    /// Returns the skipped commands, which the engine does not get.
    #[must_use]
    pub fn skipped(&self) -> &[Seq] {
        &self.skipped
    }

    /// Returns the command that was just applied, with its number and its events.
    pub(super) fn applied(&self) -> Option<(Seq, &[u8], &Events)> {
        self.command.as_ref().map(|(seq, command)| (*seq, &**command, &self.emitted))
    }

    pub(super) const fn needs(&self) -> FirstRecords {
        self.needs
    }

    /// Returns the next emitted event with its number.
    #[must_use]
    pub fn event(&self) -> Option<(Seq, &[u8])> {
        Some((self.next_event, self.emitted.get(self.taken)?))
    }

    /// Moves past the current [`event`](Self::event).
    pub fn take_event(&mut self) {
        if self.taken < self.emitted.len() {
            self.taken += 1;
            self.next_event = self.next_event.next();
            self.is_same = false;
        }
    }

    /// Returns the next step, based on the sources. `next` polls a source.
    pub(super) fn poll_from(
        &mut self,
        mut next: impl FnMut(&mut S, SessionJournal) -> Result<SourceStep, ExecutionError<E::Error>>,
    ) -> Result<ExecutionStep, ExecutionError<E::Error>> {
        if self.taken < self.emitted.len() {
            return if self.is_same {
                Ok(ExecutionStep::Event { is_recorded: true })
            } else {
                self.compare(next)
            };
        }
        if !self.is_applied {
            return Ok(ExecutionStep::Command);
        }

        loop {
            match next(&mut self.commands, SessionJournal::Input)? {
                SourceStep::Read(request) => return Ok(ExecutionStep::Read(SessionJournal::Input, request)),
                SourceStep::Record(SETUP, setup) => {
                    self.engine = Some(start_engine(&setup)?);
                    // A copy does not keep the buffer of the read alive.
                    self.setup = Bytes::copy_from_slice(&setup);
                    return Ok(ExecutionStep::Started);
                }
                SourceStep::Record(seq, command) => {
                    self.command = Some((seq, command));
                    if self.skipped.binary_search(&seq).is_err() {
                        self.is_applied = false;
                        return Ok(ExecutionStep::Command);
                    }
                }
                SourceStep::End if self.engine.is_some() => return self.compare(next),
                SourceStep::End => return Ok(ExecutionStep::CaughtUp),
            }
        }
    }

    pub(super) const fn source(&self, side: SessionJournal) -> &S {
        match side {
            SessionJournal::Input => &self.commands,
            SessionJournal::Events => &self.recorded,
        }
    }

    pub(super) const fn source_mut(&mut self, side: SessionJournal) -> &mut S {
        match side {
            SessionJournal::Input => &mut self.commands,
            SessionJournal::Events => &mut self.recorded,
        }
    }

    /// Returns the sources of the input and of the log.
    pub(super) fn into_sources(self) -> [S; 2] {
        [self.commands, self.recorded]
    }

    /// Applies the next command. Returns its number and the events that it emits.
    ///
    /// # Panics
    /// Panics if no command is next.
    pub fn apply(&mut self) -> (Seq, &Events) {
        assert!(!self.is_applied, "apply is only called after poll returned a command");
        self.emitted.clear();
        self.taken = 0;
        self.is_applied = true;
        if let Some(engine) = &mut self.engine
            && let Some((seq, command)) = &self.command
        {
            engine.apply(*seq, command, &mut self.emitted);
        }
        (self.command().unwrap_or(SETUP), &self.emitted)
    }

    /// Compares the next event with the recorded one. If the engine emitted no more events, any recorded
    /// event is a difference.
    fn compare(
        &mut self,
        mut next: impl FnMut(&mut S, SessionJournal) -> Result<SourceStep, ExecutionError<E::Error>>,
    ) -> Result<ExecutionStep, ExecutionError<E::Error>> {
        match next(&mut self.recorded, SessionJournal::Events)? {
            SourceStep::Read(request) => Ok(ExecutionStep::Read(SessionJournal::Events, request)),
            SourceStep::Record(seq, recorded) if self.event() == Some((seq, &recorded)) => {
                self.is_same = true;
                Ok(ExecutionStep::Event { is_recorded: true })
            }
            SourceStep::Record(_, recorded) => Err(self.difference(Some(recorded))),
            SourceStep::End if self.taken < self.emitted.len() => {
                Ok(ExecutionStep::Event { is_recorded: false })
            }
            SourceStep::End => Ok(ExecutionStep::CaughtUp),
        }
    }

    /// Returns the error that describes the difference at the next event.
    pub(super) fn difference(&self, recorded: Option<Bytes>) -> ExecutionError<E::Error> {
        let replayed = self.event().map(|(_, event)| event);
        let difference = Difference::of::<E>(self.next_event, self.command.clone(), recorded, replayed);
        ExecutionError::Differs(Box::new(difference))
    }
}

impl FirstRecords {
    pub(super) const fn of<E>(origin: &Origin<E>) -> Self {
        match &origin.restored {
            Some((_, position)) => Self { input: position.command.next(), log: position.next_event },
            None => Self { input: SETUP, log: FIRST_EVENT },
        }
    }

    /// Returns an error if a journal begins after its needed record or ends before it, because records are
    /// then missing. Also returns an error if a journal begins with a number that no session uses.
    pub(super) fn check<X>(
        self,
        input: &View<RecordFraming>,
        log: &View<RecordFraming>,
    ) -> Result<(), ExecutionError<X>> {
        let sides = [
            (SessionJournal::Input, input, self.input, SETUP),
            (SessionJournal::Events, log, self.log, FIRST_EVENT),
        ];
        for (side, view, needed, first) in sides {
            if view.first() > needed {
                return Err(ExecutionError::Trimmed { side, first: view.first(), needed });
            }
            if view.first() < first && view.first() < view.durable_end() {
                return Err(ExecutionError::BeginsEarly { side, first: view.first() });
            }
            if needed > first && view.durable_end() < needed {
                return Err(ExecutionError::Ahead { side, end: view.durable_end(), needed });
            }
        }
        Ok(())
    }
}
