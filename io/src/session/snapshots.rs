//! The thread that makes snapshots. It has an engine of its own, so the engine that answers commands never
//! waits.

use std::error::Error;
use std::num::NonZeroU64;
use std::time::Duration;

use bytes::Bytes;
use strandline_core::session::{
    ExecutionError, Opened, SnapshotError, SnapshotMaker, SnapshotStep, TrimLimit,
};
use strandline_core::{Engine, Seq};

use super::error::guard;
use super::files::SessionFiles;
use super::opening::{recompute, restore_engine};
use super::{SessionOpenError, SessionStopped, SharedSession};
use crate::journal::error::AppendError;

/// The longest pause before a failed read or write is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// One call of `save` cannot distinguish an empty state from an engine without that function.
const SAVES_NOTHING: &str = "the engine does not save its state; implement `Engine::save` and `restore`, unless the state is empty so far";

/// What the engine has saved so far.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Saves {
    Unknown,
    Nothing,
    Pieces,
}

/// The thread's handle on its session.
struct SnapshotThread<'a> {
    inner: &'a SharedSession,
    every: NonZeroU64,
}

/// The reason why the snapshots end.
struct Failed {
    why: String,
    /// Whether the recorded snapshot can no longer be trusted.
    withdraws: bool,
    /// Whether the second engine has differed from the first one.
    is_difference: bool,
}

/// Makes a snapshot after every `every` commands until the session is closed. After a lasting error, the
/// session continues without new snapshots.
pub(super) fn make_snapshots<E: Engine>(
    inner: &SharedSession,
    every: NonZeroU64,
    setup: Bytes,
    opened: &Opened,
) {
    let thread = SnapshotThread { inner, every };
    let made = guard(Seq::ZERO, || thread.make::<E>(setup, opened)).unwrap_or_else(|panic| match panic {
        // The first engine has applied the same commands without a panic.
        SessionStopped::Panicked { message, .. } => Err(panicked(&message)),
        other => Err(failed(other)),
    });
    let Err(Failed { why, withdraws, is_difference }) = made else { return };

    if is_difference {
        tracing::error!("{why}");
    } else {
        tracing::error!("the session makes no more snapshots: {why}");
    }
    let answered = inner.lock().answered;
    if withdraws && let Some(record) = inner.state.withdraw(answered) {
        match thread.append(&record) {
            Ok(_) => tracing::error!("the newest snapshot is withdrawn, so `trim` removes nothing"),
            Err(error) => tracing::error!("the withdrawal of the snapshot is not recorded: {}", error.why),
        }
    }
    if is_difference {
        inner.state.set_difference(&why);
    } else {
        inner.state.set_failed(Some(&why));
    }
}

impl SnapshotThread<'_> {
    fn make<E: Engine>(&self, setup: Bytes, opened: &Opened) -> Result<(), Failed> {
        let inner = self.inner;
        let start = &opened.start;
        // A short run must not wait at its close for a second engine that applies all commands before a handover.
        if let Some(handover) = opened.handovers.last() {
            let first_save = handover.position.command.get().saturating_add(self.every.get());
            if inner.wait_for_answer(Seq::new(first_save)).is_none() {
                return Ok(());
            }
        }
        let restore = || {
            let state = inner.state.journal.as_ref();
            let origin = restore_engine::<E>(state, start.snapshot.as_ref(), &start.skipped, None)?;
            match recompute(&inner.input, origin, opened.handovers.last(), None) {
                Err(SessionOpenError::Execution(error)) => Ok(Err(Failed::from(SnapshotError::from(error)))),
                Err(SessionOpenError::Panicked { message, .. }) => Ok(Err(panicked(&message))),
                origin => origin.map(Ok),
            }
        };
        let origin = self.retry(restore, |error| matches!(error, SessionOpenError::Read(_)))??;
        let mut maker = SnapshotMaker::new(self.every, setup, origin)
            .with_test_until(opened.test_until)
            .with_handovers(&opened.handovers);
        let mut saves = if start.snapshot.is_some() { Saves::Pieces } else { Saves::Unknown };

        let mut files = SessionFiles::new(inner.input.shared().performer.disk());
        let mut input = inner.input.view();
        let mut events = inner.events.view();
        let mut answered = Seq::ZERO;
        while !inner.lock().closing {
            match maker.poll(&input, &events, answered)? {
                SnapshotStep::Wait(command) => {
                    let Some(now) = inner.wait_for_answer(command) else { return Ok(()) };
                    input = inner.input.view();
                    events = inner.events.view();
                    answered = now;
                }
                SnapshotStep::Read(side, request) => {
                    let bytes = self.retry(|| files.read(side, request), |_| true)?;
                    maker.handle_read(side, Ok(bytes)).map_err(failed)?;
                }
                SnapshotStep::Save => maker.save(|record| self.append_pieces(record, &mut saves))?,
                SnapshotStep::Restore(records) => {
                    let read = || inner.state.records(records.clone()).next().transpose();
                    let piece = self.retry(read, |_| true)?.unwrap_or_default();
                    maker.restore(&piece)?;
                }
                SnapshotStep::Record => {
                    let Some(snapshot) = maker.snapshot() else { return Ok(()) };
                    for record in maker.records() {
                        self.append(&record)?;
                    }
                    inner.state.set_limit(TrimLimit::of(Some(&snapshot)));
                    if let Some(needed) = maker.handle_recorded() {
                        inner.state.trim_to(needed);
                    }
                }
                SnapshotStep::Unsupported if saves == Saves::Unknown => {
                    saves = Saves::Nothing;
                    tracing::warn!("the next snapshot is delayed: {SAVES_NOTHING}");
                    inner.state.set_failed(Some(SAVES_NOTHING));
                }
                SnapshotStep::Unsupported => {}
            }
        }
        Ok(())
    }

    fn append_pieces(&self, record: &[u8], saves: &mut Saves) -> Result<Seq, Failed> {
        if std::mem::replace(saves, Saves::Pieces) == Saves::Nothing {
            self.inner.state.set_failed(None);
        }
        self.append(record)
    }

    fn append(&self, record: &[u8]) -> Result<Seq, Failed> {
        self.retry(
            || self.inner.state.append(record),
            |error| matches!(error, AppendError::NoSpace | AppendError::TooManyFiles),
        )
    }

    /// Repeats an operation while its error may be temporary, until the session ends.
    fn retry<T, X: ToString>(
        &self,
        mut attempt: impl FnMut() -> Result<T, X>,
        is_temporary: impl Fn(&X) -> bool,
    ) -> Result<T, Failed> {
        let mut has_failed = false;
        loop {
            let why = match attempt() {
                Err(error) if is_temporary(&error) => error.to_string(),
                Ok(done) if has_failed => {
                    self.inner.state.set_failed(None);
                    return Ok(done);
                }
                result => return result.map_err(failed),
            };

            if !has_failed {
                has_failed = true;
                tracing::warn!("the next snapshot is delayed: {why}");
            }
            self.inner.state.set_failed(Some(&why));
            if !self.inner.pause(self.every.get(), RETRY_PAUSE) {
                return Err(failed(why));
            }
        }
    }
}

impl<X: Error + 'static> From<SnapshotError<X>> for Failed {
    fn from(error: SnapshotError<X>) -> Self {
        match &error {
            SnapshotError::Execution(
                ExecutionError::Differs(_) | ExecutionError::DiffersBeforeHandover { .. },
            ) => difference(&error.to_string()),
            // This message names both causes by itself.
            SnapshotError::Differs { .. } => {
                Self { why: error.to_string(), withdraws: true, is_difference: true }
            }
            _ => Self { withdraws: error.withdraws_snapshot(), ..failed(error) },
        }
    }
}

fn failed(why: impl ToString) -> Failed {
    Failed { why: why.to_string(), withdraws: false, is_difference: false }
}

fn panicked(message: &str) -> Failed {
    difference(&format!("it panics: {message}"))
}

/// Reports that the second engine does not repeat what the first one did.
fn difference(what: &str) -> Failed {
    let why = format!(
        "a second run of the engine differs from the recorded one: {what}. Either the engine is not deterministic, or `save` and `restore` omit a part of its state. The next start can fail; run the replay check, and correct the engine or hand the session over (docs/sessions.md)"
    );
    Failed { why, withdraws: true, is_difference: true }
}
