//! Sorts the errors of the library into the exceptions of `strandline/_errors.py`.

use std::fmt::Display;

use pyo3::prelude::*;
use serde::{Deserialize, Serialize};
use strandline::core::store::{self, Cause};
use strandline::tools::{append_failure, cause_of_opening};
use strandline::{AppendError, DirectoryError, DraftError, InspectError, OpenError, ReadError};

/// The name of an exception.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Kind {
    Conflict,
    Corrupt,
    Locked,
    MissingEvents,
    OwnerLeft,
    StalePosition,
    StorageError,
    Unconfirmed,
    ValueError,
    Refused,
    Unavailable,
    ErasedMeanwhile,
    /// A `Refused` for another store or a wrong certificate.
    WrongServer,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Failure(Kind, String);

impl Kind {
    pub const fn of_cause(cause: Cause) -> Self {
        match cause {
            Cause::Invalid | Cause::TooLong => Self::ValueError,
            Cause::StalePosition => Self::StalePosition,
            Cause::MissingEvents => Self::MissingEvents,
            Cause::Corrupt => Self::Corrupt,
            Cause::Storage => Self::StorageError,
            Cause::Refused => Self::Refused,
            Cause::Foreign | Cause::Untrusted => Self::WrongServer,
            Cause::Temporary => Self::Unavailable,
        }
    }

    /// Returns the cause of an exception with this name.
    pub fn cause_of(exception: &str) -> Cause {
        match exception {
            "ValueError" => Cause::Invalid,
            "StalePosition" => Cause::StalePosition,
            "MissingEvents" => Cause::MissingEvents,
            "Corrupt" => Cause::Corrupt,
            "StorageError" => Cause::Storage,
            "WrongServer" => Cause::Foreign,
            "Unavailable" | "Unconfirmed" | "Locked" => Cause::Temporary,
            _ => Cause::Refused,
        }
    }

    pub fn with(self, message: impl Display) -> Failure {
        Failure(self, message.to_string())
    }
}

impl From<Failure> for PyErr {
    fn from(Failure(kind, message): Failure) -> Self {
        let module = if matches!(kind, Kind::ValueError) { "builtins" } else { "strandline._errors" };
        let created = Python::attach(|py| -> PyResult<Self> {
            let module = py.import(module)?;
            let creator =
                if matches!(kind, Kind::WrongServer) { "wrong_server".into() } else { format!("{kind:?}") };
            let exception = module.call_method1(creator, (message,))?;
            Ok(Self::from_value(exception))
        });
        created.unwrap_or_else(|error| error)
    }
}

impl From<DirectoryError> for Failure {
    fn from(error: DirectoryError) -> Self {
        let kind = match error {
            DirectoryError::Locked { .. } => Kind::Locked,
            DirectoryError::Address { .. } | DirectoryError::Placeholder { .. } => Kind::ValueError,
            _ => Kind::StorageError,
        };
        kind.with(error)
    }
}

impl From<InspectError> for Failure {
    fn from(error: InspectError) -> Self {
        Kind::StorageError.with(error)
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Name(_) => Kind::ValueError.with(format!("name: {error}")),
            _ => Kind::of_cause(cause_of_opening(&error)).with(error),
        }
    }
}

impl From<store::Failure> for Failure {
    fn from(failure: store::Failure) -> Self {
        let kind = if failure.may_take_effect { Kind::Unconfirmed } else { Kind::of_cause(failure.cause) };
        Self(kind, failure.message)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        store::Failure::from(error).into()
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Draft(DraftError::DefaultLimit | DraftError::Backup | DraftError::LocalWrite) => {
                append_failure(error).into()
            }
            AppendError::Draft(_) => Kind::ValueError.with(format!("events: {error}")),
            AppendError::Conflict { .. } => Kind::Conflict.with(error),
            // The journal has stored nothing, so the caller repeats the append at the next owner.
            AppendError::Closed => Kind::OwnerLeft.with(error),
            _ => append_failure(error).into(),
        }
    }
}
