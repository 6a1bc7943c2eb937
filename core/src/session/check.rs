//! The replay check. It verifies that the recorded commands cause the recorded events, and computes a digest
//! of the events.

use alloc::vec::Vec;

use bytes::Bytes;

use super::audit::Audit;
use super::digest::{Digester, EventDigest};
use super::error::{ExecutionError, SessionJournal};
use super::execution::{Execution, ExecutionStep};
use super::handover::{Boundary, Handover};
use super::provenance::Provenance;
use super::restore::Origin;
use super::source::FromView;
use crate::base::IoFailure;
use crate::{Engine, ReadError, ReadRequest, RecordFraming, Seq, View};

/// A running replay check. Its memory use does not grow with the length of the session.
#[derive(Debug)]
pub struct ReplayCheck<E, D = EventDigest, S = FromView> {
    pub(super) execution: Execution<E, S>,
    digest: D,
    commands: u64,
    scope: CheckScope<E>,
    /// The result so far. Its counts and its digest stop at the end of the recorded events.
    checked: Checked,
}

/// The parts of a check that go beyond the recorded events.
#[derive(Debug)]
pub struct CheckScope<E> {
    /// The snapshot to compare, if the check starts with the setup.
    pub audit: Option<Audit<E>>,
    /// The origin of the directory. The events of a copy may end before its commands.
    pub provenance: Provenance,
    /// The newest change of the engine.
    pub handover: Option<Handover>,
    /// Whether the caller has compared the recorded events before that handover with its digest.
    pub is_handover_compared: bool,
}

impl<E> Default for CheckScope<E> {
    fn default() -> Self {
        Self { audit: None, provenance: Provenance::default(), handover: None, is_handover_compared: false }
    }
}

/// The result of [`ReplayCheck::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckStep {
    /// A read of this journal. Pass its result to [`ReplayCheck::handle_read`].
    Read(SessionJournal, ReadRequest),
    /// The check is complete: the engine emitted exactly the recorded events.
    Same(Checked),
}

/// The result of a successful check, with the parts that it has compared or left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// The last command in the snapshot with which the check began. 0 if it began with the setup.
    pub after: Seq,
    /// The number of applied commands.
    pub commands: u64,
    /// The number of compared events.
    pub events: u64,
    /// The [`EventDigest`] of all events of the session, including those before the snapshot.
    pub sha256: [u8; 32],
    /// The skipped commands. No engine gets them, for example because an earlier engine panicked at them.
    pub skipped: Vec<Seq>,
    /// The last command in the newest snapshot. `None` if there is none, or if the check began with it.
    pub snapshot: Option<Seq>,
    /// Whether the digest of this snapshot was compared. A running session can record it too late for that.
    pub is_digest_compared: bool,
    /// Whether its state was compared too. An engine that cannot restore it starts with the setup.
    pub is_state_compared: bool,
    /// The first command whose events are not all in this copy of a session.
    pub uncompared_from: Option<Seq>,
    /// The number of events that the copy does not have. Opening it appends them.
    pub uncompared_events: u64,
    /// The boundary of the newest handover. The check counts and compares only the commands and events after
    /// it, and requires that the engine repeats what it emitted for the earlier commands at the handover.
    pub handover: Option<Boundary>,
    /// Whether all recorded events before that boundary were read, and have not changed since the handover. This
    /// includes those up to a later snapshot with which the check began.
    pub is_handover_compared: bool,
}

/// An error of a replay check.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError<E> {
    /// The journal `input` has no record.
    #[error("journal `input` is empty; choose a directory that contains a session")]
    NoSession,
    /// The recorded events differ, or the commands cannot be executed.
    #[error(transparent)]
    Execution(#[from] ExecutionError<E>),
}

impl<E: Engine, D: Digester> ReplayCheck<E, D> {
    /// Creates a check that starts with the setup or with a restored engine. `digest` must already contain
    /// all earlier events.
    #[must_use]
    pub fn start_from(origin: Origin<E>, digest: D) -> Self {
        Self::of(Execution::start_from(origin), digest)
    }

    /// Returns the next read or the final result.
    ///
    /// # Errors
    /// Returns a [`CheckError`] for the first event that differs, or if the commands cannot be executed. Do
    /// not poll again after an error.
    pub fn poll(
        &mut self,
        input: &View<RecordFraming>,
        log: &View<RecordFraming>,
    ) -> Result<CheckStep, CheckError<E::Error>> {
        self.poll_step(|execution| execution.poll(input, log))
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

impl<E: Engine, D: Digester, S> ReplayCheck<E, D, S> {
    pub(super) fn of(execution: Execution<E, S>, digest: D) -> Self {
        let scope = CheckScope::default();
        Self { execution, digest, commands: 0, scope, checked: Checked::default() }
    }

    /// Extends the check. Call this before the first poll.
    #[must_use]
    pub fn with_scope(mut self, scope: CheckScope<E>) -> Self {
        self.checked.snapshot = scope.audit.as_ref().map(|audit| audit.snapshot().position.command);
        self.checked.handover = scope.handover.as_ref().map(Handover::boundary);
        self.checked.is_handover_compared = scope.is_handover_compared;
        Self { scope, ..self }
    }

    /// Returns the number of commands that were applied so far.
    #[must_use]
    pub const fn commands(&self) -> u64 {
        self.commands
    }

    /// Returns the result for the events that were compared so far.
    #[must_use]
    pub fn compared(&mut self) -> Checked {
        if self.checked.uncompared_events == 0 {
            self.update_counts();
        }
        self.checked.clone()
    }

    /// Copies the progress of the execution into the result.
    fn update_counts(&mut self) {
        let needs = self.execution.needs();
        let after = needs.input.previous();
        let recomputed = self.scope.handover.as_ref().filter(|newest| newest.position.command == after);
        self.checked.after = recomputed.map_or(after, |newest| newest.from);
        self.checked.commands = self.commands;
        self.checked.events = needs.log.until(self.execution.next_event());
        self.checked.sha256 = self.digest.so_far();
        self.checked.skipped = self.execution.skipped().to_vec();
    }

    /// Calls `play` until it returns a read or the check ends.
    pub(super) fn poll_step(
        &mut self,
        mut play: impl FnMut(&mut Execution<E, S>) -> Result<ExecutionStep, ExecutionError<E::Error>>,
    ) -> Result<CheckStep, CheckError<E::Error>> {
        loop {
            match play(&mut self.execution)? {
                ExecutionStep::Read(side, request) => return Ok(CheckStep::Read(side, request)),
                ExecutionStep::Started => {}
                ExecutionStep::Command => self.apply()?,
                ExecutionStep::Event { is_recorded } => {
                    if !is_recorded {
                        self.accept_missing_event()?;
                    }
                    if let Some((seq, event)) = self.execution.event() {
                        self.digest.take(seq, event);
                    }
                    self.execution.take_event();
                }
                ExecutionStep::CaughtUp => return self.end(),
            }
        }
    }

    fn apply(&mut self) -> Result<(), ExecutionError<E::Error>> {
        let command = self.execution.command().unwrap_or_default();
        if self.scope.provenance.is_lost(command) {
            self.scope.provenance.check_commands(command..Seq::new(u64::MAX), self.execution.skipped())?;
        }
        self.compare_snapshot(command.previous())?;
        self.execution.apply();
        self.commands += 1;

        if self.checked.is_digest_compared
            && let Some(audit) = &mut self.scope.audit
            && let Some((seq, command, events)) = self.execution.applied()
        {
            audit.follow(seq, command, events)?;
        }
        Ok(())
    }

    /// Compares the snapshot once, when the engine has `applied` its last command.
    fn compare_snapshot(&mut self, applied: Seq) -> Result<(), ExecutionError<E::Error>> {
        let Some(audit) = &self.scope.audit else { return Ok(()) };
        let Some(engine) = self.execution.engine() else { return Ok(()) };
        if !self.checked.is_digest_compared && applied >= audit.snapshot().position.command {
            // After a handover, the caller has read the setup.
            if self.scope.handover.is_none() {
                audit.check_setup(&self.execution.setup)?;
            }
            audit.check_events(self.execution.next_event(), self.digest.so_far())?;
            audit.check_state(engine)?;
            self.checked.is_digest_compared = true;
            self.checked.is_state_compared = audit.is_restored();
        }
        Ok(())
    }

    /// Counts an event after the end of the log, if the directory is a copy and opening it appends the event.
    fn accept_missing_event(&mut self) -> Result<(), ExecutionError<E::Error>> {
        let Provenance { is_copy, is_salvaged, .. } = self.scope.provenance;
        let is_in_snapshot = self.scope.audit.is_some() && !self.checked.is_digest_compared;
        let opening_appends = is_copy && (is_salvaged || !is_in_snapshot);
        if !opening_appends {
            return Err(self.execution.difference(None));
        }
        if self.checked.uncompared_events == 0 {
            self.update_counts();
            self.checked.commands = self.commands.saturating_sub(1);
            self.checked.uncompared_from = self.execution.command();
        }
        self.checked.uncompared_events += 1;
        Ok(())
    }

    fn end(&mut self) -> Result<CheckStep, CheckError<E::Error>> {
        let engine = self.execution.engine().ok_or(CheckError::NoSession)?;
        match &self.scope.audit {
            Some(audit) if self.checked.is_digest_compared => audit.check_state(engine)?,
            _ => self.compare_snapshot(self.execution.command().unwrap_or_default())?,
        }
        Ok(CheckStep::Same(self.compared()))
    }
}
