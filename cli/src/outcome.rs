//! The result of a command: its exit code, and the error line on standard error.

use std::fmt;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use strandline::bus::BusOpenError;
use strandline::disk::ListingError;
use strandline::{DirectoryError, InspectError, OpenError};
use strandline_core::base::IoCause;
use strandline_core::directory::Missing;
use strandline_core::storage::{RecoveryError, Refusal};
use strandline_core::store::{self, Cause};

use crate::output::log_queue;
use crate::output::terminal::printable;
use crate::platform::is_closed_pipe;

/// The result of a command that ran to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Success: exit code 0.
    Sound,
    /// A problem that the command has already reported, or skipped input: exit code 1.
    Problem,
    /// A backup of a node that is not known to have the newest events: exit code 3.
    MayBeBehind,
}

impl Outcome {
    /// Prints a warning, which begins with `place`, for each part that a result lacks. Returns a problem if
    /// there is any, so that a loss has both a message and exit code 1.
    #[must_use]
    pub(crate) fn lacking(place: Option<&Path>, missing: impl IntoIterator<Item: Into<Missing>>) -> Self {
        let place = place.map(|place| format!("{}: ", place.display())).unwrap_or_default();
        let mut outcome = Self::Sound;
        for missing in missing {
            warn(format_args!("{place}{}", missing.into()));
            outcome = Self::Problem;
        }
        outcome
    }

    /// Returns the worse outcome.
    #[must_use]
    pub(crate) fn and(self, other: Self) -> Self {
        if self == Self::Sound || other == Self::Problem { other } else { self }
    }

    /// Returns this outcome, or the error that occurred while it was printed. A closed pipe is not an error
    /// here, because the exit code must not depend on whether another program reads the whole output.
    pub(crate) fn once_printed(self, printed: io::Result<()>) -> Result<Self, Failure> {
        match printed.map_err(Failure::from) {
            Ok(()) | Err(Failure::ReaderGone) => Ok(self),
            Err(failure) => Err(failure),
        }
    }
}

/// The reason why a command stopped early.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A problem with the data or the disk: exit code 1.
    Problem(anyhow::Error),
    /// The command could not run: exit code 2.
    CannotRun(anyhow::Error),
    /// The reader of standard output has closed the pipe, as `head` does: exit code 0.
    ReaderGone,
}

impl Failure {
    pub(crate) fn problem(error: impl Into<anyhow::Error>) -> Self {
        Self::Problem(error.into())
    }

    pub(crate) fn cannot_run(error: impl Into<anyhow::Error>) -> Self {
        Self::CannotRun(error.into())
    }

    /// Adds advice after the message.
    pub(crate) fn followed_by(self, advice: &str) -> Self {
        self.map(|error| anyhow::anyhow!("{}; {advice}", one_line(&error)))
    }

    /// Adds the subject of the error before the message.
    pub(crate) fn context(self, what: impl fmt::Display + Send + Sync + 'static) -> Self {
        self.map(|error| error.context(what))
    }

    /// Adds a path before the message.
    pub(crate) fn at(self, path: &Path) -> Self {
        self.context(path.display().to_string())
    }

    fn map(self, change: impl FnOnce(anyhow::Error) -> anyhow::Error) -> Self {
        match self {
            Self::Problem(error) => Self::Problem(change(error)),
            Self::CannotRun(error) => Self::CannotRun(change(error)),
            Self::ReaderGone => Self::ReaderGone,
        }
    }
}

/// Formats the message of a [`Failure::Problem`].
macro_rules! problem {
    ($($message:tt)+) => { $crate::outcome::Failure::problem(anyhow::anyhow!($($message)+)) };
}

/// Formats the message of a [`Failure::CannotRun`].
macro_rules! cannot_run {
    ($($message:tt)+) => { $crate::outcome::Failure::cannot_run(anyhow::anyhow!($($message)+)) };
}

pub(crate) use {cannot_run, problem};

/// Treats the error as one of writing to standard output. Commands convert all other I/O errors explicitly.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if is_closed_pipe(&error) {
            Self::ReaderGone
        } else {
            Self::CannotRun(anyhow::Error::new(error).context("standard output cannot be written"))
        }
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        io::Error::from(error).into()
    }
}

impl From<store::Failure> for Failure {
    fn from(store::Failure { cause, message, .. }: store::Failure) -> Self {
        match cause {
            Cause::MissingEvents | Cause::Corrupt | Cause::Storage => Self::Problem(anyhow::anyhow!(message)),
            _ => Self::CannotRun(anyhow::anyhow!(message)),
        }
    }
}

impl From<InspectError> for Failure {
    fn from(error: InspectError) -> Self {
        match &error {
            InspectError::Listing(ListingError::Doubtful { .. } | ListingError::InTheWay { .. }) => {
                Self::problem(error)
            }
            _ => Self::cannot_run(error),
        }
    }
}

impl From<DirectoryError> for Failure {
    fn from(error: DirectoryError) -> Self {
        Self::cannot_run(error)
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        let is_problem = match &error {
            OpenError::Listing(ListingError::Doubtful { .. } | ListingError::InTheWay { .. }) => true,
            OpenError::Incomplete(_) => true,
            OpenError::Recovery { source, .. } => match source {
                RecoveryError::Refused { refusal, .. } => !is_denied(refusal),
                RecoveryError::Failed { failure, .. } => failure.cause != IoCause::Denied,
                _ => true,
            },
            _ => false,
        };
        if is_problem { Self::problem(error) } else { Self::cannot_run(error) }
    }
}

impl From<BusOpenError> for Failure {
    fn from(error: BusOpenError) -> Self {
        match error {
            BusOpenError::Journal(error) => error.into(),
            BusOpenError::TooSmall { .. } | BusOpenError::WouldDrop { .. } | BusOpenError::Thread(_) => {
                Self::cannot_run(error)
            }
            _ => Self::problem(error),
        }
    }
}

/// Returns whether the scan refused the journal only because this process has no permission to read it.
pub(crate) fn is_denied(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Unreadable { failure, .. } if failure.cause == IoCause::Denied)
}

/// Prints a line on standard error, so that standard output carries only data. Ignores a write error, because
/// no other place remains to report it.
pub(crate) fn warn(message: impl fmt::Display) {
    let line = format!("{}: {}\n", program_name(), printable(&message.to_string()));
    let _ = log_queue::stderr().write_all(line.as_bytes());
}

/// Returns the name of the running program. It is not always `strandline`, because other programs can call
/// `replay_check::main`.
fn program_name() -> String {
    let path = std::env::args_os().next().map(std::path::PathBuf::from);
    let name = path.as_deref().and_then(Path::file_stem);
    name.map_or_else(|| "strandline".into(), |name| name.to_string_lossy().into_owned())
}

/// Returns the exit code of a command, and prints its error if it failed.
pub(crate) fn exit_code(outcome: Result<Outcome, Failure>) -> ExitCode {
    match outcome {
        Ok(Outcome::Sound) | Err(Failure::ReaderGone) => ExitCode::SUCCESS,
        Ok(Outcome::Problem) => ExitCode::from(1),
        Ok(Outcome::MayBeBehind) => ExitCode::from(3),
        Err(Failure::Problem(error)) => {
            warn(one_line(&error));
            ExitCode::from(1)
        }
        Err(Failure::CannotRun(error)) => {
            warn(one_line(&error));
            ExitCode::from(2)
        }
    }
}

/// Joins an error and its causes into one line. Omits a cause that the line already contains.
fn one_line(error: &anyhow::Error) -> String {
    let mut line = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if cause.starts_with(&line) {
            line = cause;
        } else if !line.contains(&cause) {
            let separator = if line.is_empty() { "" } else { ": " };
            line = format!("{line}{separator}{cause}");
        }
    }
    line.replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_chain_becomes_one_line_without_repetition() {
        let inner =
            anyhow::anyhow!("disk\non fire").context("cannot read: disk\non fire").context("journal a");
        assert_eq!(one_line(&inner), "journal a: cannot read: disk on fire");
    }

    #[test]
    fn control_characters_in_a_message_are_escaped() {
        assert_eq!(printable("it said \x1b[2J and \u{9b}2J, ä"), "it said \\u{1b}[2J and \\u{9b}2J, ä");
    }
}
