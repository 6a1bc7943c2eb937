//! The ways in which one attempt of a request can fail.

use alloc::string::{String, ToString as _};
use core::fmt::Display;

use crate::storage::Refusal;
use crate::{ReadError, Seq};

const ID_IN_USE: &str = "an append with other events has the same `id`";

/// An attempt without an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of the failure.
    pub cause: Cause,
    /// The place, the cause and the next step.
    pub message: String,
    /// Whether the server may have executed the request, or may still do so.
    pub may_take_effect: bool,
}

/// The kind of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// No server accepts the request.
    Invalid,
    /// A server or a proxy has refused the request for its length, without reading it.
    TooLong,
    /// A position is from another store, or from before a restore.
    StalePosition,
    /// Events that the request covers are trimmed or lost.
    MissingEvents,
    /// Stored bytes have changed.
    Corrupt,
    /// The server cannot use its files.
    Storage,
    /// The server does not accept this client, or is not set up for the request.
    Refused,
    /// The server is unreachable, busy or silent.
    Temporary,
    /// Another program has answered. Either the address is wrong, or a proxy has no route to the server for now.
    Foreign,
    /// No TLS connection is possible. A proxy without a route can show another certificate.
    Untrusted,
}

/// The program that has written a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// The server of the store.
    Server,
    /// Any other program, which may have passed the request on.
    Proxy,
}

impl Cause {
    /// Whether the same request can succeed later, without a change of the program or its settings.
    #[must_use]
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::Temporary | Self::Storage)
    }

    /// Sorts the reason why a journal does not open.
    #[must_use]
    pub const fn of_refusal(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Unreadable { .. } | Refusal::UnsupportedVersion { .. } => Self::Storage,
            Refusal::MissingRecords { .. } => Self::MissingEvents,
            _ => Self::Corrupt,
        }
    }

    /// Sorts a response that states no cause by its HTTP status.
    #[must_use]
    pub const fn of_status(status: u16) -> Self {
        match status {
            300..400 | 404 | 405 | 421 => Self::Foreign,
            413 => Self::TooLong,
            507 => Self::Storage,
            408 | 425 | 429 | 500 | 502.. => Self::Temporary,
            _ => Self::Refused,
        }
    }
}

impl Failure {
    /// Returns the failure of a response that states no cause.
    pub fn of_status(status: u16, sender: Sender, message: impl Display) -> Self {
        // A proxy can show almost any page after it has passed the request on. Only credentials and lengths are always
        // checked before that.
        let may_be_passed_on = sender == Sender::Proxy && !matches!(status, 401 | 407 | 413 | 414 | 431);
        let cause = match Cause::of_status(status) {
            Cause::Refused if may_be_passed_on => Cause::Foreign,
            cause => cause,
        };
        let may_take_effect = status >= 500 || may_be_passed_on;
        Self { may_take_effect, ..Self::new(cause, message) }
    }

    /// Returns a failure that has had no effect.
    pub fn new(cause: Cause, message: impl Display) -> Self {
        Self { cause, message: message.to_string(), may_take_effect: false }
    }

    /// Returns the refusal of an append that reuses the id of the append with the event `seq`.
    pub(crate) fn id_in_use(seq: Seq) -> Self {
        let message = format_args!(
            "{ID_IN_USE} (see event {seq}), so nothing was stored; give each append a new random `id`"
        );
        Self::new(Cause::Invalid, message)
    }

    /// Whether an append was refused because a different append has its id.
    #[must_use]
    pub fn is_id_in_use(&self) -> bool {
        self.message.starts_with(ID_IN_USE)
    }

    /// Puts the place of the failure before its message.
    #[must_use]
    pub fn at(self, place: &impl Display) -> Self {
        Self { message: alloc::format!("{place}: {}", self.message), ..self }
    }

    /// Returns a temporary failure with an unknown outcome.
    pub fn uncertain(message: impl Display) -> Self {
        Self { may_take_effect: true, ..Self::new(Cause::Temporary, message) }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let cause = match error {
            // The message of this error names a call that only a journal has.
            ReadError::Trimmed { first } => {
                let message = format_args!(
                    "the events before {first} were trimmed, and any of them may have matched; start from a saved state that covers them, or select only later events"
                );
                return Self::new(Cause::MissingEvents, message);
            }
            ReadError::Lost { .. } | ReadError::Unaccepted { .. } => Cause::MissingEvents,
            ReadError::Corrupt { .. } | ReadError::Shrank { .. } => Cause::Corrupt,
            ReadError::PastEnd { .. } | ReadError::OtherHistory { .. } => Cause::StalePosition,
            ReadError::Failed { .. } | ReadError::NotIndexed | ReadError::Poisoned { .. } => Cause::Storage,
        };
        Self::new(cause, error)
    }
}
