//! The errors of opening a session and of submitting commands.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use strandline_core::session::{ExecutionError, HandoverRefusal, OpenRefusal};
use strandline_core::{ReadError, Seq};

use crate::directory::files::listing::ListingError;
use crate::directory::open::error::OpenError;
use crate::journal::error::AppendError;
use crate::poisoned::Poisoned;

/// The error of opening or creating a session. The recorded session is unchanged, except that torn writes
/// were truncated, and missing events, a requested skip or the withdrawal of a snapshot may have been
/// appended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionOpenError<E> {
    /// The directory has no session.
    #[error("journal `input`: it has no records, so there is no session; create one with `create_new`")]
    NoSession,
    /// The journal `input` has no records, but the journal `events` exists.
    #[error(
        "journal `input`: it is missing or empty, although journal `events` exists; restore the files of `input`, because they cannot be rebuilt"
    )]
    InputMissing,
    /// The directory already has a session.
    #[error(
        "the directory already has a session, with {input} records in journal `input`; open it, or use another directory"
    )]
    AlreadyExists {
        /// The number of records in `input`, including the setup.
        input: u64,
    },
    /// The session has another setup than the one that was passed.
    #[error(
        "the session was created with another setup, which it keeps for good; pass that setup or call `Session::open`, and change the configuration with a command"
    )]
    OtherSetup {
        /// The setup of the session.
        recorded: bytes::Bytes,
    },
    /// All files of the journal `events` are missing.
    #[error(
        "journal `events`: it is missing, although journal `input` has {commands} commands; restore its files, or rebuild them from the input (`rebuild_events`)"
    )]
    EventsMissing {
        /// The number of recorded commands.
        commands: u64,
    },
    /// The recorded events differ from those of the engine, or the session cannot be re-executed.
    #[error("{0}{advice}", advice = name_handover(.0))]
    Execution(ExecutionError<E>),
    /// The engine rejected the setup of a new session.
    #[error("the engine rejected the setup, so no session was created: {0}")]
    Start(E),
    /// A journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] OpenError),
    /// The directory cannot be listed.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// A journal cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The setup could not be appended.
    #[error("the setup could not be recorded, so no session was created: {0}")]
    Append(#[from] AppendError),
    /// A skip, a handover or the withdrawal of a snapshot could not be appended.
    #[error("journal `state`: {0}")]
    State(AppendError),
    /// Missing events could not be appended.
    #[error(transparent)]
    Stopped(SessionStopped),
    /// The engine panicked while it applied a recorded command again. All earlier events are recorded.
    #[error("{}; to continue, start a corrected version of the program, or leave the command out (`SessionSettings::skip`)", describe_panic(*.command, .message))]
    Panicked {
        /// The command. 0 if the engine panicked at its start.
        command: Seq,
        /// The message of the panic.
        message: Arc<str>,
    },
    /// The engine cannot restore the newest snapshot, and older commands were trimmed.
    #[error(
        "the engine cannot restore the snapshot after command {command}: {message}; start the version of the program that made it"
    )]
    NotRestored {
        /// The last command that the snapshot contains.
        command: Seq,
        /// The engine's error, or the message of its panic.
        message: Arc<str>,
    },
    /// The settings skip a command that cannot be skipped.
    #[error(
        "command {command} cannot be skipped, because {why}; check the number in `SessionSettings::skip`"
    )]
    Skip {
        /// The command.
        command: Seq,
        /// The reason.
        why: &'static str,
    },
    /// A handover was refused.
    #[error("the session was not handed over: {0}")]
    Handover(#[from] HandoverRefusal),
    /// The operating system could not start a thread.
    #[error("no thread could be started for the session: {0}")]
    Thread(std::io::Error),
}

/// The error of submitting a command or waiting for its answer.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The command was refused or rolled back. It is not in the journal, and the engine never saw it.
    #[error("the command was not recorded: {0}")]
    Refused(AppendError),
    /// The session stopped. After it is opened again, its journal shows whether the command was recorded.
    #[error(transparent)]
    Stopped(#[from] SessionStopped),
}

/// The reason why a session stopped. Answered commands are durable. Commands in flight, which were submitted
/// but not answered, may be recorded or not. Opening the session again shows which of them are recorded.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionStopped {
    /// The session was closed.
    #[error("the session is closed; open it again to continue")]
    Closed,
    /// One of the journals is poisoned.
    #[error("the session stopped: {0}; open it again to see which commands in flight were recorded")]
    Poisoned(Poisoned),
    /// Events could not be appended, for example because the disk was full.
    #[error("the session stopped, because its events could not be recorded: {}", describe_append_error(.0))]
    Events(AppendError),
    /// The engine panicked. The command is recorded, but it has no events.
    #[error("the session stopped: {}; open it again with a corrected version of the program, or leave the command out (`SessionSettings::skip`)", describe_panic(*.command, .message))]
    Panicked {
        /// The command that the engine was applying.
        command: Seq,
        /// The message of the panic.
        message: Arc<str>,
    },
    /// A journal could not be read.
    #[error("the session stopped: {0}")]
    Read(ReadError),
    /// The recorded data changed while the session was running.
    #[error("the session stopped: {0}")]
    Execution(Arc<str>),
}

impl From<AppendError> for SubmitError {
    /// Never returns `Refused` for a poisoned journal, because the command may be on disk.
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Poisoned(poisoned) => Self::Stopped(SessionStopped::Poisoned(poisoned)),
            AppendError::Closed => Self::Stopped(SessionStopped::Closed),
            refused => Self::Refused(refused),
        }
    }
}

impl<X> From<OpenRefusal> for SessionOpenError<X> {
    fn from(refusal: OpenRefusal) -> Self {
        match refusal {
            OpenRefusal::NoSession => Self::NoSession,
            OpenRefusal::InputMissing => Self::InputMissing,
            OpenRefusal::AlreadyExists { input } => Self::AlreadyExists { input },
            OpenRefusal::EventsMissing { commands } => Self::EventsMissing { commands },
            OpenRefusal::Skip { command, why } => Self::Skip { command, why },
        }
    }
}

impl<X> From<SessionStopped> for SessionOpenError<X> {
    fn from(stopped: SessionStopped) -> Self {
        match stopped {
            SessionStopped::Read(error) => Self::Read(error),
            SessionStopped::Panicked { command, message } => Self::Panicked { command, message },
            stopped => Self::Stopped(stopped),
        }
    }
}

/// Runs code of the engine. If it panics, returns [`SessionStopped::Panicked`] with the command that the
/// engine was applying. The engine must not be used again.
pub(super) fn guard<T>(command: Seq, run: impl FnOnce() -> T) -> Result<T, SessionStopped> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text =
            panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(|s| &**s));
        SessionStopped::Panicked { command, message: text.unwrap_or("no message").into() }
    })
}

/// Returns the advice to hand the session over, if that can resolve the error.
const fn name_handover<E>(error: &ExecutionError<E>) -> &'static str {
    match error {
        ExecutionError::Differs(_) => {
            "; if no version of the engine can repeat the recorded events, correct the engine, give it a new `Engine::ID`, and hand the session over (`replay-check --plan-handover`, docs/sessions.md)"
        }
        ExecutionError::ForeignEngine { .. } => {
            ", or hand the session over to this engine (`replay-check --plan-handover`, docs/sessions.md)"
        }
        _ => "",
    }
}

fn describe_panic(command: Seq, message: &str) -> String {
    match command {
        Seq::ZERO => format!("the engine panicked at its start: {message}"),
        command => format!("the engine panicked at command {command}: {message}"),
    }
}

/// Describes why events could not be recorded, and what to do.
fn describe_append_error(error: &AppendError) -> String {
    let why = match error {
        // The text of `AppendError` says that the journal continues, but the session has stopped.
        AppendError::NoSpace => "no space was left; free some space".to_string(),
        AppendError::TooManyFiles => "too many files were open; raise the limit (ulimit -n)".to_string(),
        other => other.to_string(),
    };
    format!(
        "{why}. Opening the session again appends the missing events. A command that was submitted after the stop is not recorded"
    )
}
